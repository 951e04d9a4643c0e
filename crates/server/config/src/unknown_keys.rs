//! Warnings about the keys of a configuration file that set nothing. etcd accepts such a file, so
//! they cannot be errors.

use logging::{Level, Record};
use serde_json::{Map, Value as Json};

use crate::{Kind, Section, removed_options, table};

/// The longest part of a key that is logged and compared.
const MAX_KEY_CHARS: usize = 100;
/// The number of unknown keys that get a suggestion, which compares the key with every option.
const MAX_SUGGESTIONS: usize = 100;

/// Returns a warning for each unknown key. It never includes the value, which may be a secret.
pub(crate) fn warnings(root: &Map<String, Json>) -> Vec<Record> {
    let current = table::flags().filter_map(crate::Flag::file_path);
    let removed = removed_options()
        .iter()
        .map(crate::RemovedOption::file_path);
    let paths: Vec<Vec<&str>> = current.chain(removed).collect();
    let paths: Vec<&[&str]> = paths.iter().map(Vec::as_slice).collect();
    let mut records = Vec::new();
    check_section(root, "", &paths, &mut records);
    records
}

/// Checks the section at `prefix`. `known` has the paths of its options, relative to it.
fn check_section(
    section: &Map<String, Json>,
    prefix: &str,
    known: &[&[&str]],
    records: &mut Vec<Record>,
) {
    for (key, value) in section {
        let below: Vec<&[&str]> = known
            .iter()
            .filter_map(|path| path.split_first())
            .filter_map(|(first, rest)| first.eq_ignore_ascii_case(key).then_some(rest))
            .collect();
        if below.is_empty() {
            records.push(warning(prefix, key, records.len() < MAX_SUGGESTIONS));
        } else if value.is_null() && table::find(key).is_some_and(|it| it.section == Section::Own) {
            // An empty variable in a template leaves such a key.
            let record = Record::new(Level::Warn, "ignored empty key in the configuration file");
            records.push(record.field("key", key.clone()));
        } else if let Json::Object(inner) = value {
            let prefix = format!("{prefix}{}.", key.to_ascii_lowercase());
            check_section(inner, &prefix, &below, records);
        }
    }
}

fn warning(prefix: &str, key: &str, may_suggest: bool) -> Record {
    // In `{password:x}`, the missing space makes the value a part of the key.
    let key = key.chars().take_while(|c| !matches!(c, ':' | '=' | ' '));
    let key: String = key.take(MAX_KEY_CHARS).collect();
    let record = Record::new(Level::Warn, "ignored unknown key in the configuration file")
        .field("key", format!("{prefix}{key}"));
    if !may_suggest {
        return record;
    }
    let name = key.to_lowercase().replace('_', "-");
    let name = ["--", "etcd-", "experimental-"]
        .iter()
        .fold(&*name, |name, start| name.trim_start_matches(start));
    if table::find(name).is_some_and(|f| f.file_path().is_none() && f.kind != Kind::Ignored) {
        return record.field("hint", format!("--{name} cannot be set in a file"));
    }
    match nearest(prefix, name) {
        Some(path) => record.field("did-you-mean", path),
        None => record,
    }
}

/// Returns the path of the option or section that `name` most resembles. All sections are searched,
/// because the key may be misplaced, or be the name of the flag.
fn nearest(prefix: &str, name: &str) -> Option<String> {
    let mut candidates = Vec::new();
    for flag in table::flags() {
        let Some(path) = flag.file_path() else {
            continue;
        };
        candidates.push((flag.name, path.join(".")));
        candidates.extend((0..path.len()).map(|last| (path[last], path[..=last].join("."))));
    }
    let ranked = candidates.into_iter().filter_map(|(spelling, path)| {
        Some((difference(name, spelling)?, !path.starts_with(prefix), path))
    });
    ranked.min().map(|(.., path)| path)
}

/// Ranks a typo before omitted words, and those before a mere resemblance.
fn difference(name: &str, known: &str) -> Option<(u8, usize)> {
    let distance = strsim::osa_distance(name, known);
    let is_similar = distance <= name.len().div_ceil(3);
    let has_word = |word: &str| known.split('-').any(|other| other.starts_with(word));
    if is_similar && distance <= 2 {
        Some((0, distance))
    } else if name.len() >= 4 && name.split('-').all(has_word) {
        Some((1, distance))
    } else {
        is_similar.then_some((2, distance))
    }
}
