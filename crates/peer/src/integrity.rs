//! What Stele members report to each other about the integrity of their data. etcd has none of this.

/// The condition of a member's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    /// The member knows of no fault.
    #[default]
    Healthy,
    /// It has corrupt records, or reports a fault without reacting to it, and serves what it can.
    Degraded,
    /// Its log is incomplete, so it does not vote.
    CatchingUp,
    /// It is quarantined because a committed entry needs a record that no peer has supplied.
    Blocked,
    /// It is quarantined because the majority contradicts its digests.
    Diverged,
    /// It is quarantined and intends to shut down.
    Stopping,
}

/// The values of header `X-Stele-Integrity`.
const NAMES: [(Condition, &str); 6] = [
    (Condition::Healthy, "healthy"),
    (Condition::Degraded, "degraded"),
    (Condition::CatchingUp, "catching-up"),
    (Condition::Blocked, "blocked"),
    (Condition::Diverged, "diverged"),
    (Condition::Stopping, "stopping"),
];

pub(crate) const HEADER: http::HeaderName = http::HeaderName::from_static("x-stele-integrity");

impl Condition {
    /// The name on the wire.
    pub fn name(self) -> &'static str {
        let known = NAMES.iter().find(|(condition, _)| *condition == self);
        known.map_or("", |(_, name)| name)
    }

    /// A name from a later release counts as degraded, so that no decision relies on that member.
    pub(crate) fn parse(name: &[u8]) -> Self {
        let known = NAMES.iter().find(|(_, known)| known.as_bytes() == name);
        known.map_or(Self::Degraded, |(condition, _)| *condition)
    }

    /// Whether the member serves no data.
    pub fn is_quarantined(self) -> bool {
        matches!(self, Self::Blocked | Self::Diverged | Self::Stopping)
    }
}

/// A member's response to `GET /members/digests`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IntegrityReport {
    /// For each recent span of the log: the index of its last entry, and the checksum of what it changed.
    pub digests: Vec<(u64, u32)>,
    /// `None` from etcd, and from a Stele release that neither reports a condition nor serves records.
    pub condition: Option<Condition>,
}
