//! Differential gRPC tests: seeded random requests are sent to two servers, and the responses are
//! compared.
//!
//! [`run`] generates [`Request`]s from a seed, sends each to both servers, and compares every
//! response field, or the error's code and message. The Raft term is masked. Member and cluster IDs
//! are equal by construction, and the requests choose the lease IDs. On a mismatch, the list is
//! shrunk to the requests needed to reproduce it, which are printed with both responses.
//!
//! [`run_accounts`] does the same for several users with changing permissions.

mod accounts;
mod accounts_run;
mod admin;
mod clients;
mod generate;
mod kubernetes;
mod normalize;
mod request;
mod run;
mod shortcuts;
mod stream;
mod watcher;

pub use accounts::{Action, Caller, Step};
pub use accounts_run::{run_accounts, run_steps};
pub use admin::Admin;
pub use clients::{Clients, Credentials};
pub use generate::generate;
pub use kubernetes::kubernetes;
pub use normalize::RenderedResponse;
pub use request::Request;
pub use run::{Mismatch, run, run_list};
pub use shortcuts::KvHash;
pub use stream::{WatchStream, event_revisions, is_full_batch, watch_key, watch_prefix};
pub use watcher::WatchLog;
