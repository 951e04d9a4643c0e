//! Coordination: members exchange reports, and so agree on the history and on the writer.

use std::sync::Arc;
use std::time::Duration;

use backup::Id;
use backup::write::{Lineage, Report, elect, url_id};
use member::extension::{MemberView, Peers};

use super::requests::{REPORT, ask};
use super::{Backups, Shared, keys, marker};

/// Until there is a history and a writer, reports are exchanged this many times per election
/// timeout.
const EAGER_POLLS_PER_ELECTION: u32 = 20;

/// The responses of the other members.
pub(super) struct Poll {
    /// The reports of those that have a backup URL.
    pub reports: Vec<Report>,
    /// Whether the leader and every other connected member have responded.
    is_complete: bool,
    /// The members that have not responded, or whose cluster lacks this member.
    silent: Vec<u64>,
    /// Whether a member that is up to date does not count this one as part of its cluster.
    is_excluded: bool,
}

impl Poll {
    /// Asks all other members at once.
    pub async fn take(member: &MemberView, peers: &Peers) -> Self {
        let others = peers.all();
        let requests = others.iter().map(|peer| ask(member, peers, peer, REPORT));
        let mut responses = futures_util::future::join_all(requests).await;
        let mut is_excluded = false;
        for response in &mut responses {
            // After a forcing, its history and its progress are those of another log.
            if let Ok(Some(report)) = response
                && report.excludes(member.id)
            {
                is_excluded |= report.is_current;
                *response = Err(());
            }
        }
        let is_needed = |id| id == member.leader() || peers.active_since(id).is_some();
        let failed = others
            .iter()
            .zip(&responses)
            .filter(|(_, response)| response.is_err());
        let silent: Vec<u64> = failed.map(|(peer, _)| peer.id).collect();
        Self {
            is_complete: !silent.iter().copied().any(is_needed),
            silent,
            is_excluded,
            reports: responses.into_iter().flatten().flatten().collect(),
        }
    }
}

/// Exchanges reports until the member stops.
pub(super) async fn run(backups: Arc<Backups>) {
    let member = &backups.member;
    let usual = backups.settings.poll_interval;
    let mut pause = Duration::ZERO;
    let eager = usual.min(member.limits.election_timeout / EAGER_POLLS_PER_ELECTION);
    while !member.is_stopping() {
        let is_current = backups.confirm_current().await;
        let started = member.now();
        let poll = Poll::take(member, &backups.peers).await;
        let known = backups.shared().lineage;
        learn(&backups, &poll, member.now().saturating_sub(started));
        keys::compare(&backups, &poll.reports).await;
        let is_settled = decide(&backups, &poll, is_current, started);
        marker::store(&backups).await;
        backups.wake.notify_one();
        // Poll quickly after a change, and more slowly the longer it stays unresolved.
        if known != backups.shared().lineage {
            pause = Duration::ZERO;
        }
        pause = if is_settled {
            Duration::ZERO
        } else {
            (pause * 9 / 8).clamp(eager, usual)
        };
        let end = member.now() + if is_settled { usual } else { pause };
        if wait_for_first_read(&backups, eager, end).await {
            pause = Duration::ZERO;
        } else {
            member.runtime.sleep(end.saturating_sub(member.now())).await;
        }
    }
}

/// Retries a member's first linearizable read until `end`, and returns whether it succeeded in this
/// call. The member must then learn the history at once: as soon as it is ready, an orchestrator
/// may replace the only other member that knows it.
async fn wait_for_first_read(backups: &Backups, interval: Duration, end: Duration) -> bool {
    while backups.shared().current_at.is_none() && backups.member.now() < end {
        if backups.confirm_current().await {
            return true;
        }
        backups.member.runtime.sleep(interval).await;
    }
    false
}

/// Waits until the peers know whether the backups are encrypted, and those with this member's URL
/// know which history it has stored there, or until they should have polled for it.
pub(super) async fn wait_for_peers(backups: &Backups) {
    let member = &backups.member;
    let own = backups.report();
    let knows = |peer: &Report| {
        let is_elsewhere = url_id(&peer.status.url) != url_id(&own.status.url);
        peer.was_encrypted == own.was_encrypted && (peer.stored == own.stored || is_elsewhere)
    };
    let pause = member.limits.election_timeout / EAGER_POLLS_PER_ELECTION;
    let wait = async {
        while !Poll::take(member, &backups.peers)
            .await
            .reports
            .iter()
            .all(knows)
        {
            member.runtime.sleep(pause).await;
        }
    };
    let limit = 2 * backups.settings.poll_interval;
    member.runtime.timeout(limit, wait).await;
}

