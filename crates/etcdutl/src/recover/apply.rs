//! `etcdutl recover --apply`: turns one data directory into a single-member cluster.
//!
//! Whatever the source, the result is a database and an empty WAL that starts at a snapshot, so a new
//! member never receives the old log. It is built next to the old files and swapped in at the end.
//! The old files stay, unchanged, under another name.
//!
//! 1. The whole log is applied to a copy of the database. A lost leader may have acknowledged an
//!    uncommitted entry, and no client knows that one has failed. Conf changes only contribute
//!    their IDs.
//! 2. The revision is bumped. That must follow the replay, because transactions compare revisions.
//! 3. Every other member that a copy names is marked as removed. The member keeps its own ID only
//!    if the replaced directory has its WAL, and no copy has committed its removal.

use std::path::PathBuf;
use std::sync::Arc;

use api::etcdserverpb::Metadata;
use api::raftpb::HardState;
use data_dir::{DataDir, Kept, Replacement, forks_after_forcing};
use disk::Fs;
use membership::{Member, Membership};
use prost::Message as _;
use wal::WalSnapshot;

use super::Recovery;
use super::source::State;
use crate::legacy::create_empty_wal;
use crate::restore::rewrite::{Change, NewRevision, rewrite};
use crate::restore::save_snapshot_file;
use crate::{Error, Interrupt, bump, clock};

/// Where the recovered cluster continues.
#[derive(Clone, Copy, Debug)]
pub struct Continuation {
    /// The number that was added to the revision.
    pub bump: u64,
    /// The new revision.
    pub revision: i64,
    /// The new term.
    pub term: u64,
}

impl Recovery {
    /// Prepares the directory of the first member. Returns where its old content is kept, if it had
    /// any: the former `member` directory, and the places on other volumes that it links to.
    pub fn apply(&mut self, interrupt: &Interrupt) -> Result<Vec<PathBuf>, Error> {
        let live = self.home().live.clone();
        // A missing WAL would otherwise show as an unknown member.
        live.require_volumes()?;
        let Some(first) = self.first_member() else {
            return Err(Error::Other(format!(
                "{} does not say which member it belongs to; pass --name and --initial-advertise-peer-urls",
                self.home().dir.display()
            )));
        };
        let fs = live.file_system_to_create();
        let replacement = Replacement::begin(fs.as_ref(), &live, Kept::BeforeRecovery)?;
        let new = replacement.staged();
        let state = match self.restored() {
            Some(backup) => State::of_backup(backup, &fs, new, interrupt)?,
            None => State::of_directory(self.home(), &fs, new, interrupt)?,
        };
        let end = state.end;
        let continuation = self.write(&fs, new, first, state, interrupt)?;
        interrupt.check()?;
        let kept = replacement.finish()?;
        self.continuation = Some(continuation);
        // A damaged WAL can yield other entries than its summary has promised.
        self.kept = end;
        self.lost = self.loss();
        // Data that was set aside inside `member` may have moved with it.
        for data in &mut self.set_aside {
            if let (Some(kept), Ok(name)) = (kept.first(), data.dir.strip_prefix(&live.member))
                && !data.dir.exists()
            {
                data.dir = kept.join(name);
            }
        }
        Ok(kept)
    }

    /// Makes `first` the only member of the directory `new`, which has the database of `state`.
    fn write(
        &self,
        fs: &Arc<dyn Fs>,
        new: &DataDir,
        first: Member,
        state: State,
        interrupt: &Interrupt,
    ) -> Result<Continuation, Error> {
        let members = self.named_members(first);
        let own = members.local().expect("it is among them");
        let others = members.members().map(|it| it.id).filter(|id| *id != own.id);
        let removed: Vec<u64> = others.chain(members.removed()).collect();
        let continuation = self.continuation_after(&state)?;
        let alone = Membership::of(members.settings(), [own.clone()], [], None);
        let indexes = self.remnants.iter().map(|it| it.last);
        let last = indexes.fold(state.end.index, u64::max);
        let position = WalSnapshot {
            // A simple token contains an index. A member waits for that before it rejects the token,
            // for longer than most clients do, and they would never log in again.
            index: last.saturating_add(continuation.bump).saturating_add(1),
            term: continuation.term,
            conf_state: Some(alone.conf_state()),
        };
        let change = Change {
            members: std::slice::from_ref(own),
            removed: &removed,
            version: state.version,
            cluster_id: members.cluster_id(),
            position: &position,
            revision: NewRevision::after(state.revision, continuation.bump)?,
            is_verified: self.restored().is_some(),
        };
        let written = rewrite(fs, &new.db(), &change, interrupt)?;
        self.write_markers(fs.as_ref(), new, &members, &state)?;
        let document = v2store::Cluster::from(&written).to_document_with(state.v2);
        save_snapshot_file(fs, &new.snap, &position, document)?;
        let ids = Metadata {
            node_id: own.id,
            cluster_id: members.cluster_id(),
        };
        let ids = ids.encode_to_vec();
        let options = wal::Options::for_tools();
        let no_vote = HardState::default();
        create_empty_wal(fs, &new.wal, &ids, &position, &no_vote, options)?;
        Ok(continuation)
    }

    /// Returns a revision and a term that are above those of all copies, and of the lost members.
    fn continuation_after(&self, state: &State) -> Result<Continuation, Error> {
        let trusted = self.survivors.iter().zip(&self.remnants);
        let trusted = trusted.filter(|(_, remnant)| !remnant.is_suspect);
        let contents = trusted.filter_map(|(it, _)| it.content.as_ref());
        let backed_up = self.backup.iter().map(|backup| backup.last_revision);
        let newer = self.newer().iter().map(|it| it.history.last.revision);
        let revisions = contents.map(crate::check::Content::revision);
        let highest = revisions.chain(backed_up).chain(newer).max().unwrap_or(0);
        let amount = self
            .options
            .bump
            .amount(state.revision, highest, clock::now())?;
        let revision = bump::add(state.revision, amount)?;

        let voted = self.survivors.iter().map(|it| it.log.state.term);
        let logged = self
            .remnants
            .iter()
            .map(|it| it.last_term.max(it.applied_term));
        let term = voted.chain(logged).fold(state.end.term, u64::max);
        Ok(Continuation {
            bump: amount,
            revision,
            term: bump::term(revision, term),
        })
    }

    /// Records where the log has left that of the old `members`, and that their backups end there.
    fn write_markers(
        &self,
        fs: &dyn Fs,
        new: &DataDir,
        members: &Membership,
        state: &State,
    ) -> Result<(), Error> {
        let mut earlier = self.home().state.forks.clone();
        earlier.retain(|_| !self.is_superseded());
        let mut forks = forks_after_forcing(earlier, members, state.end.index);
        if let Some(fork) = forks.last_mut() {
            fork.terms.clone_from(&state.terms);
        }
        new.write_forks(fs, &forks)?;
        Ok(new.end_backup_history(fs)?)
    }
}
