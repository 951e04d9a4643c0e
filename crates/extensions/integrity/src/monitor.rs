//! Integrity monitor: surveys the peers and acts on the result with withdrawal, quarantine, leadership
//! transfer or shutdown. [`super::survey`] and [`super::withdrawal`] have the rules.

use std::sync::Arc;
use std::time::{Duration, Instant};

use consensus::MemberProgress;
use futures_util::future::join_all;
use go_compat::Hex;
use member::extension::{Condition, Peer};

use crate::Integrity;
use crate::routes::IntegrityReport;
use crate::survey::{Exit, Mismatch, Report, Survey};
use crate::withdrawal::Effects;

/// The pause between failed leadership transfers doubles from one recovery interval up to 2 to the power of
/// this.
const MAX_TRANSFER_DOUBLINGS: u32 = 5;

/// Spaces out the leadership transfers of a member with corrupt data. Each blocks proposals, and it
/// may fail, or the successor may hand the leadership back.
struct TransferBackoff {
    /// Time after which a transfer has succeeded or was aborted.
    timeout: Duration,
    first_pause: Duration,
    /// The term in which `attempts` were made.
    term: u64,
    attempts: u32,
    not_before: Option<Instant>,
}

impl TransferBackoff {
    const fn new(timeout: Duration, first_pause: Duration) -> Self {
        Self {
            timeout,
            first_pause,
            term: 0,
            attempts: 0,
            not_before: None,
        }
    }

    /// Forgets the attempts of earlier terms, of which the last has succeeded. Its pause still runs.
    const fn enter_term(&mut self, term: u64) {
        if self.term != term {
            self.term = term;
            self.attempts = 0;
        }
    }

    /// Calls `resign`, which returns whether it has started a transfer, unless it is too early.
    fn attempt(&mut self, now: Instant, resign: impl FnOnce() -> bool) {
        if self.not_before.is_none_or(|time| now >= time) && resign() {
            let factor = 1 << self.attempts.min(MAX_TRANSFER_DOUBLINGS);
            self.attempts = self.attempts.saturating_add(1);
            self.not_before = now.checked_add(self.timeout + self.first_pause * factor);
        }
    }
}

/// Returns the first candidate that can catch up from a log that starts at `first_index`. The others
/// would need a snapshot first, however few entries they lack.
fn choose_successor(
    candidates: &[u64],
    progress: &[MemberProgress],
    first_index: u64,
) -> Option<u64> {
    let follows_log = |id: &u64| {
        let mut followers = progress.iter();
        followers.any(|follower| follower.id == *id && follower.matched + 1 >= first_index)
    };
    candidates.iter().copied().find(follows_log)
}

/// Runs until the member stops.
pub(super) async fn run(integrity: Arc<Integrity>) {
    let member = &integrity.member;
    let mut next_survey = member.runtime.now();
    let backoff =
        || TransferBackoff::new(member.limits.election_timeout, member.intervals.recovery);
    let mut transfers = backoff();
    let mut effects = Effects::new(&integrity);
    while !member.is_stopping() {
        member.runtime.sleep(member.intervals.recovery).await;
        let condition = member.condition();
        if condition == Condition::Healthy {
            transfers = backoff();
        }
        let must_act = !member.limits.report_only
            && (condition.is_quarantined()
                || condition == Condition::Degraded && member.is_leader());
        if member.runtime.now() < next_survey && !must_act {
            continue;
        }
        // Damage from before the start should be found as soon as the member has caught up.
        if member.is_published() {
            next_survey = member.runtime.now() + integrity.digest_interval;
        }
        let generation = integrity.powers.quarantine.findings().generation();
        let survey = integrity.survey().await;
        integrity.evaluate_withdrawal(&survey, generation).await;
        integrity.compare_fingerprints(&survey);
        effects.update(&integrity).await;
        integrity.evaluate_survey(&survey, generation).await;
        if must_act && member.is_leader() {
            transfers.enter_term(member.raft_status().term);
            transfers.attempt(member.runtime.now(), || integrity.resign(&survey));
        } else if must_act {
            integrity.consider_shutdown(&survey, generation).await;
        }
    }
}

