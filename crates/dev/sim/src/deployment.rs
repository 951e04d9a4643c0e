//! A cluster with `--auto-join`, run as a StatefulSet would: all members have the same flags, and the
//! operator only scales.

use std::collections::BTreeSet;

use member::Member;

use crate::node::{Flags, Host, StartupPeers};
use crate::script::{Action, Script, Step};
use crate::world::{Event, MS, World};

/// Scaling stays within these numbers of members, except that a cluster may start smaller.
const MIN_REPLICAS: usize = 3;
const MAX_REPLICAS: usize = 6;
/// How long a cluster without a quorum runs after the last fault, in microseconds.
const LOST_QUORUM_TIME: u64 = 3000 * MS;

/// The state of the deployment.
pub(crate) struct Deployment {
    /// Each member first starts within this time.
    pub start_millis: u64,
    /// The hosts with lower numbers are listed.
    replicas: usize,
    /// The cluster, once a member has started.
    cluster_id: Option<u64>,
    initial_voters: Vec<u64>,
    /// The IDs that the operator has tried to remove.
    removed: BTreeSet<u64>,
    /// The IDs whose volumes are lost.
    pub lost: BTreeSet<u64>,
    /// A wipe may have cost the quorum, so only safety is checked.
    may_lack_quorum: bool,
}

impl Deployment {
    pub fn of(script: &Script) -> Option<Self> {
        let step = script
            .steps
            .iter()
            .find(|step| step.action == Action::AutoJoin)?;
        Some(Self {
            start_millis: step.a,
            replicas: script.initial_members,
            cluster_id: None,
            initial_voters: Vec::new(),
            removed: BTreeSet::new(),
            lost: BTreeSet::new(),
            may_lack_quorum: false,
        })
    }
}

impl World {
    fn deployment(&mut self) -> &mut Deployment {
        self.deployment
            .as_mut()
            .expect("the script has --auto-join")
    }

    fn replicas(&self) -> usize {
        self.deployment.as_ref().map_or(0, |it| it.replicas)
    }

    fn initial_cluster(&self, replicas: usize) -> String {
        let listed = self.hosts[..replicas].iter();
        let listed: Vec<String> = listed
            .map(|host| format!("m{}={}", host.number, host.url))
            .collect();
        listed.join(",")
    }

    /// Starts a process, which lists the current members. One that is about to leave lists itself too.
    pub fn start_waiting(&mut self, member: usize, mut flags: Flags) {
        flags.add("--auto-join");
        if self.hosts[member].forces_new_cluster {
            flags.add("--force-new-cluster");
        }
        let seed = self.rng.bits();
        let listed = self.initial_cluster(self.replicas().max(member + 1));
        let host = &mut self.hosts[member];
        host.initial_cluster = listed;
        host.start_waiting(self.now, flags, self.injected_bug, seed);
        self.run_waiting(member);
    }

    /// Runs a waiting process, and starts its member once it has a place.
    pub fn run_waiting(&mut self, member: usize) {
        let host = &mut self.hosts[member];
        if host.paused_until > self.now {
            let until = host.paused_until;
            return self.schedule(until, Event::WaitingTimer(member));
        }
        let had_data = host.stored_ids().is_some();
        let progress = host.run_waiting(self.now);
        if host.waiting.is_none() || !self.survives(member, Ok(())) {
            return;
        }
        let host = &self.hosts[member];
        self.report.set_aside += usize::from(had_data && host.stored_ids().is_none());
        for item in progress.outgoing {
            self.dispatch(member, item);
        }
        match progress.result {
            None => self.schedule_waiting_timer(member, progress.timer),
            Some((Err(error), _)) => drop(self.survives(member, Err(error.to_string()))),
            Some((Ok(arrival), flags)) => {
                self.hosts[member].waiting = None;
                let joins = matches!(
                    arrival.grounds.placement,
                    Some(bootstrap::Placement::Existing { .. })
                );
                self.report.joins += usize::from(joins);
                let peers = if joins {
                    self.reachable_peers(member)
                } else {
                    StartupPeers::default()
                };
                self.start_member(member, flags, peers, Some(arrival));
            }
        }
    }

    fn schedule_waiting_timer(&mut self, member: usize, delay: Option<std::time::Duration>) {
        let (Some(waiting), Some(delay)) = (&mut self.hosts[member].waiting, delay) else {
            return;
        };
        // Fire slightly late, so that a slow clock has reached the deadline too.
        let at = self.now + delay.as_micros() as u64 * 1001 / 1000 + 2;
        if at < waiting.timer_at || waiting.timer_at <= self.now {
            waiting.timer_at = at;
            self.schedule(at, Event::WaitingTimer(member));
        }
    }

