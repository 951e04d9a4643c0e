//! The matrix of the failovers: each fault on the leader and on a follower, in four clusters.

use testkit::inject::links::Cut;

use crate::pair::Side;
use crate::report::{BASE, OURS};

/// How a member fails. Its clients can still reach it, unless it is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// All its peer connections stall.
    Isolated,
    /// The connections that its peers open stall. Their streams carry its messages.
    CannotSend(Cut),
    /// The connections that it opens stall. Their streams carry its peers' messages.
    CannotReceive(Cut),
    /// The syncs of the files with this part in their path never return.
    Hung(&'static str),
    /// It gets SIGKILL and stays down.
    Crash,
    /// All members restart gracefully, beginning with this one.
    RollingRestart,
}

/// A fault and the role of its member.
pub struct Cell {
    pub name: String,
    pub fault: Fault,
    pub is_on_leader: bool,
}

/// The servers of a cluster.
#[derive(Clone, Copy)]
pub struct Subject {
    pub name: &'static str,
    pub victim: Side,
    pub others: Side,
}

const fn subject(name: &'static str, victim: Side, others: Side) -> Subject {
    Subject {
        name,
        victim,
        others,
    }
}

pub const SUBJECTS: [Subject; 4] = [
    subject(OURS, Side::Ours, Side::Ours),
    subject(BASE, Side::Go, Side::Go),
    subject("ours among go", Side::Ours, Side::Go),
    subject("go among ours", Side::Go, Side::Ours),
];

/// Returns all cells.
pub fn all() -> Vec<Cell> {
    let faults = [
        (Fault::Isolated, "is isolated"),
        (Fault::CannotSend(Cut::Stall), "cannot send"),
        (Fault::CannotReceive(Cut::Stall), "cannot receive"),
        (
            Fault::CannotSend(Cut::LargePackets),
            "cannot send large packets",
        ),
        (
            Fault::CannotReceive(Cut::LargePackets),
            "cannot receive large packets",
        ),
        (Fault::Hung("member/wal"), "has a hung WAL"),
        (Fault::Hung("member/snap/db"), "has a hung database"),
        (Fault::Crash, "crashes"),
        (Fault::RollingRestart, "begins a rolling restart"),
    ];
    let cells = |(fault, what)| {
        [(true, "leader"), (false, "follower")].map(|(is_on_leader, role)| Cell {
            name: format!("failover: {role} {what}"),
            fault,
            is_on_leader,
        })
    };
    faults.into_iter().flat_map(cells).collect()
}
