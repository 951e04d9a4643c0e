//! The Inspect service, which etcd does not have.

use std::future::Future;
use std::sync::Arc;

use api::Error;
use api::stelepb::{UsageRequest, UsageResponse, Watcher};

use super::Caller;

/// What the Inspect service needs from a member.
pub trait Inspect {
    /// Returns the user that `_caller` identifies, without waiting or logging. Returns `None` while
    /// authentication is disabled, unless a certificate names the user.
    fn user_name(&self, _caller: &Caller) -> Option<Arc<str>> {
        None
    }

    /// Returns up to `_limit` unsynced watchers, the largest lag first.
    fn slow_watchers(
        &self,
        _limit: usize,
    ) -> impl Future<Output = Result<Vec<Watcher>, Error>> + Send {
        std::future::ready(Ok(Vec::new()))
    }

    /// Returns the keys and bytes under each child of a prefix, counting only keys that the caller
    /// may read.
    fn usage(
        &self,
        _caller: &Caller,
        _request: UsageRequest,
    ) -> impl Future<Output = Result<UsageResponse, Error>> + Send {
        std::future::ready(Err(Error::UnknownMethod))
    }
}
