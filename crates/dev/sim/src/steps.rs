//! Execution of script steps.

use disk::testing::{Fault, OpKind};

use crate::script::{Action, Step};
use crate::world::{Event, MS, World};

/// Maximum time to reconnect after a suspension, in microseconds.
const MAX_RECONNECT_MICROS: usize = 50_000;

impl World {
    /// Executes a step. A step that is not applicable at the moment does nothing.
    pub fn step(&mut self, step: Step) {
        let member = self.resolve_host(step.member);
        let other = self.resolve_host(step.a as usize);
        match step.action {
            Action::Put => self.send_numbered_put(member, step.a),
            Action::LargePut => self.send_padded_put(member, step.a, step.b as usize),
            Action::Delete => self.send_delete(member, step.a),
            Action::Swap => self.send_swap(member, vec![step.a, step.b]),
            Action::Read => self.send_read(member, false, 0),
            Action::Peek => self.send_read(member, true, 0),
            Action::Recall => {
                self.send_read(member, step.b.is_multiple_of(2), 1 + 3 * step.a as i64);
            }
            Action::Lease => self.send_lease_grant(member, step.a as i64, step.b),
            Action::LeaseBurst => self.send_lease_burst(member, step.a, step.b),
            Action::GoClients => self.clients.impatient_percent = Some(step.a as usize),
            Action::StaleAddress => self.misdirect(member, self.now + step.a * MS),
            Action::Compact => self.send_compaction(member),
            Action::Grow => self.grow(step.a),
            Action::Shrink => self.shrink(step.a),
            Action::Revoke => self.send_revocation(member, step.a),
            Action::Intrude => self.send_intrusion(member, step.a, step.b),
            // These describe the whole run.
            Action::AutoJoin | Action::ForceFlag | Action::InitialAuth => {}
            _ if !self.hosts[member].is_up() => return,
            _ => {
                self.report.faults += 1;
                self.fault(member, other, step);
            }
        }
        self.report.actions.insert(step.action);
    }

    /// Maps a member number in a script to a host. A number beyond the initial members selects the
    /// newest host that has started.
    fn resolve_host(&self, number: usize) -> usize {
        if number < self.initial_members {
            return number;
        }
        self.hosts
            .iter()
            .rposition(|host| host.incarnation > 0)
            .unwrap_or(0)
    }

    fn fault(&mut self, member: usize, other: usize, step: Step) {
        let now = self.now;
        let a = step.a;
        let b = step.b;
        let later = now + a * MS;
        let host = &mut self.hosts[member];
        match step.action {
            Action::Stop => self.stop(member),
            Action::Kill => host.disk.kill_after(a),
            Action::Power => {
                host.loses_power = true;
                host.disk.kill_after(a);
            }
            Action::Blackout => self.black_out(),
            Action::LoseQuorum => self.lose_quorum(later, later + b * MS),
            Action::CopyVolume => self.keep_volume(member),
            Action::OldVolume => self.put_back_volume(member, a as usize),
            Action::Pause => host.paused_until = later.max(host.paused_until),
            Action::Suspend => self.suspend(member, later),
            Action::Clock => host
                .clocks
                .shift_wall_clock((a * MS) as i64 * if b == 1 { -1 } else { 1 }),
            Action::Backup | Action::Outage | Action::LateUploads => self.backup_step(member, step),
            Action::Damage => self.damage(member, a as usize, b as usize),
            Action::Diverge => self.diverge(member),
            Action::AutoDefrag => self.set_auto_defrag(member, a),
            Action::OldLog => self.copy_log(member, later),
            Action::Ahead => self.ahead_until = later,
            Action::SlowLog => host.log_until = later,
            Action::SlowDisk => host.slow_syncs = (a * MS, now + b * MS),
            Action::ThinLink => self.network.limit_bandwidth(member, a, now + b * MS),
            Action::Wipe if self.deployment.is_some() => self.lose_volume(member, a, b == 1),
            Action::Wipe => self.wipe(member, a),
            Action::SlowApply => host.apply_until = later,
            Action::SlowRead if b == 0 => host.reads_until = [later; 2],
            Action::SlowRead => host.reads_until[1] = later,
            Action::FailSync | Action::FailWrite => host.disk.fail(Fault {
                kind: if step.action == Action::FailSync {
                    OpKind::Sync
                } else {
                    OpKind::Write
                },
                skip: a,
                errno: libc::EIO,
                forever: false,
            }),
            Action::Full => {
                host.disk.fill();
                host.starts_nearly_full = true;
                if b > 0 {
                    host.loses_power_at_start = Some(b);
                }
                self.schedule(later, Event::FreeSpace(member));
            }
            Action::Cut => self.cut(member, other, now + b * MS),
            Action::Isolate => self.isolate(member, later),
            Action::Firewall => self.wall_off_leader(later, b > 0, (b == 2).then_some(member)),
            Action::Tunnel => self.stop_tunnel(member, b, later),
            Action::LargePackets => self.network.lose_large_packets(member, b == 1, later),
            Action::Noise => self.network.disturb(a, now + b * MS),
            _ => self.operate(member, other, step),
        }
    }

