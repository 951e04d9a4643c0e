//! The requests of a start for the status of its peers.

use std::time::Duration;

use data_dir::peer::{Status, View, shares_url};
use data_dir::{Evidence, Question};
use futures_util::future::select_ok;
use membership::Member;
use peer_transport::ClientError;

use crate::decision::{Obstacle, Response};
use crate::gather::gather;
use crate::protocol::{STATUS_ROUTE, parse_status};
use crate::startup::{PeerQueries, Startup};

/// Number of rounds per election timeout while the member waits.
const ROUNDS_PER_ELECTION: u32 = 4;
/// For how many election timeouts peers that do not respond may be restarting along with the member.
const GRACE_ELECTIONS: u32 = 3;

impl Startup {
    /// Returns the time between two rounds.
    pub fn pause(&self) -> Duration {
        self.config.election_timeout / ROUNDS_PER_ELECTION
    }

    /// Puts the question of the plan to the peers, after a pause unless it is the first one.
    /// Returns what to log about a question that had to be repeated.
    pub async fn ask(&mut self, question: &Question) -> Option<Obstacle> {
        let is_repeated = self.first_asked.is_some();
        if is_repeated {
            self.env.runtime.sleep(self.pause()).await;
        }
        let now = self.env.runtime.now();
        let election = self.config.election_timeout;
        let is_overdue = now >= *self.first_asked.get_or_insert(now) + GRACE_ELECTIONS * election;
        // An ordinary restart must not wait long for a peer that hangs, and a leader that lists the
        // member settles its question.
        let is_restart = matches!(question.announced, Status::Starting { .. });
        let survey = &self.grounds.survey;
        let is_enough = |response: &Response| match (&response.status, survey.ids) {
            (Ok(Status::Running(view)), Some((id, cluster_id))) if is_restart => {
                view.cluster_id == cluster_id && view.is_leader() && view.member(id).is_some()
            }
            _ => false,
        };
        let timeout = if is_restart {
            election
        } else {
            self.env.status_timeout
        };
        let responses = self
            .ask_all(&question.peers, (timeout, Duration::ZERO), is_enough)
            .await;
        let obstacle = Obstacle::new(&question.reason, &responses);
        self.grounds.evidence = Evidence {
            statuses: Some(responses.into_iter().map(|it| it.status.ok()).collect()),
            is_overdue,
        };
        is_repeated.then_some(obstacle)
    }

    /// Requests the status of all `peers` at once. Once a response `is_enough`, the others have
    /// `grace` to arrive.
    pub async fn ask_all(
        &self,
        peers: &[Member],
        (timeout, grace): (Duration, Duration),
        is_enough: impl Fn(&Response) -> bool,
    ) -> Vec<Response> {
        let response = |peer: &Member, status| Response {
            listed: peer.clone(),
            status,
        };
        let mut queries = Vec::new();
        for peer in peers {
            queries.push(async move {
                let status = self.status_at(&peer.peer_urls, timeout).await;
                response(peer, status.map_err(|error| error.to_string()))
            });
        }
        let responses = gather(self.env.runtime.as_ref(), queries, is_enough, grace).await;
        let late = |peer| response(peer, Err("no response yet".to_owned()));
        let responses = peers.iter().zip(responses);
        responses
            .map(|(peer, it)| it.unwrap_or_else(|| late(peer)))
            .collect()
    }

    /// Requests the status of one peer, or its member list if it lacks `--auto-join`.
    async fn status_at(&self, urls: &[String], timeout: Duration) -> Result<Status, ClientError> {
        let (url, status) = first_response(self.env.peers.as_ref(), urls, timeout).await?;
        if let Some(status) = status {
            return Ok(status);
        }
        let cluster = self.env.peers.cluster(&[url.to_owned()], timeout).await?;
        let own = cluster.members.iter().find(|it| shares_url(it, urls));
        Ok(Status::Running(View {
            cluster_id: cluster.id,
            id: own.map_or(0, |own| own.id),
            members: cluster.members,
            lacks_flag: true,
            ..View::default()
        }))
    }
}

/// Returns the URL at which a peer responds first, and its status if it has `--auto-join`. All URLs
/// are tried at once, because one of them may drop all packets.
async fn first_response<'a>(
    peers: &dyn PeerQueries,
    urls: &'a [String],
    timeout: Duration,
) -> Result<(&'a str, Option<Status>), ClientError> {
    if urls.is_empty() {
        return Err(ClientError::NoResponse);
    }
    let mut queries = Vec::new();
    for url in urls {
        queries.push(Box::pin(async move {
            let response = peers.request(url, STATUS_ROUTE.request(""), timeout).await;
            let status = response.and_then(parse_status);
            status.map(|status| (url.as_str(), status))
        }));
    }
    let (first, _) = select_ok(queries).await?;
    Ok(first)
}

/// Returns the URL for a request that may take so long that it cannot be tried on each URL in turn.
pub(crate) async fn working_url<'a>(
    peers: &dyn PeerQueries,
    urls: &'a [String],
    timeout: Duration,
) -> Result<&'a str, ClientError> {
    if let [only] = urls {
        return Ok(only.as_str());
    }
    let (url, _) = first_response(peers, urls, timeout).await?;
    Ok(url)
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;
    use member::PeerFuture;
    use peer_transport::RemoteCluster;
    use peer_transport::routes::{self, RouteRequest, RouteResponse};

    use super::*;
    use crate::protocol::encode;

    /// A peer whose URLs do what they are named after.
    struct Peer;

    impl PeerQueries for Peer {
        fn request<'a>(
            &'a self,
            url: &'a str,
            _: RouteRequest,
            _: Duration,
        ) -> PeerFuture<'a, RouteResponse> {
            match url {
                "hangs" => Box::pin(pending()),
                "fails" => Box::pin(ready(Err(ClientError::NoResponse))),
                _ => Box::pin(ready(Ok(routes::json(encode(&Status::Removed))))),
            }
        }

        fn cluster<'a>(&'a self, _: &'a [String], _: Duration) -> PeerFuture<'a, RemoteCluster> {
            unreachable!()
        }
    }

    #[test]
    fn a_peer_url_that_hangs_does_not_delay_a_request() {
        let urls = ["hangs", "fails", "works"].map(str::to_owned);
        let found = working_url(&Peer, &urls, Duration::ZERO).now_or_never();
        assert_eq!(found, Some(Ok("works")));
        let found = working_url(&Peer, &[], Duration::ZERO).now_or_never();
        assert_eq!(found, Some(Err(ClientError::NoResponse)));
    }
}
