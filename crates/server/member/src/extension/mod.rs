//! The boundary between the core and its extensions.
//!
//! The core calls an extension through [`Extension`]. An extension reaches the core only through the
//! handles that it gets from [`Host`], so the handles that it takes are the list of its permissions.
//!
//! The core keeps etcd's hash checks and alarms, and whatever apply needs to stay safe: the
//! findings of corruption, their marker files, the apply pause and the incomplete log.

mod host;
mod peers;
mod powers;
mod view;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use api::stelepb::LimitUsage;
use apply::Op;
use member_api::ShutdownNotice;
use peer_transport::BoxFuture;
use peer_transport::routes::{self, Route, RouteRequest, RouteResponse};
use primitives::Mutex;

pub use self::host::Host;
pub use self::peers::Peers;
pub use self::powers::{
    AlarmControl, AuthSetup, Compactor, Defragmenter, LeaderTransfer, MarkerFile, Quarantine,
    Reconfigure, Repair, Shutdown,
};
pub use self::view::{DatabaseFile, Inspector, MemberView, Storage};
pub use crate::corruption::{Condition, Findings, Withdrawal};
pub use crate::peers::Peer;
pub use crate::rpc::inspect::Readable;
pub use apply::Fingerprint;

/// The calls from the core to an extension. None of them may block, unless it says so.
pub trait Extension: Send + Sync + 'static {
    /// Spawns the extension's tasks. No entry has been applied yet.
    fn start(self: Arc<Self>) {}

    /// Completes once the member may publish itself and serve clients. It votes meanwhile.
    fn before_serving(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Completes once a member that has published itself may open its client ports.
    fn before_ready(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Returns the peer routes that the extension serves.
    fn routes(&self) -> &'static [Route] {
        &[]
    }

    /// Handles a request on one of [`Extension::routes`].
    fn serve(&self, _request: RouteRequest) -> BoxFuture<'_, RouteResponse> {
        Box::pin(std::future::ready(routes::not_found()))
    }

    /// Called when an applied entry has begun a NOSPACE alarm.
    fn no_space_began(&self) {}

    /// Called when a compaction has finished its deletions.
    fn compacted(&self) {}

    /// Called when the database file has been rewritten.
    fn defragmented(&self) {}

    /// Called when the leader's database has replaced this member's, before the next entry.
    fn database_replaced(&self) {}

    /// Called when a quorum has removed another member, before the client gets its response. A forcing
    /// does not count. This call may sync a file, because apply waits for a commit at this point anyway.
    /// The member had run if it had published its client URLs.
    fn member_removed(&self, _id: u64, _had_run: bool) {}

    /// Called on the leader when it has revoked an expired lease. Without a revision, the outcome of
    /// that proposal is unknown.
    fn lease_expired(&self, _id: i64, _revision: Option<i64>) {}

    /// Returns the errors that Status reports after those of the core.
    fn status_errors(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the notices of members that have shut down on corruption.
    fn shutdown_notices(&self) -> Vec<ShutdownNotice> {
        Vec::new()
    }

    /// Returns the peers whose keys differ from this member's. Either side may be the wrong one.
    fn differing_peers(&self) -> Vec<u64> {
        Vec::new()
    }

    /// Returns whether another member has corrupt or incomplete data.
    fn suspects_peer(&self, _id: u64) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Returns whether this leader must send a snapshot to member `_to` despite its corrupt records.
    fn needs_corrupt_snapshot(&self, _to: u64) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Finishes urgent work before a graceful stop, within about a second. Raft still runs.
    fn finish(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Called at least once when the member stops, for whatever reason.
    fn stopping(&self) {}
}

/// An extension that can refuse the writes of this member's clients before they are proposed.
pub trait WriteGuard: Send + Sync + 'static {
    /// Returns whether a request needs [`WriteGuard::judge`]. This runs for every write, before the
    /// client is authorized, so it must be cheap and have no effect.
    fn may_refuse(&self, op: &Op) -> bool;

    /// Decides on a request for which the client has the permissions.
    fn judge(self: Arc<Self>, op: &Op) -> BoxFuture<'_, Result<(), api::Error>>;

    /// Returns the use of the limits that concern `prefix`. May block.
    fn limits(&self, prefix: &[u8]) -> Vec<LimitUsage>;
}

/// Blocking work with a low-priority thread of its own, which ends before the database is closed.
/// That thread alternates between sleeping for [`Worker::pause`] and calling [`Worker::step`].
pub trait Worker: Send + 'static {
    /// Returns the name of the thread.
    fn name(&self) -> &'static str;

    /// Returns how long to sleep before the next step.
    fn pause(&self) -> Duration;

    /// Does a bounded amount of work.
    fn step(&mut self);
}

/// The extensions of a member; empty until it is assembled. The references are weak, because the
/// handles of an extension refer to the member.
#[derive(Debug, Default)]
pub(crate) struct Extensions {
    list: OnceLock<Vec<Weak<dyn Extension>>>,
    guard: OnceLock<Weak<dyn WriteGuard>>,
    /// A compaction has finished that the extensions have not been notified of.
    is_compacted: Mutex<bool>,
}

impl Extensions {
    fn connect(&self, extensions: &[Arc<dyn Extension>]) {
        let is_compacted = self.is_compacted.lock();
        self.list
            .get_or_init(|| extensions.iter().map(Arc::downgrade).collect());
        if *is_compacted {
            self.notify(Extension::compacted);
        }
    }

    /// Reports a compaction. One that a restart resumes may finish before the extensions exist.
    pub fn compacted(&self) {
        let mut is_compacted = self.is_compacted.lock();
        *is_compacted = self.list.get().is_none();
        self.notify(Extension::compacted);
    }

    pub fn guard(&self) -> Option<Arc<dyn WriteGuard>> {
        self.guard.get()?.upgrade()
    }

    pub fn iter(&self) -> impl Iterator<Item = Arc<dyn Extension>> {
        self.list
            .get()
            .into_iter()
            .flatten()
            .filter_map(Weak::upgrade)
    }

    /// Calls each extension, in the order in which they were added.
    pub fn notify(&self, call: impl Fn(&(dyn Extension + 'static))) {
        for extension in self.iter() {
            call(&*extension);
        }
    }

    /// Waits until all extensions let the member serve clients.
    pub async fn before_serving(&self) {
        for extension in self.iter().collect::<Vec<_>>() {
            extension.before_serving().await;
        }
    }

    /// See [`Extension::before_ready`].
    pub async fn before_ready(&self) {
        for extension in self.iter().collect::<Vec<_>>() {
            extension.before_ready().await;
        }
    }

    /// Asks one extension after the other, until one says yes.
    pub async fn any(&self, ask: impl Fn(&dyn Extension) -> BoxFuture<'_, bool>) -> bool {
        for extension in self.iter().collect::<Vec<_>>() {
            if ask(&*extension).await {
                return true;
            }
        }
        false
    }

    /// Returns the route that `path` belongs to, and the extension that serves it.
    pub fn route(&self, path: &str) -> Option<(Route, Arc<dyn Extension>)> {
        self.iter().find_map(|extension| {
            let route = extension
                .routes()
                .iter()
                .find(|route| route.matches(path))?;
            Some((*route, extension))
        })
    }
}
