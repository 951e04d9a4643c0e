//! Listing of watchers, for diagnosis.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::sync::Arc;

use api::stelepb;
use bytes::Bytes;

use crate::dispatcher::Dispatcher;
use crate::watcher::{State, Watcher};

/// Length to which the keys in a listing are truncated.
const MAX_KEY_BYTES: usize = 256;

/// The client of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The client's address, if known.
    pub address: Option<SocketAddr>,
    /// The client's user, if it has one.
    pub user: Option<Arc<str>>,
}

impl Dispatcher {
    /// Returns the number of watchers, and up to `limit` of them with the largest lag first. With
    /// `user`, only that user's watchers count.
    pub(crate) fn list(&self, user: Option<&str>, limit: usize) -> (usize, Vec<stelepb::Watcher>) {
        let is_listed = |watcher: &Watcher| {
            let owner = || watcher.queue.origin.get()?.user.as_deref();
            watcher.state != State::Terminated && (user.is_none() || owner() == user)
        };
        let mut count = 0;
        let mut slowest = BinaryHeap::new();
        for (handle, watcher) in self.watchers.iter().filter(|(_, w)| is_listed(w)) {
            count += 1;
            let rank = (Reverse(self.lag(watcher)), handle);
            if slowest.len() < limit {
                slowest.push(rank);
            } else if let Some(mut last) = slowest.peek_mut()
                && rank < *last
            {
                *last = rank;
            }
        }
        let handles = slowest.into_sorted_vec().into_iter();
        let listed = handles.map(|(_, handle)| self.describe(&self.watchers[handle]));
        (count, listed.collect())
    }

    fn lag(&self, watcher: &Watcher) -> i64 {
        match watcher.state {
            State::Synced => 0,
            _ => (self.position + 1 - watcher.next).max(1),
        }
    }

    fn describe(&self, watcher: &Watcher) -> stelepb::Watcher {
        let origin = watcher.queue.origin.get().cloned().unwrap_or_default();
        let truncated = |key: &Bytes| key.slice(..key.len().min(MAX_KEY_BYTES));
        stelepb::Watcher {
            key: truncated(&watcher.range.key),
            range_end: truncated(&watcher.range.end),
            client: origin.address.map_or_default(|at| at.to_string()),
            user: origin.user.as_deref().unwrap_or_default().to_owned(),
            lag: self.lag(watcher),
            blocked: watcher.state == State::Parked,
        }
    }
}
