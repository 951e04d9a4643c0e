//! The finding for a member's condition, in a cluster that works without that member.

use crate::words::{counted, duration, labels};
use crate::{Condition, Contact, Facts, Finding, Kind, Member, Observation, SLOW_SYNC, Severity};

const IF_DATA_IS_LOST: &str = "If its data is lost, replace it, and start it with an empty data \
                               directory and the settings that this prints:";
const CHECK_PEER_LINK: &str =
    "Check the network and the firewall on its peer port, and its peer certificates.";

impl Facts {
    pub(crate) fn member_finding(&self, member: &Member) -> Option<Finding> {
        let mut finding = match member.observation() {
            Some(observation) => self.running_member(member, observation)?,
            None => self.absent_member(member)?,
        };
        let reduces_margin = !member.is_learner && !self.votes(member);
        if reduces_margin && self.has_quorum() && self.tolerated_failures() == 0 {
            finding.severity = Severity::Critical;
            finding.evidence += " One more failure loses the quorum.";
        }
        Some(finding)
    }

    /// Describes how the attempt to reach a member has failed.
    pub(crate) fn absence(&self, member: &Member) -> String {
        let name = member.label();
        let seen = match &member.contact {
            Contact::Unstarted => format!("{name} has never joined."),
            Contact::NotAsked(reason) => format!("{name} was not asked, because {reason}."),
            Contact::Refused => format!("{name} refuses connections."),
            Contact::Silent => format!("Nothing comes back from {name}."),
            Contact::Accepts => format!("{name} accepts connections, but does not respond."),
            Contact::Unusable(error) => format!(
                "The connection to {name} fails: {}.",
                error.trim_end_matches(['.', ' '])
            ),
            Contact::Responds(_) => String::new(),
        };
        if self.condition(member) == Condition::Disconnected {
            return seen + " Its peers have no connection to it.";
        }
        seen
    }

    fn absent_member(&self, member: &Member) -> Option<Finding> {
        let condition = self.condition(member);
        let name = member.label();
        let title = format!("Member {name} is {}", condition.text());
        let about = |kind: Kind| {
            kind.finding(&[member], &title)
                .evidence(self.absence(member))
        };
        Some(match condition {
            _ if self.has_stopped_on_corruption(member) => return None,
            Condition::Unstarted => Kind::MemberUnstarted
                .finding(&[member], format!("Member {name} was added but has not started"))
                .evidence(format!("Its peer URL is {}.", member.peer_urls.join(" or ")))
                .advice("Start it, with --initial-cluster-state=existing.")
                .otherwise("If it was added by mistake, remove it:", self.remove(member)),
            Condition::Down => about(Kind::MemberDown)
                .advice("Start it on its host. If it exits, look up the last line of its log.")
                .otherwise(IF_DATA_IS_LOST, self.replace(member)),
            Condition::Silent => about(Kind::MemberSilent)
                .advice("Its host is down or frozen, or the network drops its packets. Check both.")
                .otherwise(IF_DATA_IS_LOST, self.replace(member)),
            Condition::HungOrStarting => about(Kind::MemberHungOrStarting).advice(
                "Read its log. A member that has just started responds once it has reached a leader \
                 and caught up. If the process is stopped or frozen, resume or restart it.",
            ),
            Condition::Unreachable => about(Kind::MemberUnreachable).advice(
                "The cluster does not miss it, but clients here cannot use it. Check its advertised \
                 client URL, the firewall on that port, and its certificate.",
            ),
            Condition::Disconnected => about(Kind::MemberDisconnected)
                .advice(format!("Start it if it is down. {CHECK_PEER_LINK}")),
            _ => return None,
        })
    }

