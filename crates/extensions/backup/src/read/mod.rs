//! The reading side: restore, verification and searches. All of them stream, piece by piece.

mod buckets;
mod fork;
mod moment;
mod newest;
mod parallel;
mod restore;
mod search;
mod state;
mod verify;

use std::sync::Arc;

use api::mvccpb::KeyValue;
use prost::Message as _;

pub use self::buckets::Buckets;
pub use self::moment::Moment;
pub use self::restore::{Leases, Restored};
pub use self::search::{Difference, Event};
pub use self::verify::Verification;
use crate::format::record::{Record, Records, Row};
use crate::format::{Content, Piece, piece};
use crate::store::Store;
use crate::{Error, Identities, Manifest, Name, Time};

/// Number of threads that fetch manifests, which are small, so that latency dominates.
const MANIFEST_THREADS: usize = 16;
/// Number of threads that fetch and decode pieces. Each holds up to three in memory.
const PIECE_THREADS: usize = 4;

/// Called with the stored size of each piece that has been processed. An error ends the work.
pub type Progress<'a> = &'a dyn Fn(u64) -> Result<(), Error>;

/// Reads the backups in a store.
#[derive(Debug)]
pub struct Reader {
    /// The store.
    pub store: Arc<dyn Store>,
    /// The private keys for encrypted pieces.
    pub identities: Identities,
}

/// One piece of a manifest.
#[derive(Clone, Copy)]
struct PieceRef<'m> {
    manifest: &'m Manifest,
    number: usize,
}

impl<'m> PieceRef<'m> {
    /// Returns the pieces of `manifests` that have this content, in order.
    fn all(manifests: &'m [Manifest], content: Content) -> impl Iterator<Item = Self> {
        let all = manifests.iter().flat_map(Self::of);
        all.filter(move |piece| piece.description().content == content)
    }

    fn of(manifest: &'m Manifest) -> impl Iterator<Item = Self> {
        (0..manifest.pieces.len()).map(move |number| Self { manifest, number })
    }

    fn description(self) -> &'m Piece {
        &self.manifest.pieces[self.number]
    }

    fn object(self) -> String {
        self.manifest.piece_object(self.number)
    }

    fn corrupt(self, reason: impl std::fmt::Display) -> Error {
        Error::corrupt(&self.object(), reason)
    }

    /// Parses the decoded content of a piece with keys. Returns each row with its time, which is
    /// `None` in a full copy.
    fn rows(self, raw: &[u8]) -> Result<Vec<(Row<'_>, Option<Time>)>, Error> {
        let mut rows = Vec::new();
        let mut time = None;
        for record in Records(raw) {
            match record.map_err(|error| self.corrupt(error))? {
                Record::Time(next) => time = Some(next),
                Record::Row(row) => rows.push((row, time)),
                _ => return Err(self.corrupt("state among the keys")),
            }
        }
        let revision = |row: Option<&(Row<'_>, _)>| row.map(|(row, _)| row.revision.main);
        let piece = self.description();
        let is_described = revision(rows.first()) == Some(piece.first_revision)
            && revision(rows.last()) == Some(piece.last_revision)
            && piece.last_revision <= self.manifest.end.revision;
        if !is_described || !rows.is_sorted_by(|(a, _), (b, _)| a.revision < b.revision) {
            return Err(self.corrupt("its revisions contradict its manifest"));
        }
        Ok(rows)
    }

    /// Returns the fields of a row that restores need.
    fn parse<'r>(self, row: &Row<'r>) -> Result<mvcc::StoredRecord<'r>, Error> {
        mvcc::parse_record(row.value).map_err(|error| self.corrupt(error))
    }

    /// Returns all fields of a row.
    fn decode(self, row: &Row<'_>) -> Result<KeyValue, Error> {
        KeyValue::decode(row.value).map_err(|error| self.corrupt(error))
    }
}

impl Reader {
    /// Reads and verifies manifests.
    fn manifests(&self, names: &[Name], progress: Progress<'_>) -> Result<Vec<Manifest>, Error> {
        let mut manifests = Vec::new();
        let read = |name: &Name| Manifest::read(self.store.as_ref(), name);
        parallel::for_each(names, MANIFEST_THREADS, &read, &mut |_, manifest| {
            manifests.push(manifest?);
            progress(0)
        })?;
        Ok(manifests)
    }

    /// Reads a piece and verifies its checksum.
    fn fetch(&self, piece: PieceRef<'_>) -> Result<bytes::Bytes, Error> {
        let object = piece.object();
        let description = piece.description();
        let stored = self.store.get(&object, description.bytes)?;
        piece::check(&object, description, &stored)?;
        Ok(stored)
    }

    /// Returns the records of a piece.
    fn load(&self, piece: PieceRef<'_>) -> Result<Vec<u8>, Error> {
        self.identities.admit(piece.manifest)?;
        let identities = piece.manifest.encrypted.then_some(&self.identities);
        piece::open(
            &piece.object(),
            piece.description(),
            self.fetch(piece)?,
            identities,
        )
    }

    /// Calls `visit` with the records of each piece, in order, while the next ones are loaded.
    fn each_piece<'m>(
        &self,
        pieces: &[PieceRef<'m>],
        progress: Progress<'_>,
        mut visit: impl FnMut(PieceRef<'m>, &[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        parallel::for_each(
            pieces,
            PIECE_THREADS,
            &|piece| self.load(*piece),
            &mut |piece, raw| {
                visit(*piece, &raw?)?;
                progress(piece.description().bytes)
            },
        )
    }
}
