//! Imposes the conditions and the faults of a scenario on its members.
//!
//! Faults can overlap. The state of disks and links is therefore derived from the active faults
//! whenever one begins or ends.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::future::join_all;
use rustix::process::Signal;
use testkit::inject::links::Cut;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::members::{Members, link_id};
use super::scenario::{Fault, FaultKind, millis, seconds};

/// The parts of the paths that select a member's WAL and its database.
const WAL: &str = "member/wal";
const DATABASE: &str = "member/snap/db";
/// The period of the CPU throttle, which is that of a CFS quota.
const CPU_PERIOD: Duration = Duration::from_millis(100);
/// How long a throttled member runs in each period.
const CPU_QUOTA: Duration = Duration::from_millis(10);
/// The pause after each restart, in which the clients reconnect. etcd takes seconds to stop and Stele
/// does not, so without it only Stele's clients would be interrupted twice within a short TTL.
const RESTART_PAUSE: Duration = Duration::from_secs(3);
/// How long a procedure waits for a member that it has started.
const READY_TIMEOUT: Duration = Duration::from_secs(40);

impl FaultKind {
    /// Returns whether the fault needs proxies between the members.
    pub fn affects_peer_links(self) -> bool {
        matches!(self, Self::Separated | Self::SlowPeerLinks(_)) || self.cuts_off_member()
    }

    /// Returns whether the fault cuts the victim's links to all its peers, in at least one direction.
    fn cuts_off_member(self) -> bool {
        self.cuts() != [None; 2]
    }

    /// Returns the cuts of the connections that the victim accepts, and of those that it opens.
    fn cuts(self) -> [Option<Cut>; 2] {
        match self {
            Self::Isolated => [Some(Cut::Stall); 2],
            Self::TunnelDown => [Some(Cut::Reset); 2],
            Self::CannotSend => [Some(Cut::Stall), None],
            Self::CannotReceive => [None, Some(Cut::Stall)],
            Self::CannotSendLarge => [Some(Cut::LargePackets), None],
            Self::CannotReceiveLarge => [None, Some(Cut::LargePackets)],
            _ => [None; 2],
        }
    }
}

/// Runs the faults of a scenario.
pub struct Injector<'a> {
    members: &'a Members<'a>,
    active: RefCell<Vec<&'a Fault>>,
    /// When the latest fault ended.
    pub healed: Cell<Option<Instant>>,
    /// How long the joining member took to serve.
    pub join_time: Cell<Duration>,
    /// The steps of procedures that timed out.
    pub failures: RefCell<Vec<String>>,
}

impl<'a> Injector<'a> {
    /// Imposes the scenario's conditions, without any fault.
    pub async fn new(members: &'a Members<'a>) -> Self {
        let injector = Self {
            members,
            active: RefCell::default(),
            healed: Cell::default(),
            join_time: Cell::default(),
            failures: RefCell::default(),
        };
        injector.impose().await;
        injector
    }

    /// Runs all faults at their times. Those without a duration end with `load_end`.
    pub async fn run(&self, start: Instant, load_end: impl Future<Output = ()> + Clone) {
        let faults = self.members.scenario.faults.iter();
        join_all(faults.map(async |fault| {
            sleep_until(start + seconds(fault.at_s)).await;
            let end = async {
                match fault.for_s {
                    Some(time) => sleep(Duration::from_secs_f64(time)).await,
                    None => load_end.clone().await,
                }
            };
            self.inject(fault, end).await;
            self.healed.set(Some(Instant::now()));
        }))
        .await;
    }

    async fn inject(&self, fault: &'a Fault, end: impl Future<Output = ()>) {
        let members = self.members;
        let victims = fault.members.iter().copied();
        match fault.kind {
            FaultKind::Crash => {
                join_all(victims.clone().map(|it| members.hold(it, Signal::KILL))).await;
                end.await;
                join_all(victims.map(|it| members.release(it))).await;
            }
            FaultKind::Pause | FaultKind::ThrottledCpu => {
                tokio::select! {
                    () = end => self.signal(fault, Signal::CONT),
                    () = self.suspend(fault) => {}
                }
            }
            FaultKind::RollingRestart => {
                for index in victims {
                    self.restart(index).await;
                }
            }
            FaultKind::Join => {
                let began = Instant::now();
                let join = members.join(members.all.len() - 1);
                let is_ready = timeout(READY_TIMEOUT, join).await.is_ok();
                self.expect(is_ready, || "the new member did not serve".to_owned());
                self.join_time.set(began.elapsed());
            }
            _ => {
                self.active.borrow_mut().push(fault);
                self.impose().await;
                end.await;
                self.active
                    .borrow_mut()
                    .retain(|it| !std::ptr::eq(*it, fault));
                self.impose().await;
            }
        }
    }

