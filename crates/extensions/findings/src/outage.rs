//! Findings about a cluster that serves no requests, and about its elections.

use crate::facts::CONFIRMATION;
use crate::words::{counted, duration, labels, list};
use crate::{Condition, Contact, Facts, Finding, Kind, Member, Observation, Report};

/// The advice of the alert `EtcdNoLeader`.
const RECOVER: &str = "If a majority is lost for good, stop the survivors, and let etcdutl recover \
                       choose the member to recover from (docs/recovering/quorum.md).";
const CHECK_DISKS: &str = "Check the disks of the voters and their mounts. If they work, check \
                           whether the network between the members drops large packets.";
/// A history of elections is suspicious if they were on average at most this many seconds apart.
const MAX_ELECTION_INTERVAL: u64 = 120;

impl Observation {
    /// Returns how often it has learned of a leader during the observation.
    pub(crate) fn new_leaders(&self) -> u64 {
        let leaders = self.latest.totals.leaders;
        self.window().map_or(0, |(earlier, _)| {
            leaders.saturating_sub(earlier.totals.leaders)
        })
    }
}

impl Facts {
    /// Returns the finding that explains why the cluster serves no writes.
    pub(crate) fn outage(&self) -> Option<Finding> {
        if self.observed().next().is_none() {
            return Some(self.no_response());
        }
        if self.has_quorum() {
            return self.stalled_commits();
        }
        let absent = self.voters().filter(|it| self.condition(it).is_absent());
        let absent: Vec<_> = absent.collect();
        let running = self.voters().count() - absent.len();
        Some(if running < self.quorum() {
            self.lost_quorum(&absent)
        } else {
            self.no_leader()
        })
    }

    fn no_response(&self) -> Finding {
        let members: Vec<_> = self.members.iter().collect();
        let evidence = members.iter().map(|member| self.absence(member));
        let advice = if members.iter().any(|it| self.condition(it).is_absent()) {
            "Start or reconnect these members. A member that starts without a quorum responds only \
             once that is back, so start all of them. If the cluster has other members, add them \
             to --endpoints."
        } else {
            "Check --endpoints and the TLS flags, and the certificates of the members."
        };
        Kind::NoResponse
            .finding(&members, "No endpoint responds")
            .evidence(evidence.collect::<Vec<_>>().join(" "))
            .advice(advice)
    }

    fn lost_quorum(&self, absent: &[&Member]) -> Finding {
        let state =
            |member: &&Member| format!("{} is {}", member.label(), self.condition(member).text());
        let voters = self.voters().count();
        let running = voters - absent.len();
        let evidence: Vec<_> = absent.iter().map(|member| self.absence(member)).collect();
        Kind::QuorumLost
            .finding(
                absent,
                format!("The quorum is lost: {}", list(absent.iter().map(state))),
            )
            .evidence(format!(
                "{running} of {voters} voters respond, and a leader needs {}. {}",
                self.quorum(),
                evidence.join(" ")
            ))
            .advice(format!(
                "Start, resume or reconnect the missing members, which loses nothing. {RECOVER}"
            ))
    }

    /// Returns whether the voters that could not be asked may have a quorum among themselves.
    pub(crate) fn may_have_quorum_elsewhere(&self) -> bool {
        let is_unasked = |member: &&Member| {
            matches!(member.contact, Contact::NotAsked(_) | Contact::Unusable(_))
        };
        let are_unknown = !self.is_listed() && self.reports().all(|it| !it.has_metrics);
        are_unknown || self.voters().filter(is_unasked).count() >= self.quorum()
    }

    /// Explains an outage in which a majority may be running.
    fn no_leader(&self) -> Finding {
        let responding = self.reporting(|_| true);
        let mut evidence = Vec::new();
        for (member, observation) in self.observed() {
            let is_missed = |peer: &&Member| {
                peer.id != member.id
                    && !self.condition(peer).is_absent()
                    && observation.latest.reaches(peer.id) == Some(false)
            };
            let missed: Vec<_> = self.voters().filter(is_missed).collect();
            if !missed.is_empty() {
                evidence.push(format!(
                    "{} has no connection to {}.",
                    member.label(),
                    labels(&missed)
                ));
            }
        }
        if evidence.is_empty() {
            return Kind::WritesStalled
                .finding(
                    &responding,
                    "The members are connected, but serve no requests",
                )
                .evidence(format!("Reads fail on {}.", labels(&responding)))
                .advice(format!(
                    "Run this again, in case an election is under way or the network has just \
                     failed. Otherwise their disks probably hang. {CHECK_DISKS}"
                ));
        }
        let absent = self.voters().filter(|it| self.condition(it).is_absent());
        evidence.extend(absent.map(|member| self.absence(member)));
        let has_unasked = self
            .voters()
            .any(|it| self.condition(it) == Condition::Disconnected);
        let advice = if has_unasked {
            "The other members are down, or this side is cut off from them. Add their client URLs \
             to --endpoints to tell which, before you change anything."
        } else {
            "A majority runs, but they do not reach each other. Check the firewall on the peer \
             ports, DNS and the peer certificates."
        };
        Kind::NoLeader
            .finding(
                &responding,
                format!("There is no leader for {}", labels(&responding)),
            )
            .evidence(evidence.join(" "))
            .advice(advice)
    }

