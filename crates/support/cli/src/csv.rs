//! CSV encoding of list flags, compatible with Go's `encoding/csv`.

/// Encodes fields as one CSV line.
pub(crate) fn line(fields: &[String]) -> String {
    let field = |field: &String| {
        if field.starts_with(' ') || field.contains([',', '"', '\r', '\n']) {
            format!("\"{}\"", field.replace('"', "\"\""))
        } else {
            field.clone()
        }
    };
    fields.iter().map(field).collect::<Vec<_>>().join(",")
}

/// Parses the items of a list flag, separated by commas or line breaks, and trims their whitespace.
/// Empty items, as after a trailing comma, are dropped unless the list has no others.
pub(crate) fn list(text: &str) -> Result<Vec<String>, String> {
    let mut items = Vec::new();
    for line in text.lines() {
        items.extend(record(line)?.iter().map(|item| item.trim().to_owned()));
    }
    if items.iter().any(|item| !item.is_empty()) {
        items.retain(|item| !item.is_empty());
    }
    Ok(items)
}

/// Splits the first line of `text`. The errors are Go's.
fn record(text: &str) -> Result<Vec<String>, String> {
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let mut fields = Vec::new();
    let mut rest = text;
    loop {
        let (field, after) = match rest.strip_prefix('"') {
            Some(rest) => quoted(text, rest)?,
            None => plain(text, rest)?,
        };
        fields.push(field);
        match after.strip_prefix(',') {
            Some(next) => rest = next,
            None => return Ok(fields),
        }
    }
}

fn plain<'a>(text: &str, rest: &'a str) -> Result<(String, &'a str), String> {
    let end = rest.find([',', '\n']).unwrap_or(rest.len());
    let (field, after) = rest.split_at(end);
    match field.find('"') {
        Some(at) => Err(parse_error(
            text,
            &rest[at..],
            "bare \" in non-quoted-field",
        )),
        None => Ok((field.trim_end_matches('\r').to_owned(), after)),
    }
}

fn quoted<'a>(text: &str, mut rest: &'a str) -> Result<(String, &'a str), String> {
    const QUOTE_ERROR: &str = "extraneous or missing \" in quoted-field";
    let mut field = String::new();
    loop {
        let Some(at) = rest.find('"') else {
            return Err(parse_error(text, "", QUOTE_ERROR));
        };
        field.push_str(&rest[..at]);
        let after = &rest[at + 1..];
        match after.bytes().next() {
            Some(b'"') => {
                field.push('"');
                rest = &after[1..];
            }
            None | Some(b',' | b'\n') => return Ok((field, after)),
            Some(_) => return Err(parse_error(text, &rest[at..], QUOTE_ERROR)),
        }
    }
}

/// Formats a parse error at the position in `text` where `rest` starts.
fn parse_error(text: &str, rest: &str, message: &str) -> String {
    let before = &text[..text.len() - rest.len()];
    let line = before.matches('\n').count() + 1;
    let column = before.len() - before.rfind('\n').map_or(0, |at| at + 1) + 1;
    format!("parse error on line {line}, column {column}: {message}")
}

#[cfg(test)]
mod tests {
    use super::{line, list, record};

    #[test]
    fn line_round_trips() {
        let fields = ["a", " b", "c,d", "e\"f", ""].map(str::to_owned);
        let text = line(&fields);
        assert_eq!(text, "a,\" b\",\"c,d\",\"e\"\"f\",");
        assert_eq!(record(&text).unwrap(), fields);
    }

    #[test]
    fn fields_may_be_quoted() {
        for (text, want) in [
            ("", vec![]),
            ("a", vec!["a"]),
            ("a,,b ", vec!["a", "", "b "]),
            ("\"a,\"\"b\",c", vec!["a,\"b", "c"]),
            ("a\nb", vec!["a"]),
        ] {
            assert_eq!(record(text).unwrap(), want, "{text}");
        }
    }

    #[test]
    fn errors_name_the_column() {
        for (text, want) in [
            ("\"a", "column 3: extraneous or missing \" in quoted-field"),
            (
                "\"a\"b",
                "column 3: extraneous or missing \" in quoted-field",
            ),
            ("a\"b", "column 2: bare \" in non-quoted-field"),
        ] {
            assert_eq!(
                record(text).unwrap_err(),
                format!("parse error on line 1, {want}")
            );
        }
    }

    #[test]
    fn list_items_are_trimmed() {
        for text in ["a,b", " a ,\tb\r", "a, b,", "a,\n  b\n", "a\r\nb"] {
            assert_eq!(list(text).unwrap(), ["a", "b"], "{text:?}");
        }
        assert_eq!(list(",").unwrap(), ["", ""]);
    }
}
