//! The etcd release that this process reports.

use std::sync::OnceLock;

use membership::Version;

/// The etcd release that this binary implements, and reports to clients, peers and tools.
pub const SERVER_VERSION: &str = api::RELEASE;

/// The releases that `--act-as-release` can select, newest first: [`SERVER_VERSION`] and the
/// previous minor release.
const RELEASES: [Version; 2] = [Version::RELEASE, Version::new(3, 6, 18)];

/// The selected release. A process runs one server, so this can be global.
static SELECTED_RELEASE: OnceLock<Version> = OnceLock::new();

/// Returns the release reported to clients and peers, which also determines which data and clusters
/// are too new.
pub fn server_version() -> Version {
    *SELECTED_RELEASE.get().unwrap_or(&RELEASES[0])
}

/// Selects the minor release to report, such as `3.6`; empty means the newest. Must be called
/// before anything is started.
pub fn act_as(minor: &str) -> Result<(), String> {
    let known = |release: &&Version| minor == format!("{}.{}", release.major, release.minor);
    let release = match minor {
        "" => RELEASES.first(),
        _ => RELEASES.iter().find(known),
    };
    let release = release.ok_or_else(|| {
        let known = RELEASES.map(|r| format!("{}.{}", r.major, r.minor));
        format!(
            "--act-as-release must be one of {} (set to {minor:?})",
            known.join(", ")
        )
    })?;
    // The first call wins; a process starts only one server.
    let _ = SELECTED_RELEASE.set(*release);
    Ok(())
}
