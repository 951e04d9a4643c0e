//! Entry application: applies one committed Raft entry and runs its side effects, such as
//! completing the local waiter, passing conf changes to Raft and starting lease timers.
//!
//! The member provides these side effects by implementing [`ApplyHost`].

use std::ops::ControlFlow;
use std::time::Duration;

use api::raftpb::{ConfChange, ConfState, Entry, EntryType};
use backend::Position;
use bytes::Bytes;
use prost::Message as _;

use crate::{Applied, ConfChangeOutcome, DecodeError, Fatal, Request, StateMachine};

/// The member that hosts a state machine.
pub trait ApplyHost {
    /// Receives the result of an entry that this member proposed.
    type Waiter;

    /// Returns the current time on the lease clock.
    fn now(&self) -> Duration;

    /// Takes the decoded request and the waiter of the local proposal `id`, but only if the
    /// proposed bytes equal `data`: another member may have generated the same ID.
    fn take_request(&mut self, id: u64, data: &Bytes) -> Option<(Request, Self::Waiter)>;

    /// Takes the waiter of the locally proposed conf change `id`, but only if the proposed bytes
    /// equal `data`.
    fn take_conf_change_waiter(&mut self, id: u64, data: &Bytes) -> Option<Self::Waiter>;

    /// Called when the first entry of `term` has been applied. If this member is the leader of that
    /// term, it starts the lease timers.
    fn begin_term(&mut self, term: u64);

    /// Called before a request is applied.
    fn before_apply(&mut self, at: Position, request: &Request);

    /// Called after a request has been applied. `started` is the time at which applying began.
    fn after_apply(
        &mut self,
        entry: &Entry,
        applied: Applied,
        started: Duration,
        waiter: Option<Self::Waiter>,
    );

    /// Returns the waiter to the member, because the request needs a corrupt record and was not
    /// applied.
    fn postpone(&mut self, waiter: Option<Self::Waiter>);

    /// Passes a conf change to Raft; `change` is `None` if it was rejected. Returns the resulting
    /// conf state, or `None` if Raft has stopped.
    fn apply_raft_conf_change(
        &mut self,
        index: u64,
        change: Option<ConfChange>,
    ) -> Result<Option<ConfState>, Fatal>;

    /// Called when a conf change is complete.
    fn finish_conf_change(
        &mut self,
        index: u64,
        outcome: ConfChangeOutcome,
        waiter: Option<Self::Waiter>,
    );
}

impl StateMachine {
    /// Applies the next committed entry. `Break` means that the member is shutting down, and no
    /// further entry may be applied.
    pub fn apply_entry<S: ApplyHost>(
        &mut self,
        entry: &Entry,
        host: &mut S,
    ) -> Result<ControlFlow<()>, Fatal> {
        let at = Position {
            index: entry.index,
            term: entry.term,
        };
        match EntryType::try_from(entry.r#type) {
            Ok(EntryType::Normal) if entry.data.is_empty() => {
                self.apply_empty(at);
                host.begin_term(at.term);
            }
            Ok(EntryType::Normal) => self.apply_normal_entry(entry, host)?,
            Ok(EntryType::ConfChange) => return self.apply_conf_change_entry(at, entry, host),
            _ => return Err(Fatal::UnknownEntryType(entry.r#type)),
        }
        Ok(ControlFlow::Continue(()))
    }

    fn apply_normal_entry<S: ApplyHost>(
        &mut self,
        entry: &Entry,
        host: &mut S,
    ) -> Result<(), Fatal> {
        let id = api::raft_request_id(&entry.data).unwrap_or(0);
        let (request, waiter) = match host.take_request(id, &entry.data) {
            Some((request, waiter)) => (request, Some(waiter)),
            None => (Request::decode(&entry.data)?, None),
        };
        self.apply_request(entry, request, waiter, host)
    }

    /// Applies `request`, the decoded form of `entry`. After [`Fatal::CorruptRecord`] the caller may repeat the call.
    pub fn apply_request<S: ApplyHost>(
        &mut self,
        entry: &Entry,
        request: Request,
        waiter: Option<S::Waiter>,
        host: &mut S,
    ) -> Result<(), Fatal> {
        let at = Position {
            index: entry.index,
            term: entry.term,
        };
        host.before_apply(at, &request);
        let started = host.now();
        let changes_auth = request.op.changes_auth();
        match self.apply(at, request, waiter.is_some(), started) {
            Ok(applied) => {
                if changes_auth && matches!(applied.result, Some(Ok(_))) {
                    self.make_durable()?;
                }
                host.after_apply(entry, applied, started, waiter);
            }
            Err(Fatal::CorruptRecord) => {
                host.postpone(waiter);
                return Err(Fatal::CorruptRecord);
            }
            Err(fatal) => return Err(fatal),
        }
        Ok(())
    }

    fn apply_conf_change_entry<S: ApplyHost>(
        &mut self,
        at: Position,
        entry: &Entry,
        host: &mut S,
    ) -> Result<ControlFlow<()>, Fatal> {
        let change = ConfChange::decode(entry.data.clone()).map_err(DecodeError::from)?;
        let waiter = host.take_conf_change_waiter(change.id, &entry.data);
        let outcome = self.apply_conf_change(at, &change)?;
        if let Some(for_raft) = &outcome.for_raft {
            let accepted = Some(for_raft.clone()).filter(|change| change.node_id != 0);
            // If Raft has stopped, the member is shutting down. The database must not advance past
            // this entry without the resulting conf state, so the entry is left unfinished and is
            // redelivered after the restart.
            let Some(state) = host.apply_raft_conf_change(at.index, accepted)? else {
                return Ok(ControlFlow::Break(()));
            };
            let json = membership::conf_state_json(&state);
            self.end_conf_change(at, Some(json.into()));
            // The initial members are in term 1, and the WAL has them as committed from the start.
            if outcome.result.is_ok() && at.term > 1 {
                self.make_durable()?;
            }
        }
        host.finish_conf_change(at.index, outcome, waiter);
        Ok(ControlFlow::Continue(()))
    }

    /// Commits the database before a membership or auth change is acknowledged. The commit index is not
    /// synced, so a restarted member would otherwise need a leader to learn of the change again. It would
    /// serve reads with the old permissions meanwhile, or wait for the vote of a removed member.
    fn make_durable(&mut self) -> Result<(), Fatal> {
        self.db().commit().wait().map_err(Fatal::Commit)
    }

    /// Returns the state machine's position if it is exactly at entry `applied` and the term is
    /// known.
    ///
    /// During replay the database and the membership are ahead of the applied entry, and databases
    /// written before 3.5 do not record the term. In both cases the state cannot be tied to one log
    /// position, as a snapshot requires.
    pub fn position_at(&self, applied: u64) -> Option<Position> {
        Some(self.position()).filter(|position| position.index == applied && position.term != 0)
    }
}
