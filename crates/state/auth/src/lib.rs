//! Users, roles, permissions, tokens and passwords. The rules are in `docs/reference/auth.md`.
//!
//! [`AuthStore`] is the replicated part, a plain state machine that the apply thread owns. After
//! each change it publishes an immutable [`Permissions`] through the [`AuthView`] that all other
//! threads share. Passwords are hashed by the [`PasswordPool`], the only component with its own
//! threads.
//!
//! **Architecture invariants:**
//!
//! * The same log produces the same records, responses and errors on all members, including etcd
//!   members. The store takes time and log positions as arguments, and any randomness comes from
//!   the log.
//! * Permission checks never take a lock or wait.
//! * This crate uses the request messages, but is independent of Raft and gRPC.

mod generation;
pub mod gosort;
mod grant_tree;
mod holders;
mod identity;
mod op;
mod password;
mod permissions;
mod recover;
mod response;
mod roles;
mod rules;
mod store;
mod token;
mod user_map;
mod users;
mod view;

pub use generation::{Generation, Replacement};
pub use identity::{AuthInfo, Caller, Credentials, credentials};
pub use op::AuthOp;
pub use password::{
    Cost, HashError, Interest, MAX_PASSWORD_BYTES, PasswordPool, PoolConfig, hash,
    significant_part, verify, wrap_hash,
};
pub use permissions::{LeaseKeys, PasswordCheck, Permissions, Switch, is_empty_range};
pub use recover::RecoverError;
pub use response::{AuthResponse, Login};
pub use rules::Rules;
pub use store::{AuthStore, Entry};
pub use token::{
    Jwt, JwtOptions, KeyError, OptionsError, SimpleTokens, TokenConfig, TokenProvider,
    simple_token_index,
};
pub use view::{AuthView, Clock, Identity};