    /// Stele serves reads while the disks of a majority hang, so reads alone do not show this.
    fn stalled_commits(&self) -> Option<Finding> {
        let is_waiting = |(member, observation): &(&Member, &Observation)| {
            observation.stall() >= CONFIRMATION
                && observation.can_read() == Some(true)
                && self.lag(member) == Some(0)
        };
        let (waiting, observations): (Vec<_>, Vec<_>) = self.observed().filter(is_waiting).unzip();
        let stall = observations.iter().map(|it| it.stall()).max()?;
        let finding = Kind::WritesStalled
            .finding(
                &self.reporting(|report| !report.is_learner),
                "Writes are not committed: the disks of a majority probably hang",
            )
            .evidence(format!(
                "Entries have waited for {} on {}, although the leader reaches a quorum.",
                duration(stall),
                labels(&waiting)
            ));
        Some(finding.advice(CHECK_DISKS))
    }

    /// A member sees one election fewer than this in a rolling restart.
    fn tolerated_elections(&self) -> u64 {
        self.voters().count().max(3) as u64
    }

    /// Returns whether a member that reports no recent elections has seen many since its start.
    pub(crate) fn has_history_of_elections(&self, report: &Report) -> bool {
        let changes = report.totals.leaders.saturating_sub(1);
        report.recent.is_none()
            && changes > self.tolerated_elections()
            && self.now.abs_diff(report.started) / changes <= MAX_ELECTION_INTERVAL
    }

    /// Returns the evidence that the leader keeps changing.
    pub(crate) fn flapping(&self) -> Option<String> {
        self.observed().find_map(|(member, observation)| {
            let report = &observation.latest;
            let name = member.label();
            if let Some(recent) = report.recent {
                let count = recent.elections;
                let evidence =
                    format!("{name} has seen {count} elections, each within 30 s of the last.");
                return (count > self.tolerated_elections()).then_some(evidence);
            }
            let count = observation.new_leaders();
            let is_flapping = count > 2 || count > 0 && self.has_history_of_elections(report);
            is_flapping.then(|| {
                let total = report.totals.leaders;
                let changes = counted(count, "leader change");
                format!("{name} has seen {changes} during this check, and {total} since its start.")
            })
        })
    }

    pub(crate) fn flapping_leader(&self, evidence: String) -> Finding {
        let restarted = self.reporting(|report| self.now.abs_diff(report.started) < 30);
        let restarts = match &restarted[..] {
            [] => String::new(),
            members => format!(" {} started within the last 30 s.", labels(members)),
        };
        Kind::LeaderFlapping
            .finding(&[], "The leader keeps changing")
            .evidence(evidence + &restarts)
            .advice(
                "Writes stall during each election. Stop whatever restarts or pauses members, or \
                 moves the leader. Check CPU limits and packet loss. Over a slow network, raise \
                 --election-timeout.",
            )
    }

    /// etcd does not say when its elections were, so they are no evidence of a present fault.
    pub(crate) fn past_elections(&self) -> Option<Finding> {
        let members = self.reporting(|report| self.has_history_of_elections(report));
        let member = members.first()?;
        let report = member.report()?;
        let uptime = std::time::Duration::from_secs(self.now.abs_diff(report.started));
        let finding = Kind::PastElections
            .finding(
                &members,
                "The leader has changed often, but not during this check",
            )
            .evidence(format!(
                "{} has seen {} leaders in the {} since its start.",
                member.label(),
                report.totals.leaders,
                duration(uptime)
            ));
        Some(
            finding.advice(
                "Run this again in a minute. If the number has grown, the leader is flapping.",
            ),
        )
    }
}
