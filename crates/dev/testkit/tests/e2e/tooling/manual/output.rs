//! Output comparison: matches a command's actual output against the page.

use std::collections::BTreeMap;

use super::page::Step;

/// Commands whose lines are ordered by member ID or by response time.
const UNORDERED_COMMANDS: [&str; 3] = [" member list", " alarm ", " endpoint "];
const DURATION_UNITS: [&str; 4] = ["ns", "µs", "ms", "s"];
const SIZE_UNITS: [&str; 4] = ["B", "kB", "MB", "GB"];

/// The actual value of each port and ID that the page shows.
#[derive(Clone, Debug, Default)]
pub struct Bindings(BTreeMap<String, String>);

impl Bindings {
    pub fn bind(&mut self, documented: &str, actual: &str) {
        self.0.insert(documented.to_owned(), actual.to_owned());
    }

    /// Replaces the documented ports and IDs in `text` with the actual ones.
    pub fn substitute(&self, text: &str) -> String {
        split(text, char::is_alphanumeric)
            .map(|word| self.0.get(word).map_or(word, String::as_str))
            .collect()
    }

    /// Whether `actual` is the output of `step`. Only a complete match binds new IDs.
    pub fn accept(&mut self, step: &Step, actual: &str) -> bool {
        let ordered = !UNORDERED_COMMANDS.iter().any(|c| step.command.contains(c));
        let mut remaining = normalize(actual.lines().filter(|line| !is_log_line(line)));
        let mut bindings = self.clone();
        for expected in normalize(step.expected.iter().map(String::as_str)) {
            let candidates = if ordered { 1 } else { remaining.len() };
            let mut lines = remaining.iter().take(candidates).enumerate();
            let Some((index, extended)) = lines.find_map(|(index, line)| {
                Some((index, bindings.match_line(&expected, line, &step.varying)?))
            }) else {
                return false;
            };
            remaining.remove(index);
            bindings = extended;
        }
        if remaining.is_empty() {
            *self = bindings;
        }
        remaining.is_empty()
    }

    /// These bindings plus the line's new IDs, if the line matches.
    fn match_line(&self, expected: &str, actual: &str, varying: &[String]) -> Option<Self> {
        let expected = words(expected);
        let actual = words(actual);
        if expected.len() != actual.len() {
            return None;
        }
        let mut bindings = self.clone();
        for (expected, actual) in expected.into_iter().zip(actual) {
            let both = |units| has_unit(expected, units) && has_unit(actual, units);
            let matches = if let Some(bound) = bindings.0.get(expected) {
                bound == actual
            } else if is_hex(expected) && matches!(expected.len(), 15 | 16) {
                // IDs are printed without leading zeros, so the actual one may be shorter.
                bindings.bind(expected, actual);
                is_hex(actual)
            } else {
                expected == actual
                    || varying.iter().any(|word| word == expected)
                    || both(&DURATION_UNITS)
                    || both(&SIZE_UNITS)
            };
            if !matches {
                return None;
            }
        }
        Some(bindings)
    }
}

/// Whether a line is an info or warning from `etcdctl` (JSON) or `etcdutl` (tab-separated).
pub fn is_log_line(line: &str) -> bool {
    let json_level = line
        .strip_prefix(r#"{"level":""#)
        .and_then(|rest| rest.split('"').next());
    matches!(
        json_level.or(line.split('\t').nth(1)),
        Some("info" | "warn")
    )
}

/// Drops table borders, joins sizes with their units and sorts `ETCD_INITIAL_CLUSTER`.
fn normalize<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<String> {
    let normalize_line = |line: &str| match line.strip_prefix("ETCD_INITIAL_CLUSTER=") {
        Some(list) => {
            let mut members: Vec<&str> = list.trim_matches('"').split(',').collect();
            members.sort_unstable();
            format!("ETCD_INITIAL_CLUSTER={}", members.join(","))
        }
        None => SIZE_UNITS.iter().fold(line.to_owned(), |line, unit| {
            line.replace(&format!(" {unit}"), unit)
        }),
    };
    lines
        .filter(|line| !line.starts_with(['+', '┌', '├', '└']))
        .map(normalize_line)
        .collect()
}

/// The words and punctuation marks of a line. Dots belong to words, as in `1.5ms`.
fn words(line: &str) -> Vec<&str> {
    split(line, |c| c.is_alphanumeric() || c == '.')
        .filter(|word| !word.trim().is_empty())
        .collect()
}

/// Splits `text` into runs of word characters and single other characters.
fn split(mut text: &str, in_word: fn(char) -> bool) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let first = text.chars().next()?;
        let run = text.find(|c| !in_word(c)).unwrap_or(text.len());
        let (word, rest) = text.split_at(run.max(first.len_utf8()));
        text = rest;
        Some(word)
    })
}

fn is_hex(word: &str) -> bool {
    word.chars().all(|c| c.is_ascii_hexdigit())
}

fn has_unit(word: &str, units: &[&str]) -> bool {
    let unit = word.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    unit.len() < word.len() && units.contains(&unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(command: &str, expected: &str) -> Step {
        Step {
            location: String::new(),
            command: command.to_owned(),
            expected: expected.lines().map(str::to_owned).collect(),
            varying: Vec::new(),
            interrupted: false,
        }
    }

    #[test]
    fn an_id_binds_at_its_first_complete_match() {
        let step = step("etcdctl lease grant 60", "lease 694d77aa9e38260f granted");
        let mut bindings = Bindings::default();
        assert!(!bindings.accept(&step, "lease aa granted\nError"));
        assert!(bindings.accept(&step, "lease bb granted"));
        assert!(!bindings.accept(&step, "lease cc granted"));
        assert_eq!(bindings.substitute("-l=694d77aa9e38260f"), "-l=bb");
    }

    #[test]
    fn only_durations_sizes_and_member_order_may_differ() {
        let accepts = |command, actual| {
            Bindings::default().accept(&step(command, "a 1.5ms 20 kB\nb 7"), actual)
        };
        assert!(accepts("etcdctl get", "a  900µs 1.1 MB\nb 7"));
        assert!(accepts("etcdctl member list", "b 7\na 1s 0 B"));
        assert!(!accepts("etcdctl get", "b 7\na 1s 0 B"));
        assert!(!accepts("etcdctl get", "a 1s 0 B\nb 8"));
        assert!(!accepts("etcdctl get", "a 1s 0 B"));
    }
}
