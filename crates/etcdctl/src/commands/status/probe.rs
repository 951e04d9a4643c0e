//! The observation of one member.
//!
//! Its status, its metrics and its reads are requested independently, because each can hang while the
//! others work. For example, a member that is cut off waits for the entry that has issued a token.

use std::cell::RefCell;
use std::time::{Duration, SystemTime};

use api::etcdserverpb::{RangeRequest, StatusRequest, StatusResponse};
use client::{Client, Code, Endpoint, Error};
use findings::{ClockOffset, Contact, Member, Metrics, Observation, Report};
use tokio::time::{Instant, sleep};

use super::Schedule;
use crate::commands::check::migration::access::{Access, describe, is_denied};
use crate::diagnosis;

/// The time between two reports, which is also the shortest observation.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two reads.
const READ_INTERVAL: Duration = Duration::from_millis(400);

/// Asks one member until it is dropped.
pub struct Probe<'a> {
    access: &'a Access,
    member: &'a Member,
    schedule: Schedule,
    seen: RefCell<Seen>,
}

#[derive(Default)]
struct Seen {
    statuses: Samples<StatusResponse>,
    scrapes: Samples<Metrics>,
    /// The response to `/health`, if the status needs a login.
    health: Option<String>,
    /// The duration of each linearizable read; `None` if it failed.
    reads: Vec<Option<Duration>>,
    /// The duration of the fastest serializable read. The first one also waits for the connection, and
    /// in etcd for the entry that has issued the token.
    local_read: Option<Duration>,
    is_denied: bool,
    clock: Option<ClockOffset>,
    /// Why the latest attempt to connect has failed.
    failure: Option<String>,
    accepts_connections: bool,
    has_no_metrics: bool,
    rejects_reads: bool,
}

/// The first response and the latest of the further ones, with their times.
struct Samples<T> {
    first: Option<(Duration, T)>,
    later: Option<(Duration, T)>,
}

impl<T> Default for Samples<T> {
    fn default() -> Self {
        Self {
            first: None,
            later: None,
        }
    }
}

impl<T> Samples<T> {
    /// The times are chosen so that the period between two samples is never overstated.
    fn push(&mut self, sent: Duration, received: Duration, response: T) {
        match self.first {
            None => self.first = Some((received, response)),
            Some(_) => self.later = Some((sent, response)),
        }
    }

    fn latest(&self) -> Option<&(Duration, T)> {
        self.later.as_ref().or(self.first.as_ref())
    }
}

impl Seen {
    fn responds(&self) -> bool {
        self.statuses.first.is_some() || self.scrapes.first.is_some() || self.health.is_some()
    }

    fn report(
        &self,
        status: Option<&(Duration, StatusResponse)>,
        scrape: Option<&(Duration, Metrics)>,
    ) -> Report {
        let mut report = Report::default();
        if let Some(health) = &self.health {
            report.add_health(health);
        }
        if let Some((at, status)) = status {
            report.at = *at;
            report.add_status(status);
        }
        if let Some((at, metrics)) = scrape {
            report.at = *at;
            report.add_metrics(metrics);
        }
        report
    }
}

impl<'a> Probe<'a> {
    pub fn new(access: &'a Access, member: &'a Member, schedule: Schedule) -> Self {
        let seen = Seen {
            rejects_reads: member.is_learner,
            ..Seen::default()
        };
        Self {
            access,
            member,
            schedule,
            seen: RefCell::new(seen),
        }
    }

    fn is_asked(&self) -> bool {
        matches!(self.member.contact, Contact::Silent)
    }

    fn now(&self) -> Duration {
        self.schedule.start.elapsed()
    }

    /// Keeps asking. Ends only if there is nothing to ask.
    pub async fn run(&self) {
        if !self.is_asked() {
            return;
        }
        match self.access.at(&self.member.endpoint) {
            Ok(client) => {
                tokio::join!(
                    self.ask_status(&client),
                    self.scrape(),
                    self.read(&client),
                    self.knock()
                );
            }
            Err(error) => self.seen.borrow_mut().failure = Some(describe(&error)),
        }
    }

    async fn ask_status(&self, client: &Client) {
        let endpoint = &self.member.endpoint;
        loop {
            let sent = self.now();
            match self
                .access
                .call(endpoint, client.status(StatusRequest {}))
                .await
            {
                Ok(status) => {
                    let mut seen = self.seen.borrow_mut();
                    seen.failure = None;
                    seen.statuses.push(sent, self.now(), status);
                }
                Err(error) if error.code() == Code::Unavailable => {
                    self.seen.borrow_mut().failure = Some(describe(&error));
                }
                Err(error) if error.code() == Code::DeadlineExceeded => {}
                // Only releases before 3.5 answer `/health` through the log, and they need no login.
                Err(_) => {
                    self.seen.borrow_mut().failure = None;
                    let health = self.access.get(endpoint, "/health").await;
                    self.seen.borrow_mut().health = Some(health.map_or_default(|it| it.body));
                }
            }
            sleep(REPORT_INTERVAL).await;
        }
    }

