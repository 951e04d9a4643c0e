//! The comparison of the members' public keys. Any member can become the writer, so one that has
//! missed a change of keys would return the backups to the retired key.
//!
//! Nothing shows which keys the operator wants, so a difference is reported and stops no backup.

use std::sync::Arc;
use std::time::Duration;

use backup::write::Report;
use backup::{Error, Id};
use go_compat::Hex;

use super::{Backups, Shared};

/// How long a report waits for the key files. It then has the keys of the previous reading.
const READ_TIMEOUT: Duration = Duration::from_millis(200);

/// Reads this member's key files again.
pub(super) async fn refresh(backups: &Arc<Backups>) {
    if !backups.settings.encrypts() {
        return;
    }
    let runtime = &backups.member.runtime;
    let read = async {
        // The thread keeps the lock, so a file that hangs blocks only one thread.
        let turn = Arc::clone(&backups.key_reading).lock_owned().await;
        let backups = Arc::clone(backups);
        let work = move || {
            let keys = backups.settings.keys();
            backups.shared().note_keys(keys);
            drop(turn);
        };
        runtime.blocking("backup", work).await
    };
    runtime.timeout(READ_TIMEOUT, read).await;
}

/// Notes which of the `peers` have other keys than this member, and logs a change of that.
pub(super) async fn compare(backups: &Arc<Backups>, peers: &[Report]) {
    refresh(backups).await;
    let mut shared = backups.shared();
    let differs = |peer: &&Report| {
        let is_other = |own| peer.has_unusable_keys || peer.keys.is_some_and(|it| it != own);
        shared.keys.is_some_and(is_other)
    };
    let differing: Vec<u64> = peers.iter().filter(differs).map(|it| it.member).collect();
    if !differing.is_empty() && differing != shared.peers_with_other_keys {
        tracing::warn!(
            members = list(&differing),
            hint = "give all members the same --backup-encryption-recipient",
            "other members would encrypt the backups to different public keys"
        );
    }
    let metrics = &backups.member.metrics.backup;
    let has_problem = !differing.is_empty() || shared.key_error.is_some();
    metrics.differing_keys.set(has_problem.into());
    shared.peers_with_other_keys = differing;
    if shared.is_writer {
        shared.writer_keys = shared.keys;
    } else if let Some(writer) = peers.iter().find(|peer| peer.is_writer) {
        shared.writer_keys = writer.keys;
    }
}

fn list(members: &[u64]) -> String {
    let ids: Vec<String> = members.iter().map(|id| Hex(*id).to_string()).collect();
    ids.join(",")
}

impl Shared {
    /// Records a reading of the key files, and logs a new error.
    fn note_keys(&mut self, keys: Result<Option<Id>, Error>) {
        let error = keys.as_ref().err().map(ToString::to_string);
        if error.is_some() && error != self.key_error {
            tracing::warn!(error, "cannot use the public keys for backups");
        }
        self.key_error = error;
        self.keys = keys.unwrap_or_default();
    }

    /// Returns whether a takeover by this member is known to change the keys of the backups.
    pub(super) fn would_change_keys(&self) -> bool {
        self.writer_keys.is_some() && self.keys != self.writer_keys
    }

    /// Describes what is wrong with the keys of this member, which has the ID `id`, if anything.
    pub(super) fn key_problem(&self, id: u64) -> Option<String> {
        if let Some(error) = &self.key_error {
            return Some(format!(
                "member {} cannot use its public keys: {error}",
                Hex(id)
            ));
        }
        (!self.peers_with_other_keys.is_empty()).then(|| {
            format!(
                "member {} has other public keys than {}, so the encryption depends on which member writes; \
                 give all members the same --backup-encryption-recipient",
                Hex(id),
                list(&self.peers_with_other_keys)
            )
        })
    }
}
