//! Replacement of the database with one received from the leader.

use std::io;
use std::path::Path;

use crate::open::{create_buckets, read_position};
use crate::shared::BackendState;
use crate::{Error, Position};

/// Replaces the current file with the one at `path`. An error before the rename changes nothing.
pub(crate) fn run<T>(
    shared: &BackendState,
    path: &Path,
    announce: impl FnOnce() -> T,
) -> Result<(Option<Position>, T), Error> {
    // Neither a defragmentation of the old file nor a partial compaction batch may end up in the
    // new database.
    let _cancel_defrag = shared.cancel_defrag();
    let _exclusive = shared.maintenance();
    // Opening a missing file would create an empty database.
    if !shared.fs.exists(path) {
        return Err(Error::io(path, io::ErrorKind::NotFound.into()));
    }
    failpoint::pass!(applyBeforeOpenSnapshot);
    let db = bbolt::Db::open(shared.fs.clone(), path, shared.config.bbolt.clone())?;
    // A corrupt file must be rejected before it replaces the current one, whatever its size.
    db.scan()?;
    create_buckets(&db)?;
    let base = db.read()?;
    let position = read_position(&base)?;
    let mut store = loop {
        let watermark = shared.layers().watermark();
        shared.control.request(watermark, watermark);
        shared.control.wait(watermark)?;
        // The batches of an in-flight commit stay pending until the commit thread releases the
        // store lock.
        let store = shared.store();
        if shared.layers().is_fully_committed() {
            break store;
        }
    };
    shared
        .fs
        .rename(path, shared.path())
        .map_err(|e| Error::io(path, e))?;
    // After the rename, a crash may lose the old file, so a failure cannot be rolled back.
    if let Err(error) = shared.fs.sync_dir(&shared.dir()) {
        return Err(shared.fail(&Error::io(path, error)));
    }
    let announced = announce();
    let old = std::mem::replace(&mut store.db, db);
    shared.set_handle(store.db.clone());
    let (replaced, watermark) = shared.layers_mut().replace(base, position);
    drop(store);
    shared.control.committed(watermark);
    drop((old, replaced));
    // The new database is open and has replaced the old one.
    failpoint::pass!(applyAfterOpenSnapshot);
    Ok((position, announced))
}