    async fn scrape(&self) {
        loop {
            let (sent, sent_at) = (self.now(), SystemTime::now());
            let response = self.access.get(&self.member.endpoint, "/metrics").await;
            let (received, received_at) = (self.now(), SystemTime::now());
            let response = response.unwrap_or_default();
            let metrics = Metrics::parse(&response.body);
            {
                let mut seen = self.seen.borrow_mut();
                seen.has_no_metrics = !metrics.is_member();
                if metrics.is_member() {
                    seen.clock = response
                        .date
                        .map(|date| ClockOffset::new(date, sent_at, received_at));
                    seen.scrapes.push(sent, received, metrics);
                }
            }
            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Times serializable and linearizable reads.
    async fn read(&self, client: &Client) {
        let client = client.with_timeout(self.schedule.read());
        let time = async |serializable| {
            let request = RangeRequest {
                key: "health".into(),
                count_only: true,
                serializable,
                ..RangeRequest::default()
            };
            let start = Instant::now();
            match self
                .access
                .call(&self.member.endpoint, client.range(request))
                .await
            {
                // Permissions are checked after the quorum has responded.
                Err(error) if !is_denied(&error) => Err(error),
                result => {
                    self.seen.borrow_mut().is_denied = result.is_err();
                    Ok::<_, Error>(start.elapsed())
                }
            }
        };
        while !self.seen.borrow().rejects_reads {
            let delay = match time(true).await {
                Ok(local) => {
                    let fastest = self.seen.borrow().local_read.unwrap_or(local).min(local);
                    self.seen.borrow_mut().local_read = Some(fastest);
                    time(false).await
                }
                Err(error) => Err(error),
            };
            match delay {
                Err(error) if error.is(&api::Error::NotSupportedForLearner) => {
                    self.seen.borrow_mut().rejects_reads = true;
                }
                delay => self.seen.borrow_mut().reads.push(delay.ok()),
            }
            sleep(READ_INTERVAL).await;
        }
    }

    /// Tells a silent host from a process that does not respond, for which the kernel still accepts.
    async fn knock(&self) {
        sleep(READ_INTERVAL).await;
        if !self.seen.borrow().responds() {
            let connection = Endpoint::parse(&self.member.endpoint)
                .connect_by_proxy(None)
                .await;
            self.seen.borrow_mut().accepts_connections = connection.is_ok();
        }
    }

    /// Returns whether it has seen enough to judge the member.
    pub fn is_settled(&self) -> bool {
        let seen = self.seen.borrow();
        let has_status = seen.statuses.later.is_some() || seen.health.is_some();
        let has_metrics = seen.scrapes.later.is_some() || seen.has_no_metrics;
        let has_reads = seen.reads.len() >= 2 || seen.rejects_reads;
        let is_stranded = seen.reads.last() == Some(&None) && seen.scrapes.later.is_some();
        !self.is_asked()
            || seen.failure.is_some()
            || is_stranded
            || has_status && has_metrics && has_reads
    }

    /// Returns whether the member has denied a read, which it never does to root.
    pub fn is_denied(&self) -> bool {
        self.seen.borrow().is_denied
    }

    /// Returns the member with what has been seen so far.
    pub fn member(&self) -> Member {
        let mut member = self.member.clone();
        if self.is_asked() {
            member.contact = self.contact();
        }
        match member.report().map(|report| (report.id, report.is_learner)) {
            Some((id, is_learner)) if member.id == 0 => {
                member.id = id;
                member.is_learner = is_learner;
            }
            Some((id, _)) if id != 0 && id != member.id => {
                member.contact = Contact::NotAsked(
                    "another member responds at the advertised client URL".to_owned(),
                );
            }
            _ => {}
        }
        member
    }

    fn contact(&self) -> Contact {
        let seen = self.seen.borrow();
        if let Some(error) = &seen.failure {
            return self.failed_contact(error);
        }
        if !seen.responds() {
            return if seen.accepts_connections {
                Contact::Accepts
            } else {
                Contact::Silent
            };
        }
        let local = seen.local_read.unwrap_or_default();
        let delay = |read: &Option<Duration>| read.map(|took| took.saturating_sub(local));
        let mut reads: Vec<_> = seen.reads.iter().map(delay).collect();
        if reads.is_empty() && !seen.rejects_reads {
            reads.push(None);
        }
        Contact::Responds(Box::new(Observation {
            latest: seen.report(seen.statuses.latest(), seen.scrapes.latest()),
            earlier: Some(seen.report(seen.statuses.first.as_ref(), seen.scrapes.first.as_ref())),
            reads,
            clock: seen.clock,
            hash: None,
        }))
    }

    fn failed_contact(&self, error: &str) -> Contact {
        let says = |fragments: &[&str]| fragments.iter().any(|it| error.contains(it));
        if says(&["connection refused", "no such file"]) {
            Contact::Refused
        } else if says(&["no route to host", "unreachable", "timeout", "timed out"]) {
            Contact::Silent
        } else {
            let hint = diagnosis::connection_hint(&self.access.url(&self.member.endpoint), error);
            Contact::Unusable(format!("{error}. {}", hint.unwrap_or_default()))
        }
    }
}
