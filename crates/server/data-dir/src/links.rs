//! Symbolic links in a data directory. Tools follow them, so they must tell the operator: in a copy
//! made with `cp -a`, the links still lead to the original's files.

use std::fmt;
use std::path::PathBuf;

use disk::{Fs, Volume};

use crate::paths::{follow_links, resolve};
use crate::{DataDir, Error};

/// A link in the place of a member's directory or database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    /// The link itself.
    pub path: PathBuf,
    /// The absolute path that it leads to, which need not exist.
    pub target: PathBuf,
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} is a link to {}",
            self.path.display(),
            self.target.display()
        )
    }
}

impl DataDir {
    pub(crate) fn links(&self) -> Vec<Link> {
        let db = self.db();
        let paths = [&self.root, &self.member, &self.snap, &db, &self.wal];
        let link = |path: &PathBuf| Link {
            path: path.clone(),
            target: resolve(&follow_links(path)),
        };
        paths
            .into_iter()
            .filter(|it| it.is_symlink())
            .map(link)
            .collect()
    }

    /// Returns the links whose targets a copy of the data directory would share with it.
    pub fn outside_links(&self) -> Vec<Link> {
        let root = resolve(&self.root);
        let mut links = self.links();
        links.retain(|link| link.path == self.root || !link.target.starts_with(&root));
        links
    }

    /// Returns a volume that is not mounted, if the WAL or the database is missing beneath it. A
    /// member that started there would look as if it had lost its data.
    pub fn unmounted_volume(&self, fs: &dyn Fs) -> Option<Volume> {
        if !self.has_log(fs) {
            let mut volumes = disk::unmounted_volumes(&self.wal);
            volumes.extend(disk::unmounted_volumes(&self.db()));
            return volumes.pop();
        }
        if self.has_database(fs) {
            return None;
        }
        // A WAL beneath the same mount point shows that the data is there. etcd 2.x had no database.
        let beneath_log = disk::unmounted_volumes(&self.wal);
        let mut volumes = disk::unmounted_volumes(&self.db()).into_iter();
        volumes.find(|volume| !beneath_log.contains(volume))
    }

    /// Fails if a link leads nowhere, as when its volume is not mounted. A linked database needs only
    /// its directory.
    pub fn require_volumes(&self) -> Result<(), Error> {
        let db = self.linked_db();
        let is_broken = |link: &Link| !link.target.exists() && db.as_ref() != Some(&link.target);
        let broken = self.links().into_iter().find(is_broken);
        broken.map_or(Ok(()), |link| Err(Error::BrokenLink(link)))
    }
}