    /// Adopts the ID of a member that has just started, and checks that it is in the only cluster.
    pub fn check_arrival(&mut self, member: usize) {
        let (Some(deployment), Some(process)) = (&mut self.deployment, &self.hosts[member].process)
        else {
            return;
        };
        let id = process.member.id;
        let cluster_id = process.member.cluster_id;
        let in_other_cluster = |host: &&Host| {
            host.stored_ids()
                .is_some_and(|(_, other)| other != cluster_id)
        };
        if let Some(other) = self.hosts[..deployment.replicas]
            .iter()
            .find(in_other_cluster)
        {
            let other = other.number;
            let violation = format!(
                "member {member} starts in a second cluster, while member {other} has data"
            );
            self.oracle.report_violation(violation);
        }
        deployment.cluster_id = Some(cluster_id);
        self.hosts[member].id = id;
        self.network.set_id(member, id);
    }

    /// Checks that only the operator has removed a member that still has its volume.
    pub fn check_removals(&mut self, member: usize) {
        let (Some(deployment), Some(process)) = (&mut self.deployment, &self.hosts[member].process)
        else {
            return;
        };
        let membership = process.member.membership();
        if deployment.initial_voters.is_empty() {
            let ids: Vec<u64> = membership.members().map(|member| member.id).collect();
            if Some(membership::cluster_id(&ids)) == deployment.cluster_id {
                // A volume that was lost before any member had data may have confirmed its ID already.
                let lost = ids.iter().filter(|id| deployment.lost.contains(id)).count();
                deployment.may_lack_quorum |= ids.len() > 2 && 2 * lost >= ids.len();
                deployment.initial_voters = ids;
            }
        }
        let has_cause = |id: &u64| deployment.removed.contains(id) || deployment.lost.contains(id);
        if let Some(id) = membership.removed().find(|id| !has_cause(id)) {
            let violation = format!("member {id:x} was removed although it has its volume");
            self.oracle.report_violation(violation);
        }
    }

    /// Empties a member's disk. Unless `changes` is 0, the next start of a member there loses power
    /// after that many mutating disk calls. A loss that may cost the quorum needs `is_reckless`.
    pub fn lose_volume(&mut self, member: usize, changes: u64, is_reckless: bool) {
        let has_data = |host: &Host| host.stored_ids().is_some();
        let listed = &self.hosts[..self.replicas()];
        let is_last = !listed
            .iter()
            .any(|host| host.number != member && has_data(host));
        // Without any volume, a cluster cannot be told from a new one.
        let is_harmless = is_last && self.oracle.elections() == 0;
        let keeps_quorum = is_harmless || self.keeps_quorum_without(member);
        if is_last && !is_harmless || !keeps_quorum && !is_reckless {
            return;
        }
        let ids = self.hosts[member].held_ids();
        let deployment = self.deployment();
        deployment.lost.extend(ids);
        deployment.may_lack_quorum |= !keeps_quorum;
        if is_harmless {
            deployment.cluster_id = None;
            deployment.initial_voters = Vec::new();
            self.oracle.start_over();
        }
        self.terminate(member);
        self.keep_volume(member);
        if is_harmless {
            for host in &mut self.hosts {
                host.earlier_volumes.clear();
            }
        }
        let host = &mut self.hosts[member];
        host.loses_power_at_start = (changes > 0).then_some(changes);
        host.replace_disk().expect("the disk of a member");
        self.report.wipes += 1;
    }

    /// Returns whether the other listed members have the volumes of a quorum, in every configuration
    /// that a member may act on, or that a pending change may lead to.
    pub fn keeps_quorum_without(&self, member: usize) -> bool {
        let Some(deployment) = self
            .deployment
            .as_ref()
            .filter(|it| !it.initial_voters.is_empty())
        else {
            return false;
        };
        let others = self
            .hosts
            .iter()
            .filter(|host| host.number != member && !host.gone);
        let intact = others
            .clone()
            .filter(|host| host.number < deployment.replicas && !host.has_incomplete_log())
            .filter(|host| host.rollback.is_none());
        let kept: Vec<u64> = intact
            .filter_map(|host| Some(host.stored_ids()?.0))
            .collect();
        let current = self.oracle.conf_state();
        let mut configurations = vec![current.voters.clone()];
        for host in
            others.filter(|host| current.voters.contains(&host.id) && host.stored_ids().is_some())
        {
            let stored = Some(&host.stored_voters).filter(|voters| !voters.is_empty());
            configurations.push(stored.unwrap_or(&deployment.initial_voters).clone());
        }
        let promoted = current
            .learners
            .iter()
            .map(|id| [&current.voters[..], &[*id]].concat());
        configurations.extend(promoted);
        let remaining = current
            .voters
            .iter()
            .filter(|id| !deployment.removed.contains(id));
        configurations.push(remaining.copied().collect());
        configurations.iter().all(|voters| {
            let count = voters.iter().filter(|id| kept.contains(id)).count();
            count > voters.len() / 2
        })
    }

