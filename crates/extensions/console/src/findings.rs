//! Problems of the cluster in plain words, each with the command that addresses it.

use api::etcdserverpb::{AlarmMember, AlarmType};
use auto_defrag::GrowthWarning;
use go_compat::human_bytes;
use serde::Serialize;

use crate::statuses::MemberStatus;

/// A member that is this many entries behind is reported.
const MAX_LAG: u64 = 5000;
/// The share of its quota at which a database is reported.
const FULL_SHARE: f64 = 0.8;
/// The free space at which a mostly empty database is reported.
const MIN_FREE_BYTES: u64 = 256 << 20;
/// The number of revisions at which a cluster that never compacted is reported.
const MAX_UNCOMPACTED_REVISIONS: i64 = 1_000_000;
const DEFRAG: &str = "defrag --command-timeout=5m";

/// What one member knows about its cluster.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    pub id: u64,
    pub leader: u64,
    pub revision: i64,
    pub compacted: i64,
    pub slow_watchers: u64,
    pub members: Vec<MemberStatus>,
    pub alarms: Vec<AlarmMember>,
    pub growth: Option<GrowthWarning>,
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
    command: String,
}

impl Severity {
    fn finding(
        self,
        title: impl Into<String>,
        detail: impl Into<String>,
        command: String,
    ) -> Finding {
        Finding {
            severity: self,
            title: title.into(),
            detail: detail.into(),
            command,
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
        all.extend(
            self.members
                .iter()
                .filter_map(|status| self.member_health(status)),
        );
        if !self.has_alarm(AlarmType::Nospace) {
            all.extend(
                self.members
                    .iter()
                    .filter_map(|status| self.member_space(status)),
            );
        }
        all.extend(self.trends());
        all.sort_by_key(|finding| finding.severity);
        all
    }

    fn has_alarm(&self, kind: AlarmType) -> bool {
        self.alarms.iter().any(|alarm| alarm.alarm() == kind)
    }

    /// Returns an `etcdctl` command for member `id`.
    fn etcdctl(&self, id: u64, arguments: &str) -> String {
        let status = self.members.iter().find(|status| status.member.id == id);
        match status.and_then(|status| status.member.client_urls.first()) {
            Some(url) => format!(
                "etcdctl --endpoints={} {arguments}",
                shell_word(url.as_bytes())
            ),
            None => format!("etcdctl {arguments}"),
        }
    }

    fn outages(&self) -> Vec<Finding> {
        let (mut all, etcdctl) = (Vec::new(), |arguments: &str| {
            self.etcdctl(self.id, arguments)
        });
        if self.leader == 0 {
            all.push(Severity::Critical.finding(
                "This member has no leader",
                "It cannot write, and its data may be out of date. A majority of the voters must be running and able to reach each other. Start those that are down.",
                "systemctl restart etcd  # on each member that is down".to_owned(),
            ));
        }
        if self.has_alarm(AlarmType::Corrupt) {
            all.push(Severity::Critical.finding(
                "The members' data differs",
                "The CORRUPT alarm stops all requests. Compare the hashes, replace the member that differs, and then disarm the alarm.",
                etcdctl("endpoint hashkv --cluster -w table"),
            ));
        }
        if self.has_alarm(AlarmType::Nospace) {
            let compact = (self.revision > self.compacted)
                .then(|| format!("compact --physical {}", self.revision));
            let steps = compact
                .into_iter()
                .chain([format!("{DEFRAG} --cluster"), "alarm disarm".to_owned()]);
            all.push(Severity::Critical.finding(
                "The database is full",
                "The NOSPACE alarm rejects writes. Delete the keys that you do not need, then discard the history, shrink the files and disarm the alarm.",
                steps.map(|step| etcdctl(&step)).collect::<Vec<_>>().join(" &&\n"),
            ));
        }
        all
    }

    fn member_health(&self, status: &MemberStatus) -> Option<Finding> {
        let (member, name) = (&status.member, name(status));
        let membership =
            |verb: &str| self.etcdctl(self.id, &format!("member {verb} {:x}", member.id));
        let lag = self.lag(status).unwrap_or(0);
        Some(if status.version.is_none() && member.name.is_empty() {
            Severity::Warning.finding(
                format!("Member {name} was added but has not started"),
                "Start it, or remove it if it was added by mistake.",
                membership("remove"),
            )
        } else if status.version.is_none() {
            Severity::Warning.finding(
                format!("Member {name} is unreachable"),
                "This member gets no response from it. Check the network, and restart it if it is down.",
                "systemctl restart etcd  # on its host".to_owned(),
            )
        } else if status.space.is_some_and(|space| space.is_corrupt) {
            Severity::Critical.finding(
                format!("Member {name} has corrupt data"),
                "Unless it repairs itself, remove it while the others are healthy, and add it again with an empty data directory.",
                membership("remove"),
            )
        } else if lag > MAX_LAG {
            Severity::Warning.finding(
                format!("Member {name} is {lag} entries behind"),
                "Its disk or network may be slow. Look for the clients that write the most.",
                self.etcdctl(self.id, "endpoint top --cluster"),
            )
        } else if member.is_learner {
            Severity::Note.finding(
                format!("Member {name} is a learner"),
                "It has no vote, so it does not add to the failures that the cluster survives.",
                membership("promote"),
            )
        } else {
            return None;
        })
    }

    fn member_space(&self, status: &MemberStatus) -> Option<Finding> {
        let (space, name, id) = (status.space?, name(status), status.member.id);
        let share = if space.quota > 0 {
            space.size as f64 / space.quota as f64
        } else {
            0.0
        };
        let (free, is_full) = (space.size.saturating_sub(space.in_use), share >= FULL_SHARE);
        let full = format!("Member {name} has used {:.0}% of its quota", share * 100.0);
        let reclaim = format!("A defragmentation frees {}.", human_bytes(free));
        Some(if is_full && free > space.size / 4 {
            Severity::Warning.finding(full, reclaim, self.etcdctl(id, DEFRAG))
        } else if is_full {
            let detail = "Writes stop at the quota. Find what takes the space, then delete keys or compact their history.";
            Severity::Warning.finding(full, detail, self.etcdctl(self.id, "du"))
        } else if free >= MIN_FREE_BYTES.max(3 * space.in_use) && space.interval_millis == 0 {
            let title = format!("The database of member {name} is mostly empty");
            Severity::Note.finding(title, reclaim, self.etcdctl(id, DEFRAG))
        } else {
            return None;
        })
    }

    fn trends(&self) -> Vec<Finding> {
        let (mut all, etcdctl) = (Vec::new(), |arguments: &str| {
            self.etcdctl(self.id, arguments)
        });
        if let Some(growth) = &self.growth {
            let minutes = growth.time_left.as_secs().div_ceil(60).max(1);
            let rate = format!(
                "The database grows by {} per minute",
                human_bytes(growth.bytes_per_minute)
            );
            let (detail, command) = if growth.prefix.is_empty() {
                (format!("{rate}."), "du".to_owned())
            } else {
                let prefix = shell_word(&growth.prefix);
                (
                    format!("{rate}, mostly in {prefix}."),
                    format!("du -- {prefix}"),
                )
            };
            let title = format!("The quota will be reached in about {minutes} min");
            all.push(Severity::Warning.finding(title, detail, etcdctl(&command)));
        }
        if !self.backup_error.is_empty() {
            all.push(Severity::Warning.finding(
                "Backups need attention",
                format!(
                    "The backup status reports: {}. Remove the cause, then back up again.",
                    self.backup_error
                ),
                etcdctl("backup now"),
            ));
        }
        if self.compacted == 0 && self.revision > MAX_UNCOMPACTED_REVISIONS {
            all.push(Severity::Warning.finding(
                "The history has never been compacted",
                "Every old version is still stored. Compact now, and set --auto-compaction-retention on all members.",
                etcdctl(&format!("compact {}", self.revision - 10_000)),
            ));
        }
        if self.slow_watchers > 0 {
            all.push(Severity::Note.finding(
                "Some watchers are behind",
                "They read old revisions, or their clients do not keep up. A compaction cancels those that are too far behind.",
                etcdctl("endpoint top"),
            ));
        }
        let voters = self
            .members
            .iter()
            .filter(|status| !status.member.is_learner)
            .count();
        if voters % 2 == 0 && voters == self.members.len() {
            all.push(Severity::Note.finding(
                format!("The cluster has {voters} voters"),
                "An even number survives no more failures than the odd number below it. Add a member.",
                etcdctl("member add NAME --learner --peer-urls=URL"),
            ));
        }
        all
    }
}

fn name(status: &MemberStatus) -> String {
    match &*status.member.name {
        "" => format!("{:x}", status.member.id),
        name => name.to_owned(),
    }
}

/// Quotes bytes for Bash. Any client can choose a key, and an operator pastes the command.
fn shell_word(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/:._-".contains(byte);
    let escape = |byte: &u8| {
        if is_plain(byte) {
            char::from(*byte).to_string()
        } else {
            format!("\\x{byte:02x}")
        }
    };
    let word: String = bytes.iter().map(escape).collect();
    if bytes.iter().all(is_plain) {
        word
    } else {
        format!("$'{word}'")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use auto_defrag::SpaceReport;

    use super::*;

    fn healthy() -> Facts {
        let status = |id| {
            let mut status = MemberStatus {
                version: Some("3.7.0".to_owned()),
                ..MemberStatus::default()
            };
            (status.member.id, status.member.name) = (id, format!("m{id}"));
            status.member.client_urls = vec![format!("http://m{id}:2379")];
            let space = status.space.insert(SpaceReport::default());
            (space.size, space.in_use, space.quota, space.applied) = (100, 90, 1000, 9000);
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
            .map(|command| command.replace("etcdctl --endpoints=http://", ""))
            .collect()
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
        assert_eq!(commands(behind), ["m1:2379 endpoint top --cluster"]);
        assert_eq!(
            commands(|facts| facts.members[2].member.is_learner = true),
            ["m1:2379 member promote 3"]
        );
        assert_eq!(
            commands(|facts| facts.backup_error.push_str("denied")),
            ["m1:2379 backup now"]
        );
        let alarm = AlarmMember {
            member_id: 1,
            alarm: AlarmType::Nospace.into(),
        };
        assert_eq!(
            commands(|facts| facts.alarms.push(alarm)),
            [
                "m1:2379 compact --physical 7 &&\nm1:2379 defrag --command-timeout=5m --cluster &&\nm1:2379 alarm disarm"
            ]
        );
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
