//! Rival histories: those that an unreachable member of this cluster may have started.

use crate::store::Store;
use crate::{Error, History, Id, Manifest, Point, catalog, format};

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
