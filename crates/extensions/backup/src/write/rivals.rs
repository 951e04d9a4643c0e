//! Rival histories: those that an unreachable or lost member of this cluster may have started.

use crate::store::Store;
use crate::{Error, History, Id, Manifest, Name, Point, catalog, format};

/// Returns the ends of the histories in `store`, other than `ancestor`, that one of the `members`
/// of `cluster` may be writing. The end is `None` during the first upload.
///
/// A restored cluster can have the same IDs, so this is a reason to wait, never to append.
pub fn find_rivals(
    store: &dyn Store,
    cluster: u64,
    members: &[u64],
    ancestor: Option<Id>,
) -> Result<Vec<Option<Point>>, Error> {
    let mut rivals = Vec::new();
    let histories = catalog::history_ids(store)?.into_iter();
    for id in histories.filter(|id| Some(*id) != ancestor) {
        if let Some(tip) = History::list_end(store, id)?.tips().first() {
            let last = Manifest::read(store, tip)?;
            if last.cluster.0 == cluster && members.contains(&last.member.0) {
                rivals.push(Some(last.end));
            }
        } else if !store.children(&format::data_dir(id))?.is_empty() {
            rivals.push(None);
        }
    }
    Ok(rivals)
}

/// Returns the end of the cluster's previous history, if revisions are missing between it and
/// `first`, the start of a new one. That happens if all members that knew it have lost their volumes.
pub(super) fn find_gap(store: &dyn Store, first: &Manifest) -> Result<Option<Name>, Error> {
    let mut ends = Vec::new();
    let histories = catalog::history_ids(store)?.into_iter();
    for id in histories.filter(|id| *id != first.history) {
        if let Some(tip) = History::list_end(store, id)?.tips().first() {
            let last = Manifest::read(store, tip)?;
            // A restored cluster can have the same ID, but begins a new log.
            if last.cluster == first.cluster && last.end.index <= first.end.index {
                ends.push(*tip);
            }
        }
    }
    let last = ends.into_iter().max_by_key(|end| end.revision);
    Ok(last.filter(|end| end.revision < first.end.revision - 1))
}
