//! Retention: which objects of a history are no longer needed.

use std::time::Duration;

use crate::{History, Id, Target, format};

/// A forward jump of the wall clock is believed at once if it is below this part of the retention.
const BELIEVED_JUMP_DIVISOR: u32 = 4;

/// The start of the retention window. It follows the wall clock, except for a large jump forward,
/// which would make all backups look old. Such a jump is believed only after it has lasted for a
/// whole retention, when the earlier backups have expired on either clock.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// The believed wall-clock time minus the monotonic time, in microseconds.
    offset: Option<i64>,
    /// The monotonic time at which the jump was first seen.
    jumped_at: Option<Duration>,
}

impl Window {
    /// Returns the oldest time that must stay restorable, or `None` to keep everything. The first
    /// call compares the clock with the end of `history`.
    pub fn start(
        &mut self,
        history: &History,
        (wall, uptime): (i64, Duration),
        retention: Duration,
    ) -> Option<i64> {
        if retention.is_zero() {
            return None;
        }
        let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
        let last_backup = || {
            history
                .tips()
                .first()
                .map_or(wall, |tip| tip.time.min(wall))
        };
        let offset = *self
            .offset
            .get_or_insert_with(|| last_backup() - micros(uptime));
        let limit =
            (offset + micros(uptime)).saturating_add(micros(retention / BELIEVED_JUMP_DIVISOR));
        let has_lasted = self
            .jumped_at
            .is_some_and(|at| uptime.saturating_sub(at) >= retention);
        if wall <= limit || has_lasted {
            (self.offset, self.jumped_at) = (Some(wall - micros(uptime)), None);
            return Some(wall.saturating_sub(micros(retention)));
        }
        if self.jumped_at.is_none() {
            self.jumped_at = Some(uptime);
            tracing::info!(
                "the clock is far ahead of the last backup; old backups are kept longer in case it is wrong"
            );
        }
        Some(limit.saturating_sub(micros(retention)))
    }
}

/// Returns the objects to delete, in order: all manifests before any piece, and the oldest first.
/// An interrupted deletion then leaves nothing that seems restorable but is not.
///
/// Every moment since `oldest_time` stays restorable, and so does the latest, however old it is.
/// `abandoned` are uploads of this writer that never got a manifest.
pub(super) fn obsolete(
    history: &History,
    oldest_time: Option<i64>,
    abandoned: &[Id],
) -> Vec<String> {
    let line = history.line();
    let is_old_enough = |time: i64| oldest_time.is_some_and(|oldest| time <= oldest);
    let kept = line.full_copies().rfind(|copy| is_old_enough(copy.time));
    // A history that is damaged at its end keeps everything until it has a new full copy.
    let kept = kept.filter(|_| line.plan(Target::Latest).is_ok());
    let first_kept = kept.map_or(0, |copy| copy.sequence);
    let is_obsolete = |name: &String| format::sequence_of(name).is_some_and(|n| n < first_kept);
    let is_abandoned =
        |name: &String| format::parse_piece(name).is_some_and(|id| abandoned.contains(&id));

    let entries = history
        .entries
        .iter()
        .filter(|entry| entry.name.sequence < first_kept);
    let mut names: Vec<String> = entries.map(|entry| entry.name.object()).collect();
    names.extend(
        history
            .strays
            .iter()
            .filter(|name| is_obsolete(name))
            .cloned(),
    );
    let manifests = names.len();
    let pieces = history.pieces.iter().map(|piece| &piece.name);
    names.extend(
        pieces
            .filter(|name| is_obsolete(name) || is_abandoned(name))
            .cloned(),
    );
    names[manifests..].sort_unstable();
    names
}
