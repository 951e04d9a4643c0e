//! Findings about the whole cluster.

use api::etcdserverpb::AlarmType;
use auto_defrag::GrowthWarning;
use go_compat::human_bytes;

use super::commands::{LONG_TIMEOUT, shell_word};
use super::members::FULL_SHARE;
use super::{ELECTION_PERIOD, Facts, Finding, Severity};

/// The number of revisions above which a cluster that never compacted is reported.
const MAX_UNCOMPACTED_REVISIONS: i64 = 1_000_000;
/// The number of revisions that its first compaction keeps, for watchers that are behind.
const KEPT_REVISIONS: i64 = 10_000;
/// The number of leader changes in [`ELECTION_PERIOD`] that is reported. A rolling restart of
/// seven members can cause seven.
pub(super) const MIN_LEADER_CHANGES: u64 = 8;

impl Facts {
    pub(super) fn outages(&self) -> Vec<Finding> {
        let mut all = Vec::new();
        if self.leader == 0 {
            all.push(Severity::Critical.finding(
                "This member has no leader",
                "It cannot write, and its data may be out of date. A majority of the voters must be running and able to reach each other. Start those that are down. If they are lost for good, stop the survivors, and let etcdutl recover choose the member to recover from. See docs/recovering/quorum.md.",
                self.on_each(self.reachable(), "endpoint status -w table"),
            ));
        }
        if self.members.iter().any(|status| status.vitals.is_split) {
            all.push(Severity::Critical.finding(
                "The cluster is split",
                "A second cluster with the same ID accepts writes too, as after a recovery of two members. The status names its peer URL. Send all clients to one side, copy the writes that you need from the other, and stop that one. See docs/operating/corruption.md.",
                self.on_each(self.reachable(), "endpoint status -w table"),
            ));
        }
        if self.has_alarm(AlarmType::Corrupt) {
            all.push(Severity::Critical.finding(
                "The members' data differs",
                "The CORRUPT alarm rejects writes. Compare the hashes, replace the member that differs, and then disarm the alarm.",
                self.on_each(self.healthy_voters(), "endpoint hashkv -w table"),
            ));
        }
        if self.has_alarm(AlarmType::Nospace) {
            all.push(self.no_space());
        }
        all
    }

    fn no_space(&self) -> Finding {
        let mut detail = "The NOSPACE alarm rejects writes. ".to_owned();
        if self.live_bytes as f64 >= self.quota as f64 * FULL_SHARE {
            detail += "Live keys fill most of the quota, so delete some first, or raise --quota-backend-bytes. ";
        }
        detail += "Discard the history, shrink the files and disarm the alarm. Repeat this if a member that was down or slow raises it again. Members with --auto-compact-on-nospace and --auto-defrag do this by themselves once enough history is old; Kubernetes cannot compact during the alarm.";
        // The other steps must run even if a client has compacted in the meantime.
        let compact = format!("compact --physical {LONG_TIMEOUT} {}", self.revision);
        let compact = self
            .on_cluster(&compact)
            .filter(|_| self.revision > self.compacted)
            .map_or(String::new(), |command| command + "\n");
        // Only the first voter has surely finished the compaction, so the others go after it.
        let steps = self
            .defrag(self.healthy_voters().chain(self.learners()))
            .zip(self.on_cluster("alarm disarm"));
        let command = steps.map(|(defrag, disarm)| format!("{compact}{defrag} &&\n{disarm}"));
        Severity::Critical.finding("The database is full", detail, command)
    }

    pub(super) fn trends(&self) -> Vec<Finding> {
        let mut all = Vec::from_iter(self.growth.as_ref().map(|growth| self.forecast(growth)));
        if self.leader_changes >= MIN_LEADER_CHANGES {
            let minutes = ELECTION_PERIOD.as_secs() / 60;
            all.push(Severity::Warning.finding(
                format!("Frequent elections: {} leader changes in {minutes} minutes", self.leader_changes),
                "Writes stall during each election. Unless you restarted members or moved the leader, heartbeats are late: check the sync and peer latency, and the CPU limits. Over a slow network, raise --election-timeout.",
                None,
            ));
        }
        if !self.backup_error.is_empty() {
            let error = &self.backup_error;
            let voter = self.healthy_voters().find(|status| status.is_stele);
            all.push(Severity::Warning.finding(
                "Backups need attention",
                format!(
                    "The backup status reports: {error}. Remove the cause, then back up again."
                ),
                self.on_each(voter.filter(|_| self.leader != 0), "backup now"),
            ));
        }
        if self.compacted == 0 && self.revision > MAX_UNCOMPACTED_REVISIONS {
            all.push(Severity::Warning.finding(
                "The history has never been compacted",
                "Every old version is still stored. Compact now, and set --auto-compaction-retention on all members.",
                self.on_cluster(&format!("compact {}", self.revision - KEPT_REVISIONS)),
            ));
        }
        if self.slow_watchers > 0 {
            let local = self.reachable().find(|status| status.member.id == self.id);
            all.push(Severity::Note.finding(
                "Some watchers are behind",
                "They read old revisions, or their clients do not keep up. A compaction cancels those that are too far behind.",
                self.on_each(local, "endpoint top"),
            ));
        }
        let voters = self.voters().count();
        if voters.is_multiple_of(2) && voters == self.members.len() {
            all.push(Severity::Note.finding(
                format!("The cluster has {voters} voters"),
                "An even number survives no more failures than the odd number below it. Add a member.",
                None,
            ));
        }
        all
    }

    fn forecast(&self, growth: &GrowthWarning) -> Finding {
        let minutes = growth.time_left.as_secs().div_ceil(60).max(1);
        let rate = human_bytes(growth.bytes_per_minute);
        let (place, arguments) = if growth.prefix.is_empty() {
            (String::new(), "du".to_owned())
        } else {
            let prefix = shell_word(&growth.prefix);
            (format!(", mostly in {prefix}"), format!("du -- {prefix}"))
        };
        Severity::Warning.finding(
            format!("The quota will be reached in about {minutes} min"),
            format!("The database grows by {rate} per minute{place}."),
            self.on_stele(&arguments),
        )
    }
}
