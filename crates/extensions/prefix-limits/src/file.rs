//! The limits file: parsing, validation and reloading.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Duration;

use primitives::Mutex;
use serde::{Deserialize, Deserializer};
use serde_saphyr::{Spanned, UserMessageFormatter};

use crate::PrefixLimits;
use crate::rules::{Mode, Rule, Rules};

const MAX_FILE_BYTES: u64 = 1 << 20;
/// Bounds the work per write and the number of time series.
const MAX_RULES: usize = 256;
const MAX_DEPTH: u8 = 8;
const RELOAD_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default, deserialize_with = "present")]
    mode: Field<Mode>,
    limits: Option<Vec<Entry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Entry {
    prefix: Spanned<String>,
    #[serde(default, deserialize_with = "present")]
    depth: Field<u8>,
    #[serde(default, deserialize_with = "present")]
    max_keys: Field<u64>,
    #[serde(default, deserialize_with = "present")]
    max_bytes: Field<String>,
    #[serde(default, deserialize_with = "present")]
    mode: Field<Mode>,
}

/// An optional field, which is `Some(None)` if it has no value. A plain `Option` would let a
/// template's unset variable lift a limit.
#[allow(clippy::option_option)]
type Field<T> = Option<Option<T>>;

fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<Field<T>, D::Error> {
    Option::deserialize(input).map(Some)
}

/// Returns the value of a field, or `None` if it is left out. Fails if it has no value.
fn value<T>(name: &str, field: Field<T>) -> Result<Option<T>, String> {
    let blank = || format!("{name} has no value; set one, or leave the field out");
    field.map(|value| value.ok_or_else(blank)).transpose()
}

/// A valid `--prefix-limits-file`.
pub struct LimitsFile {
    pub(crate) path: String,
    pub(crate) rules: Rules,
}

impl LimitsFile {
    /// Reads and validates the file. Blocks.
    pub fn read(path: &str) -> Result<Self, String> {
        let rules = read_text(path).and_then(parse);
        Ok(Self {
            path: path.to_owned(),
            rules: rules.map_err(|error| format!("{path}: {error}"))?,
        })
    }
}

fn read_text(path: &str) -> Result<String, String> {
    let mut content = Vec::new();
    let mut read = || {
        // A pipe could block forever, and cannot be read twice.
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        let mut file = File::open(path)?.take(MAX_FILE_BYTES + 1);
        file.read_to_end(&mut content)
    };
    if read().map_err(|error| error.to_string())? as u64 > MAX_FILE_BYTES {
        return Err("the file is larger than 1 MiB".to_owned());
    }
    match encoding_rs::UTF_8.decode(&content) {
        (text, _, false) => Ok(text.into_owned()),
        (text, encoding, true) => {
            let valid = text.split(char::REPLACEMENT_CHARACTER).next();
            let line = valid.unwrap_or_default().split('\n').count();
            Err(format!("line {line}: invalid {}", encoding.name()))
        }
    }
}

fn parse(source: String) -> Result<Rules, String> {
    let options = serde_saphyr::options! {
        // Many rules may share one anchor. The absolute limits on aliases still apply.
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
        reject_unsupported_tags: true,
        with_snippet: false,
    };
    let document: Option<Document> = serde_saphyr::from_str_with_options(&source, options)
        .map_err(|error| error.render_with_formatter(&UserMessageFormatter))?;
    // A file that was truncated by accident must not lift all limits.
    let Some(Document {
        mode,
        limits: Some(entries),
    }) = document
    else {
        return Err("the list of limits is missing; write 'limits: []' for none".to_owned());
    };
    let mode = value("mode", mode)?.unwrap_or_default();
    if entries.len() > MAX_RULES {
        return Err(format!("there are more than {MAX_RULES} rules"));
    }
    let mut list = Vec::new();
    let mut seen = BTreeSet::new();
    for (number, entry) in (1..).zip(entries) {
        let name = format!("rule {number} ({:?})", entry.prefix.value);
        // A bare `!`, `|` or `>` is an empty string too, but is not meant to limit all keys.
        let offset = entry.prefix.defined.span().byte_offset();
        let written = offset.and_then(|at| source.get(at as usize..at as usize + 2));
        if entry.prefix.value.is_empty() && !matches!(written, Some("\"\"" | "''")) {
            return Err(format!(
                "{name}: YAML reads this prefix as empty; quote it, or write \"\" for all keys"
            ));
        }
        let rule = rule(entry, mode).map_err(|error| format!("{name}: {error}"))?;
        if !seen.insert((rule.prefix.clone(), rule.depth)) {
            return Err(format!(
                "{name}: an earlier rule has the same prefix and depth"
            ));
        }
        list.push(rule);
    }
    Ok(Rules { list, source })
}

fn rule(entry: Entry, default_mode: Mode) -> Result<Rule, String> {
    let mode = value("mode", entry.mode)?.unwrap_or(default_mode);
    let depth = value("depth", entry.depth)?.unwrap_or_default();
    let needs_limit = mode != Mode::Exempt;
    let (max_keys, max_bytes) = if needs_limit {
        let max_keys = value("max-keys", entry.max_keys)?;
        (max_keys, value("max-bytes", entry.max_bytes)?)
    } else {
        // An exempt rule may clear the limits that it has merged from an anchor.
        (entry.max_keys.flatten(), entry.max_bytes.flatten())
    };
    let has_limit = max_keys.is_some() || max_bytes.is_some();
    if has_limit != needs_limit {
        return Err("set max-keys or max-bytes, or else 'mode: exempt'".to_owned());
    }
    if depth > MAX_DEPTH {
        return Err(format!("depth must be at most {MAX_DEPTH}"));
    }
    let size = |text: &String| {
        parse_size(text).ok_or_else(|| {
            format!("max-bytes must be a whole number such as 4096, 500MB or 2GiB, not {text:?}")
        })
    };
    let max_bytes = max_bytes.as_ref().map(size).transpose()?;
    // In etcd's flags, 0 often means unlimited. Here it would refuse every key.
    if max_keys == Some(0) || max_bytes == Some(0) {
        return Err("a limit must be at least 1; leave it out for none".to_owned());
    }
    Ok(Rule {
        prefix: entry.prefix.value,
        depth,
        max_keys,
        max_bytes,
        mode,
        last_excess: Mutex::default(),
    })
}

