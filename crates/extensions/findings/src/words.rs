//! Lists, counts and durations in sentences.

use std::time::Duration;

use crate::Member;

/// Joins items as in "a, b and c".
pub(crate) fn list(items: impl IntoIterator<Item = String>) -> String {
    match &Vec::from_iter(items)[..] {
        [] => String::new(),
        [only] => only.clone(),
        [rest @ .., last] => format!("{} and {last}", rest.join(", ")),
    }
}

pub(crate) fn sorted_labels(members: &[&Member]) -> Vec<String> {
    let mut labels: Vec<_> = members.iter().map(|member| member.label()).collect();
    labels.sort();
    labels
}

pub(crate) fn labels(members: &[&Member]) -> String {
    list(sorted_labels(members))
}

/// Formats a number with a noun, as in "1 entry" and "2 entries".
pub fn counted(count: u64, noun: &str) -> String {
    match (count, noun) {
        (1, _) => format!("1 {noun}"),
        (_, "entry") => format!("{count} entries"),
        _ => format!("{count} {noun}s"),
    }
}

/// Formats a duration in the largest unit of which it has at least two.
pub(crate) fn duration(time: Duration) -> String {
    let seconds = time.as_secs_f64();
    let units = [(86_400.0, "days"), (3600.0, "h"), (60.0, "min"), (1.0, "s")];
    let fitting = units
        .into_iter()
        .find(|(length, _)| seconds >= 2.0 * length);
    let (length, unit) = fitting.unwrap_or((0.001, "ms"));
    format!("{:.0} {unit}", seconds / length)
}
