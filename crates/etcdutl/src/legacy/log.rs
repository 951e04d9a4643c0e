//! Creation of an empty WAL that starts at an applied entry.

use std::path::Path;
use std::sync::Arc;

use api::raftpb::HardState;
use disk::Fs;
use wal::WalSnapshot;

use crate::Error;

/// Writes a WAL without entries for the member in `metadata`. `state` is the previous hard state,
/// whose term and vote are preserved.
pub(crate) fn create_empty_wal(
    fs: &Arc<dyn Fs>,
    dir: &Path,
    metadata: &[u8],
    snapshot: &WalSnapshot,
    state: &HardState,
    options: wal::Options,
) -> Result<(), Error> {
    let mut wal = wal::Wal::create(fs.clone(), dir, metadata, options)?;
    let term = snapshot.term.max(state.term);
    let state = HardState {
        term,
        // A member that has voted in this term must not vote for another candidate.
        vote: if term == state.term { state.vote } else { 0 },
        commit: snapshot.index,
    };
    wal.save(Some(&state), &[])?;
    wal.save_snapshot(snapshot)?;
    wal.close()?;
    Ok(())
}
