//! Detection of a split: two working clusters with one cluster ID, as after two members of a
//! cluster were both forced.
//!
//! Each side has removed the other, so they exchange no Raft messages. A member therefore checks
//! the peer URLs of the members that the forks in its log have removed. It only reports, because it
//! cannot know which side has the writes that matter.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use member::extension::{Extension, MemberView, Peers};
use primitives::Mutex;

use crate::Settings;

/// Interval between the log lines about a split that lasts.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// The longest pause between two checks.
const MAX_PAUSE: Duration = Duration::from_mins(1);
/// The pause between two checks grows to the member's uptime divided by this, because a URL that is
/// never used again would otherwise get frequent requests for ever.
const UPTIME_PER_PAUSE: u32 = 60;

const REMEDY: &str = "each side has writes that the other lacks. Choose one side and send all clients to it. Copy the \
                      writes that you need from the other, stop its members, and add them again with empty data \
                      directories";

/// The extension that reports a second cluster with this cluster's ID.
pub struct SplitDetector {
    member: MemberView,
    peers: Peers,
    /// The peer URLs of the members that forcing has removed.
    former_urls: Vec<String>,
    min_pause: Duration,
    /// Those of the `former_urls` at which a second cluster runs.
    found: Mutex<Vec<String>>,
}

impl SplitDetector {
    /// Creates the extension, which does nothing without `former_urls`.
    pub fn new(
        settings: Settings,
        member: MemberView,
        peers: Peers,
        mut former_urls: Vec<String>,
    ) -> Self {
        former_urls.sort_unstable();
        former_urls.dedup();
        Self {
            member,
            peers,
            former_urls,
            min_pause: settings.digests,
            found: Mutex::default(),
        }
    }

    async fn run(self: Arc<Self>) {
        let mut next_log = Duration::ZERO;
        while !self.member.is_stopping() {
            let found = self.search().await;
            let now = self.member.now();
            let gauge = &self.member.metrics.own.cluster_split;
            let mut pause = self.min_pause;
            if found.is_empty() {
                pause = pause.max(MAX_PAUSE.min(now / UPTIME_PER_PAUSE));
                if gauge.get() == 0 {
                    tracing::debug!("found no second cluster");
                } else {
                    tracing::info!("the second cluster no longer responds");
                }
            } else if now >= next_log {
                next_log = now + LOG_INTERVAL;
                tracing::error!(
                    "peer-urls" = found.join(","),
                    remedy = REMEDY,
                    "the cluster is split; a second cluster with the same ID is running"
                );
            }
            gauge.set(i64::from(!found.is_empty()));
            *self.found.lock() = found;
            self.member.runtime.sleep(pause).await;
        }
    }

    /// Returns the URLs at which a second cluster runs.
    async fn search(&self) -> Vec<String> {
        // A member that was added but never connects may have a URL that the other side still uses.
        let connected = self.peers.reachable().into_iter();
        let mut own_urls: Vec<String> = connected.flat_map(|peer| peer.urls).collect();
        if let Some(local) = self.member.membership().local() {
            own_urls.extend_from_slice(&local.peer_urls);
        }
        let mut urls = self.former_urls.clone();
        urls.retain(|url| !own_urls.contains(url));
        let check = async |url: String| self.is_second_cluster(&url).await.then_some(url);
        let results = join_all(urls.into_iter().map(check)).await;
        results.into_iter().flatten().collect()
    }

    async fn is_second_cluster(&self, url: &String) -> bool {
        let urls = std::slice::from_ref(url);
        if !self.lists_only_strangers(urls).await {
            return false;
        }
        // An election on either side does not end a split that is already proven.
        if self.found.lock().contains(url) {
            return true;
        }
        // Either list may merely be outdated. After a linearizable read on each side, both are
        // current, and one cluster cannot have two current memberships without a common member.
        let timeout = self.member.intervals.peer_request;
        self.peers.confirm_caught_up(urls, timeout).await.is_ok()
            && self.member.catch_up().await.is_ok()
            && self.lists_only_strangers(urls).await
    }

    /// Returns whether the server at `urls` has this cluster's ID, but none of its members.
    async fn lists_only_strangers(&self, urls: &[String]) -> bool {
        // The request fails if the server has another cluster ID.
        let timeout = self.member.intervals.peer_request;
        let theirs = self.peers.members(urls, timeout).await.unwrap_or_default();
        let own = self.member.membership();
        !theirs.is_empty() && theirs.iter().all(|it| own.member(it.id).is_none())
    }
}

impl Extension for SplitDetector {
    fn start(self: Arc<Self>) {
        if !self.former_urls.is_empty() {
            self.member.spawn(Arc::clone(&self).run());
        }
    }

    fn status_errors(&self) -> Vec<String> {
        let describe = |url: &String| {
            let url = logging::redact_userinfo(url);
            format!("the cluster is split: a second cluster with the same ID is running at {url}")
        };
        self.found.lock().iter().map(describe).collect()
    }
}
