//! Retention: which objects of a history are no longer needed.

use crate::{History, Id, Target, format};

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
