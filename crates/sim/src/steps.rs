//! What the steps of a script do.

use disk::testing::{Fault, OpKind};

use crate::script::{Step, What};
use crate::world::{Event, MS, World};

/// How long connections need at most after a machine stood still, in microseconds.
const LATE: usize = 50_000;

impl World {
    /// Does a step. One that makes no sense at the moment does nothing.
    pub fn step(&mut self, step: Step) {
        let (member, other) = (self.named(step.member), self.named(step.a as usize));
        match step.what {
            What::Put => self.ask_put_number(member, step.a),
            What::Delete => self.ask_delete(member, step.a),
            What::Swap => self.ask_swap(member, vec![step.a, step.b]),
            What::Read => self.ask_read(member, false, 0),
            What::Peek => self.ask_read(member, true, 0),
            What::Recall => self.ask_read(member, step.b.is_multiple_of(2), 1 + 3 * step.a as i64),
            What::Lease => self.ask_lease(member, step.a as i64, step.b),
            What::Compact => self.ask_compaction(member),
            _ if self.hosts[member].process.is_none() => {}
            _ => {
                self.report.faults += 1;
                self.fault(member, other, step);
            }
        }
    }

    /// The host that a script names by a number. A number beyond the founders stands for the newest member that has started.
    fn named(&self, number: usize) -> usize {
        if number < self.founders {
            return number;
        }
        self.hosts
            .iter()
            .rposition(|host| host.life > 0)
            .unwrap_or(0)
    }

    fn fault(&mut self, member: usize, other: usize, step: Step) {
        let (now, a, b) = (self.now, step.a, step.b);
        let later = now + a * MS;
        let host = &mut self.hosts[member];
        match step.what {
            What::Stop => self.stop(member),
            What::Kill => host.disk.kill_after(a),
            What::Power => {
                host.loses_power = true;
                host.disk.kill_after(a);
            }
            What::Blackout => {
                for member in 0..self.hosts.len() {
                    self.hosts[member].loses_power = true;
                    if self.hosts[member].process.is_some() {
                        self.end(member);
                    }
                }
            }
            What::Pause => host.paused_until = later.max(host.paused_until),
            What::Suspend => self.suspend(member, later),
            What::Clock => host
                .clocks
                .set((a * MS) as i64 * if b == 1 { -1 } else { 1 }),
            What::Damage => self.damage(member, a as usize, b as usize),
            What::Diverge => self.diverge(member),
            What::OldLog => self.copy_log(member, later),
            What::Ahead => self.ahead_until = later,
            What::SlowLog => host.log_until = later,
            What::SlowApply => host.apply_until = later,
            What::FailSync | What::FailWrite => host.disk.fail(Fault {
                kind: if step.what == What::FailSync {
                    OpKind::Sync
                } else {
                    OpKind::Write
                },
                skip: a,
                errno: libc::EIO,
                forever: false,
            }),
            What::Full => {
                host.disk.fill();
                self.plan(later, Event::Room(member));
            }
            What::Cut => self.cut(member, other, now + b * MS),
            What::Isolate => self.isolate(member, later),
            What::Noise => self.network.disturb(a, now + b * MS),
            _ => self.operate(member, other, step),
        }
    }

    /// When a machine wakes up, its clients may reach it before the other members do.
    fn suspend(&mut self, member: usize, until: u64) {
        let reconnected = until + self.dice.below(LATE) as u64;
        let host = &mut self.hosts[member];
        host.paused_until = until.max(host.paused_until);
        host.clocks.stop(self.now, until);
        self.isolate(member, reconnected);
    }

    fn cut(&mut self, from: usize, to: usize, until: u64) {
        self.network.cut(self.now, from, to, until);
        self.plan_network();
    }

    fn isolate(&mut self, member: usize, until: u64) {
        for other in 0..self.hosts.len() {
            self.cut(member, other, until);
            self.cut(other, member, until);
        }
    }

    /// The process ends as it is asked to: everything is written, and what there is to say is said.
    pub fn stop(&mut self, member: usize) {
        let Some(process) = self.hosts[member].enter(self.now) else {
            return;
        };
        let stopped = process.stop().map_err(|error| error.to_string());
        if self.survives(member, stopped) {
            self.end(member);
        }
    }
}
