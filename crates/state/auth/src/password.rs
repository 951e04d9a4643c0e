//! Password hashing and verification. As in etcd, passwords are stored as bcrypt hash strings.

mod cache;
mod hash;
mod pool;
mod turns;

pub use hash::{Cost, HashError, MAX_PASSWORD_BYTES, hash, significant_part, verify, wrap_hash};
pub(crate) use hash::{derived_salt, hash_truncated, unwrap_hash};
pub use pool::{Interest, PasswordPool, PoolConfig};