    /// Lists one more member, on its retained volume if it has one.
    pub fn grow(&mut self, restart_millis: u64) {
        let number = self.replicas();
        let is_recovering = |host: &Host| host.stored_ids().is_none() || host.has_incomplete_log();
        if number == 0
            || number >= MAX_REPLICAS
            || number == 2 && self.hosts.iter().any(is_recovering)
        {
            return;
        }
        if number == self.hosts.len() {
            let mut host = Host::joiner(&self.dir, number, None).expect("a disk for a new member");
            host.existing = false;
            host.forces_new_cluster = self.hosts[0].forces_new_cluster;
            self.network.add(host.id);
            self.hosts.push(host);
        }
        self.hosts[number].gone = false;
        self.scale_to(number + 1, restart_millis);
        self.start(number);
    }

    /// Stops listing the last member, which the operator then removes and stops.
    pub fn shrink(&mut self, restart_millis: u64) {
        let number = self.replicas().saturating_sub(1);
        if number >= MIN_REPLICAS
            && self.oracle.elections() > 0
            && self.keeps_quorum_without(number)
        {
            self.scale_to(number, restart_millis);
        }
    }

    fn scale_to(&mut self, replicas: usize, restart_millis: u64) {
        self.report.faults += 1;
        self.deployment().replicas = replicas;
        for member in 0..replicas.min(self.initial_members) {
            let step = Step {
                time: 0,
                action: Action::Stop,
                member,
                a: 0,
                b: 0,
            };
            let delay = self.rng.below(restart_millis * MS);
            self.schedule(self.now + delay, Event::Step(step));
        }
    }

    /// Stops a removed member, and keeps its process, which idles or starts over.
    pub fn idle(&mut self, member: usize) {
        let process = self.hosts[member].process.as_ref();
        let auto_join = process.and_then(|it| it.standard.auto_join.as_ref());
        let rejoins = auto_join.is_some_and(|it| it.rejoins_after_removal());
        self.hosts[member].mark_removed();
        self.stop(member);
        if rejoins {
            self.start(member);
        } else {
            self.hosts[member].idle();
        }
    }

    /// Restarts the listed members that wait with an old list, as a rolling update does, and those
    /// that the operator has removed and listed again. Any other process that idles stays so: a
    /// supervisor restarts only what exits.
    fn roll_out_list(&mut self) {
        let listed = self.initial_cluster(self.replicas());
        for member in 0..self.replicas() {
            let host = &self.hosts[member];
            let (Some(waiting), Some(deployment)) = (&host.waiting, &self.deployment) else {
                continue;
            };
            let is_relisted = waiting.is_idle()
                && host
                    .held_ids()
                    .iter()
                    .any(|id| deployment.removed.contains(id));
            if is_relisted || host.initial_cluster != listed {
                self.terminate(member);
            }
        }
    }

    /// Applies the current list, and removes and stops the members that are no longer on it.
    pub fn reconcile_deployment(&mut self) {
        self.roll_out_list();
        let replicas = self.replicas();
        let Some(via) = self.healthy_voter() else {
            return;
        };
        for member in replicas..self.hosts.len() {
            let name = format!("m{member}");
            let process = self.hosts[via].process.as_ref();
            let id = process.and_then(|process| id_of(&process.member, &name));
            match id {
                Some(id) if self.keeps_quorum_without(member) => {
                    self.deployment().removed.insert(id);
                    return self.remove(via, id);
                }
                None if member != via && !self.hosts[member].gone => {
                    self.hosts[member].gone = true;
                    self.terminate(member);
                }
                _ => {}
            }
        }
    }

    /// Returns whether the voters are exactly the listed members, and there is no learner.
    pub fn is_deployed(&self) -> bool {
        let members = self.oracle.conf_state();
        let (listed, others) = self.hosts.split_at(self.replicas());
        let is_voter = |host: &Host| host.process.is_some() && members.voters.contains(&host.id);
        members.learners.is_empty()
            && members.voters.len() == listed.len()
            && listed.iter().all(is_voter)
            && others.iter().all(|host| host.gone)
    }

    /// Waits for the deployment to heal itself. Returns false if it need not.
    pub fn settle_deployment(&mut self) -> bool {
        match &self.deployment {
            None => {}
            Some(deployment) if deployment.may_lack_quorum => {
                self.run_until(self.now + LOST_QUORUM_TIME);
                return false;
            }
            Some(_) => self.wait_until("the listed members are the voters", Self::is_deployed),
        }
        true
    }
}

fn id_of(member: &Member, name: &str) -> Option<u64> {
    let membership = member.membership();
    let mut members = membership.members();
    members.find(|it| it.name == name).map(|it| it.id)
}
