//! The guard against plaintext: whether a member without recipients may write.
//!
//! The members remember that the backups were encrypted, and the store shows it. Either source can
//! be lost or outdated, so each one alone stops the member. Only the flag's value `none` overrides
//! them.

use super::Round;
use crate::catalog::history_ids;
use crate::store::Store;
use crate::{Error, History, Id, Time};

/// How the operator continues in plaintext. It ends the messages of other errors that stop backups.
pub(super) const TURN_OFF: &str =
    "to write backups without encryption, set --backup-encryption-recipient to 'none'";
const ENCRYPTED: &str = "the backups are encrypted, but it has no --backup-encryption-recipient; set it, or set it to \
                         'none' to turn encryption off";
const FORGOTTEN: &str = "a damaged file member/backup-history no longer says whether the backups were encrypted; set \
                         --backup-encryption-recipient to a public key, or to 'none' to write backups without encryption";
const EMPTY: &str = "its --backup-encryption-recipient is empty; set it to a public key, or to 'none' to write backups \
                     without encryption";

/// When a member without recipients writes unencrypted backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plaintext {
    /// `--backup-encryption-recipient` is not set: unless the backups have been encrypted.
    UnlessEncrypted,
    /// The flag is empty, probably by mistake: only in a history that is unencrypted already.
    ContinueOnly,
    /// The flag is `none`.
    Always,
}

impl Plaintext {
    /// Returns why the member must not continue encrypted backups, if it must not.
    pub fn objection_to_encrypted(self) -> Option<&'static str> {
        match self {
            Self::UnlessEncrypted => Some(ENCRYPTED),
            Self::ContinueOnly => Some(EMPTY),
            Self::Always => None,
        }
    }

    /// Returns why the member must not write in this round, if it must not. `is_encrypted`
    /// describes the end of the round's history, and is `None` if that is not in the store.
    pub(super) fn objection(
        self,
        round: &Round,
        is_encrypted: Option<bool>,
        store: &dyn Store,
    ) -> Result<Option<&'static str>, Error> {
        // An unencrypted end does not refute the memory: it may be that of an earlier URL, or of
        // an old copy of the store.
        if round.was_encrypted || is_encrypted == Some(true) {
            return Ok(self.objection_to_encrypted());
        }
        Ok(match self {
            Self::ContinueOnly if is_encrypted.is_none() => Some(EMPTY),
            Self::UnlessEncrypted if is_encrypted.is_none() => {
                match is_store_encrypted(store, round.lineage.parent)? {
                    Some(true) => Some(ENCRYPTED),
                    None if round.has_forgotten => Some(FORGOTTEN),
                    _ => None,
                }
            }
            _ => None,
        })
    }
}

/// Returns whether a new history would follow an encrypted one, or `None` if the store has none.
///
/// Every history counts, unless it has ended before `parent`. Cluster IDs do not help, because a
/// restore can change them.
fn is_store_encrypted(store: &dyn Store, parent: Option<Id>) -> Result<Option<bool>, Error> {
    let mut ends = Vec::new();
    for id in history_ids(store)? {
        let end = read_end(store, id).map_err(|error| {
            Error::Store(format!(
                "cannot tell whether history {id} is encrypted: {error}; {TURN_OFF}"
            ))
        })?;
        ends.extend(end.map(|(time, is_encrypted)| (id, time, is_encrypted)));
    }
    let parent = ends.iter().find(|(id, ..)| Some(*id) == parent);
    let since = parent.map(|(_, time, _)| *time);
    let recent = ends.iter().filter(|(_, time, _)| Some(*time) >= since);
    Ok(recent.map(|(.., is_encrypted)| *is_encrypted).max())
}

/// Returns the time of a history's end, and whether that is encrypted. Returns `None` if the
/// history is empty, or if a newer release wrote it.
fn read_end(store: &dyn Store, id: Id) -> Result<Option<(Time, bool)>, Error> {
    let read = || {
        let end = History::list_end(store, id)?;
        let time = end.tips().first().map(|tip| tip.time);
        Ok(time.zip(end.is_encrypted(store)?))
    };
    match read() {
        Err(Error::NewerFormat { .. }) => Ok(None),
        end => end,
    }
}
