//! The diagnosis of a cluster, for `etcdctl status` and the console.
//!
//! An *observer* collects [`Facts`]: for each member, two [`Report`]s some seconds apart, and the
//! outcome of a few reads. [`Facts::diagnose`] gives each member one [`Condition`], and returns one
//! [`Finding`] for each cause.
//!
//! A new finding needs a row in the table test, and an end-to-end test in `operations::status` or
//! `operations::console::advice` that runs its command.
//!
//! Architecture invariant: a diagnosis is a pure function of the facts. This crate reads no clock and
//! makes no request of its own, so that the command and the console cannot disagree about them.

mod commands;
mod condition;
mod data;
mod diagnosis;
mod facts;
mod finding;
mod load;
mod members;
mod metrics;
mod outage;
mod report;
mod space;
#[cfg(test)]
mod tests;
mod upkeep;
mod words;

pub use commands::shell_word;
pub use condition::Condition;
pub use diagnosis::{Diagnosis, Verdict};
pub use facts::{ClockOffset, Contact, Facts, Member, Observation};
pub use finding::{Finding, Kind, Severity, Step};
pub use load::Load;
pub use metrics::Metrics;
pub use report::{Certificate, Integrity, Recent, Report, SLOW_SYNC, Syncs, Totals};
pub use space::Contents;
pub use words::counted;
