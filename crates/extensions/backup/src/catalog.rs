//! The catalog: what a listing says about the histories in a store.

use std::collections::{BTreeSet, HashMap, HashSet};

use crate::format::{self, MAX_MANIFEST_BYTES};
use crate::store::{Child, Object, Store};
use crate::{Digest, Error, Id, Kind, Line, Manifest, Name, Origin};

/// Number of unknown manifests that are read to find out whether a newer release wrote them.
const MAX_UNKNOWN_CHECKED: usize = 4;
/// The end of a history has at least this many manifests, so that it includes competing branches.
/// Those are short, because every writer returns to the main line in each round.
const MIN_END_MANIFESTS: usize = 100;

/// A manifest in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its name.
    pub name: Name,
    /// Whether all its pieces are listed with their full size, and neither it nor one of them is
    /// known to be corrupt.
    pub is_complete: bool,
}

/// The backups of one cluster, from its creation or restore on, or some consecutive groups of them.
#[derive(Clone, Debug)]
pub struct History {
    /// Its random ID.
    pub id: Id,
    /// Its manifests, by sequence number.
    pub entries: Vec<Entry>,
    /// The other files among the manifests.
    pub(crate) strays: Vec<String>,
    /// Its pieces, including those of unfinished uploads and temporary files.
    pub(crate) pieces: Vec<Object>,
}

impl History {
    /// Lists all histories that have a manifest, by the time of their first one.
    pub fn list_all(store: &dyn Store) -> Result<Vec<Self>, Error> {
        let ids = history_ids(store)?.into_iter();
        let mut all: Vec<Self> = ids
            .map(|id| Self::list(store, id))
            .collect::<Result<_, _>>()?;
        all.retain(|history| !history.entries.is_empty());
        all.sort_by_key(|history| (history.entries[0].name.time, history.id));
        Ok(all)
    }

