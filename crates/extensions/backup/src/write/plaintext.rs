//! The guard against plaintext, for a member whose `--backup-encryption-recipient` has neither a key
//! nor the value `none`.
//!
//! Such a member only continues unencrypted backups that are already in its store, and that belong
//! to its cluster or to the one that it was restored from. An upgrade or a recovery then stops no
//! backups, and a forgotten flag exposes no data in a new place.
//!
//! It writes nothing while it or a peer remembers encrypted backups, or a peer that can write has
//! recipients. Only an unencrypted backup clears that memory, and only a member with the value
//! `none` writes the first.

use crate::catalog::{groups, history_ids};
use crate::store::Store;
use crate::{Error, History, Id, Manifest, Name, Time, format};

/// How the operator continues in plaintext. It ends the messages of other errors that stop backups.
pub(super) const TURN_OFF: &str =
    "to write backups without encryption, set --backup-encryption-recipient to 'none'";
/// The objection of a member that would follow encrypted backups.
pub const ENCRYPTED: &str = "the backups are encrypted, but it has no --backup-encryption-recipient; set it, or set it to \
                             'none' to turn encryption off";
/// The objection of a member that has no unencrypted backups to continue.
pub const UNDECIDED: &str = "--backup-url needs --backup-encryption-recipient; set it to an age public key, or to 'none' \
                             to write backups without encryption";

/// What a member knows about the earlier backups of its data.
#[derive(Clone, Debug, Default)]
pub struct Ancestry {
    /// Whether the last known backup is encrypted, in any store.
    pub was_encrypted: bool,
    /// The cluster's history, and those that its data came from.
    pub histories: Vec<Id>,
    /// The members of the cluster from whose snapshot file the data was restored.
    pub former_members: Vec<Id>,
}

/// The end of a history in the store.
struct End {
    time: Time,
    is_encrypted: bool,
    /// Whether the history belongs to this cluster, or to one that its data came from.
    is_related: bool,
}

impl Ancestry {
    /// Returns why a member of `cluster` must not write plaintext to `store`, if it must not.
    pub fn objection(
        &self,
        store: &dyn Store,
        cluster: u64,
    ) -> Result<Option<&'static str>, Error> {
        // An unencrypted end does not refute the memory: it may be that of an earlier URL, or of
        // an old copy of the store.
        if self.was_encrypted {
            return Ok(Some(ENCRYPTED));
        }
        let mut ends = Vec::new();
        for id in history_ids(store)? {
            match self.read_end(store, cluster, id) {
                Ok(end) => ends.extend(end),
                Err(Error::NewerFormat { .. }) => {}
                Err(Error::Cancelled) => return Err(Error::Cancelled),
                Err(error) => {
                    return Err(Error::Store(format!(
                        "cannot tell whether history {id} is encrypted: {error}; {TURN_OFF}"
                    )));
                }
            }
        }
        let plain = ends.iter().filter(|it| it.is_related && !it.is_encrypted);
        let continued = plain.map(|end| end.time).max();
        // A later history may have come from this data, even if nothing shows it.
        let is_later = |end: &End| Some(end.time) >= continued;
        if ends.iter().any(|end| end.is_encrypted && is_later(end)) {
            return Ok(Some(ENCRYPTED));
        }
        Ok(continued.is_none().then_some(UNDECIDED))
    }

    /// Returns `None` if the history is empty.
    fn read_end(&self, store: &dyn Store, cluster: u64, id: Id) -> Result<Option<End>, Error> {
        let history = History::list_end(store, id)?;
        let Some(tip) = history.tips().first().copied() else {
            return Ok(None);
        };
        Ok(Some(End {
            time: tip.time,
            is_encrypted: history.is_encrypted(store)? == Some(true),
            is_related: self.is_related(store, cluster, &tip)?,
        }))
    }

    fn is_related(&self, store: &dyn Store, cluster: u64, tip: &Name) -> Result<bool, Error> {
        if self.histories.contains(&tip.history) {
            return Ok(true);
        }
        let last = read_if_intact(store, tip)?;
        if self.former_members.is_empty() {
            return Ok(last.is_some_and(|last| last.cluster.0 == cluster));
        }
        // The flags of a restore determine the cluster ID, so it does not show where the data came
        // from. The last writer may have joined after the snapshot, but hardly the first one.
        let first = first_manifest(store, tip.history)?;
        let mut writers = last.iter().chain(&first).map(|manifest| manifest.member);
        Ok(writers.any(|writer| self.former_members.contains(&writer)))
    }
}

/// Returns the oldest manifest that retention has left.
fn first_manifest(store: &dyn Store, history: Id) -> Result<Option<Manifest>, Error> {
    let (groups, _) = groups(store, &format::manifest_dir(history))?;
    for group in groups {
        if let Some(entry) = History::list_group(store, history, group)?.entries.first() {
            return read_if_intact(store, &entry.name);
        }
    }
    Ok(None)
}

fn read_if_intact(store: &dyn Store, name: &Name) -> Result<Option<Manifest>, Error> {
    match Manifest::read(store, name) {
        Err(error) if error.damaged_object().is_some() => Ok(None),
        manifest => manifest.map(Some),
    }
}
