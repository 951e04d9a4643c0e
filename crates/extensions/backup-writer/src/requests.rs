//! Requests from clients and peers. Any member serves them, by asking the one that writes.

use std::time::Duration;

use api::stelepb::BackupStatusResponse;
use api::{Code, Error};
use backup::format_time;
use backup::write::{Report, elect};
use member::extension::{MemberView, Peer, Peers};
use member_api::BackupFuture;
use peer_transport::routes::{self, Route};

use super::coordinate::Poll;
use crate::{BackupWriter, keys};

/// The peer route that responds with a member's report on its backups.
pub(super) const ROUTE: Route = Route::post("/members/backup");
/// The body of a peer request that only asks for the report.
pub(super) const REPORT: &str = "";
/// The body of a peer request for an immediate increment.
const INCREMENT: &str = "increment";
/// The body of a peer request for an immediate full copy.
const FULL: &str = "full";

/// The shortest and the longest pause of a request that waits for the writer's progress.
const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(25);
/// Between these limits, the pause is the time that the request has waited, divided by this number.
const WAIT_PER_PAUSE: u32 = 8;
/// How long a stopping member waits for its last increment.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends a request to a peer. Returns `None` if it has no backup URL.
pub(super) async fn ask(
    member: &MemberView,
    peers: &Peers,
    peer: &Peer,
    body: &'static str,
) -> Result<Option<Report>, ()> {
    let request = ROUTE.request(body);
    let timeout = member.intervals.peer_request;
    let response = peers.request(&peer.urls, request, timeout, |_, response| {
        routes::found(response)
    });
    let Some(json) = response.await.map_err(drop)? else {
        return Ok(None);
    };
    let report: Report = serde_json::from_slice(json.body()).map_err(drop)?;
    (report.member == peer.id).then_some(Some(report)).ok_or(())
}

impl member_api::Backup for BackupWriter {
    fn status(&self) -> BackupFuture<'_> {
        Box::pin(async { Ok(self.status_response(&self.find_writer().await?)) })
    }

    fn back_up(&self, full: bool) -> BackupFuture<'_> {
        Box::pin(self.wait_for_backup(full))
    }
}

impl BackupWriter {
    /// Handles a request, and returns the report after it. Returns `None` without a backup URL.
    pub(crate) fn handle(&self, body: &[u8]) -> Option<Report> {
        let backups = self.backups.as_ref()?;
        let mut shared = backups.shared();
        let is_full = body == FULL.as_bytes();
        if shared.is_writer && (is_full || body == INCREMENT.as_bytes()) {
            shared.status.requested += 1;
            shared.wants_full |= is_full;
            backups.wake.notify_one();
        }
        drop(shared);
        Some(backups.report())
    }

    /// Sends a request to the member with this ID, which may be this one.
    async fn ask_writer(&self, id: u64, body: &'static str) -> Option<Report> {
        let report = match self.peers.all().iter().find(|peer| peer.id == id) {
            Some(peer) => ask(&self.member, &self.peers, peer, body).await.ok()?,
            None => self.handle(body.as_bytes()),
        };
        report.filter(|it| it.is_writer && !it.has_yielded && !it.excludes(self.member.id))
    }

    /// Returns the report of the member that writes, or is about to. If all have yielded, it is
    /// the report of one of those.
    async fn find_writer(&self) -> Result<Report, Error> {
        let own = self.handle(REPORT.as_bytes());
        let mut reports = match &own {
            Some(own) if own.is_writer && !own.has_yielded => Vec::new(),
            _ => Poll::take(&self.member, &self.peers).await.reports,
        };
        reports.extend(own);
        let id =
            elect(reports.iter().filter(|report| report.is_writer)).or_else(|| elect(&reports));
        let id = id.or_else(|| Some(reports.iter().rfind(|report| report.has_yielded)?.member));
        let found = reports.into_iter().find(|report| Some(report.member) == id);
        let reason = "etcdserver: no reachable member writes backups; set --backup-url";
        found.ok_or_else(|| Error::other(Code::FailedPrecondition, reason))
    }

