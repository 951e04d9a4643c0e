//! Listener side of TLS, compiled only with the feature `server`.

pub(crate) mod acceptor;
pub(crate) mod auto;
mod client_verifier;
pub(crate) mod crl;
mod hello;
pub(crate) mod identity;
pub(crate) mod rejection;
mod remote;
pub(crate) mod resolver;
mod server_name;
pub(crate) mod sniff;
