//! Problems of the cluster in plain words, with a command where one helps.

mod cluster;
mod commands;
mod limits;
mod members;

use std::time::Duration;

use api::etcdserverpb::{AlarmMember, AlarmType};
use auto_defrag::GrowthWarning;
use serde::Serialize;

use crate::statuses::MemberStatus;

/// The period over which leader changes are counted.
pub(crate) const ELECTION_PERIOD: Duration = Duration::from_mins(15);

/// What one member knows about its cluster.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    pub id: u64,
    pub leader: u64,
    /// The number of leader changes in [`ELECTION_PERIOD`].
    pub leader_changes: u64,
    pub is_auth_enabled: bool,
    /// Whether the paths of certificates are empty because the user may not see them.
    pub are_paths_hidden: bool,
    /// The Unix time in seconds.
    pub now: i64,
    pub revision: i64,
    pub compacted: i64,
    pub quota: i64,
    /// The size of the keys and values without their history.
    pub live_bytes: u64,
    pub slow_watchers: u64,
    pub members: Vec<MemberStatus>,
    pub alarms: Vec<AlarmMember>,
    pub growth: Option<GrowthWarning>,
    pub prefixes: prefix_limits::Status,
    /// What is wrong with the backups; empty if nothing is.
    pub backup_error: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Severity {
    Critical,
    Warning,
    Note,
}

#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    severity: Severity,
    title: String,
    detail: String,
    /// Empty if no command helps, or none can succeed at present.
    command: String,
}

impl Severity {
    fn finding(
        self,
        title: impl Into<String>,
        detail: impl Into<String>,
        command: Option<String>,
    ) -> Finding {
        Finding {
            severity: self,
            title: title.into(),
            detail: detail.into(),
            command: command.unwrap_or_default(),
        }
    }
}

impl Facts {
    /// Returns how many entries a member has applied fewer than the most advanced one.
    pub fn lag(&self, status: &MemberStatus) -> Option<u64> {
        let applied = |status: &MemberStatus| status.space.map(|space| space.applied);
        Some(self.members.iter().filter_map(applied).max()? - applied(status)?)
    }

    /// Returns the findings, the most severe first.
    pub fn findings(&self) -> Vec<Finding> {
        let mut all = self.outages();
        for status in &self.members {
            all.extend(self.member_health(status));
            if !self.has_alarm(AlarmType::Nospace) {
                all.extend(self.member_space(status));
            }
            all.extend(self.member_syncs(status));
            all.extend(self.member_certificates(status));
        }
        all.extend(self.limit_findings());
        all.extend(self.trends());
        all.sort_by_key(|finding| finding.severity);
        all
    }

    fn has_alarm(&self, kind: AlarmType) -> bool {
        self.alarms.iter().any(|alarm| alarm.alarm() == kind)
    }

    fn voters(&self) -> impl Iterator<Item = &MemberStatus> {
        let all = self.members.iter();
        all.filter(|status| !status.member.is_learner)
    }
}

#[cfg(test)]
mod tests {
    use auto_defrag::SpaceReport;

    use super::*;
    use crate::reporter::{Certificate, SLOW_SYNC, SYNC_PERIOD};

    fn healthy() -> Facts {
        let status = |id| {
            let mut status = MemberStatus {
                version: Some("3.7.0".to_owned()),
                is_stele: true,
                ..MemberStatus::default()
            };
            status.member.id = id;
            status.member.name = format!("m{id}");
            status.member.client_urls = vec![format!("http://m{id}:2379")];
            let space = status.space.insert(SpaceReport::default());
            space.size = 100;
            space.in_use = 90;
            space.quota = 1000;
            space.applied = 9000;
            status
        };
        Facts {
            id: 1,
            leader: 2,
            revision: 7,
            members: (1..=3).map(status).collect(),
            ..Facts::default()
        }
    }

    fn commands(change: impl FnOnce(&mut Facts)) -> Vec<String> {
        let mut facts = healthy();
        change(&mut facts);
        let commands = facts.findings().into_iter().map(|finding| finding.command);
        commands
            .map(|command| {
                command
                    .replace("etcdctl --endpoints=", "")
                    .replace("http://", "")
            })
            .collect()
    }

