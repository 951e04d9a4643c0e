//! Thread groups, which keep the servers of one process apart.
//!
//! Each server runs in a [`Group`]. A thread started with [`spawn`] joins the group of the thread
//! that starts it. The group receives the panics of its threads and [`task`]s, waits for its
//! threads to exit, passes the host's `tracing` subscriber on to them, and holds the values that
//! would otherwise be statics ([`local`]).
//!
//! [`roles`] says which thread may do which work of the request path. An [`Inbox`] hands input to a
//! thread, and [`poll_inline`] lets one thread run a short step of another thread's task.
//! [`LoadMeter`] tells a thread when to yield the CPU for larger batches.
//!
//! Outside a group, threads and tasks behave as usual, and such values are shared by the process.
//!
//! An embedded server needs the group because tokio discards a task that panics, and because a stop
//! can release all files only if it waits for all threads. The group is inherited, because a
//! parameter would appear in most constructors of a dozen crates. The compiler therefore does not
//! enforce it: a thread from `std::thread::Builder` or a bare `tokio::spawn` escapes the group.
//! Scoped threads need none, because their parent waits for them and sees their panics.
//!
//! Architecture invariant: nothing here changes the process. In particular, panics are caught where
//! threads and tasks begin, without a panic hook.

mod group;
mod inbox;
mod inline;
mod load_meter;
mod local;
pub mod roles;
mod spawn;

pub use group::{Entered, Group, Panic, has_panicked, is_closing};
pub use inbox::{Closed, Inbox, Input};
pub use inline::{InlinePhase, InlineTask, poll_inline};
pub use load_meter::{BusyLoad, LoadMeter};
pub use local::local;
pub use spawn::{catch, on_start, on_stop, spawn, task};