/// Adopts what the peers know about the history, from a poll that has taken `took`.
fn learn(backups: &Backups, poll: &Poll, took: Duration) {
    let mut shared = backups.shared();
    let reports = || poll.reports.iter();
    shared.does_peer_encrypt = reports().any(|r| r.is_eligible && r.status.is_encrypted);
    // At a new URL, a new member learns only from its peers that the backups were encrypted. Their
    // memory may be outdated, so a working writer overrides it, here and below.
    if !shared.is_writer || shared.status.progress.head.is_none() {
        shared.was_encrypted |= reports().any(|report| report.was_encrypted);
    }
    // Until then, the peers may be those that `--force-new-cluster` has removed.
    if shared.current_at.is_none() {
        return;
    }
    let newest = reports().filter_map(|report| report.lineage).max();
    if newest > shared.lineage {
        shared.lineage = newest;
        shared.unannounced_since = None;
    }
    let (Some(lineage), url) = (shared.lineage, url_id(&shared.status.url)) else {
        return;
    };
    for report in reports().filter(|report| report.lineage == Some(lineage)) {
        let is_news = |history: &Id| *history == lineage.history || shared.stored.is_none();
        if let Some(history) = report.stored.filter(is_news)
            && url_id(&report.status.url) == url
        {
            backups.note_stored(&mut shared, history);
        }
        let has_head = report.status.progress.head.is_some();
        if report.is_writer && !report.has_yielded && has_head && !shared.is_writer {
            // A writer without recipients may be about to yield. It forgets the encryption only
            // once it has written without.
            let is_encrypted = report.status.is_encrypted || report.was_encrypted;
            shared.was_encrypted = is_encrypted;
            shared.yielded.take_if(|_| !is_encrypted);
            if let Some(clock) = report.clock {
                backups.journal.clocks().align_with_peer(clock, took);
            }
        }
    }
}

/// Updates the member's history and role from a poll that began at `started`. Returns whether there
/// is a writer that has stored a history.
fn decide(backups: &Backups, poll: &Poll, is_current: bool, started: Duration) -> bool {
    let member = &backups.member;
    let own = backups.report();
    let is_writer =
        !poll.is_excluded && elect(poll.reports.iter().chain([&own])) == Some(member.id);
    let suspects = suspects(member, poll);
    let mut shared = backups.shared();
    shared.suspects.extend(suspects);
    shared.awaited.clear();
    if shared.lineage.is_none() && is_writer && is_current && poll.is_complete {
        // A member that has not responded may know the history.
        shared.awaited.clone_from(&poll.silent);
        if poll.silent.is_empty() {
            shared.start_first_history(member);
        }
    }
    // If the writer died before its peers knew the history, they would start another one.
    let lineage = shared.lineage;
    let is_known = poll.reports.iter().all(|report| report.lineage == lineage);
    let limit = 2 * (backups.settings.poll_interval + member.intervals.peer_request);
    shared
        .unannounced_since
        .take_if(|since| is_known || started > *since + limit);
    // Without a history, claiming the role would keep the leader from starting one.
    let is_writer = is_writer && lineage.is_some();
    if is_writer != shared.is_writer {
        tracing::info!(writer = is_writer, "changed backup role");
        member.metrics.backup.writer.set(is_writer.into());
        shared.is_writer = is_writer;
    }
    let writer = poll
        .reports
        .iter()
        .find(|r| r.is_writer && r.lineage == lineage);
    learn_age(&mut shared, poll, started);
    let other_writer = writer.filter(|_| !is_writer);
    let saved = other_writer.and_then(|writer| writer.status.progress.head);
    shared.status.is_empty &= saved.is_none();
    let has_stored = writer.is_some_and(|writer| writer.status.progress.head.is_some());
    let is_settled =
        lineage.is_some() && shared.unannounced_since.is_none() && (is_writer || has_stored);
    drop(shared);
    if let Some((point, _)) = saved {
        member.metrics.backup.revision.set(point.revision);
        backups.journal.saved(point);
    }
    is_settled && is_current
}

/// Adopts the age of the backups from a poll that began at `started`. Any peer counts, because the
/// writer may have restarted while the store is down.
fn learn_age(shared: &mut Shared, poll: &Poll, started: Duration) {
    let lineage = shared.lineage;
    for Report { status, .. } in poll.reports.iter().filter(|r| r.lineage == lineage) {
        // With a later time, the poll's duration would add up from member to member.
        if let Some(age) = status.age_micros {
            shared.age.note(started, Duration::from_micros(age));
        }
    }
}

/// Returns the members whose uploads may differ from the cluster's data.
fn suspects(member: &MemberView, poll: &Poll) -> Vec<u64> {
    let reported = poll.reports.iter().filter(|report| report.is_suspect);
    let stopped = member
        .shutdown_notices()
        .into_iter()
        .map(|notice| notice.id);
    // A member that merely has corrupt records cannot make a better copy itself.
    let own = member.condition().is_quarantined().then_some(member.id);
    reported
        .map(|report| report.member)
        .chain(stopped)
        .chain(own)
        .collect()
}

impl Shared {
    /// Starts the history of a cluster that has none.
    pub(super) fn start_first_history(&mut self, member: &MemberView) {
        let ancestor = self.ancestor;
        self.start_history(member, ancestor.as_ref(), "the data directory has none");
    }

    /// Starts a new history for data that belonged to `parent`.
    pub(super) fn start_history(
        &mut self,
        member: &MemberView,
        parent: Option<&Lineage>,
        reason: &str,
    ) {
        let lineage = Lineage::new(&mut self.ids, parent, member.applied());
        tracing::info!(
            history = %lineage.history,
            parent = lineage.parent.map_or_default(|parent| parent.to_string()),
            reason,
            "starting a new backup history"
        );
        self.lineage = Some(lineage);
        self.unannounced_since = Some(member.now());
    }
}