    /// Waits until everything that was committed before the call is restorable, and if `full`,
    /// until a full copy has completed. Fails when the writer does.
    async fn wait_for_backup(&self, full: bool) -> Result<BackupStatusResponse, Error> {
        let failed = |reason: &str| {
            Error::other(
                Code::Aborted,
                format!("etcdserver: backup failed: {reason}"),
            )
        };
        // The writer's request and progress when it received this one.
        let mut asked: Option<Report> = None;
        let began = self.member.now();
        loop {
            // Without a quorum, the writer could wait forever.
            self.member.catch_up().await?;
            let Some(first) = &asked else {
                let writer = self.find_writer().await?;
                if writer.has_yielded {
                    return Err(failed(&writer.status.error));
                }
                asked = self
                    .ask_writer(writer.member, if full { FULL } else { INCREMENT })
                    .await;
                self.pause(began).await;
                continue;
            };
            let report = self.ask_writer(first.member, REPORT).await;
            // Start again if another member writes now, or this one has restarted.
            let Some(report) = report.filter(|r| r.status.requested >= first.status.requested)
            else {
                asked = None;
                continue;
            };
            let before = &first.status;
            let now = &report.status;
            if now.completed >= before.requested
                && (!full || now.progress.fulls > before.progress.fulls)
            {
                self.compare_keys().await;
                return Ok(self.status_response(&report));
            }
            if now.failures > before.failures && !now.error.is_empty() {
                return Err(failed(&now.error));
            }
            // A failure cancels the request for a full copy, even if an increment has worked since.
            if now.failures > before.failures && full {
                return Err(failed("see the log of the member that writes"));
            }
            self.pause(began).await;
        }
    }

    /// Waits before the next check of the writer's progress. A small increment takes milliseconds,
    /// and a full copy can take minutes.
    async fn pause(&self, began: Duration) {
        let waited = self.member.now().saturating_sub(began);
        let pause = (waited / WAIT_PER_PAUSE).clamp(MIN_PAUSE, MAX_PAUSE);
        self.member.runtime.sleep(pause).await;
    }

    /// Brings the comparison of the keys up to date, for an operator who has just changed them.
    async fn compare_keys(&self) {
        if let Some(backups) = self.backups.as_ref().filter(|it| it.settings.encrypts()) {
            let poll = Poll::take(&self.member, &self.peers).await;
            keys::compare(backups, &poll.reports).await;
        }
    }

    /// Uploads the last changes before a stop, if that takes no longer than a moment.
    pub(crate) async fn write_last_increment(&self) {
        let Some(backups) = &self.backups else { return };
        let (request, failures) = {
            let mut shared = backups.shared();
            let is_working =
                shared.status.progress.head.is_some() && shared.status.error.is_empty();
            if !shared.is_writer || !is_working {
                return;
            }
            shared.is_closing = true;
            shared.status.requested += 1;
            (shared.status.requested, shared.status.failures)
        };
        backups.wake.notify_one();
        let is_over = || {
            let shared = backups.shared();
            shared.flushed_request >= request
                || shared.status.failures > failures
                || !shared.is_writer
        };
        let began = self.member.now();
        let wait = async {
            while !is_over() {
                self.pause(began).await;
            }
        };
        self.member.runtime.timeout(CLOSING_TIMEOUT, wait).await;
    }

    fn status_response(&self, report: &Report) -> BackupStatusResponse {
        let status = &report.status;
        let progress = report.status.progress;
        let mut errors = vec![status.error.clone()];
        if let Some(backups) = &self.backups {
            let shared = backups.shared();
            errors.extend(shared.misconfiguration(&backups.settings, self.member.id));
            errors.extend(shared.key_problem(self.member.id));
        }
        errors.retain(|error| !error.is_empty());
        errors.dedup();
        BackupStatusResponse {
            header: Some(self.member.header()),
            writer: if report.has_yielded { 0 } else { report.member },
            encrypted: status.is_encrypted,
            history: report
                .lineage
                .map_or_default(|lineage| lineage.history.to_string()),
            revision: progress.head.map_or(0, |(point, _)| point.revision),
            time: progress.head.map_or_default(|(_, time)| format_time(time)),
            age_micros: status.age_micros.map_or(-1, |age| age as i64),
            full_revision: progress.full.map_or(0, |(revision, _)| revision),
            full_time: progress.full.map_or_default(|(_, time)| format_time(time)),
            failures: status.failures,
            gaps: progress.gaps,
            url: status.url.clone(),
            error: errors.join("; "),
            empty: status.is_empty,
        }
    }
}
