//! Manifests: the JSON documents that turn uploaded pieces into a backup.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{ClockReading, Dating, Digest, Id, Kind, Name, Time, data_dir, sequence_prefix};
use crate::Error;

/// The format version that this release writes, and the newest that it reads.
pub const FORMAT: u64 = 1;

/// Maximum size of a manifest in bytes, enough for a terabyte of pieces.
pub(crate) const MAX_MANIFEST_BYTES: u64 = 64 << 20;

/// A state of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The index of the last applied Raft entry.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The revision.
    pub revision: i64,
}

/// The first moment of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Its revision.
    pub revision: i64,
    /// Its time.
    pub time: Time,
}

/// The description of a full copy or an increment. Readers ignore fields that they do not know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The format version.
    pub format: u64,
    /// What it describes.
    pub kind: Kind,
    /// The history that it belongs to.
    pub history: Id,
    /// The history from which the cluster's data came, if that is known.
    pub parent: Option<Id>,
    /// Where the history began, which no other object shows after retention. Absent if Stele 0.1.0
    /// has deleted the beginning.
    pub origin: Option<Origin>,
    /// Its position in the history.
    pub sequence: u64,
    /// The ID of its predecessor.
    pub previous: Option<Digest>,
    /// The random ID in the names of its pieces.
    pub upload: Id,
    /// The cluster's ID, which a restored cluster may share.
    pub cluster: Id,
    /// The member that wrote it.
    pub member: Id,
    /// The state at its end.
    pub end: Point,
    /// The time at its end.
    pub time: Time,
    /// In an increment, the leases and users of revisions below this one are approximate.
    pub exact_from: i64,
    /// May be absent in the manifests of Stele 0.1.0. Read it through [`Manifest::dating`].
    pub(crate) dating: Option<Dating>,
    /// The `undated_until` of a manifest without `dating`, which is only read.
    #[serde(default, skip_serializing)]
    pub(crate) late_until: i64,
    /// The database's `storageVersion`.
    pub storage_version: Option<String>,
    /// Keyed hashes of the first record of the last revisions, newest first.
    pub witnesses: Vec<Option<Id>>,
    /// Whether the pieces are encrypted.
    pub encrypted: bool,
    /// Absent without encryption, and in some manifests of Stele 0.1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) recipients: Option<RecipientSet>,
    pub(crate) pieces: Vec<Piece>,
}

/// The public keys to which a backup is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecipientSet {
    /// The hash of the keys.
    pub id: Id,
    /// The sequence number from which all predecessors have the same keys.
    pub since: u64,
}

/// What a piece holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Content {
    /// Leases, users, members and the other small buckets.
    State,
    /// Records of the `key` bucket, and their times.
    Keys,
}

/// One object with data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub content: Content,
    /// The size of the object in bytes.
    pub bytes: u64,
    /// The size in bytes after decryption and decompression.
    pub raw_bytes: u64,
    /// The SHA-256 of the object, in hexadecimal.
    pub sha256: String,
    /// The revision of the first key record, or 0.
    pub first_revision: i64,
    /// The revision of the last key record, or 0.
    pub last_revision: i64,
    /// The time of the last key record of an increment, or the Unix epoch.
    pub last_time: Time,
}

impl Manifest {
    /// Returns how far its times can be trusted.
    pub fn dating(&self) -> Dating {
        self.dating.unwrap_or(Dating {
            clock: ClockReading {
                time: self.time,
                shift: 0,
            },
            // A writer that lacked the changes of the small buckets lacked the times too.
            undated_until: self.late_until.max(self.exact_from),
        })
    }

    /// Returns the object's name and content.
    pub(crate) fn encode(&self) -> (Name, Bytes) {
        // Numbers and strings always serialize.
        let mut json = serde_json::to_vec(self).unwrap_or_default();
        json.push(b'\n');
        (self.name(&json), json.into())
    }

    /// Parses a manifest, and checks that it is the one that `name` describes.
    pub(crate) fn decode(name: &Name, json: &[u8]) -> Result<Self, Error> {
        let object = name.object();
        Self::check_format(&object, json)?;
        if Digest::of(&[json]) != name.id {
            return Err(Error::corrupt(&object, "checksum mismatch"));
        }
        let manifest: Self =
            serde_json::from_slice(json).map_err(|error| Error::corrupt(&object, error))?;
        if manifest.name(json) != *name {
            return Err(Error::corrupt(&object, "its name contradicts its content"));
        }
        let is_oversized =
            |piece: &Piece| piece.bytes.max(piece.raw_bytes) > super::piece::MAX_BYTES;
        if manifest.pieces.iter().any(is_oversized) {
            return Err(Error::corrupt(&object, "it describes an oversized piece"));
        }
        Ok(manifest)
    }

    /// Fails if `json` is a manifest of a newer format, whatever else that format has changed.
    pub(crate) fn check_format(object: &str, json: &[u8]) -> Result<(), Error> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u64,
        }
        match serde_json::from_slice(json) {
            Ok(Versioned { format }) if format > FORMAT => Err(Error::NewerFormat {
                object: object.to_owned(),
                format,
            }),
            _ => Ok(()),
        }
    }

    fn name(&self, json: &[u8]) -> Name {
        Name {
            history: self.history,
            sequence: self.sequence,
            kind: self.kind,
            revision: self.end.revision,
            time: self.time,
            bytes: self
                .pieces
                .iter()
                .fold(0, |sum, piece| piece.bytes.saturating_add(sum)),
            upload: self.upload,
            previous: self.previous.unwrap_or_default(),
            id: Digest::of(&[json]),
        }
    }

    /// Returns the object name of the piece with this number, counted from 0.
    pub(crate) fn piece_object(&self, number: usize) -> String {
        format!(
            "{}-{}-{number:06}.zst{}",
            sequence_prefix(&data_dir(self.history), self.sequence),
            self.upload,
            if self.encrypted { ".age" } else { "" }
        )
    }
}
