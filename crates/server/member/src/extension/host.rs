//! The assembly of extensions: the only source of handles.

use std::sync::Arc;

use apply::StateMachine;

use super::{
    AlarmControl, AuthSetup, Compactor, Defragmenter, Extension, Inspector, LeaderTransfer,
    MarkerFile, MemberView, Peers, Quarantine, Reconfigure, Repair, Shutdown, Storage, Worker,
    WriteGuard,
};
use crate::Member;

/// A member that is about to start. It hands out handles, and takes the extensions built from them.
pub struct Host<'a> {
    member: &'a Arc<Member>,
    machine: &'a mut StateMachine,
    pub(crate) extensions: Vec<Arc<dyn Extension>>,
    pub(crate) workers: Vec<Box<dyn Worker>>,
}

impl<'a> Host<'a> {
    pub(crate) fn new(member: &'a Arc<Member>, machine: &'a mut StateMachine) -> Self {
        Self {
            member,
            machine,
            extensions: Vec::new(),
            workers: Vec::new(),
        }
    }

    /// Makes the member call the extensions that have been added.
    pub(crate) fn connect(&self) {
        self.member.extensions.connect(&self.extensions);
    }

    /// Adds an extension.
    pub fn add<E: Extension>(&mut self, extension: E) -> Arc<E> {
        let extension = Arc::new(extension);
        self.extensions.push(Arc::clone(&extension) as _);
        extension
    }

    /// Adds an extension that can refuse writes. A member has only one guard.
    pub fn add_guard<G: Extension + WriteGuard>(&mut self, guard: G) -> Arc<G> {
        let guard = self.add(guard);
        let weak = Arc::downgrade(&guard);
        let is_first = self.member.extensions.guard.set(weak).is_ok();
        assert!(is_first, "the member already has a guard");
        guard
    }

    /// Adds work that needs a thread.
    pub fn add_worker(&mut self, worker: impl Worker) {
        self.workers.push(Box::new(worker));
    }

    /// Shows all writes to the database to `tap`. A member has only one tap.
    pub fn tap_writes(&mut self, tap: Arc<dyn backend::Tap>) {
        self.machine.db().set_tap(tap);
    }

    /// Returns the read-only view of the member.
    pub fn view(&self) -> MemberView {
        MemberView::new(self.member)
    }

    /// Returns the handle for reading the stored data.
    pub fn storage(&self) -> Storage {
        Storage {
            store: Arc::clone(&self.member.store),
            file: super::DatabaseFile(Arc::clone(&self.member.backend)),
            digests: Arc::clone(self.machine.digests()),
            fingerprints: Arc::clone(self.machine.fingerprints()),
            quota: self.member.space.quota,
        }
    }

    /// Returns the handle for the marker file of the backups.
    pub fn backup_marker(&self) -> MarkerFile {
        MarkerFile(self.member.files.clone())
    }

    /// Returns the peer URLs of the members that `--force-new-cluster` or a recovery has removed.
    pub fn urls_removed_by_forcing(&self) -> Vec<String> {
        let files = &self.member.files;
        let forks = files.dirs.local_state(files.fs.as_ref()).forks;
        forks.into_iter().flat_map(|it| it.peer_urls).collect()
    }

    /// Returns the handle for compacting the history.
    pub fn compactor(&self) -> Compactor {
        Compactor(Arc::clone(self.member))
    }

    /// Returns the handle for rewriting the database file.
    pub fn defragmenter(&self) -> Defragmenter {
        Defragmenter(Arc::clone(&self.member.space))
    }

    /// Returns the handle for transferring leadership.
    pub fn leader_transfer(&self) -> LeaderTransfer {
        LeaderTransfer(Arc::clone(&self.member.log))
    }

    /// Returns the handle for requests to other members.
    pub fn peers(&self) -> Peers {
        Peers(Arc::clone(self.member))
    }

    /// Returns the handle for diagnostic reads on behalf of clients.
    pub fn inspector(&self) -> Inspector {
        Inspector(Arc::clone(self.member))
    }

    /// Returns the handle for disarming alarms.
    pub fn alarm_control(&self) -> AlarmControl {
        AlarmControl(Arc::clone(self.member))
    }

    /// Returns the handle for creating the first users and roles.
    pub fn auth_setup(&self) -> AuthSetup {
        AuthSetup(Arc::clone(self.member))
    }

    /// Returns the handle for changing the membership.
    pub fn reconfigure(&self) -> Reconfigure {
        Reconfigure(Arc::clone(self.member))
    }

    /// Returns the handle for repairing records.
    pub fn repair(&self) -> Repair {
        Repair(Arc::clone(self.member))
    }

    /// Returns the handle for starting and ending the quarantine.
    pub fn quarantine(&self) -> Quarantine {
        Quarantine(Arc::clone(self.member))
    }

    /// Returns the handle for shutting the member down for good.
    pub fn shutdown(&self) -> Shutdown {
        Shutdown(Arc::clone(self.member))
    }
}
