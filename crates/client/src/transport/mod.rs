//! Connections to members: dialing, load balancing and gRPC framing.

pub(crate) mod balancer;
pub(crate) mod body;
pub(crate) mod connection;
pub(crate) mod decode;
pub(crate) mod dial;
mod drain;
pub(crate) mod frame;
pub(crate) mod http_proxy;
pub(crate) mod liveness;
mod lookup;
mod ping_timer;
pub(crate) mod preface;
pub(crate) mod response;
