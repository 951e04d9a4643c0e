//! History of a checked load: every request, response and watch event.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The value and metadata of a key.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyState {
    /// The value. It is unique to the write that stored it.
    pub value: String,
    /// The create revision.
    pub create_revision: i64,
    /// The mod revision.
    pub mod_revision: i64,
    /// The number of puts since the key was created.
    pub version: i64,
    /// The lease ID; 0 for none.
    pub lease: i64,
}

impl fmt::Debug for KeyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}(create {}, mod {}, version {}, lease {:x})",
            self.value.trim_end_matches('.'),
            self.create_revision,
            self.mod_revision,
            self.version,
            self.lease
        )
    }
}

impl KeyState {
    /// Splits a key-value from a response into its key and state.
    pub fn from_kv(kv: &api::RawKv) -> (String, Self) {
        let kv = kv.to_kv();
        let pair = Self {
            value: String::from_utf8_lossy(&kv.value).into_owned(),
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            lease: kv.lease,
        };
        (String::from_utf8_lossy(&kv.key).into_owned(), pair)
    }
}

/// A client request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// A put with `prev_kv`.
    Put {
        /// The key.
        key: String,
        /// The value.
        value: String,
        /// The lease to attach; 0 for none.
        lease: i64,
    },
    /// A single-key delete with `prev_kv`.
    Delete {
        /// The key.
        key: String,
    },
    /// A compare-and-swap transaction. If every compared key has the expected mod revision (0 for
    /// an absent key), it applies all writes. Otherwise it reads the compared keys.
    Swap {
        /// The compared keys and their expected mod revisions.
        expects: Vec<(String, i64)>,
        /// Keys and their new values.
        writes: Vec<(String, String)>,
    },
    /// A range read.
    Read {
        /// First key.
        from: String,
        /// The exclusive range end; empty for a single key.
        end: String,
        /// Whether the member may respond from its local state.
        serializable: bool,
        /// The revision to read at; 0 for the latest.
        revision: i64,
    },
}

impl Request {
    /// Returns the keys and values that the request writes if it is applied.
    pub fn writes(&self) -> Vec<(&str, &str)> {
        match self {
            Self::Put { key, value, .. } => vec![(key, value)],
            Self::Swap { writes, .. } => writes
                .iter()
                .map(|(key, value)| (key.as_str(), value.as_str()))
                .collect(),
            Self::Delete { .. } | Self::Read { .. } => Vec::new(),
        }
    }

    /// Returns whether the request can modify the store.
    pub fn is_write(&self) -> bool {
        !matches!(self, Self::Read { .. })
    }
}

/// The content of a successful response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseBody {
    /// The put was applied; holds the previous state of the key.
    Put(Option<KeyState>),
    /// The delete was applied; holds the deleted state, if the key existed.
    Deleted(Option<KeyState>),
    /// The compares held, and the writes were applied.
    Swapped,
    /// A compare failed; holds the current state of the compared keys.
    CompareFailed(BTreeMap<String, KeyState>),
    /// The keys that a read returned.
    Read(BTreeMap<String, KeyState>),
}

/// A response and its arrival time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// When the client received the response, relative to the start of the load.
    pub at: Duration,
    /// The revision in the header.
    pub revision: i64,
    /// The content of the response.
    pub body: ResponseBody,
}

/// A request and its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    /// Index of the member that the request was sent to.
    pub endpoint: usize,
    /// The time just before the request was sent, relative to the start of the load.
    pub sent: Duration,
    /// The request.
    pub request: Request,
    /// The response; `None` if the outcome is unknown.
    pub response: Option<Response>,
}

/// A change, as reported by a watch event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Revision of the change.
    pub revision: i64,
    /// The key.
    pub key: String,
    /// The state after the change; `None` for a delete.
    pub after: Option<KeyState>,
    /// The state before the change.
    pub before: Option<KeyState>,
}

/// Everything that one watcher received, across all its connections.
#[derive(Clone, Debug, Default)]
pub struct WatchLog {
    /// The name used in violation messages.
    pub name: String,
    /// First key.
    pub from: String,
    /// The exclusive range end; empty for a single key.
    pub end: String,
    /// The start revision of the watch.
    pub first: i64,
    /// The revision up to which all events are known to have been delivered.
    pub last: i64,
    /// The events received.
    pub changes: Vec<Change>,
    /// The revisions that members reported to this watcher.
    pub observations: Vec<Observation>,
}

/// A revision observed on a watch stream.
#[derive(Clone, Copy, Debug)]
pub struct Observation {
    /// Index of the member that reported the revision.
    pub endpoint: usize,
    /// When the watcher received it, relative to the start of the load.
    pub at: Duration,
    /// The observed revision.
    pub revision: i64,
}

/// The grant, renewals and revocation of one lease.
#[derive(Clone, Debug, Default)]
pub struct LeaseHistory {
    /// The lease ID.
    pub id: i64,
    /// The key that was attached.
    pub key: String,
    /// The granted TTL.
    pub ttl: Duration,
    /// The send time of each acknowledged grant or renewal.
    pub renewed: Vec<Duration>,
    /// The send time of the revocation, regardless of its outcome.
    pub revoked: Option<Duration>,
}

/// The complete record of a run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The revision before the load began.
    pub base: i64,
    /// All requests.
    pub ops: Vec<Op>,
    /// The logs of all watchers. The first is the reference: it covers all keys for the whole run.
    pub watch_logs: Vec<WatchLog>,
    /// All leases.
    pub leases: Vec<LeaseHistory>,
    /// Disables the lease checks; see [`super::Config::old_leaders_renew`].
    pub old_leaders_renew: bool,
}
