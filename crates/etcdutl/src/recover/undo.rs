//! What a recovery and a migration tell the operator about the files that they replace.

use std::path::PathBuf;

use data_dir::{DataDir, Link, Replacement};

use super::words::{path_word, wal_flag};
use crate::Error;

/// Returns the command that puts back what a replacement in `live` has `kept`, if anything.
pub(crate) fn command(live: &DataDir, kept: &[PathBuf]) -> Option<String> {
    let mut dirs = vec![path_word(kept.first()?)];
    if live.has_separate_wal() {
        dirs.push(path_word(kept.last()?));
    }
    Some(format!(
        "etcdutl recover --undo {}{}",
        dirs.join(" "),
        wal_flag(live)
    ))
}

/// Settles an interrupted replacement. If that completes it, logs and returns what it has kept.
pub(crate) fn settle(live: &DataDir) -> Result<Option<Vec<PathBuf>>, Error> {
    let kept = Replacement::settle(live.file_system().as_ref(), live)?;
    if let Some(undo) = kept.as_ref().and_then(|kept| command(live, kept)) {
        tracing::warn!(
            undo,
            "completed an interrupted replacement of the member's files"
        );
    }
    Ok(kept)
}

/// Returns the heading and the text of a report's line about a link out of the data directory.
pub(crate) fn link_fact(link: &Link) -> (&'static str, String) {
    let risk = "if this directory is a copy, replacing its files changes the original too (copy with 'cp -aL')";
    ("LINKED", format!("{link}; {risk}"))
}
