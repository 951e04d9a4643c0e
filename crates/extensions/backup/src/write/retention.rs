//! Retention: which objects of a history are no longer needed.

use std::time::Duration;

use super::clocks::micros;
use crate::{History, Line, Name, Time, format};

/// A forward jump of the wall clock is believed at once if it is below this part of the retention.
const BELIEVED_JUMP_DIVISOR: u32 = 4;

/// The start of the retention window. It follows the wall clock, except for a large jump forward,
/// which would make all backups look old. Such a jump is believed only after it has lasted for a
/// whole retention, when the earlier backups have expired on either clock.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// The believed wall-clock time at which the monotonic clock showed zero.
    zero: Option<Time>,
    /// The monotonic time at which the jump was first seen.
    jumped_at: Option<Duration>,
}

impl Window {
    /// Returns the oldest time that must stay restorable, or `None` to keep everything. The first
    /// call compares the clock with the time of the `last_backup`.
    pub fn start(
        &mut self,
        last_backup: Option<Time>,
        wall: Time,
        uptime: Duration,
        retention: Duration,
    ) -> Option<Time> {
        if retention.is_zero() {
            return None;
        }
        let last_backup = last_backup.map_or(wall, |time| time.min(wall));
        let zero = *self
            .zero
            .get_or_insert_with(|| last_backup.sub_micros(micros(uptime)));
        let limit = zero
            .add_micros(micros(uptime))
            .add_micros(micros(retention / BELIEVED_JUMP_DIVISOR));
        let has_lasted = self
            .jumped_at
            .is_some_and(|at| uptime.saturating_sub(at) >= retention);
        if wall <= limit || has_lasted {
            self.zero = Some(wall.sub_micros(micros(uptime)));
            self.jumped_at = None;
            return Some(wall.sub_micros(micros(retention)));
        }
        if self.jumped_at.is_none() {
            self.jumped_at = Some(uptime);
            tracing::info!(
                "the clock is far ahead of the last backup; old backups are kept longer in case it is wrong"
            );
        }
        Some(limit.sub_micros(micros(retention)))
    }
}

/// Returns the last full copy in the listing of one `group` that is no newer than `oldest_time`,
/// and certainly on the line to `head`. A copy on another branch cannot restore that line.
pub(super) fn last_expired_copy(group: &History, head: &Name, oldest_time: Time) -> Option<Name> {
    let names = group.nodes().map(|node| &node.name);
    let names: Vec<&Name> = names
        .filter(|name| name.sequence < head.sequence || *name == head)
        .collect();
    // Every line passes through a manifest that is the only one with its sequence number.
    let mut by_sequence = names.chunk_by(|a, b| a.sequence == b.sequence);
    let anchor = by_sequence.rfind(|names| names.len() == 1)?[0];
    let line = Line::new(group, Some(anchor));
    line.full_copies()
        .rfind(|copy| copy.time <= oldest_time)
        .copied()
}

/// Returns the objects before the sequence number `first_kept`, in the order of deletion: all
/// manifests before any piece, and the oldest first. An interrupted deletion then leaves nothing
/// that seems restorable but is not.
pub(super) fn before(group: &History, first_kept: u64) -> Vec<String> {
    let is_old =
        |name: &String| format::own_sequence(group.id, name).is_some_and(|n| n < first_kept);
    group
        .objects()
        .into_iter()
        .flatten()
        .filter(is_old)
        .collect()
}
