//! Watches the members of a run as an operator's monitoring does, and restarts those that exit.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use rustix::process::Signal;
use testkit::pressure::heap;
use tokio::time::sleep;

use super::judge::Harm;
use super::members::{Member, Members};

/// The time between two status requests to a member.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two samples of the processes.
const PROCESS_INTERVAL: Duration = Duration::from_millis(100);
/// The time between the exit of a member and its restart.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The highest values that any member has shown.
pub struct Monitor<'a> {
    members: &'a Members<'a>,
    /// The revision.
    pub revision: Cell<i64>,
    /// The term in which there was a leader. Without one, a member's term has no effect on clients.
    pub term: Cell<u64>,
    /// The size of the database, in bytes.
    pub database_bytes: Cell<i64>,
    /// The heap of a member that runs the binary under test, in bytes.
    pub heap_bytes: Cell<u64>,
    /// The kinds of alarm.
    pub alarms: RefCell<BTreeSet<Harm>>,
    /// The members that exited by themselves.
    pub exits: RefCell<BTreeSet<usize>>,
}

impl<'a> Monitor<'a> {
    /// Creates a monitor with the members' current values.
    pub async fn new(members: &'a Members<'a>) -> Self {
        let monitor = Self {
            members,
            revision: Cell::default(),
            term: Cell::default(),
            database_bytes: Cell::default(),
            heap_bytes: Cell::default(),
            alarms: RefCell::default(),
            exits: RefCell::default(),
        };
        monitor.poll_all().await;
        monitor
    }

    /// Never returns.
    pub async fn run(&self) {
        // Each member has its own loops, because a paused one does not respond.
        let members = self.members.all.iter().enumerate();
        join_all(members.map(async |(index, member)| {
            let statuses = async {
                loop {
                    self.poll(member).await;
                    sleep(STATUS_INTERVAL).await;
                }
            };
            tokio::join!(statuses, self.supervise(index, member))
        }))
        .await;
    }

    /// Requests the status of all running members, and returns their revisions.
    pub async fn poll_all(&self) -> Vec<Option<i64>> {
        let running = self.members.all.iter().filter(|it| it.pid().is_some());
        join_all(running.map(|member| self.poll(member))).await
    }

    async fn poll(&self, member: &Member) -> Option<i64> {
        let status = member.status().await?;
        let revision = status.header?.revision;
        self.revision.update(|it| it.max(revision));
        self.database_bytes.update(|it| it.max(status.db_size));
        if status.leader != 0 {
            self.term.update(|it| it.max(status.raft_term));
        }
        for (name, alarm) in [
            ("NOSPACE", Harm::NoSpaceAlarm),
            ("CORRUPT", Harm::CorruptAlarm),
        ] {
            if status.errors.iter().any(|error| error.contains(name)) {
                self.alarms.borrow_mut().insert(alarm);
            }
        }
        Some(revision)
    }

    async fn supervise(&self, index: usize, member: &Member) {
        loop {
            if member.has_crashed() {
                self.exits.borrow_mut().insert(index);
                self.members.hold(index, Signal::KILL).await;
                sleep(RESTART_DELAY).await;
                self.members.release(index).await;
            }
            if let Some(pid) = member.pid()
                && member.is_replaced.get()
            {
                self.heap_bytes.update(|it| it.max(heap::current(pid)));
            }
            sleep(PROCESS_INTERVAL).await;
        }
    }
}
