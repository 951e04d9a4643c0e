//! Thread roles: which thread may do which work of the request path.
//!
//! Each kind of [`Work`] has one owner. Waking that thread can cost more than the work itself, so
//! while the owner is idle, a few other threads may do it *inline*. `Work::rule` lists them, and
//! [`Shortcuts`] turns all of that off. Debug builds check the rules whenever work begins.
//!
//! The Ready loop waits for everything that runs inside it, so each shortcut is bounded by one of
//! the constants below.

use std::cell::Cell;

/// Iterations of the Ready loop that another thread runs before it leaves the rest to the owner.
pub const MAX_INLINE_ITERATIONS: usize = 4;
/// Entries that the consensus thread of a single member writes to the WAL itself. More go to the
/// log thread, so that the next batch is prepared during the sync.
pub const MAX_INLINE_WAL_ENTRIES: usize = 8;
/// Entries of a batch that is applied inline.
pub const MAX_INLINE_APPLY_ENTRIES: usize = 4;
/// Size of an entry that is applied inline, and of the messages that one iteration of the Ready
/// loop writes to the peers itself.
pub const MAX_INLINE_BYTES: usize = 64 << 10;
/// Watch events that are dispatched inline.
pub const MAX_INLINE_EVENTS: usize = 16;
/// Matches between those events and watchers.
pub const MAX_INLINE_MATCHES: usize = 48;
/// Connections that one step writes to inline. Further ones run on their own threads.
pub const MAX_INLINE_CONNECTIONS: usize = 8;

/// The job of a thread on the request path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Serves client connections.
    Frontend,
    /// Serves peer connections.
    Peer,
    /// Runs the Ready loop.
    Consensus,
    /// Writes the WAL.
    Log,
    /// Applies committed entries.
    Apply,
    /// Dispatches watch events.
    Watch,
    /// Any other thread. It takes no shortcuts.
    Other,
}

/// Work that more than one thread may do, in the order in which it nests, and so do its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// An iteration of Raft's Ready loop.
    ReadyLoop,
    /// A write and sync of the WAL.
    WalWrite,
    /// A write to a peer connection.
    PeerWrite,
    /// A write to a client connection.
    ClientWrite,
    /// Applying entries.
    Apply,
    /// Matching events to watchers.
    WatchDispatch,
}

/// The threads that may do a kind of work.
struct Rule {
    owner: Role,
    /// The other threads that may do it, as a shortcut.
    guests: &'static [Role],
    /// The work from within which they do it.
    within: Option<Work>,
}

/// What the calling thread is, and what it is in the middle of.
#[derive(Clone, Copy, Debug)]
struct Context {
    role: Role,
    /// One bit for each [`Work`].
    active: u8,
}

thread_local! {
    static CONTEXT: Cell<Context> = const { Cell::new(Context { role: Role::Other, active: 0 }) };
}

/// Restores the thread's previous role and work when it is dropped.
#[derive(Debug)]
#[must_use = "the scope ends when this is dropped"]
pub struct Scope(Context);

impl Drop for Scope {
    fn drop(&mut self) {
        CONTEXT.set(self.0);
    }
}

impl Role {
    /// Returns the role of the calling thread.
    pub fn current() -> Self {
        CONTEXT.get().role
    }

    /// Gives the calling thread this role for good.
    pub fn assume(self) {
        std::mem::forget(self.enter());
    }

    /// Gives the calling thread this role for a while. The simulator's one thread plays all roles,
    /// so the work of the previous role does not count meanwhile.
    pub fn enter(self) -> Scope {
        Scope(CONTEXT.replace(Context {
            role: self,
            active: 0,
        }))
    }
}

impl Work {
    const fn rule(self) -> Rule {
        use Role::{Apply, Consensus, Frontend, Log, Peer, Watch};
        let in_loop = Some(Self::ReadyLoop);
        let (owner, guests, within): (_, &[_], _) = match self {
            // `Peer` after it has received messages, `Frontend` to start a ReadIndex round.
            Self::ReadyLoop => (Consensus, &[Peer, Frontend], None),
            Self::WalWrite => (Log, &[Consensus], in_loop),
            Self::PeerWrite => (Peer, &[Consensus, Peer, Frontend], in_loop),
            Self::ClientWrite => (Frontend, &[Consensus, Peer], in_loop),
            Self::Apply => (Apply, &[Consensus, Peer], in_loop),
            Self::WatchDispatch => (Watch, &[Apply, Consensus, Peer], Some(Self::Apply)),
        };
        Rule {
            owner,
            guests,
            within,
        }
    }

    const fn bit(self) -> u8 {
        1 << self as u8
    }

    fn admits_guest(self, context: Context) -> bool {
        let rule = self.rule();
        let is_within = |outer: Self| context.active & outer.bit() != 0;
        rule.guests.contains(&context.role) && rule.within.is_none_or(is_within)
    }

    /// Marks the calling thread as doing this work.
    #[track_caller]
    pub fn begin(self) -> Scope {
        let context = CONTEXT.get();
        debug_assert!(
            context.role == self.rule().owner || self.admits_guest(context),
            "{self:?} must not run in {context:?}"
        );
        debug_assert!(
            context.active < self.bit(),
            "{self:?} is out of order in {context:?}"
        );
        let active = context.active | self.bit();
        Scope(CONTEXT.replace(Context { active, ..context }))
    }
}

/// Marks a wait for another thread or for the disk, which would stall Raft inside the Ready loop.
#[track_caller]
pub fn assert_may_block() {
    debug_assert!(
        CONTEXT.get().active & Work::ReadyLoop.bit() == 0,
        "the Ready loop must not block"
    );
}

/// Whether threads may do each other's work (`--thread-shortcuts`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shortcuts {
    /// The guests of each [`Work`] may do it.
    #[default]
    On,
    /// Only its owner does it.
    Off,
}

impl Shortcuts {
    /// Returns whether the calling thread may do `work` now, in place of its owner.
    pub fn allow(self, work: Work) -> bool {
        self == Self::On && work.admits_guest(CONTEXT.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guests_take_a_shortcut_only_from_within_the_work_that_leads_to_it() {
        let _role = Role::Peer.enter();
        assert!(!Shortcuts::On.allow(Work::Apply));
        let ready_loop = Work::ReadyLoop.begin();
        assert!(Shortcuts::On.allow(Work::Apply));
        assert!(!Shortcuts::On.allow(Work::WalWrite));
        assert!(!Shortcuts::Off.allow(Work::Apply));
        drop(ready_loop);
        assert!(!Shortcuts::On.allow(Work::Apply));
    }

    #[test]
    fn a_thread_without_a_role_takes_no_shortcut() {
        assert!(!Shortcuts::On.allow(Work::ReadyLoop));
    }

    #[cfg(debug_assertions)]
    #[test]
    #[should_panic(expected = "ReadyLoop must not run")]
    fn work_on_the_wrong_thread_is_detected() {
        let _role = Role::Log.enter();
        let _work = Work::ReadyLoop.begin();
    }

    #[cfg(debug_assertions)]
    #[test]
    #[should_panic(expected = "WalWrite is out of order")]
    fn work_in_the_wrong_order_is_detected() {
        let _role = Role::Consensus.enter();
        let _work = (Work::ReadyLoop.begin(), Work::Apply.begin());
        let _inner = Work::WalWrite.begin();
    }

    #[cfg(debug_assertions)]
    #[test]
    #[should_panic(expected = "must not block")]
    fn a_wait_inside_the_ready_loop_is_detected() {
        let _role = Role::Consensus.enter();
        let _work = Work::ReadyLoop.begin();
        assert_may_block();
    }
}