    /// Returns whether any history has a manifest. This lists only their ends.
    pub fn exists(store: &dyn Store) -> Result<bool, Error> {
        for id in history_ids(store)? {
            if !Self::list_end(store, id)?.entries.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the highest revision in any history.
    pub fn highest_revision(store: &dyn Store) -> Result<i64, Error> {
        let mut highest = 0;
        for id in history_ids(store)? {
            let manifests = list_groups(store, &format::manifest_dir(id))?;
            let names = manifests
                .iter()
                .filter_map(|object| Name::parse(id, &object.name));
            highest = names.map(|name| name.revision).fold(highest, i64::max);
        }
        Ok(highest)
    }

    /// Lists one history, which may be empty.
    pub fn list(store: &dyn Store, id: Id) -> Result<Self, Error> {
        // Manifests first: they are written last, so all their pieces are in the second listing.
        let manifests = list_groups(store, &format::manifest_dir(id))?;
        let pieces = list_groups(store, &format::data_dir(id))?;
        Self::from_objects(store, id, manifests, pieces)
    }

    /// Lists one group of a history.
    pub(crate) fn list_group(store: &dyn Store, id: Id, group: u64) -> Result<Self, Error> {
        let (manifests, pieces) = group_objects(store, id, group)?;
        Self::from_objects(store, id, manifests, pieces)
    }

    /// Lists the last groups of a history, usually one or two.
    pub(crate) fn list_end(store: &dyn Store, id: Id) -> Result<Self, Error> {
        let (mut groups, mut manifests) = groups(store, &format::manifest_dir(id))?;
        let mut pieces = Vec::new();
        let mut count = 0;
        while count < MIN_END_MANIFESTS
            && let Some(group) = groups.pop_last()
        {
            let (listed, data) = group_objects(store, id, group)?;
            count += listed
                .iter()
                .filter_map(|object| Name::parse(id, &object.name))
                .count();
            manifests.extend(listed);
            pieces.extend(data);
        }
        Self::from_objects(store, id, manifests, pieces)
    }

    fn from_objects(
        store: &dyn Store,
        id: Id,
        manifests: Vec<Object>,
        mut pieces: Vec<Object>,
    ) -> Result<Self, Error> {
        pieces.retain(|piece| format::own_sequence(id, &piece.name).is_some());
        let mut uploaded: HashMap<Id, u64> = HashMap::new();
        for piece in &pieces {
            if let Some(upload) = format::parse_piece(id, &piece.name) {
                let sum = uploaded.entry(upload).or_default();
                *sum = sum.saturating_add(piece.bytes);
            }
        }
        let mut entries = Vec::new();
        let mut strays = Vec::new();
        for object in manifests {
            match Name::parse(id, &object.name) {
                Some(name) => entries.push(Entry {
                    name,
                    is_complete: object.bytes > 0
                        && uploaded.get(&name.upload).copied().unwrap_or(0) == name.bytes,
                }),
                None => strays.push(object.name),
            }
        }
        entries.sort_unstable_by_key(|entry| (entry.name.sequence, entry.name.id));
        strays.sort_unstable();
        reject_newer_format(store, &strays)?;
        Ok(Self {
            id,
            entries,
            strays,
            pieces,
        })
    }

    /// Returns the size of all pieces in bytes.
    pub fn bytes(&self) -> u64 {
        self.pieces
            .iter()
            .fold(0, |sum, piece| piece.bytes.saturating_add(sum))
    }

    /// Returns the starts and increments, which form a tree by their predecessors.
    pub(crate) fn nodes(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.entries
            .iter()
            .filter(|entry| entry.name.kind != Kind::Full)
    }

    /// Returns the complete full copies other than starts, by the ID of their predecessor.
    pub(crate) fn copies_by_predecessor(&self) -> HashMap<Digest, Name> {
        let copies = self
            .entries
            .iter()
            .filter(|e| e.is_complete && e.name.kind == Kind::Full);
        copies.map(|e| (e.name.previous, e.name)).collect()
    }

    /// Returns the ends of all branches, that of the main line first. There are several after two
    /// members have written at the same time, or if a manifest is missing.
    pub fn tips(&self) -> Vec<Name> {
        let continued: HashSet<Digest> = self.nodes().map(|node| node.name.previous).collect();
        let names = self.nodes().map(|node| node.name);
        let mut tips: Vec<Name> = names.filter(|name| !continued.contains(&name.id)).collect();
        tips.sort_unstable_by_key(|tip| {
            std::cmp::Reverse((tip.revision, tip.sequence, tip.time, tip.id))
        });
        tips
    }

    /// Returns the main line.
    pub fn line(&self) -> Line {
        Line::new(self, self.tips().first())
    }

    /// Returns the line that ends at the tip with this [`Name::branch`].
    pub fn branch(&self, branch: Id) -> Option<Line> {
        let tip = self.tips().into_iter().find(|tip| tip.branch() == branch)?;
        Some(Line::new(self, Some(&tip)))
    }

    /// Records that `object` is missing or corrupt. Returns whether it belongs to a full copy for
    /// which an earlier one can stand in.
    pub fn exclude_full_copy(&mut self, object: &str) -> bool {
        let upload = Name::parse(self.id, object).map(|name| name.upload);
        let upload = upload.or_else(|| format::parse_piece(self.id, object));
        let mut copies = self
            .entries
            .iter_mut()
            .filter(|entry| entry.name.kind == Kind::Full);
        let copy = copies.find(|entry| Some(entry.name.upload) == upload);
        copy.is_some_and(|copy| std::mem::replace(&mut copy.is_complete, false))
    }

    /// Records that the manifests with these IDs, or pieces of them, are missing or corrupt.
    pub fn exclude(&mut self, is_damaged: impl Fn(Digest) -> bool) {
        for entry in &mut self.entries {
            entry.is_complete &= !is_damaged(entry.name.id);
        }
    }

    /// Returns the names of the manifests and of the pieces, both with their temporary files and
    /// oldest first. Foreign objects are left out.
    pub fn objects(&self) -> [Vec<String>; 2] {
        let is_own = |name: &&String| format::own_sequence(self.id, name).is_some();
        let entries = self.entries.iter().map(|entry| entry.name.object());
        let manifests = entries.chain(self.strays.iter().filter(is_own).cloned());
        let pieces = self.pieces.iter().map(|piece| piece.name.clone());
        [manifests.collect(), pieces.collect()].map(|mut names: Vec<String>| {
            names.sort_unstable();
            names
        })
    }

    /// Returns the first moment, unless retention has deleted it.
    pub fn origin(&self) -> Option<Origin> {
        let Name {
            sequence,
            revision,
            time,
            ..
        } = self.entries.first()?.name;
        (sequence == 1).then_some(Origin { revision, time })
    }

    /// Returns the uploads that have an encrypted piece.
    pub(crate) fn encrypted_uploads(&self) -> HashSet<Id> {
        let names = self.pieces.iter().map(|piece| &piece.name);
        let encrypted = names.filter(|name| name.strip_suffix(".age").is_some());
        let uploads = encrypted.filter_map(|name| format::parse_piece(self.id, name));
        uploads.collect()
    }

    /// Returns whether the end is encrypted, or `None` if the history is empty. If the last
    /// manifest is unreadable, any encrypted piece counts.
    pub fn is_encrypted(&self, store: &dyn Store) -> Result<Option<bool>, Error> {
        let Some(tip) = self.tips().first().copied() else {
            return Ok(None);
        };
        match Manifest::read(store, &tip) {
            Err(error) if error.damaged_object().is_some() => {
                Ok(Some(!self.encrypted_uploads().is_empty()))
            }
            manifest => Ok(Some(manifest?.encrypted)),
        }
    }
}

pub(crate) fn history_ids(store: &dyn Store) -> Result<Vec<Id>, Error> {
    let dirs = store.children("")?.into_iter().filter(|child| child.is_dir);
    Ok(dirs.filter_map(|dir| dir.name.parse().ok()).collect())
}

/// Returns the groups in `dir`, and the files next to them. Those are not part of the format, and
/// get no size.
pub(crate) fn groups(store: &dyn Store, dir: &str) -> Result<(BTreeSet<u64>, Vec<Object>), Error> {
    let mut groups = BTreeSet::new();
    let mut files = Vec::new();
    for Child { name, is_dir } in store.children(dir)? {
        if is_dir {
            groups.extend(format::parse_group(&name));
        } else {
            files.push(Object { name, bytes: 0 });
        }
    }
    Ok((groups, files))
}

/// Lists the manifests of a group, and then its pieces.
fn group_objects(
    store: &dyn Store,
    id: Id,
    group: u64,
) -> Result<(Vec<Object>, Vec<Object>), Error> {
    let list = |dir: &str| store.list(&format::group_dir(dir, group), "");
    Ok((
        list(&format::manifest_dir(id))?,
        list(&format::data_dir(id))?,
    ))
}

/// Lists all objects below `dir`, with one call for each group, so that no call's duration grows
/// with the history.
fn list_groups(store: &dyn Store, dir: &str) -> Result<Vec<Object>, Error> {
    let (groups, mut objects) = groups(store, dir)?;
    for group in groups {
        objects.extend(store.list(&format::group_dir(dir, group), "")?);
    }
    Ok(objects)
}

/// A later format may name its manifests differently. Ignoring them would restore an old state as
/// the latest.
fn reject_newer_format(store: &dyn Store, strays: &[String]) -> Result<(), Error> {
    let unknown = strays.iter().filter(|name| format::may_be_manifest(name));
    for name in unknown.rev().take(MAX_UNKNOWN_CHECKED) {
        match store.get(name, MAX_MANIFEST_BYTES) {
            Ok(json) => Manifest::check_format(name, &json)?,
            Err(error) if error.damaged_object().is_some() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

impl Manifest {
    /// Reads and verifies a manifest.
    pub fn read(store: &dyn Store, name: &Name) -> Result<Self, Error> {
        Self::decode(name, &store.get(&name.object(), MAX_MANIFEST_BYTES)?)
    }
}