    fn running_member(&self, member: &Member, observation: &Observation) -> Option<Finding> {
        let name = member.label();
        let lag = counted(self.lag(member).unwrap_or(0), "entry");
        Some(match self.condition(member) {
            Condition::NoLeader => self.cut_off(member, observation)?,
            Condition::Stuck => self.stuck(member, observation),
            Condition::SlowDisk => self.slow_disk(member, observation),
            Condition::Lagging => Kind::MemberLagging
                .finding(&[member], format!("Member {name} is {lag} behind"))
                .evidence(format!(
                    "It lacks entries that another member applied {} ago.",
                    duration(self.time_behind(observation))
                ))
                .advice(
                    "Wait if it is catching up after a start. Otherwise check the bandwidth of its \
                     link and its CPU, and look for the clients that write the most.",
                )
                .command(self.top(self.usable())),
            Condition::SlowLink => Kind::SlowLink
                .finding(&[member], format!("Member {name} has a slow link to its peers"))
                .evidence(format!(
                    "A round trip takes about {}.",
                    duration(self.round_trip(observation))
                ))
                .advice("Check the latency and the load of the network between it and the other members.")
                .command(self.move_leader(member)),
            _ if observation.latest.integrity.is_log_incomplete => Kind::LogIncomplete
                .finding(&[member], format!("Member {name} has lost part of its log"))
                .evidence("It does not vote until it has caught up.")
                .advice("It catches up by itself while the other members have a leader."),
            _ => return None,
        })
    }

    fn cut_off(&self, member: &Member, observation: &Observation) -> Option<Finding> {
        let report = &observation.latest;
        let mut files = report.certificates.iter();
        // The finding about that certificate names the cause.
        if files.any(|file| file.flag.starts_with("--peer-") && file.expires_at <= self.now) {
            return None;
        }
        let connected = report.peers.values().filter(|it| **it).count();
        let connections = match report.peers.len() {
            0 => String::new(),
            peers => format!(" It is connected to {connected} of its {peers} peers."),
        };
        let title = format!("Member {} is cut off from its peers", member.label());
        let finding = Kind::MemberCutOff
            .finding(&[member], title)
            .evidence(format!(
                "It runs, but does not reach the leader that the others have.{connections}"
            ));
        Some(finding.advice(format!("{CHECK_PEER_LINK} A restart does not help.")))
    }

    fn stuck(&self, member: &Member, observation: &Observation) -> Finding {
        let name = member.label();
        let behind = match self.lag(member) {
            Some(lag @ 1..) => format!(" It is {} behind.", counted(lag, "entry")),
            _ => String::new(),
        };
        let stalled = observation
            .latest
            .recent
            .map_or(0.0, |it| it.stalled_seconds);
        if stalled >= 1.0 {
            return Kind::MemberStuck
                .finding(&[member], format!("Member {name} is stuck: its disk hangs"))
                .evidence(format!(
                    "It has received entries, but synced none for {stalled:.0} s.{behind}"
                ))
                .advice("Check its disk and its mount. It catches up once its syncs complete.");
        }
        Kind::MemberStuck
            .finding(&[member], format!("Member {name} is stuck"))
            .evidence(format!("It knows a leader, but its requests time out.{behind}"))
            .advice(format!(
                "Its disk hangs, or its messages are lost in one direction. Check its disk and its mount. {CHECK_PEER_LINK}"
            ))
    }

    fn slow_disk(&self, member: &Member, observation: &Observation) -> Finding {
        let syncs = observation.syncs();
        let handover = self.move_leader(member);
        let meanwhile = match handover {
            Some(_) => " Until then, let another member lead.",
            None => "",
        };
        Kind::SlowDisk
            .finding(
                &[member],
                format!("Member {} has a slow disk", member.label()),
            )
            .evidence(format!(
                "{} of its last {} syncs took over {}, and the mean is {}.",
                syncs.slow,
                syncs.count,
                duration(SLOW_SYNC),
                duration(syncs.mean().unwrap_or_default())
            ))
            .advice(format!(
                "Find what else uses its disk, or give it a faster one.{meanwhile}"
            ))
            .command(handover)
    }

    /// Finds members that both work, but could not elect each other.
    pub(crate) fn broken_link(&self) -> Option<Finding> {
        let working: Vec<_> = self.usable().collect();
        working.iter().find_map(|member| {
            let report = member.report()?;
            let mut missed = working.clone();
            missed.retain(|peer| peer.id != member.id && report.reaches(peer.id) == Some(false));
            if missed.is_empty() {
                return None;
            }
            let title = format!(
                "Member {} has no connection to {}",
                member.label(),
                labels(&missed)
            );
            missed.push(member);
            let finding = Kind::LinkDown.finding(&missed, title).evidence(
                "They work through the present leader, but may not be able to elect another.",
            );
            Some(finding.advice(CHECK_PEER_LINK))
        })
    }
}
