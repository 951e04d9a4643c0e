//! A survey of all members, over their peer ports.

use std::time::{Duration, Instant, SystemTime};

use auto_defrag::METRICS_ROUTE;
use findings::{ClockOffset, Contact, Member, Metrics, Observation, Report};
use futures_util::future::{join_all, join3};
use peer_transport::ClientError;

use crate::Sources;

const TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of the local read, on which the finding of a lost quorum can depend.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of reads of each member that are remembered.
const MAX_READS: usize = 3;

/// Returns a member's name, or its ID if it has not started.
pub(crate) fn name_of(member: &membership::Member) -> String {
    match &*member.name {
        "" => format!("{:x}", member.id),
        name => name.to_owned(),
    }
}

impl Sources {
    /// Asks all members for their state, and continues the observations of the `previous` survey.
    pub(crate) async fn survey(&self, previous: &[Member]) -> Vec<Member> {
        let members: Vec<_> = self.view.membership().members().cloned().collect();
        let contacts = join_all(members.iter().map(|member| self.contact(member))).await;
        let surveyed = members
            .into_iter()
            .zip(contacts)
            .map(|(member, mut contact)| {
                let before = previous.iter().find(|before| before.id == member.id);
                if let Contact::Responds(now) = &mut contact
                    && let Some(before) = before.and_then(Member::observation)
                {
                    now.earlier = Some(before.latest.clone());
                    if !now.reads.is_empty() {
                        now.reads
                            .extend(before.reads.iter().rev().take(MAX_READS - 1).copied());
                        now.reads.reverse();
                    }
                }
                Member {
                    id: member.id,
                    endpoint: member.client_urls.first().cloned().unwrap_or_default(),
                    name: member.name,
                    is_learner: member.is_learner,
                    peer_urls: member.peer_urls,
                    contact,
                }
            });
        surveyed.collect()
    }

    async fn contact(&self, member: &membership::Member) -> Contact {
        if member.id == self.view.id {
            return self.local_contact().await;
        }
        let urls = &member.peer_urls;
        let ((versions, round_trip), (read, read_time), observation) = join3(
            timed(self.peers.versions(urls, TIMEOUT)),
            timed(self.peers.confirm_caught_up(urls, TIMEOUT)),
            self.observe_peer(member),
        )
        .await;
        match (versions, observation) {
            (Ok(versions), Some(mut observation)) => {
                observation.latest.id = member.id;
                observation.latest.version = versions.server;
                // A failure proves nothing, because old releases lack the route.
                let delay = read.map(|()| Some(read_time.saturating_sub(round_trip)));
                observation.reads.extend(delay);
                Contact::Responds(Box::new(observation))
            }
            _ if member.name.is_empty() => Contact::Unstarted,
            (Ok(_), None) => Contact::Accepts,
            (Err(error), _) => match error.to_string() {
                error if error.to_lowercase().contains("connection refused") => Contact::Refused,
                error if error.contains("deadline exceeded") => Contact::Silent,
                error => Contact::Unusable(error),
            },
        }
    }

    async fn local_contact(&self) -> Contact {
        let Some(mut latest) = self.reporter.report() else {
            return Contact::Accepts;
        };
        latest.at = self.view.now();
        let mut read = None;
        if self.view.leader() != 0 {
            let (result, time) =
                timed(tokio::time::timeout(READ_TIMEOUT, self.view.catch_up())).await;
            read = (result == Ok(Ok(()))).then_some(time);
        }
        let now = SystemTime::now();
        Contact::Responds(Box::new(Observation {
            latest,
            reads: vec![read],
            clock: Some(ClockOffset::new(now, now, now)),
            ..Observation::default()
        }))
    }

    /// Returns `None` for a member that does not serve clients yet.
    async fn observe_peer(&self, member: &membership::Member) -> Option<Observation> {
        let sent = SystemTime::now();
        let at = self.view.now();
        let vitals = self.reporter.fetch_vitals(&member.peer_urls, TIMEOUT).await;
        let vitals = vitals.ok().flatten();
        let time = vitals.as_ref().and_then(|vitals| vitals.time);
        let clock = time.map(|time| ClockOffset::new(time, sent, SystemTime::now()));
        let report = match vitals {
            Some(vitals) if time.is_some() => vitals.report?,
            vitals => Report {
                is_stele: vitals.is_some(),
                ..self.scrape(member).await.unwrap_or_default()
            },
        };
        Some(Observation {
            latest: Report { at, ..report },
            clock,
            ..Observation::default()
        })
    }

    /// Reads the metrics of a member that has no report on its peer port.
    async fn scrape(&self, member: &membership::Member) -> Result<Report, ClientError> {
        // A TLS port may reject the peer certificate, and would log that every time.
        let mut urls = member.client_urls.clone();
        urls.retain(|url| url.starts_with("http://"));
        let parse = |_: &str, response: peer_transport::routes::RouteResponse| {
            let mut report = Report::default();
            report.add_metrics(&Metrics::parse(&String::from_utf8_lossy(response.body())));
            (report.id == member.id)
                .then_some(report)
                .ok_or(ClientError::NoResponse)
        };
        self.peers
            .request(&urls, METRICS_ROUTE.request(""), TIMEOUT, parse)
            .await
    }
}

async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let start = Instant::now();
    (work.await, start.elapsed())
}
