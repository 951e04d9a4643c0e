//! The former name of [`stele_client`], for programs that depend on it through a git URL.

pub use stele_client::*;
