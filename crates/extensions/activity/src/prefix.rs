//! Grouping of keys into prefixes.

use crate::sketch::MAX_NAME_BYTES;

/// The prefix of Kubernetes' keys.
const REGISTRY: &[u8] = b"/registry/";

/// Maximum number of levels of a key that are counted.
const MAX_LEVELS: usize = 6;

/// Returns a key's prefixes, the top level first.
///
/// A level ends at a `/`. The second level of a Kubernetes key includes the API group and the kind.
/// A key without levels is cut before its first digit or binary byte, where an ID usually starts.
pub(crate) fn of(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    let key = &key[..key.len().min(MAX_NAME_BYTES)];
    let first = level_after(key, 0).unwrap_or_else(|| {
        let is_variable = |byte: &u8| byte.is_ascii_digit() || byte.is_ascii_control();
        let end = key.iter().skip(1).position(is_variable);
        end.map_or(key, |end| &key[..=end])
    });
    let levels = std::iter::successors(Some(first), move |parent| {
        let child = level_after(key, parent.len())?;
        if *parent == REGISTRY && child.contains(&b'.') {
            return level_after(key, child.len()).or(Some(child));
        }
        Some(child)
    });
    levels.take(MAX_LEVELS)
}

/// Returns the level above a prefix.
pub(crate) fn parent(prefix: &[u8]) -> Option<&[u8]> {
    of(prefix).filter(|level| level.len() < prefix.len()).last()
}

/// Returns the level of `key` that follows a prefix of `length` bytes.
fn level_after(key: &[u8], length: usize) -> Option<&[u8]> {
    let rest = key.get(length + 1..)?;
    let separator = rest.iter().position(|byte| *byte == b'/')?;
    Some(&key[..length + separator + 2])
}

#[cfg(test)]
mod tests {
    #[test]
    fn groups_keys_by_their_levels() {
        for (key, expected) in [
            (
                "/registry/pods/default/web",
                "/registry/ /registry/pods/ /registry/pods/default/",
            ),
            ("/registry/pods/", "/registry/ /registry/pods/"),
            (
                "/registry/a.io/crons/x/y",
                "/registry/ /registry/a.io/crons/ /registry/a.io/crons/x/",
            ),
            (
                "a/b/c/d/e/f/g/h",
                "a/ a/b/ a/b/c/ a/b/c/d/ a/b/c/d/e/ a/b/c/d/e/f/",
            ),
            ("app/leader", "app/"),
            ("/flag", "/flag"),
            ("user:1234", "user:"),
            ("1234", "1"),
        ] {
            let levels: Vec<_> = super::of(key.as_bytes()).collect();
            assert_eq!(levels.join(&b' '), expected.as_bytes(), "{key}");
            assert_eq!(super::parent(levels[0]), None, "{key}");
            for pair in levels.windows(2) {
                assert_eq!(super::parent(pair[1]), Some(pair[0]), "{key}");
            }
        }
    }
}
