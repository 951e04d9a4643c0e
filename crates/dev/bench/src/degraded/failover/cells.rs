//! The matrix of the failovers: each fault on the leader and on a follower, and a slow leader in a
//! cluster with a second fault. Each cell runs in four clusters.

use std::time::Duration;

use testkit::inject::links::Cut;

use crate::pair::Side;
use crate::report::{BASE, OURS};

/// The part of the path that selects a member's WAL for a fault.
pub const WAL: &str = "member/wal";
/// The part of the path that selects a member's database for a fault.
pub const DATABASE: &str = "member/snap/db";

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
    /// The tunnel that carries all its peer connections restarts, and refuses them meanwhile. The
    /// load goes only to this member, or the requests that etcd's followers lose would hide those
    /// that a leader loses.
    TunnelRestart,
    /// Its WAL is slow, and a second fault makes it hard to choose a better leader.
    SlowLeader(SlowWal, Obstacle),
}

/// How a WAL is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowWal {
    /// It hangs once for this long, and then recovers.
    Stall(Duration),
    /// Every sync takes this much longer.
    Syncs(Duration),
}

/// The second fault of a cluster with a slow leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The followers do not reach each other, so any successor reaches only the old leader.
    FollowersApart,
    /// The database of the follower that Stele prefers as the successor hangs.
    HungSuccessor,
    /// The leader and one follower do not reach each other.
    VoterCutOff,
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
        (Fault::Hung(WAL), "has a hung WAL"),
        (Fault::Hung(DATABASE), "has a hung database"),
        (Fault::Crash, "crashes"),
        (Fault::RollingRestart, "begins a rolling restart"),
        (Fault::TunnelRestart, "has a tunnel that restarts"),
    ];
    let cells = |(fault, what)| {
        [(true, "leader"), (false, "follower")].map(|(is_on_leader, role)| Cell {
            name: format!("failover: {role} {what}"),
            fault,
            is_on_leader,
        })
    };
    let cells = faults.into_iter().flat_map(cells);
    cells.chain(slow_leaders()).collect()
}

fn slow_leaders() -> impl Iterator<Item = Cell> {
    let wals = [
        (SlowWal::Stall(Duration::from_secs(3)), "one stall of 3 s"),
        (
            SlowWal::Syncs(Duration::from_millis(1500)),
            "syncs of 1.5 s",
        ),
    ];
    let obstacles = [
        (Obstacle::FollowersApart, "successor reaches only it"),
        (Obstacle::HungSuccessor, "successor's database hangs"),
        (Obstacle::VoterCutOff, "cut off from one voter"),
    ];
    obstacles.into_iter().flat_map(move |(obstacle, what)| {
        wals.map(|(wal, how)| Cell {
            name: format!("failover: slow leader, {what}, {how}"),
            fault: Fault::SlowLeader(wal, obstacle),
            is_on_leader: true,
        })
    })
}
