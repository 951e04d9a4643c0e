//! The condition of a member's data, as Stele members report it to each other.

/// The condition of a member's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    /// The member knows of no fault.
    #[default]
    Healthy,
    /// The member has corrupt records, or reports a fault without acting on it, and serves what it
    /// can.
    Degraded,
    /// The member's log is incomplete, so it does not vote.
    CatchingUp,
    /// The member is quarantined because its keys differ from those of an agreeing majority. That
    /// does not prove it wrong, so it never shuts down for this reason.
    Withdrawn,
    /// The member is quarantined because a committed entry needs a record that no peer has
    /// supplied.
    Blocked,
    /// The member is quarantined because the majority contradicts its digests.
    Diverged,
    /// The member is quarantined and intends to shut down.
    Stopping,
}

/// The values of header `X-Stele-Integrity`.
const NAMES: [(Condition, &str); 7] = [
    (Condition::Healthy, "healthy"),
    (Condition::Degraded, "degraded"),
    (Condition::CatchingUp, "catching-up"),
    (Condition::Withdrawn, "withdrawn"),
    (Condition::Blocked, "blocked"),
    (Condition::Diverged, "diverged"),
    (Condition::Stopping, "stopping"),
];

impl Condition {
    /// Returns the header value for this condition.
    pub fn name(self) -> &'static str {
        let known = NAMES.iter().find(|(condition, _)| *condition == self);
        known.map_or("", |(_, name)| name)
    }

    /// Parses a header value. An unknown one, from a later release, counts as degraded so that no
    /// decision relies on that member.
    pub fn parse(name: &[u8]) -> Self {
        let known = NAMES.iter().find(|(_, known)| known.as_bytes() == name);
        known.map_or(Self::Degraded, |(condition, _)| *condition)
    }

    /// Returns whether the member has stopped serving data.
    pub fn is_quarantined(self) -> bool {
        self == Self::Withdrawn || self.is_fatal()
    }

    /// Returns whether the member has proof of a fault, for which it shuts down once the quorum can
    /// spare it.
    pub fn is_fatal(self) -> bool {
        matches!(self, Self::Blocked | Self::Diverged | Self::Stopping)
    }
}
