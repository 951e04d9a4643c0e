//! Skipping of tests that need a tool or a download that is unavailable.

use std::io::Write as _;

use crate::root;

/// The reason why a test cannot run. It names what is missing.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Skip(pub String);

impl Skip {
    /// Creates a reason to skip.
    pub fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}

fn is_offline() -> bool {
    std::env::var_os("STELE_OFFLINE").is_some()
}

/// Fails if `STELE_OFFLINE` is set. Call it before running Go or downloading anything.
pub fn require_online() -> Result<(), Skip> {
    if is_offline() {
        return Err(Skip::new("needs Go or a network, and STELE_OFFLINE is set"));
    }
    Ok(())
}

/// Reports the current test as skipped, unless it can run through [`sudo`](root).
///
/// # Panics
/// If `CI=true`, where every test has to run, unless `STELE_OFFLINE` is set too.
pub fn skipped(reason: &Skip) {
    if root::run_instead_of_skipping(reason) {
        return;
    }
    assert!(
        is_offline() || std::env::var("CI").as_deref() != Ok("true"),
        "CI=true, but a test cannot run: {reason}"
    );
    report(reason);
}

/// Reports the current test as skipped, even in CI.
///
/// The test harness has no such outcome and counts the test as passed. The reason is therefore also
/// appended to the file that `STELE_SKIP_LOG` names, which `scripts/test.sh` summarizes.
pub fn report(reason: &Skip) {
    if root::run_instead_of_skipping(reason) {
        return;
    }
    println!("skipped: {reason}");
    let Some(path) = std::env::var_os("STELE_SKIP_LOG") else {
        return;
    };
    // One write per line, so that the lines of concurrent tests do not interleave.
    let line = format!("{}\n", reason.0.replace('\n', " "));
    std::fs::File::options()
        .append(true)
        .create(true)
        .open(path)
        .and_then(|mut log| log.write_all(line.as_bytes()))
        .expect("STELE_SKIP_LOG is writable");
}

/// Unwraps a `Result<T, Skip>`, or returns from the test and reports it as [`skipped`].
#[macro_export]
macro_rules! need {
    ($what:expr) => {
        match $what {
            Ok(value) => value,
            Err(reason) => return $crate::skip::skipped(&reason),
        }
    };
}
