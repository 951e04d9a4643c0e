//! The etcd releases that a member can report.

use crate::Version;

/// The releases that `--act-as-release` can select, newest first.
const RELEASES: [Version; 6] = [
    Version::RELEASE,
    Version::new(3, 6, 18),
    Version::new(3, 5, 37),
    Version::new(3, 4, 37),
    Version::new(3, 3, 27),
    Version::new(3, 2, 32),
];

/// Returns the release for a value of `--act-as-release`, such as `3.6`; empty means the newest.
/// The member reports this release to clients and peers, and rejects data and clusters that are
/// newer.
pub fn select_release(minor: &str) -> Result<Version, String> {
    let selected = |release: &Version| minor.is_empty() || minor == release.short();
    RELEASES.into_iter().find(selected).ok_or_else(|| {
        format!(
            "--act-as-release must be one of {} (set to {minor:?})",
            RELEASES.map(Version::short).join(", ")
        )
    })
}