    #[test]
    fn thresholds_and_recovery_advice_are_those_of_the_alert_rules() {
        let rules = include_str!("../../../../../packaging/helm/stele/monitoring/alerts.yaml");
        let assert_has = |alert: &str, expected: &str| {
            let mut rules = rules.split("- alert: ");
            let rule = rules.find(|rule| rule.lines().next() == Some(alert));
            assert!(rule.unwrap().contains(expected), "{alert}: {expected}");
        };
        let days = members::EXPIRY_WARNING_SECONDS / members::SECONDS_PER_DAY;
        assert_has("EtcdCertificateExpiring", &format!("< {days} * 86400\n"));
        let minutes = ELECTION_PERIOD.as_secs() / 60;
        let tolerated = cluster::MIN_LEADER_CHANGES - 1;
        assert_has(
            "EtcdFrequentLeaderChanges",
            &format!("[{minutes}m])) > {tolerated}\n"),
        );
        let minutes = SYNC_PERIOD.as_secs() / 60;
        let seconds = SLOW_SYNC.as_secs_f64();
        assert_has("EtcdSlowDisk", &format!("[{minutes}m])) > {seconds}\n"));

        let advice = "let etcdutl recover choose the member";
        assert_has("EtcdNoLeader", advice);
        let leaderless = Facts {
            leader: 0,
            ..healthy()
        };
        assert!(leaderless.findings()[0].detail.contains(advice));
    }

    #[test]
    fn each_problem_has_its_command() {
        assert!(commands(|_| ()).is_empty());
        let fragmented = |facts: &mut Facts| facts.members[2].space.as_mut().unwrap().size = 900;
        assert_eq!(
            commands(fragmented),
            ["m3:2379 defrag --command-timeout=5m"]
        );
        let behind = |facts: &mut Facts| facts.members[2].space.as_mut().unwrap().applied = 1;
        assert_eq!(commands(behind), ["m1:2379,m2:2379,m3:2379 endpoint top"]);
        assert_eq!(
            commands(|facts| facts.members[2].member.is_learner = true),
            ["m1:2379 member promote 3"]
        );
        assert_eq!(
            commands(|facts| facts.backup_error.push_str("denied")),
            ["m1:2379 backup now"]
        );
        assert_eq!(
            commands(|facts| facts.members[1].vitals.is_split = true),
            ["m1:2379,m2:2379,m3:2379 endpoint status -w table"]
        );
        let alarm = AlarmMember {
            member_id: 1,
            alarm: AlarmType::Nospace.into(),
        };
        assert_eq!(
            commands(|facts| facts.alarms.push(alarm)),
            [
                "m1:2379 compact --physical --command-timeout=5m 7\nm1:2379,m2:2379,m3:2379 defrag --command-timeout=5m &&\nm1:2379 alarm disarm"
            ]
        );
    }

    #[test]
    fn a_certificate_with_a_hidden_path_is_not_taken_for_an_automatic_one() {
        for are_paths_hidden in [false, true] {
            let mut facts = Facts {
                are_paths_hidden,
                ..healthy()
            };
            facts.members[0].vitals.certificates.push(Certificate {
                expires_at: 1,
                purpose: "peer certificate".to_owned(),
                path: String::new(),
            });
            let advice = serde_json::to_string(&facts.findings()).unwrap();
            assert_eq!(advice.contains("fixtures"), !are_paths_hidden, "{advice}");
        }
    }

    #[test]
    fn a_large_and_mostly_empty_database_is_defragmented() {
        let empty = |facts: &mut Facts| {
            let space = facts.members[1].space.as_mut().unwrap();
            space.size = 1 << 30;
            space.quota = 8 << 30;
        };
        assert_eq!(commands(empty), ["m2:2379 defrag --command-timeout=5m"]);
    }

    #[test]
    fn a_corrupt_member_is_removed_only_while_the_others_are_healthy() {
        let corrupt =
            |facts: &mut Facts| facts.members[0].space.as_mut().unwrap().is_corrupt = true;
        assert_eq!(commands(corrupt), ["m2:2379 member remove 1"]);
        let and_down = |facts: &mut Facts| {
            corrupt(facts);
            facts.members[2].version = None;
        };
        assert_eq!(commands(and_down), ["", ""]);
    }

    #[test]
    fn key_names_are_quoted_for_the_shell() {
        let growth = GrowthWarning {
            time_left: Duration::from_mins(1),
            bytes_per_minute: 1,
            prefix: "/it's $x\n/".into(),
        };
        assert_eq!(
            commands(|facts| facts.growth = Some(growth)),
            [r"m1:2379 du -- $'/it\x27s\x20\x24x\x0a/'"]
        );
    }
}
