//! Retention: which objects of a history are no longer needed.

use std::time::Duration;

use super::clocks::micros;
use crate::{History, Id, Name, Target, Time, format};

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
    /// call compares the clock with the end of `history`.
    pub fn start(
        &mut self,
        history: &History,
        wall: Time,
        uptime: Duration,
        retention: Duration,
    ) -> Option<Time> {
        if retention.is_zero() {
            return None;
        }
        let last_backup = || {
            history
                .tips()
                .first()
                .map_or(wall, |tip| tip.time.min(wall))
        };
        let zero = *self
            .zero
            .get_or_insert_with(|| last_backup().sub_micros(micros(uptime)));
        let limit = zero
            .add_micros(micros(uptime))
            .add_micros(micros(retention / BELIEVED_JUMP_DIVISOR));
        let has_lasted = self
            .jumped_at
            .is_some_and(|at| uptime.saturating_sub(at) >= retention);
        if wall <= limit || has_lasted {
            (self.zero, self.jumped_at) = (Some(wall.sub_micros(micros(uptime))), None);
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

/// What retention may delete.
pub(super) struct Obsolete {
    /// The objects, in order: all manifests before any piece, and the oldest first. An interrupted
    /// deletion then leaves nothing that seems restorable but is not.
    pub objects: Vec<String>,
    /// The oldest full copy that stays, and its increments up to the next one. The objects are
    /// redundant only if these are intact. Empty if only abandoned uploads are deleted.
    pub kept_chain: Vec<Name>,
}

/// Returns what can be deleted so that every moment since `oldest_time` stays restorable, and the
/// latest, however old it is. `abandoned` are uploads of this writer that never got a manifest.
pub(super) fn obsolete(history: &History, oldest_time: Option<Time>, abandoned: &[Id]) -> Obsolete {
    let line = history.line();
    let is_old_enough = |time: Time| oldest_time.is_some_and(|oldest| time <= oldest);
    let kept = line.full_copies().rfind(|copy| is_old_enough(copy.time));
    // A history that is damaged at its end keeps everything until it has a new full copy.
    let kept = kept.filter(|_| line.plan(Target::Latest).is_ok());
    let first_kept = kept.map_or(0, |copy| copy.sequence);
    let is_old =
        |name: &String| format::own_sequence(history.id, name).is_some_and(|n| n < first_kept);
    let is_abandoned = |name: &String| {
        format::parse_piece(history.id, name).is_some_and(|id| abandoned.contains(&id))
    };

    let entries = history.entries.iter().map(|entry| &entry.name);
    let entries = entries.filter(|name| name.sequence < first_kept);
    let mut objects: Vec<String> = entries.map(Name::object).collect();
    objects.extend(history.strays.iter().filter(|name| is_old(name)).cloned());
    let manifests = objects.len();
    let pieces = history.pieces.iter().map(|piece| &piece.name);
    objects.extend((pieces.filter(|name| is_old(name) || is_abandoned(name))).cloned());
    objects[manifests..].sort_unstable();
    let kept = kept.filter(|_| objects.iter().any(is_old));
    Obsolete {
        kept_chain: kept.map(|copy| line.chain_of(copy)).unwrap_or_default(),
        objects,
    }
}