    /// Restarts a member gracefully, and waits until it serves and the clients have reconnected.
    pub async fn restart(&self, index: usize) {
        let has_exited = self.members.hold(index, Signal::TERM).await;
        self.expect(has_exited, || {
            format!("member {index} did not stop cleanly")
        });
        self.members.release(index).await;
        let ready = timeout(READY_TIMEOUT, self.members.all[index].ready()).await;
        self.expect(ready.is_ok(), || format!("member {index} did not start"));
        sleep(RESTART_PAUSE).await;
    }

    fn expect(&self, has_succeeded: bool, failure: impl FnOnce() -> String) {
        if !has_succeeded {
            self.failures.borrow_mut().push(failure());
        }
    }

    fn signal(&self, fault: &Fault, signal: Signal) {
        for index in &fault.members {
            self.members.all[*index].with(|server| server.signal(signal));
        }
    }

    /// Keeps the victims stopped, except for the quota of a throttled CPU. Never returns.
    async fn suspend(&self, fault: &Fault) {
        loop {
            self.signal(fault, Signal::STOP);
            sleep(CPU_PERIOD.saturating_sub(CPU_QUOTA)).await;
            if fault.kind == FaultKind::ThrottledCpu {
                self.signal(fault, Signal::CONT);
                sleep(CPU_QUOTA).await;
            }
        }
    }

    async fn impose(&self) {
        let active = self.active.borrow().clone();
        let is_tunnel_down = active.iter().any(|it| it.kind == FaultKind::TunnelDown);
        self.members.is_tunnel_down.set(is_tunnel_down);
        // The ports close before the connections break, so that every redial is refused.
        if is_tunnel_down {
            self.members.update_proxies().await;
        }
        self.impose_on_links(&active);
        self.members.update_proxies().await;
        self.impose_on_disks(&active);
    }

    fn impose_on_disks(&self, active: &[&Fault]) {
        for (index, member) in self.members.all.iter().enumerate() {
            let own = active.iter().filter(|it| it.members.contains(&index));
            let faults = own.filter_map(|fault| match fault.kind {
                FaultKind::HungWal => Some((WAL, None)),
                FaultKind::HungDatabase => Some((DATABASE, None)),
                FaultKind::SlowWal(ms) => Some((WAL, Some(millis(ms)))),
                FaultKind::SlowDisk(ms) => Some(("", Some(millis(ms)))),
                _ => None,
            });
            let usual = self.members.scenario.sync_ms.get(&index);
            let mut faults: Vec<_> = faults
                .chain(usual.map(|ms| ("", Some(millis(*ms)))))
                .collect();
            // The worst one applies.
            faults.sort_by_key(|(_, delay)| delay.map(std::cmp::Reverse));
            member.set_syncs(faults);
        }
    }

    fn impose_on_links(&self, active: &[&Fault]) {
        let scenario = self.members.scenario;
        let mut peers = scenario.peer_links;
        let mut clients = scenario.client_links;
        for fault in active {
            match fault.kind {
                FaultKind::SlowPeerLinks(link) => peers = link,
                FaultKind::SlowClientLinks(link) => clients = link,
                _ => {}
            }
        }
        if let Some(links) = &self.members.client_links {
            links.set_shape(clients.into());
        }
        if let Some(links) = &self.members.peer_links {
            links.set_shape(peers.into());
            for (pair, link) in &scenario.pair_links {
                links.set_pair_shape(*pair, (*link).into());
            }
            links.set_cuts(
                active
                    .iter()
                    .flat_map(|it| cuts(it, scenario.all_members())),
            );
        }
    }
}

/// Returns the caller, the target and the kind of each cut of a fault.
fn cuts(fault: &Fault, members: usize) -> Vec<(Option<u64>, usize, Cut)> {
    let mut cuts = Vec::new();
    let [accepted, opened] = fault.kind.cuts();
    for &victim in &fault.members {
        let from = Some(link_id(victim));
        cuts.extend(accepted.map(|cut| (None, victim, cut)));
        cuts.extend((0..members).filter_map(|to| Some((from, to, opened?))));
        if fault.kind == FaultKind::Separated {
            cuts.extend(fault.members.iter().map(|to| (from, *to, Cut::Stall)));
        }
    }
    cuts
}