/// Parses a number of bytes with an optional unit, whose `B` may be left out as in Kubernetes.
fn parse_size(text: &str) -> Option<u64> {
    let text = text.strip_suffix('B').unwrap_or(text);
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit: u64 = match &text[number.len()..] {
        "" => 1,
        "k" | "K" => 1000,
        "M" => 1_000_000,
        "G" => 1_000_000_000,
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        _ => return None,
    };
    unit.checked_mul(number.trim_end().parse().ok()?)
}

/// Replaces the rules whenever the file has changed and is valid.
pub(crate) async fn reload(limits: Arc<PrefixLimits>) {
    let runtime = &limits.member.runtime;
    let path = &limits.path;
    tracing::info!(
        path,
        rules = limits.rules.load().list.len(),
        "loaded the prefix limits"
    );
    limits.rules.load().warn_about_mistakes();
    let mut handled = Ok(limits.rules.load().source.clone());
    let mut previous = handled.clone();
    while !limits.member.is_stopping() {
        runtime.sleep(RELOAD_INTERVAL).await;
        let path = path.clone();
        let Ok(text) = runtime
            .blocking("limits-file", move || read_text(&path))
            .await
        else {
            continue;
        };
        // Two reads must agree, because half of a file can be valid and have a much lower limit.
        if text == previous && text != handled {
            let source = text.clone();
            if let Ok(rules) = runtime.blocking("limits-file", || parse(source?)).await {
                limits.replace_rules(rules);
                handled.clone_from(&text);
            }
        }
        previous = text;
    }
}

impl PrefixLimits {
    fn replace_rules(&self, rules: Result<Rules, String>) {
        let path = &self.path;
        let metrics = &self.member.metrics.own;
        metrics.prefix_limits_invalid.set(rules.is_err().into());
        self.status.lock().file_error = rules.as_ref().err().cloned();
        match rules {
            Ok(rules) => {
                rules.warn_about_mistakes();
                let count = rules.list.len();
                self.rules.store(Arc::new(rules));
                tracing::info!(path, rules = count, "reloaded the prefix limits");
            }
            Err(error) => {
                tracing::warn!(
                    path,
                    error,
                    "failed to reload the prefix limits; keeping the previous ones"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::Rules;

    fn parse(source: &str) -> Result<Rules, String> {
        super::parse(source.to_owned())
    }

    #[test]
    fn only_empty_quotes_limit_all_keys() {
        for (prefix, is_valid) in [("''", true), ("\"\"", true), ("!", false), ("|", false)] {
            let source = format!("limits:\n- prefix: {prefix}\n  max-keys: 1\n");
            assert_eq!(parse(&source).is_ok(), is_valid, "{prefix}");
        }
    }

    #[test]
    fn a_child_with_an_empty_name_is_limited_like_any_other() {
        for (prefix, key, scope) in [
            ("/j/", "/j//x", "/j//"),
            ("/j/", "/j//x/y", "/j//"),
            ("/j/", "/j/x/y", "/j/x/"),
            ("/j", "/j/x/y", "/j/x/"),
        ] {
            let source = format!("limits:\n- prefix: {prefix}\n  depth: 1\n  max-keys: 1\n");
            let rules = parse(&source).unwrap();
            let found = rules.list[0].scope_of(key.as_bytes());
            assert_eq!(found, Some(scope.as_bytes()), "{key} below {prefix}");
        }
    }

    #[test]
    fn curly_quotes_and_white_space_around_a_prefix_are_noticed() {
        for (prefix, is_stray) in [
            ("\u{201c}/j/\u{201d}", true),
            ("\u{2018}/j/\u{2019}", true),
            ("'/j/ '", true),
            ("' /j/'", true),
            ("|\n    /j/", true),
            ("'/my jobs/'", false),
            ("''", false),
        ] {
            let source = format!("limits:\n- prefix: {prefix}\n  max-keys: 1\n");
            let rules = parse(&source).unwrap();
            assert_eq!(rules.list[0].has_stray_characters(), is_stray, "{prefix}");
        }
    }

    #[test]
    fn all_rules_may_share_an_anchor() {
        let mut source = "limits:\n- &tenant {prefix: /0/, max-keys: 1}\n".to_owned();
        for number in 1..super::MAX_RULES {
            writeln!(source, "- {{<<: *tenant, prefix: /{number}/}}").unwrap();
        }
        let rules = parse(&source).unwrap().list;
        assert_eq!(rules.len(), super::MAX_RULES);
        assert!(rules.iter().all(|rule| rule.max_keys == Some(1)));
    }

    #[test]
    fn only_the_limits_of_an_exempt_rule_may_be_blank() {
        let rules = |fields: &str| parse(&format!("limits: [{{prefix: a, {fields}}}]"));
        for blank in [
            rules("max-keys: , max-bytes: 1"),
            rules("max-keys: 1, max-bytes: null"),
            rules("max-keys: 1, mode: "),
            rules("max-keys: 1, depth: ~"),
            parse("mode:\nlimits: []"),
        ] {
            let error = blank.err().unwrap();
            assert!(error.contains("has no value"), "{error}");
        }
        assert!(rules("max-keys: , mode: exempt").is_ok());
    }
}
