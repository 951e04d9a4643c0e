//! The limits file: parsing, validation and reloading.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Duration;

use primitives::Mutex;
use serde::Deserialize;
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
    #[serde(default)]
    mode: Mode,
    limits: Option<Vec<Entry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Entry {
    prefix: Spanned<String>,
    #[serde(default)]
    depth: u8,
    max_keys: Option<u64>,
    max_bytes: Option<String>,
    mode: Option<Mode>,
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
    let read = || {
        // A pipe could block forever, and cannot be read twice.
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        let text = io::read_to_string(File::open(path)?.take(MAX_FILE_BYTES + 1))?;
        if text.len() as u64 > MAX_FILE_BYTES {
            return Err(io::Error::other("the file is larger than 1 MiB"));
        }
        Ok(text)
    };
    read().map_err(|error| error.to_string())
}

fn parse(source: String) -> Result<Rules, String> {
    let options = serde_saphyr::options! { with_snippet: false, reject_unsupported_tags: true };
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
    if entries.len() > MAX_RULES {
        return Err(format!("there are more than {MAX_RULES} rules"));
    }
    let (mut list, mut seen) = (Vec::new(), BTreeSet::new());
    for (number, entry) in (1..).zip(entries) {
        let name = format!("rule {number} ({:?})", entry.prefix.value);
        if entry.prefix.value.is_empty() && !is_empty_quotes(&entry.prefix, &source) {
            return Err(format!(
                "{name}: YAML reads this prefix as empty; quote it, or write \"\" for all keys"
            ));
        }
        if !seen.insert((entry.prefix.value.clone(), entry.depth)) {
            return Err(format!(
                "{name}: an earlier rule has the same prefix and depth"
            ));
        }
        list.push(rule(entry, mode).map_err(|error| format!("{name}: {error}"))?);
    }
    Ok(Rules { list, source })
}

/// Returns whether a value is written as `""` or `''`. A bare `!`, `|` or `>` is an empty string
/// too, but its author did not mean to limit all keys.
fn is_empty_quotes(value: &Spanned<String>, source: &str) -> bool {
    let offset = value.defined.span().byte_offset();
    let rest = offset.and_then(|offset| source.get(usize::try_from(offset).ok()?..));
    rest.is_some_and(|rest| rest.starts_with("\"\"") || rest.starts_with("''"))
}

fn rule(entry: Entry, default_mode: Mode) -> Result<Rule, String> {
    let mode = entry.mode.unwrap_or(default_mode);
    let has_limit = entry.max_keys.is_some() || entry.max_bytes.is_some();
    if has_limit == (mode == Mode::Exempt) {
        return Err("set max-keys or max-bytes, or else 'mode: exempt'".to_owned());
    }
    if entry.depth > MAX_DEPTH {
        return Err(format!("depth must be at most {MAX_DEPTH}"));
    }
    let size = |text: String| {
        parse_size(&text).ok_or_else(|| {
            format!("max-bytes must be a whole number such as 4096, 500MB or 2GiB, not {text:?}")
        })
    };
    let max_bytes = entry.max_bytes.map(size).transpose()?;
    // In etcd's flags, 0 often means unlimited. Here it would refuse every key.
    if entry.max_keys == Some(0) || max_bytes == Some(0) {
        return Err("a limit must be at least 1; leave it out for none".to_owned());
    }
    Ok(Rule {
        prefix: entry.prefix.value,
        depth: entry.depth,
        max_keys: entry.max_keys,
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
    let (runtime, path) = (&limits.member.runtime, &limits.path);
    tracing::info!(
        path,
        rules = limits.rules.load().list.len(),
        "loaded the prefix limits"
    );
    limits.rules.load().warn_about_unused_exemptions();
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
        let (path, metrics) = (&self.path, &self.member.metrics.own);
        metrics.prefix_limits_invalid.set(rules.is_err().into());
        self.status.lock().file_error = rules.as_ref().err().cloned();
        match rules {
            Ok(rules) => {
                rules.warn_about_unused_exemptions();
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
    use super::parse;

    #[test]
    fn only_empty_quotes_limit_all_keys() {
        for (prefix, is_valid) in [("''", true), ("\"\"", true), ("!", false), ("|", false)] {
            let source = format!("\u{feff}limits:\n- prefix: {prefix}\n  max-keys: 1\n");
            assert_eq!(parse(source).is_ok(), is_valid, "{prefix}");
        }
    }
}
