//! Inspect API: storage by prefix, and slow watchers.

use std::sync::Arc;
use std::time::Duration;

use api::Error;
use api::stelepb::{LimitUsage, Usage, UsageRequest, UsageResponse, Watcher};
use bytes::Bytes;
use member_api::{Caller, Inspect, State as _};
use mvcc::KeyRanges;
use tokio::sync::Semaphore;

use crate::Member;
use crate::permitted::Grant;

/// Maximum number of children in one response.
const MAX_CHILDREN: u32 = 10_000;
/// Maximum number of inspections that run at once. Further ones wait.
const MAX_RUNNING: usize = 2;
/// How long an inspection waits for this member to catch up before it uses the local state.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// Limits the threads that inspections use.
pub(crate) struct Inspections(Arc<Semaphore>);

impl Default for Inspections {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_RUNNING)))
    }
}

/// What a caller may read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readable {
    /// The keys that the caller's roles cover.
    pub keys: KeyRanges,
    /// Whether the caller has the root role, as everyone does without authentication.
    pub is_root: bool,
}

impl Grant for Readable {
    fn covers(&self, earlier: &Self) -> bool {
        self.is_root || self == earlier
    }
}

impl Inspect for Member {
    fn user_name(&self, caller: &Caller) -> Option<Arc<str>> {
        match caller {
            Caller::CommonName(name) => Some(Arc::clone(name)),
            Caller::Token(token) if self.auth.enabled() => self.auth.user_of_token(token, self),
            _ => None,
        }
    }

    async fn slow_watchers(&self, limit: usize) -> Result<Vec<Watcher>, Error> {
        if self.hub.stats().unsynced == 0 {
            return Ok(Vec::new());
        }
        let hub = Arc::clone(&self.hub);
        let (_, mut watchers) = self.inspect(move || hub.watchers(None, limit)).await?;
        watchers.retain(|watcher| watcher.lag > 0);
        Ok(watchers)
    }

    async fn usage(&self, caller: &Caller, request: UsageRequest) -> Result<UsageResponse, Error> {
        let read = |readable| self.usage_of(readable, request);
        self.read_readable(caller, read).await
    }
}

impl Member {
    async fn usage_of(
        &self,
        Readable { keys, is_root }: Readable,
        request: UsageRequest,
    ) -> Result<UsageResponse, Error> {
        let store = Arc::clone(&self.store);
        let limit = match request.limit {
            0 => MAX_CHILDREN,
            limit => limit.min(MAX_CHILDREN),
        };
        let limits = self.limit_usage(is_root, &request).await?;
        let prefix = request.prefix.clone();
        let from = request.from;
        let list = move || {
            store
                .browser()
                .children(&keys, &prefix, &from, limit as usize)
        };
        let page = self.inspect(list).await?;
        let children = page.children.into_iter();
        Ok(UsageResponse {
            header: Some(self.header()),
            total: Some(usage(request.prefix, true, page.total)),
            children: children
                .map(|child| usage(child.name, child.is_prefix, child.usage))
                .collect(),
            next: page.next.unwrap_or_default(),
            limits,
        })
    }

    /// Returns the limits for a first page. Only root gets them, because they count all keys.
    async fn limit_usage(
        &self,
        is_root: bool,
        request: &UsageRequest,
    ) -> Result<Vec<LimitUsage>, Error> {
        if !is_root || !request.from.is_empty() {
            return Ok(Vec::new());
        }
        let Some(guard) = self.extensions.guard() else {
            return Ok(Vec::new());
        };
        let prefix = request.prefix.clone();
        self.inspect(move || guard.limits(&prefix)).await
    }

    /// Runs a bounded piece of diagnostic work on a thread of its own.
    pub(crate) async fn inspect<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let permit = Arc::clone(&self.pools.inspections.0).acquire_owned().await;
        // The thread holds the permit, because it keeps running if the client disconnects.
        let work = move || (work(), drop(permit)).0;
        self.runtime.blocking("inspect", work).await
    }

    /// Runs `read` with what `caller` may read. The member first catches up if it can, so that
    /// callers see their own writes; without a quorum, diagnosis must still work.
    pub(crate) async fn read_readable<T, R>(
        &self,
        caller: &Caller,
        read: impl FnOnce(Readable) -> R,
    ) -> Result<T, Error>
    where
        R: Future<Output = Result<T, Error>>,
    {
        self.check_quarantine(caller)?;
        if self.has_leader() {
            self.runtime
                .timeout(CATCH_UP_TIMEOUT, self.linearizable())
                .await;
        }
        self.read_permitted(|| self.readable(caller), read).await
    }

    async fn readable(&self, caller: &Caller) -> Result<Readable, Error> {
        let info = self.identify(caller).await?;
        let permissions = self.auth.permissions();
        Ok(Readable {
            keys: KeyRanges(permissions.readable_ranges((&info).into())?),
            is_root: permissions.is_admin((&info).into()).is_ok(),
        })
    }
}

fn usage(name: Bytes, is_prefix: bool, usage: mvcc::Usage) -> Usage {
    Usage {
        name,
        is_prefix,
        keys: usage.keys,
        bytes: usage.live_bytes,
        history_revisions: usage.records - usage.keys,
        history_bytes: usage.bytes - usage.live_bytes,
    }
}