impl Integrity {
    /// Returns the report that this member sends to its peers.
    pub(crate) fn integrity_report(&self) -> IntegrityReport {
        let digests = self.storage.digests.all().into_iter();
        IntegrityReport {
            digests: digests.map(|digest| (digest.last, digest.sum)).collect(),
            condition: Some(self.member.condition()),
            fingerprint: self.storage.fingerprints.latest(),
            earlier: self.storage.fingerprints.earlier(),
        }
    }

    async fn report_of(&self, peer: &Peer) -> Option<Report> {
        Some(Report::new(peer.id, self.fetch_report(peer).await.ok()?))
    }

    pub(super) async fn survey(&self) -> Survey {
        let own = Report::new(self.member.id, self.integrity_report());
        let peers = self.peers.reachable();
        let reports = join_all(peers.iter().map(|peer| self.report_of(peer))).await;
        Survey {
            own,
            peers: reports.into_iter().flatten().collect(),
            voters: self
                .member
                .membership()
                .voters()
                .map(|voter| voter.id)
                .collect(),
        }
    }

    /// Updates the findings about this member's digests.
    async fn evaluate_survey(&self, survey: &Survey, generation: u64) {
        let contradiction = survey.contradiction(&survey.own);
        let mismatch = survey.mismatch();
        let has_no_majority = survey.verdicts_conflict() || self.member.is_single_member();
        self.powers.quarantine.update(|findings| {
            if findings.generation() != generation {
                return;
            }
            if let Some(index) = contradiction
                && findings.diverged.is_none()
            {
                let digests = mismatch.as_ref().map(Mismatch::digests);
                tracing::error!(
                    "last-entry" = index,
                    digests,
                    "the majority of the voters contradicts this member's data"
                );
                let reason = format!(
                    "the majority changed other data with the entries up to {index} of the log"
                );
                findings.diverged = Some(reason);
            } else if has_no_majority {
                findings.diverged = None;
            }
            let was_final = self.mismatch.lock().as_ref().map(|before| before.is_final);
            if let Some(mismatch) = mismatch
                .as_ref()
                .filter(|now| Some(now.is_final) > was_final)
                && findings.diverged.is_none()
            {
                self.log_mismatch(mismatch);
            }
            self.set_mismatch(mismatch);
        });
        let findings = self.powers.quarantine.findings();
        if !self.member.limits.report_only && (findings.diverged.is_some() || has_no_majority) {
            self.powers.quarantine.save().await;
        }
    }

    fn log_mismatch(&self, mismatch: &Mismatch) {
        if mismatch.is_final {
            tracing::error!(
                "leader-id" = %Hex(self.member.leader()),
                "last-entry" = mismatch.index,
                digests = mismatch.digests(),
                "members changed different data with the same entries, and none has the majority"
            );
        } else {
            tracing::warn!(
                "last-entry" = mismatch.index,
                digests = mismatch.digests(),
                "another member changed different data with the same entries; waiting for the others to say who is wrong"
            );
        }
    }

    /// Transfers leadership to a voter in better condition. A transfer blocks proposals, so the
    /// voter must have caught up. Returns whether a transfer has started.
    pub(super) fn resign(&self, survey: &Survey) -> bool {
        let mut candidates = survey.successors();
        let caught_up = self.member.caught_up_members();
        candidates.retain(|id| caught_up.contains(id));
        let progress = self.member.progress();
        let successor = choose_successor(
            &candidates,
            &progress,
            self.member.raft_status().first_index,
        );
        if let Some(to) = successor {
            tracing::warn!("transferee-member-id" = %Hex(to), "transferring leadership because this member's data is corrupt");
            self.powers.transfer.start(to);
        }
        successor.is_some()
    }

