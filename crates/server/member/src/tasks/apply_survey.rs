//! Apply survey: finds out whether the peers still apply while this member's apply has stalled.
//! Consensus draws the conclusions.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::LeaseTimeToLiveRequest;
use consensus::ApplySurvey;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use peer_transport::{ForwardError, LeaseError};

use crate::Member;
use crate::peers::Peer;

pub(super) async fn run(member: Arc<Member>) {
    loop {
        member.signals.apply_stalled.notified().await;
        let applied = member.log.status().applied;
        let peers = member.others();
        let timeout = member.intervals.peer_request;
        let queries = peers
            .iter()
            .map(|peer| is_up_to_date(&member, peer, timeout));
        let responses = join_all(queries).await;
        let responses = peers.iter().zip(responses);
        let up_to_date = responses.filter(|(_, is)| *is);
        let survey = ApplySurvey {
            applied,
            up_to_date: up_to_date.map(|(peer, _)| peer.id).collect(),
            is_defragmenting: *member.space.defrags.lock() > 0,
        };
        if member.log.report_apply_survey(survey).is_err() {
            return;
        }
    }
}

/// Returns whether a peer shows that it has applied everything that it knows to be committed.
///
/// Any member, etcd's too, waits up to a second for that before it looks up a lease. No lease has ID 0.
pub(crate) async fn is_up_to_date(member: &Member, peer: &Peer, timeout: Duration) -> bool {
    let request = LeaseTimeToLiveRequest::default();
    let mut queries = FuturesUnordered::new();
    for url in &peer.urls {
        queries.push(member.network.lease_time_to_live(url, request, timeout));
    }
    while let Some(response) = queries.next().await {
        if let Err(ForwardError::Remote(error)) = response {
            return matches!(error, LeaseError::NotFound | LeaseError::NotPrimary);
        }
    }
    false
}
