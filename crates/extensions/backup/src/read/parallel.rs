//! An ordered parallel map with bounded read-ahead.

use std::sync::mpsc::sync_channel;
use std::thread::{Builder, scope};

use crate::Error;

/// Runs `load` for all items on up to `threads` threads, and passes the results to `consume` in the
/// order of the items. Each thread is at most two items ahead.
pub(super) fn for_each<I: Sync, T: Send>(
    items: &[I],
    threads: usize,
    load: &(dyn Fn(&I) -> T + Sync),
    consume: &mut dyn FnMut(&I, T) -> Result<(), Error>,
) -> Result<(), Error> {
    let threads = threads.min(items.len());
    let failed =
        |reason: &dyn std::fmt::Display| Error::Store(format!("a reading thread failed: {reason}"));
    scope(|scope| {
        // Dropping the receivers on an early return stops the threads.
        let mut results = Vec::new();
        for first in 0..threads {
            let (sender, receiver) = sync_channel(1);
            let mut own = items.iter().skip(first).step_by(threads);
            let work = move || own.try_for_each(|item| sender.send(load(item)).ok());
            let thread = Builder::new().name("backup-read".to_owned());
            thread
                .spawn_scoped(scope, work)
                .map_err(|error| failed(&error))?;
            results.push(receiver);
        }
        for (item, result) in items.iter().zip(results.iter().cycle()) {
            consume(item, result.recv().map_err(|error| failed(&error))?)?;
        }
        Ok(())
    })
}
