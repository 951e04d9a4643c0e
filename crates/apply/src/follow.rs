//! The way of a log entry into the state machine, with all that hangs on it outside: who waits for it here, what raft has
//! to know, who times the leases.
//!
//! The member around the state machine implements [`Surroundings`].

use std::ops::ControlFlow;
use std::time::Duration;

use api::raftpb::{ConfChange, ConfState, Entry, EntryType};
use backend::Position;
use bytes::Bytes;
use prost::Message as _;

use crate::{Applied, ConfChangeVerdict, DecodeError, Fatal, Request, StateMachine};

/// The member around a state machine.
pub trait Surroundings {
    /// Who waits for an entry that was proposed here.
    type Waiter;

    /// The time that leases count from.
    fn now(&self) -> Duration;

    /// The request that was proposed here under this id, and who waits for it. Only if all its bytes are those of the
    /// entry: another member can have given the same id.
    fn take_request(&mut self, id: u64, data: &Bytes) -> Option<(Request, Self::Waiter)>;

    /// The same for a change of the members.
    fn take_members(&mut self, id: u64, data: &Bytes) -> Option<Self::Waiter>;

    /// The first entry of this term is applied: if this member leads in it, it times the leases from now on.
    fn begin_term(&mut self, term: u64);

    /// A request is about to be applied.
    fn begin(&mut self, at: Position, request: &Request);

    /// It was applied, which began at `started`.
    fn end(
        &mut self,
        entry: &Entry,
        applied: Applied,
        started: Duration,
        waiter: Option<Self::Waiter>,
    );

    /// The request needs a corrupt record and was not applied. The waiter goes back to the member.
    fn postpone(&mut self, waiter: Option<Self::Waiter>);

    /// Lets raft apply a change of the members (`None`: it was refused), and gives the members as raft sees them then;
    /// `None` if raft has stopped.
    fn change_raft(
        &mut self,
        index: u64,
        change: Option<ConfChange>,
    ) -> Result<Option<ConfState>, Fatal>;

    /// A change of the members is complete.
    fn end_members(&mut self, index: u64, verdict: ConfChangeVerdict, waiter: Option<Self::Waiter>);
}

impl StateMachine {
    /// Applies the next committed entry. After a break nothing more may be applied: the member is stopping.
    pub fn follow<S: Surroundings>(
        &mut self,
        entry: &Entry,
        around: &mut S,
    ) -> Result<ControlFlow<()>, Fatal> {
        let at = Position {
            index: entry.index,
            term: entry.term,
        };
        match EntryType::try_from(entry.r#type) {
            Ok(EntryType::Normal) if entry.data.is_empty() => {
                self.apply_empty(at);
                around.begin_term(at.term);
            }
            Ok(EntryType::Normal) => self.follow_request(entry, around)?,
            Ok(EntryType::ConfChange) => return self.follow_members(at, entry, around),
            _ => return Err(Fatal::UnknownEntryType(entry.r#type)),
        }
        Ok(ControlFlow::Continue(()))
    }

    fn follow_request<S: Surroundings>(
        &mut self,
        entry: &Entry,
        around: &mut S,
    ) -> Result<(), Fatal> {
        let id = api::raft_request_id(&entry.data).unwrap_or(0);
        let (request, waiter) = match around.take_request(id, &entry.data) {
            Some((request, waiter)) => (request, Some(waiter)),
            None => (Request::decode(&entry.data)?, None),
        };
        self.apply_request(entry, request, waiter, around)
    }

    /// Applies `request`, the decoded form of `entry`. After [`Fatal::CorruptRecord`] the caller may repeat the call.
    pub fn apply_request<S: Surroundings>(
        &mut self,
        entry: &Entry,
        request: Request,
        waiter: Option<S::Waiter>,
        around: &mut S,
    ) -> Result<(), Fatal> {
        let at = Position {
            index: entry.index,
            term: entry.term,
        };
        around.begin(at, &request);
        let started = around.now();
        match self.apply(at, request, waiter.is_some(), started) {
            Ok(applied) => around.end(entry, applied, started, waiter),
            Err(Fatal::CorruptRecord) => {
                around.postpone(waiter);
                return Err(Fatal::CorruptRecord);
            }
            Err(fatal) => return Err(fatal),
        }
        Ok(())
    }

    fn follow_members<S: Surroundings>(
        &mut self,
        at: Position,
        entry: &Entry,
        around: &mut S,
    ) -> Result<ControlFlow<()>, Fatal> {
        let change = ConfChange::decode(entry.data.clone()).map_err(DecodeError::from)?;
        let waiter = around.take_members(change.id, &entry.data);
        let verdict = self.apply_conf_change(at, &change)?;
        if let Some(for_raft) = &verdict.for_raft {
            let allowed = Some(for_raft.clone()).filter(|change| change.node_id != 0);
            // If raft has stopped, the member is on its way out. The database must not get beyond this entry without what
            // raft made of it, so the entry stays unfinished and comes again after the restart.
            let Some(state) = around.change_raft(at.index, allowed)? else {
                return Ok(ControlFlow::Break(()));
            };
            let json = cluster::conf_state_json(&state);
            self.end_conf_change(at, Some(json.into()));
        }
        around.end_members(at.index, verdict, waiter);
        Ok(ControlFlow::Continue(()))
    }

    /// Where the state machine is, if that is entry `applied` and no later one. While old entries are replayed, database and
    /// members are ahead of them; and databases from before 3.5 do not say which term their last entry is of. Nothing
    /// that stands for one place in the log can be made then.
    pub fn position_at(&self, applied: u64) -> Option<Position> {
        Some(self.position()).filter(|position| position.index == applied && position.term != 0)
    }
}
