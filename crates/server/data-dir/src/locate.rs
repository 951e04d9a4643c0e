//! Finding the data that [`DataDir::set_aside`] has moved, so that a tool can read it.

use std::path::{Path, PathBuf};

use wal::is_set_aside;

use crate::DataDir;
use crate::paths::with_suffix;

impl DataDir {
    /// Returns the former `member` directories in this data directory.
    pub fn list_set_aside(&self) -> Vec<PathBuf> {
        let entries = [&self.root, &self.member].map(std::fs::read_dir);
        let entries = entries.into_iter().flatten().flatten().flatten();
        let mut dirs: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        dirs.retain(|dir| origin(dir).is_some() && dir.join("snap").is_dir());
        dirs.sort_unstable();
        dirs
    }

    /// Returns the paths of the files that an operator means by `dir`, and the paths at which their
    /// member runs. They differ if `dir` is a former `member` directory. `wal_dir` is then either
    /// the member's `--wal-dir` or the place to which that was moved.
    pub fn locate(dir: &Path, wal_dir: Option<&Path>) -> (Self, Self) {
        let named = Self::for_replacement(dir, wal_dir);
        if !named.is_member_dir() {
            return (named.clone(), named);
        }
        let Some((mut root, suffix)) = origin(&named.root) else {
            return (named.clone(), named);
        };
        // A recovery may have renamed a `member` directory that has such data inside it.
        let name = root.file_name().unwrap_or_default().to_string_lossy();
        if name == "member" || name.starts_with("member.") {
            root = disk::parent(&root);
        }
        let moved_wal = origin(&named.wal).map(|(usual, _)| usual);
        let inside = named.wal.strip_prefix(&named.root).ok();
        let inside = inside.map(|rest| root.join("member").join(rest));
        let usual_wal = inside.or(moved_wal.clone()).unwrap_or(named.wal.clone());
        let live = Self::new(&root, wal_dir.map(|_| usual_wal.as_path()));
        let beside = with_suffix(&live.wal, &format!(".{suffix}"));
        let wal = match live.wal.strip_prefix(&live.member) {
            Ok(rest) => named.root.join(rest),
            Err(_) if moved_wal.is_some() => named.wal,
            Err(_) if beside.exists() => beside,
            Err(_) => live.wal.join(suffix),
        };
        let files = Self {
            root: live.root.clone(),
            snap: named.root.join("snap"),
            member: named.root,
            wal,
        };
        (files, live)
    }
}

/// Returns the directory whose content was moved to `dir`, and the `removed-ID` in the name of `dir`.
fn origin(dir: &Path) -> Option<(PathBuf, String)> {
    let name = dir.file_name()?.to_str().filter(|it| is_set_aside(it))?;
    Some(match name.rsplit_once('.') {
        Some((stem, suffix)) => (dir.with_file_name(stem), suffix.to_owned()),
        None => (disk::parent(dir), name.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use disk::RealFs;

    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods)] // the files need not be durable
    fn everything_that_was_set_aside_is_found_under_each_of_its_names() {
        for (wal_dir, is_linked) in [None, Some("log"), Some("data/log"), Some("data/member/log")]
            .into_iter()
            .flat_map(|wal_dir| [(wal_dir, false), (wal_dir, true)])
        {
            let home = tempfile::tempdir().unwrap();
            let wal_dir = wal_dir.map(|dir| home.path().join(dir));
            let live = DataDir::new(&home.path().join("data"), wal_dir.as_deref());
            std::fs::create_dir(&live.root).unwrap();
            let volumes = [(&live.member, "one"), (&live.wal, "two")].into_iter();
            for (link, volume) in volumes.take(1 + usize::from(live.has_separate_wal())) {
                if is_linked {
                    std::fs::create_dir(home.path().join(volume)).unwrap();
                    symlink(home.path().join(volume), link).unwrap();
                }
            }
            // The second time, the names get a number.
            for content in ["first", "second"] {
                for dir in [&live.snap, &live.wal] {
                    std::fs::create_dir_all(dir).unwrap();
                    std::fs::write(dir.join("file"), content).unwrap();
                }
                let dir = live.set_aside(&RealFs, 7).unwrap();
                assert_eq!(live.list_set_aside().last(), Some(&dir));
                let moved_wal = DataDir::locate(&dir, wal_dir.as_deref()).0.wal;
                for flag in [wal_dir.as_deref(), Some(&live.wal), Some(&moved_wal)] {
                    let (files, found) = DataDir::locate(&dir, flag);
                    assert_eq!([&found.root, &found.wal], [&live.root, &live.wal]);
                    for dir in [files.snap, files.wal] {
                        assert_eq!(std::fs::read_to_string(dir.join("file")).unwrap(), content);
                    }
                }
            }
            assert_eq!(live.list_set_aside().len(), 2);
        }
    }

    #[test]
    fn a_data_directory_may_have_such_a_name() {
        let home = tempfile::tempdir().unwrap();
        let dirs = DataDir::new(&home.path().join("m1.removed-today"), None);
        std::fs::create_dir_all(&dirs.snap).unwrap();
        assert_eq!(DataDir::locate(&dirs.root, None).0.member, dirs.member);
    }
}
