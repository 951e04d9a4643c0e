//! The calls from the frontends to the audit log.
//!
//! Apply cannot audit, because it has no addresses and repeats entries after a restart. A record
//! includes the text of the call's error, so that text must not quote a value or a password.

use std::any::Any;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use crate::Caller;
use crate::method::Method;

/// The client's end of a connection.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The client's address, unless it uses a Unix socket.
    pub address: Option<SocketAddr>,
    /// The common name of its verified certificate, whether or not that names a user.
    pub certificate: Option<Arc<str>>,
}

/// What is known about a call before its request is read.
#[derive(Debug)]
pub struct AuditedCall {
    /// The method, or for the console its nearest equivalent.
    pub method: Method,
    /// `grpc`, `json` or `console`.
    pub via: &'static str,
    /// The credentials.
    pub caller: Caller,
    /// Where the call comes from.
    pub connection: Connection,
}

/// The audit log. It sees all calls, and selects those to record.
pub trait Auditor: Debug + Send + Sync {
    /// Starts the entry of a call.
    fn begin(self: Arc<Self>, call: AuditedCall) -> Box<dyn AuditEntry>;
}

/// Follows one call, without blocking. An entry that is dropped unfinished records a cancellation.
pub trait AuditEntry: Debug + Send + Sync {
    /// Notes the request, which is a message of the crate `api`.
    fn request(&self, message: &dyn Any);

    /// Notes the caller's user now, because the call may invalidate its token.
    fn identify(&self);

    /// Notes the response, or only its header.
    fn response(&self, message: &dyn Any);

    /// Ends the call. Only the first result counts.
    fn finish(&self, failure: Option<&api::Status>);

    /// Returns what the response of a finished call must wait for, if anything. That completes once
    /// the operating system has the call's record, or after a short time if the output hangs.
    fn written(&self) -> Option<Pin<Box<dyn Future<Output = ()> + Send + '_>>>;
}
