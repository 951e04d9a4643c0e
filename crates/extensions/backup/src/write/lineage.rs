//! Lineage: which history a cluster writes to.
//!
//! A cluster ID does not name a history, because a restored cluster can have the old one. The
//! history's ID is therefore kept in a file in each data directory, and passed between members. A
//! snapshot does not contain that file, so a cluster that is restored from one starts a new
//! history.
//!
//! A forced cluster keeps its ID, and still responds to the members that it has removed. Each
//! report therefore lists its sender's members, and a member ignores a report that lacks it.

use serde::{Deserialize, Serialize};

use crate::{Digest, Id, Manifest, Time};

/// The identity of a history. Of two that members hold, the greater one replaces the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lineage {
    /// The number of earlier histories of this data.
    pub generation: u64,
    /// The applied index of the member that created it.
    pub index: u64,
    /// The history's ID.
    pub history: Id,
    /// The history from which the data came, if that is known.
    pub parent: Option<Id>,
    /// The key of the witnesses in manifests. It never reaches the store.
    pub(super) secret: Digest,
}

impl std::fmt::Debug for Lineage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "history {} of generation {}",
            self.history, self.generation
        )
    }
}

impl Lineage {
    /// Starts a history at the applied `index`, for data that belonged to `parent` until now.
    pub fn new(ids: &mut Ids, parent: Option<&Self>, index: u64) -> Self {
        Self {
            generation: parent.map_or(0, |parent| parent.generation.saturating_add(1)),
            index,
            history: ids.id(),
            parent: parent.map(|parent| parent.history),
            secret: ids.digest(),
        }
    }
}

/// Returns what identifies a backup URL.
pub fn url_id(url: &str) -> Id {
    Id::of(&[url.trim_end_matches('/').as_bytes()])
}

/// The content of a [`data_dir::BackupMarker`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkerContent {
    /// The history. Data from a snapshot file has none at first.
    #[serde(flatten)]
    pub marker: Option<Marker>,
    /// The members of the cluster from whose snapshot file the data was restored, including the
    /// removed ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_members: Vec<Id>,
    /// The member's `--backup-url`, for a recovery. Releases up to 0.1.2 do not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// What a member stores about its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// The history.
    pub lineage: Lineage,
    /// The hash of a URL, and the last history that is known to have been written to it.
    pub stored: Option<(Id, Id)>,
    /// Whether the backups were encrypted when the member last knew.
    #[serde(default)]
    pub is_encrypted: bool,
    /// The newest moment that the member knew to be restorable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_at: Option<Time>,
}

impl Marker {
    /// Returns the marker for a directory that was restored from `manifest` at `url`.
    pub fn restored_from(url: &str, manifest: &Manifest) -> Self {
        let lineage = Lineage {
            generation: 0,
            index: 0,
            history: manifest.history,
            parent: None,
            secret: Digest::default(),
        };
        Self {
            lineage,
            stored: Some((url_id(url), manifest.history)),
            is_encrypted: manifest.encrypted,
            saved_at: Some(manifest.time),
        }
    }
}

/// A generator of unpredictable IDs, from a seed that is fresh for every start.
pub struct Ids {
    seed: Digest,
    count: u64,
}

impl Ids {
    /// Creates a generator from random bytes.
    pub fn new(seed: &[u8]) -> Self {
        Self {
            seed: Digest::of(&[seed]),
            count: 0,
        }
    }

    /// Returns an independent generator.
    pub fn split(&mut self) -> Self {
        Self::new(&self.digest().0.to_be_bytes())
    }

    fn digest(&mut self) -> Digest {
        self.count += 1;
        Digest::of(&[&self.seed.0.to_be_bytes(), &self.count.to_be_bytes()])
    }

    pub(super) fn id(&mut self) -> Id {
        Id(self.digest().0 as u64)
    }
}