    /// Cuts the power of all members.
    pub fn black_out(&mut self) {
        for member in 0..self.hosts.len() {
            self.hosts[member].loses_power = true;
            if self.hosts[member].is_up() {
                self.terminate(member);
            }
        }
    }

    /// Isolates all followers: a minimal quorum until `until`, and the rest until `rest_until`. A write
    /// makes the leader's log the longest, so that it is likely to be elected again.
    fn lose_quorum(&mut self, until: u64, rest_until: u64) {
        let Some(roles) = self.roles() else {
            return;
        };
        let (needed, rest) = roles.split_quorum();
        for (members, until) in [(needed, until), (rest, rest_until)] {
            for member in members {
                self.isolate(*member, until);
            }
        }
        self.send_numbered_put(roles.leader, 0);
    }

    /// Suspends a machine. When it resumes, clients may reach it before its peers do.
    fn suspend(&mut self, member: usize, until: u64) {
        let reconnected = until + self.rng.below(MAX_RECONNECT_MICROS) as u64;
        // A leader that renews within a window keeps its leases only while its clock runs.
        let is_mixed = self.hosts.iter().any(|host| host.is_etcd);
        let host = &mut self.hosts[member];
        host.paused_until = until.max(host.paused_until);
        if self.has_strict_leases && !is_mixed {
            host.clocks.suspend(self.now, until);
        }
        self.isolate(member, reconnected);
    }

    /// Puts a rejecting firewall between the leader and one member, or all.
    fn wall_off_leader(&mut self, until: u64, is_two_way: bool, only: Option<usize>) {
        let Some(leader) = self.leader() else {
            return;
        };
        for other in (0..self.hosts.len()).filter(|other| only.is_none_or(|only| only == *other)) {
            self.network.reject(self.now, other, leader, until);
            if is_two_way {
                self.network.reject(self.now, leader, other, until);
            }
        }
        self.schedule_network_events();
    }

    /// Refuses a member's peer connections until `until`. [`Action::Tunnel`] explains `kind`.
    pub fn stop_tunnel(&mut self, member: usize, kind: u64, until: u64) {
        for peer in 0..self.hosts.len() {
            if kind != 2 {
                self.network.stop_tunnel(self.now, peer, member, until);
            }
            if kind != 1 {
                self.network.stop_tunnel(self.now, member, peer, until);
            }
        }
        self.schedule_network_events();
    }

    /// Cuts one direction of a link.
    pub fn cut(&mut self, from: usize, to: usize, until: u64) {
        self.network.cut(self.now, from, to, until);
        self.schedule_network_events();
    }

    /// Cuts all links to and from a member.
    pub fn isolate(&mut self, member: usize, until: u64) {
        for other in 0..self.hosts.len() {
            self.cut(member, other, until);
            self.cut(other, member, until);
        }
    }

    /// Shuts a process down gracefully: it flushes its data before it exits.
    pub fn stop(&mut self, member: usize) {
        if self.hosts[member].waiting.is_some() {
            return self.terminate(member);
        }
        let Some(process) = self.hosts[member].enter(self.now) else {
            return;
        };
        let stopped = process.stop().map_err(|error| error.to_string());
        if self.survives(member, stopped) {
            self.terminate(member);
        }
    }
}
