//! Lineage of the histories at a backup URL: which one descends from which.

use std::path::PathBuf;

use backup::{History, Id, Manifest, Name, Origin, Target, Time};

use crate::Error;
use crate::backups::{Backups, Source, ends};

/// Where a history comes from, and where it ends.
#[derive(Clone, Copy, Debug)]
pub struct Outline {
    /// Its ID.
    pub id: Id,
    /// The history that its data came from, if that is known.
    pub parent: Option<Id>,
    /// Its first moment, if that is known. Retention may have deleted it.
    pub origin: Option<Origin>,
    /// Its first manifest.
    pub first: Name,
    /// The last manifest of its main line.
    pub last: Name,
    /// What the writer's clock showed at `last`. That is before the time of `last` if the clock was
    /// set back, because the times in a history never decrease.
    pub ended: Time,
}

impl Outline {
    /// Returns whether the history is known to have begun after `time`. Its first manifest proves
    /// nothing, because retention moves that forward.
    pub(crate) fn began_after(&self, time: Time) -> bool {
        self.origin.is_some_and(|origin| origin.time > time)
    }

    /// Returns whether the history had `target` until retention deleted it.
    pub(crate) fn has_pruned(&self, target: Target) -> bool {
        self.origin.is_some_and(|origin| match target {
            Target::Latest => false,
            // The first revision is the parent's.
            Target::Revision(at) => origin.revision < at && at < self.first.revision,
            Target::Time(at) => (origin.time..self.first.time).contains(&at),
        })
    }
}

/// The outlines of all histories, in the order of [`Backups::histories`].
#[derive(Debug, Default)]
pub(crate) struct Lineage(pub Vec<Outline>);

impl Lineage {
    pub fn read(backups: &Backups<'_>) -> Result<Self, Error> {
        let outline = |history: &History| {
            let (first, last) = ends(history);
            let mut parent = None;
            let mut origin = history.origin();
            let mut ended = last.time;
            for name in [last, first] {
                match Manifest::read(backups.reader.store.as_ref(), &name) {
                    Ok(manifest) => {
                        parent = manifest.parent;
                        origin = origin.or(manifest.origin);
                        if name == last {
                            ended = manifest.dating().clock.time;
                        }
                        break;
                    }
                    Err(error) if error.damaged_object().is_some() => {}
                    Err(error) => return Err(Error::from(error)),
                }
            }
            Ok(Outline {
                id: history.id,
                parent,
                origin,
                first,
                last,
                ended,
            })
        };
        let outlines = backups.histories.iter().map(outline);
        outlines.collect::<Result<_, _>>().map(Self)
    }

    pub fn get(&self, id: Id) -> Option<&Outline> {
        self.0.iter().find(|outline| outline.id == id)
    }

    /// Returns whether the data of `history` came from `ancestor`, directly or through others.
    pub fn descends(&self, history: &Outline, ancestor: Id) -> bool {
        let ancestors = std::iter::successors(history.parent, |id| self.get(*id)?.parent);
        // Forged manifests can form a cycle.
        let mut ancestors = ancestors.take(self.0.len());
        history.id != ancestor && ancestors.any(|id| id == ancestor)
    }

    /// Returns whether `time` may have been in backups of which no trace is left: the beginning of
    /// a history, or all of its parent.
    pub fn may_have_lost(&self, time: Time) -> bool {
        self.0.iter().any(|history| {
            let lacks_parent = history.parent.is_some_and(|id| self.get(id).is_none());
            time < history.first.time && (history.origin.is_none() || lacks_parent)
        })
    }

    /// Returns whether `history` may have writes from after the end of `other`.
    pub fn may_follow(&self, history: &Outline, other: Id) -> bool {
        // A restore from a snapshot file records no parent.
        let ends_later = |other: &Outline| history.last.time > other.last.time;
        self.descends(history, other) || self.get(other).is_none_or(ends_later)
    }
}

impl Source {
    /// Returns the same backups without a choice of history.
    pub(crate) fn with_all_histories(&self) -> Self {
        Self {
            history: String::new(),
            ..self.clone()
        }
    }

    /// Returns the URL as a member's `--backup-url` would have it, also for a plain path.
    pub(crate) fn member_url(&self) -> String {
        let path = self.directory().filter(|_| !self.url.starts_with("file:"));
        let absolute = path.and_then(|path| std::path::absolute(path).ok());
        absolute.map_or_else(
            || self.url.clone(),
            |path| format!("file://{}", path.display()),
        )
    }

    /// Returns the directory of the backups, unless they are in a bucket.
    pub(crate) fn directory(&self) -> Option<PathBuf> {
        if !self.url.contains("://") && !self.url.starts_with("file:") {
            return Some(PathBuf::from(&self.url));
        }
        let url = go_compat::Url::parse(&self.url).ok()?;
        (url.scheme == "file").then(|| url.decoded_path().into())
    }
}
