//! Stream kinds. Each member opens one stream of each kind to every peer.

use std::fmt;

/// Which messages a stream carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StreamKind {
    /// `MsgApp` only.
    MsgApp,
    /// All messages except snapshots.
    Message,
}

impl StreamKind {
    /// Both kinds.
    pub const ALL: [Self; 2] = [Self::MsgApp, Self::Message];

    /// Returns the kind's path segment.
    pub fn name(self) -> &'static str {
        match self {
            Self::MsgApp => "msgapp",
            Self::Message => "message",
        }
    }

    /// Parses a path segment.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// Formats the kind as etcd's log does.
impl fmt::Display for StreamKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MsgApp => "stream MsgApp v2",
            Self::Message => "stream Message",
        })
    }
}
