//! Leases, which delete their attached keys unless they are renewed. `docs/internals/safety.md`
//! shows why none ends early.
//!
//! [`Lessor`] is a plain state machine that is independent of Raft, threads and requests. Calls
//! that need the time take it as an argument. It is meant to be kept in a mutex: every call takes a
//! short, bounded time regardless of the number of leases, except [`Lessor::leases`], which copies
//! all IDs. [`Renewals`] decides when the leader may acknowledge a renewal.

mod changes;
mod config;
mod error;
mod lessor;
mod listing;
mod primary;
mod record;
mod renewals;
mod spread;
mod table;
mod timers;

pub use config::{
    CHECKPOINT_INTERVAL, Config, MAX_CHECKPOINT_ENTRIES_PER_SCAN, MAX_CHECKPOINTS_PER_ENTRY,
    MAX_EXPIRED_PER_SCAN, MAX_TTL, SCAN_INTERVAL, min_ttl,
};
pub use error::{Error, RecoverError};
pub use lessor::{Expired, Lessor, Renewal, TimeToLive};
pub use listing::Listing;
pub use renewals::{
    Arrival, Decision, Need, Outcome, Present, Renewals, Situation, Stamp, Verdict, Window,
    extension,
};
