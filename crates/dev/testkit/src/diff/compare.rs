//! Comparison of the outputs that two servers produced for a script.

use std::fmt;

use serde_json::Value;

use super::execute::Record;
use super::script::Script;

/// A difference in the output of one command.
#[derive(Clone, Debug)]
pub struct Difference {
    /// The script name and line number.
    pub location: String,
    /// The command.
    pub label: String,
    /// What differs: `exit code`, `stdout` or `stderr`, with the line or JSON path.
    pub what: String,
    /// The differing part of the left output.
    pub left: String,
    /// The differing part of the right output.
    pub right: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.location, self.label)?;
        writeln!(f, "  {}:", self.what)?;
        writeln!(f, "    left:  {}", self.left)?;
        write!(f, "    right: {}", self.right)
    }
}

/// Returns the differences between two runs of `script`, at most one per command and output stream.
pub fn compare(left: &[Record], right: &[Record], script: &Script) -> Vec<Difference> {
    let mut differences = Vec::new();
    for (l, r) in left.iter().zip(right) {
        let mut report = |what: String, left: String, right: String| {
            differences.push(Difference {
                location: format!("{}:{}", script.name, l.line),
                label: l.label.clone(),
                what,
                left,
                right,
            });
        };
        if l.output.code != r.output.code {
            let side = |record: &Record| {
                format!("{} {}", record.output.code, record.output.err().trim_end())
            };
            report("exit code".to_owned(), side(l), side(r));
        }
        for (name, a, b) in [
            ("stdout", &l.output.stdout, &r.output.stdout),
            ("stderr", &l.output.stderr, &r.output.stderr),
        ] {
            if let Some((place, left, right)) = first_difference(a, b, l.unordered) {
                report(format!("{name} {place}"), left, right);
            }
        }
    }
    if left.len() != right.len() {
        differences.push(Difference {
            location: script.name.clone(),
            label: "the whole script".to_owned(),
            what: "number of commands".to_owned(),
            left: left.len().to_string(),
            right: right.len().to_string(),
        });
    }
    differences
}

/// Returns the location of the first difference between two outputs, and both sides of it.
fn first_difference(
    left: &[u8],
    right: &[u8],
    unordered: bool,
) -> Option<(String, String, String)> {
    if left == right {
        return None;
    }
    let (Ok(a), Ok(b)) = (std::str::from_utf8(left), std::str::from_utf8(right)) else {
        return Some((String::from("(bytes)"), hex(left), hex(right)));
    };
    let mut a: Vec<&str> = a.lines().collect();
    let mut b: Vec<&str> = b.lines().collect();
    if unordered {
        a.sort_unstable();
        b.sort_unstable();
    }
    let count = a.len().max(b.len());
    if a == b {
        let differ = !unordered || left.ends_with(b"\n") != right.ends_with(b"\n");
        return differ.then(|| {
            (
                "line ends".to_owned(),
                escaped_tail(left),
                escaped_tail(right),
            )
        });
    }
    for index in 0..count {
        let l = a.get(index);
        let r = b.get(index);
        if l == r {
            continue;
        }
        let l = l.copied().unwrap_or("<end of output>");
        let r = r.copied().unwrap_or("<end of output>");
        let parsed = (serde_json::from_str(l), serde_json::from_str(r));
        // Documents that are equal but formatted differently fall through, and are shown in full.
        if let (Ok(l), Ok(r)) = parsed
            && let Some((path, l, r)) = json_difference(&l, &r, String::new())
        {
            return Some((format!("line {} {path}", index + 1), l, r));
        }
        return Some((format!("line {}", index + 1), l.to_owned(), r.to_owned()));
    }
    None
}

/// Returns the last bytes of an output, escaped.
fn escaped_tail(bytes: &[u8]) -> String {
    let last = &bytes[bytes.len().saturating_sub(20)..];
    last.escape_ascii().to_string()
}

/// Returns the first path at which two documents differ, and both values.
fn json_difference(left: &Value, right: &Value, path: String) -> Option<(String, String, String)> {
    match (left, right) {
        (Value::Object(l), Value::Object(r)) => {
            let mut keys: Vec<&String> = l.keys().chain(r.keys()).collect();
            keys.sort_unstable();
            keys.dedup();
            keys.into_iter().find_map(|key| {
                let path = format!("{path}.{key}");
                match (l.get(key), r.get(key)) {
                    (Some(l), Some(r)) => json_difference(l, r, path),
                    (l, r) => Some((path, show(l), show(r))),
                }
            })
        }
        (Value::Array(l), Value::Array(r)) if l.len() == r.len() => l
            .iter()
            .zip(r)
            .enumerate()
            .find_map(|(index, (l, r))| json_difference(l, r, format!("{path}[{index}]"))),
        (l, r) if l == r => None,
        (l, r) => Some((path, l.to_string(), r.to_string())),
    }
}

fn show(value: Option<&Value>) -> String {
    value.map_or_else(|| "<absent>".to_owned(), Value::to_string)
}

fn hex(bytes: &[u8]) -> String {
    super::normalize::to_hex(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_json_path_of_difference() {
        let (place, left, right) = first_difference(
            b"{\"kvs\":[{\"lease\":1}],\"count\":1}",
            b"{\"kvs\":[{}],\"count\":1}",
            false,
        )
        .unwrap();
        assert_eq!(place, "line 1 .kvs[0].lease");
        assert_eq!((left.as_str(), right.as_str()), ("1", "<absent>"));
    }

    #[test]
    fn field_order_and_trailing_newline_matter() {
        let (place, left, right) =
            first_difference(b"{\"a\":1,\"b\":2}", b"{\"b\":2,\"a\":1}", false).unwrap();
        assert_eq!(place, "line 1");
        assert_ne!(left, right);
        assert!(first_difference(b"a\n", b"a", false).is_some());
    }

    #[test]
    fn line_order_matters_unless_unordered() {
        assert!(first_difference(b"a\nb\n", b"b\na\n", false).is_some());
        assert!(first_difference(b"a\nb\n", b"b\na\n", true).is_none());
    }
}