    async fn consider_shutdown(&self, survey: &Survey, generation: u64) {
        if !survey.own.condition.is_some_and(Condition::is_fatal) {
            return;
        }
        // A repair is better than a shutdown, so every reachable peer must have been asked for the record.
        let findings = self.powers.quarantine.findings();
        let lacking = self.lacking.lock().clone();
        let was_asked = |peer: &Report| lacking.contains(&peer.id);
        let exit = if findings.diverged.is_some() || survey.peers.iter().all(was_asked) {
            survey.exit(&self.configurations().await)
        } else {
            Exit::Stay
        };
        let mut reason = None;
        self.powers.quarantine.update(|findings| {
            // A repair or a snapshot may have ended the quarantine during the survey.
            if exit == Exit::Stop && findings.stopping && findings.generation() == generation {
                reason = Some(findings.reason().to_owned());
            }
            findings.stopping = exit != Exit::Stay;
        });
        if let Some(reason) = reason {
            let notify_peers = self.notify_peers_of_shutdown(&reason);
            self.powers
                .shutdown
                .on_corruption(&reason, notify_peers)
                .await;
        }
    }

    /// Returns the voters as this member and each reachable peer list them. Empty unless another
    /// member is the leader and has responded, and no membership change is in progress.
    async fn configurations(&self) -> Vec<Vec<u64>> {
        let leader = self.member.leader();
        let peers = self.peers.reachable();
        let voters_of = async |peer: &Peer| {
            let members = self
                .peers
                .members(&peer.urls, self.member.intervals.peer_request)
                .await;
            let voters = members
                .ok()?
                .into_iter()
                .filter(|member| !member.is_learner);
            Some((peer.id, voters.map(|voter| voter.id).collect::<Vec<u64>>()))
        };
        let lists: Vec<_> = join_all(peers.iter().map(voters_of))
            .await
            .into_iter()
            .flatten()
            .collect();
        let is_changing = self.member.raft_status().has_uncommitted_change;
        if is_changing || !lists.iter().any(|(id, _)| *id == leader) {
            return Vec::new();
        }
        let own = self
            .member
            .membership()
            .voters()
            .map(|voter| voter.id)
            .collect();
        lists
            .into_iter()
            .map(|(_, voters)| voters)
            .chain([own])
            .collect()
    }

    /// Returns whether there is evidence that a peer about to be promoted or to lead has corrupt or
    /// incomplete data. A peer that does not respond is judged by its progress only, as in etcd.
    pub(crate) async fn is_suspect(&self, id: u64) -> bool {
        if self.member.limits.report_only {
            return false;
        }
        if self.current_notices().iter().any(|notice| notice.id == id) {
            return true;
        }
        let Some(peer) = self
            .peers
            .reachable()
            .into_iter()
            .find(|peer| peer.id == id)
        else {
            return false;
        };
        let Some(report) = self.report_of(&peer).await else {
            return false;
        };
        let own = Report::new(self.member.id, self.integrity_report());
        !report.is_healthy()
            || !report.agrees_with(&own) && self.survey().await.contradiction(&report).is_some()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods)] // The determinism rules do not apply to tests.

    use super::*;

    #[test]
    fn pause_between_started_transfers_doubles_up_to_a_limit() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut backoff = TransferBackoff::new(second, second);
        let mut transfers = Vec::new();
        for time in 0..120 {
            backoff.attempt(start + second * time, || {
                // There is no successor at first.
                transfers.extend((time >= 10).then_some(time));
                time >= 10
            });
        }
        assert_eq!(transfers, [10, 12, 15, 20, 29, 46, 79, 112]);
    }

    #[test]
    fn pause_does_not_grow_after_successful_transfers() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut backoff = TransferBackoff::new(second, second);
        let mut transfers = Vec::new();
        for time in 0..8 {
            backoff.attempt(start + second * time, || {
                transfers.push(time);
                true
            });
            backoff.enter_term(time.into());
        }
        assert_eq!(transfers, [0, 2, 4, 6]);
    }

    #[test]
    fn voter_that_needs_a_snapshot_is_no_successor() {
        let progress = [(2, 98), (3, 99)].map(|(id, matched)| MemberProgress {
            id,
            matched,
            next: matched + 1,
            learner: false,
            active: true,
        });
        let successor = |first_index| choose_successor(&[2, 3], &progress, first_index);
        assert_eq!([99, 100, 101].map(successor), [Some(2), Some(3), None]);
    }
}
