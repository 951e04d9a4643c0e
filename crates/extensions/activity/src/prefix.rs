//! Grouping of keys into prefixes.

use crate::sketch::MAX_NAME_BYTES;

/// The prefix of Kubernetes' keys.
const REGISTRY: &[u8] = b"/registry/";

/// Returns a key's top-level prefix, and its second-level prefix if it has one.
///
/// A level ends at a `/`. The second level of a Kubernetes key includes the API group and the kind.
/// A key without levels is cut before its first digit or binary byte, where an ID usually starts.
pub(crate) fn of(key: &[u8]) -> (&[u8], Option<&[u8]>) {
    let key = &key[..key.len().min(MAX_NAME_BYTES)];
    let level_after = |length: usize| {
        let separator = key
            .get(length + 1..)?
            .iter()
            .position(|byte| *byte == b'/')?;
        Some(&key[..length + separator + 2])
    };
    let Some(first) = level_after(0) else {
        let is_variable = |byte: &u8| byte.is_ascii_digit() || byte.is_ascii_control();
        let end = key.iter().skip(1).position(is_variable);
        return (end.map_or(key, |end| &key[..=end]), None);
    };
    let second = level_after(first.len()).map(|second| {
        let is_group = first == REGISTRY && second.contains(&b'.');
        level_after(second.len())
            .filter(|_| is_group)
            .unwrap_or(second)
    });
    (first, second)
}

#[cfg(test)]
mod tests {
    #[test]
    fn groups_keys_by_their_first_two_levels() {
        for (key, first, second) in [
            (
                "/registry/pods/default/web",
                "/registry/",
                Some("/registry/pods/"),
            ),
            ("/registry/pods/", "/registry/", Some("/registry/pods/")),
            (
                "/registry/a.io/crons/x/y",
                "/registry/",
                Some("/registry/a.io/crons/"),
            ),
            ("app/leader", "app/", None),
            ("/flag", "/flag", None),
            ("user:1234", "user:", None),
            ("1234", "1", None),
        ] {
            let expected = (first.as_bytes(), second.map(str::as_bytes));
            assert_eq!(super::of(key.as_bytes()), expected, "{key}");
        }
    }
}
