//! Debug logging of connection events. At other log levels, it costs only a level check.

use std::fmt;
use std::net::SocketAddr;

use crate::frame::{FrameHeader, flag, kind};

/// Identifies a connection in log lines.
#[derive(Clone, Debug, Default)]
pub struct Trace(Option<SocketAddr>);

impl fmt::Display for Trace {
    /// Formats the client's address, or `@` for a Unix socket.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(remote) => remote.fmt(f),
            None => f.write_str("@"),
        }
    }
}

fn is_enabled() -> bool {
    tracing::event_enabled!(tracing::Level::DEBUG)
}

impl Trace {
    /// Identifies a connection by its remote address.
    pub fn new(remote: Option<SocketAddr>) -> Self {
        Self(remote.map(|remote| (remote.ip().to_canonical(), remote.port()).into()))
    }

    /// Logs an event that is not a frame.
    pub fn debug(&self, what: &str) {
        if is_enabled() {
            tracing::debug!(remote = %self, "{what}");
        }
    }

    /// Logs a received frame. `DATA` and `WINDOW_UPDATE` frames are not logged.
    pub(crate) fn received(&self, head: FrameHeader, content: &[u8]) {
        if !is_enabled() {
            return;
        }
        let stream = head.stream;
        match head.kind {
            kind::HEADERS => tracing::debug!(remote = %self, stream, "a call begins"),
            kind::RST_STREAM => {
                let code = code(content);
                tracing::debug!(remote = %self, stream, code, "a client has cancelled a call");
            }
            kind::PING if !head.has(flag::ACK) => self.debug("a client pings"),
            kind::SETTINGS if !head.has(flag::ACK) => {
                tracing::debug!(remote = %self, settings = settings(content), "a client tells its settings");
            }
            kind::GOAWAY => {
                let code = code(content.get(4..).unwrap_or_default());
                tracing::debug!(remote = %self, code, "a client is going to leave");
            }
            _ => {}
        }
    }

    /// Logs a frame that is being sent.
    pub(crate) fn sent(&self, kind: u8, flags: u8, stream: u32) {
        if !is_enabled() {
            return;
        }
        match kind {
            // Only the last frame of a response is logged.
            kind::HEADERS | kind::DATA if flags & flag::END_STREAM != 0 => {
                tracing::debug!(remote = %self, stream, "a call is answered");
            }
            kind::RST_STREAM => tracing::debug!(remote = %self, stream, "a call is broken off"),
            kind::GOAWAY => self.debug("a client is sent away"),
            _ => {}
        }
    }
}

/// Returns the HTTP/2 name of the error code in a frame's payload.
fn code(content: &[u8]) -> String {
    const NAMES: [&str; 14] = [
        "NO_ERROR",
        "PROTOCOL_ERROR",
        "INTERNAL_ERROR",
        "FLOW_CONTROL_ERROR",
        "SETTINGS_TIMEOUT",
        "STREAM_CLOSED",
        "FRAME_SIZE_ERROR",
        "REFUSED_STREAM",
        "CANCEL",
        "COMPRESSION_ERROR",
        "CONNECT_ERROR",
        "ENHANCE_YOUR_CALM",
        "INADEQUATE_SECURITY",
        "HTTP_1_1_REQUIRED",
    ];
    let Some(code) = content.first_chunk() else {
        return String::new();
    };
    let code = u32::from_be_bytes(*code);
    let name = NAMES.get(code as usize);
    name.map_or_else(|| code.to_string(), |name| (*name).to_owned())
}

/// Formats settings as identifier-value pairs, such as `3=100 4=65535`.
fn settings(content: &[u8]) -> String {
    let settings = content.as_chunks::<6>().0.iter().map(|setting| {
        let [n1, n2, v1, v2, v3, v4] = *setting;
        let number = u16::from_be_bytes([n1, n2]);
        format!("{number}={}", u32::from_be_bytes([v1, v2, v3, v4]))
    });
    settings.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_error_codes_and_settings() {
        assert_eq!(code(&[0, 0, 0, 8]), "CANCEL");
        assert_eq!(code(&[0, 0, 1, 0]), "256");
        assert_eq!(code(&[0]), "");
        assert_eq!(
            settings(&[0, 3, 0, 0, 0, 100, 0, 4, 0, 0, 255, 255, 9]),
            "3=100 4=65535"
        );
    }
}
