//! The matrix of the degraded section: each fault combined with each event.

use std::fmt;
use std::time::Duration;

use testkit::inject::links::Shape;

/// The members that a fault affects, by their role when it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Victims {
    name: &'static str,
    /// 0 is the leader, 1 and 2 are the followers, and 3 is a joining member.
    pub roles: &'static [usize],
}

const fn victims(name: &'static str, roles: &'static [usize]) -> Victims {
    Victims { name, roles }
}

const LEADER: Victims = victims("leader", &[0]);
const FOLLOWER: Victims = victims("one follower", &[1]);
const LEADER_AND_FOLLOWER: Victims = victims("leader and follower", &[0, 1]);
const FOLLOWERS: Victims = victims("both followers", &[1, 2]);
const ALL: Victims = victims("all", &[0, 1, 2, 3]);

/// The period of the CPU throttle, which is that of a CFS quota.
pub const CPU_PERIOD: Duration = Duration::from_millis(100);
/// How long a throttled member runs in each period.
pub const CPU_QUOTA: Duration = Duration::from_millis(10);
const LINK_BYTES_PER_SECOND: u64 = 10_000_000;

/// A fault that lasts for a whole run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Every sync takes this much longer.
    Syncs(Duration, Victims),
    /// The processes are stopped for most of each [`CPU_PERIOD`].
    Cpu(Victims),
    /// Thin links between the members, which replicate large writes.
    PeerLinks(Shape),
    /// Thin links to the clients, which read large lists.
    ClientLinks(Shape),
}

impl Fault {
    /// Returns whether the fault comes with bulk traffic, which needs much more CPU than the other load.
    pub fn has_bulk(self) -> bool {
        matches!(self, Self::PeerLinks(_) | Self::ClientLinks(_))
    }
}

/// What happens in addition to the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// Nothing.
    Steady,
    /// The member that led when the fault began gets SIGKILL and stays down.
    LeaderKilled,
    /// A fourth voter is added and started.
    MemberJoins,
}

/// One row of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cell {
    /// The fault.
    pub fault: Fault,
    /// The event.
    pub event: Event,
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let link = |shape: Shape| {
            let rate = shape.bytes_per_second / 1_000_000;
            format!("{rate} MB/s {} ms", shape.round_trip.as_millis())
        };
        match self.fault {
            Fault::Syncs(delay, on) => write!(f, "sync {} ms on {}", delay.as_millis(), on.name),
            Fault::Cpu(on) => write!(f, "CPU throttled on {}", on.name),
            Fault::PeerLinks(shape) => write!(f, "peer links {}", link(shape)),
            Fault::ClientLinks(shape) => write!(f, "client links {}", link(shape)),
        }?;
        f.write_str(match self.event {
            Event::Steady => ", steady",
            Event::LeaderKilled => ", leader killed",
            Event::MemberJoins => ", member joins",
        })
    }
}

/// Returns all cells.
pub fn all() -> Vec<Cell> {
    let syncs = |millis, on| Fault::Syncs(Duration::from_millis(millis), on);
    let mut faults = Vec::from([2, 100, 650, 1000, 1500].map(|millis| syncs(millis, ALL)));
    for on in [LEADER, FOLLOWER, LEADER_AND_FOLLOWER, FOLLOWERS] {
        faults.extend([2, 650, 1500].map(|millis| syncs(millis, on)));
    }
    faults.extend([LEADER, ALL].map(Fault::Cpu));
    for links in [Fault::PeerLinks, Fault::ClientLinks] {
        faults.extend([2, 100].map(|millis| {
            links(Shape {
                bytes_per_second: LINK_BYTES_PER_SECOND,
                round_trip: Duration::from_millis(millis),
            })
        }));
    }
    let events = [Event::Steady, Event::LeaderKilled, Event::MemberJoins];
    let cells = |fault| events.map(|event| Cell { fault, event });
    faults.into_iter().flat_map(cells).collect()
}
