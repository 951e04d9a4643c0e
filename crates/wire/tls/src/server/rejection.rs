//! Rejected connections.

use std::fmt;

use crate::server::acceptor::Endpoint;
use crate::verify::hosts::SubjectAltNames;

/// Why a connection was rejected. The rejection has already been logged.
#[derive(Debug)]
pub struct Rejection {
    pub(crate) message: String,
    pub(crate) server_name: String,
    /// The SANs of the client certificate, if it was verified.
    pub(crate) names: Option<SubjectAltNames>,
    /// Whether the client simply disconnected, which is logged at debug level.
    pub(crate) quiet: bool,
}

impl Rejection {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            server_name: String::new(),
            names: None,
            quiet: false,
        }
    }

    pub(crate) fn disconnected() -> Self {
        Self {
            quiet: true,
            ..Self::new("EOF")
        }
    }

    pub(crate) fn with_server_name(mut self, server_name: &str) -> Self {
        server_name.clone_into(&mut self.server_name);
        self
    }

    pub(crate) fn with_names(mut self, names: Option<SubjectAltNames>) -> Self {
        self.names = names;
        self
    }

    /// Logs the rejection with etcd's message and fields.
    pub(crate) fn log(&self, endpoint: Endpoint, remote: &str) {
        let endpoint = endpoint.name();
        if self.quiet {
            tracing::debug!(
                "remote-addr" = %remote,
                "server-name" = %self.server_name,
                error = %self.message,
                "rejected connection on {endpoint} endpoint"
            );
            return;
        }
        let Some(names) = &self.names else {
            tracing::warn!(
                "remote-addr" = %remote,
                "server-name" = %self.server_name,
                error = %self.message,
                "rejected connection on {endpoint} endpoint"
            );
            return;
        };
        let addresses: Vec<String> = names.addresses.iter().map(ToString::to_string).collect();
        tracing::warn!(
            "remote-addr" = %remote,
            "server-name" = %self.server_name,
            "ip-addresses" = %logging::Json(&addresses),
            "dns-names" = %logging::Json(&names.dns),
            error = %self.message,
            "rejected connection on {endpoint} endpoint"
        );
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Rejection {}
