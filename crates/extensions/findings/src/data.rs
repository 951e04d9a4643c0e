//! Findings about the integrity of the data.

use crate::words::{labels, list};
use crate::{Facts, Finding, Kind, Member, Observation};

const IF_OTHERS_ARE_RIGHT: &str = "If the other members have the right data, replace it. Move its \
                                   data directory aside, and start it with the settings that this prints:";

impl Observation {
    /// Returns its applied index and its revision, if it is up to date and neither has moved. Under
    /// writes they prove nothing, because a member does not read the two at the same moment.
    fn resting_position(&self) -> Option<(u64, i64)> {
        let (earlier, _) = self.window()?;
        let (applied, revision) = (self.latest.applied, self.latest.revision);
        let is_at_rest = (earlier.applied, earlier.revision) == (applied, revision);
        let is_known = applied > 0 && revision > 0;
        (is_at_rest && is_known && self.can_read() == Some(true)).then_some((applied, revision))
    }
}

impl Facts {
    pub(crate) fn data_findings(&self) -> Vec<Finding> {
        let mut all = Vec::from_iter(self.divergence());
        all.extend(
            self.members
                .iter()
                .filter_map(|member| self.corruption(member)),
        );
        let split = self.reporting(|report| report.integrity.is_split);
        if !split.is_empty() {
            let finding = Kind::ClusterSplit
                .finding(&split, "The cluster is split")
                .evidence(format!("{} reaches a second cluster with the same ID, which accepts writes too.", labels(&split)))
                .advice("Send all clients to one side, copy the writes that you need from the other, and stop that one (docs/operating/corruption.md). The status names its peer URL.");
            all.push(finding.command(self.on_each(split, "endpoint status -w table")));
        }
        for (member, observation) in self.observed() {
            all.extend(observation.latest.errors.iter().map(|error| {
                let title = format!("Member {} reports an error", member.label());
                Kind::MemberError.finding(&[member], title).evidence(error)
            }));
        }
        all
    }

    /// Returns whether two members are known to have different data.
    fn differ(one: &Member, other: &Member) -> bool {
        let hash = |member: &Member| member.observation()?.hash;
        let by_hash = hash(one).zip(hash(other));
        let position = |member: &Member| member.observation()?.resting_position();
        let by_revision = position(one).zip(position(other));
        by_hash.is_some_and(|(own, theirs)| own.0 == theirs.0 && own.1 != theirs.1)
            || by_revision.is_some_and(|(own, theirs)| own.0 == theirs.0 && own.1 != theirs.1)
            || one.reports(|it| it.integrity.differs_from.contains(&other.id))
            || other.reports(|it| it.integrity.differs_from.contains(&one.id))
    }

    /// Returns the members that have withdrawn, or differ from more members than the rest do, or that
    /// the CORRUPT alarm names.
    fn outliers(&self) -> Vec<&Member> {
        let withdrawn = self.reporting(|report| report.integrity.has_withdrawn());
        if !withdrawn.is_empty() {
            return withdrawn;
        }
        let differences = |one: &Member| {
            self.members
                .iter()
                .filter(|other| Self::differ(one, other))
                .count()
        };
        let most = self.members.iter().map(differences).max().unwrap_or(0);
        let mut members: Vec<_> = self.members.iter().collect();
        if most > 0 {
            members.retain(|member| differences(member) == most);
        } else {
            let names = |id| {
                self.reports()
                    .any(|it| it.alarms.contains(&("CORRUPT".to_owned(), id)))
            };
            members.retain(|member| names(member.id));
        }
        members
    }

    fn divergence(&self) -> Option<Finding> {
        let outliers = self.outliers();
        let has_alarm = self.has_alarm("CORRUPT");
        let is_reported = self.reports().any(|report| report.integrity.differs);
        if outliers.is_empty() && !has_alarm && !is_reported {
            return None;
        }
        let (title, replacement) = match outliers[..] {
            [only] => (
                format!("Member {} has diverged", only.label()),
                self.replace(only),
            ),
            _ => ("The members have diverged".to_owned(), None),
        };
        let diff = self.on_cluster("endpoint diff --cluster");
        if has_alarm {
            let disarm = self.on_cluster("alarm disarm");
            let named = match &outliers[..] {
                [] => String::new(),
                members => format!(" It concerns {}.", labels(members)),
            };
            let finding = Kind::CorruptAlarm
                .finding(&outliers, "The CORRUPT alarm rejects writes")
                .evidence(format!("A check has found that the members' data differs.{named}"))
                .advice("See which keys differ, and replace the member that is wrong (docs/operating/corruption.md).");
            return Some(
                finding
                    .command(diff)
                    .otherwise("Once no keys differ, end the alarm:", disarm),
            );
        }
        let has_withdrawn = self.reports().any(|it| it.integrity.has_withdrawn());
        let evidence = if has_withdrawn {
            format!(
                "The keys of {} differ from those of a majority, so it has withdrawn, and serves no data.",
                labels(&outliers)
            )
        } else {
            let pairs = outliers.iter().map(|one| {
                let others = self.members.iter().filter(|other| Self::differ(one, other));
                format!(
                    " {} differs from {}.",
                    one.label(),
                    list(others.map(Member::label))
                )
            });
            let pairs: String = pairs.collect();
            format!(
                "The same log has led to different keys, so clients can read different values.{pairs}"
            )
        };
        let finding = Kind::Diverged.finding(&outliers, title).evidence(evidence).advice(
            "See which keys differ, and decide who is right. That may be the minority (docs/operating/corruption.md).",
        );
        Some(
            finding
                .command(diff)
                .otherwise(IF_OTHERS_ARE_RIGHT, replacement),
        )
    }

    pub(crate) fn has_stopped_on_corruption(&self, member: &Member) -> bool {
        let mut reports = self.reports();
        member.report().is_none()
            && reports.any(|it| it.integrity.stopped_peers.contains(&member.id))
    }

    fn corruption(&self, member: &Member) -> Option<Finding> {
        let name = member.label();
        if self.has_stopped_on_corruption(member) {
            let finding = Kind::CorruptData
                .finding(&[member], format!("Member {name} has shut down on corruption"))
                .evidence("Its data is not that of its cluster, and it refuses to start again.")
                .advice("Replace it. Move its data directory aside, and start it with the settings that this prints.");
            return Some(finding.command(self.replace(member)));
        }
        let count = member.report()?.integrity.corrupt_records;
        (count > 0).then(|| {
            Kind::CorruptData
                .finding(&[member], format!("Member {name} has corrupt data"))
                .evidence(format!("Records that fail their checksums, and that it has not repaired: {count}."))
                .advice("Start any Stele members that are down, so that it can repair itself. Check its disk and its memory.")
                .otherwise(IF_OTHERS_ARE_RIGHT, self.replace(member))
        })
    }
}
