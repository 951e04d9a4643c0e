use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use disk::{DirEntry, File, FileId, OpenOptions, RealFs};

use super::*;
use crate::{Replacement, Undo};

const FILES: [&str; 5] = [
    "forks",
    "snap/db",
    "snap/1-1.snap",
    "wal/0-0.wal",
    "wal/1-9.wal",
];

/// A file system on which each directory in `home` is a volume, and only some renames succeed.
#[derive(Debug)]
struct Volumes {
    home: PathBuf,
    renames_left: AtomicUsize,
}

impl Fs for Volumes {
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let depth = self.home.components().count();
        let volume = |path| resolve(path).iter().nth(depth).map(ToOwned::to_owned);
        assert_eq!(volume(from), volume(to));
        if self.renames_left.load(Ordering::Relaxed) == 0 {
            return Err(io::Error::other("failed"));
        }
        self.renames_left.fetch_sub(1, Ordering::Relaxed);
        RealFs.rename(from, to)
    }

    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn File>> {
        RealFs.open(path, options)
    }

    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()> {
        RealFs.create_dir_all(path, mode)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        RealFs.read_dir(path)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealFs.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        RealFs.remove_dir_all(path)
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn exists(&self, path: &Path) -> bool {
        RealFs.exists(path)
    }

    fn id(&self, path: &Path) -> io::Result<FileId> {
        RealFs.id(path)
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        RealFs.free_space(path)
    }
}

#[allow(clippy::disallowed_methods)] // the files need not be durable
fn fill(member: &Path, content: &str) {
    for path in FILES.map(|name| member.join(name)) {
        std::fs::create_dir_all(disk::parent(&path)).unwrap();
        std::fs::write(path, content).unwrap();
    }
}

fn assert_holds(member: &Path, content: &str) {
    let found = FILES.map(|name| std::fs::read_to_string(member.join(name)).unwrap());
    assert_eq!(found, [content; FILES.len()]);
}

/// What is out of reach after an interruption.
#[derive(Clone, Copy)]
enum Missing {
    Nothing,
    Staged,
    Kept,
}

/// Settles while `dir` is away. That must fail, or leave a complete member.
fn settle_without(fs: &dyn Fs, live: &DataDir, dir: &Path) {
    let away = live.root.join("away");
    if live.require_settled(fs).is_ok() {
        return;
    }
    RealFs.rename(dir, &away).unwrap();
    let settled = Replacement::settle(fs, live);
    match &settled {
        Ok(Some(_)) => assert_holds(&live.member, "new"),
        Ok(None) => assert_holds(&live.member, "old"),
        Err(_) => assert!(live.kind(fs).is_err()),
    }
    if !matches!(settled, Ok(None)) {
        RealFs.rename(&away, dir).unwrap();
    }
}

/// Replaces a member with these `links`, and stops after that many `renames`.
fn replace(links: &[&str], renames: usize, missing: Missing) {
    let home = tempfile::tempdir().unwrap();
    let fs = &Volumes {
        home: resolve(home.path()),
        renames_left: renames.into(),
    };
    let live = DataDir::new(&fs.home.join("data"), None);
    fill(&live.member, "old");
    for (number, link) in links.iter().map(|it| live.root.join(it)).enumerate() {
        let target = fs.home.join(format!("{number}/target"));
        create(fs, &disk::parent(&target)).unwrap();
        RealFs.rename(&link, &target).unwrap();
        files::link(fs, &target, &link).unwrap();
    }
    let replacement = Replacement::begin(fs, &live, Kept::V2).unwrap();
    fill(&replacement.staged().member, "new");
    let is_done = replacement.finish().is_ok();
    assert_eq!(is_done, renames == 2 * FILES.len());
    assert_eq!(live.kind(fs).is_ok(), is_done || renames == 0);
    assert!(live.has_log(fs));

    fs.renames_left.store(usize::MAX, Ordering::Relaxed);
    let kept = live.root.join("member.v2");
    match missing {
        Missing::Nothing => {}
        Missing::Staged => settle_without(fs, &live, &live.replacement_dir()),
        Missing::Kept => settle_without(fs, &live, &kept),
    }
    Replacement::settle(fs, &live).unwrap();
    live.kind(fs).unwrap();
    // The last two renames are those of the new segments.
    if renames >= 2 * FILES.len() - 1 {
        assert_holds(&live.member, "new");
        let undone = Undo::new(&kept, None, None).unwrap().run(fs).unwrap();
        assert_holds(&live.member, "old");
        assert_holds(&undone[0], "new");
        assert_holds(&kept, "old");
    } else {
        assert_holds(&live.member, "old");
        assert!(is_unused(&kept));
    }
    assert!(links.iter().all(|link| live.root.join(link).is_symlink()));
    assert!(is_unused(&live.replacement_dir()));
}

#[test]
fn files_stay_on_their_volumes_and_an_interruption_never_mixes_them() {
    let all = ["member", "member/snap", "member/wal", "member/snap/db"];
    for links in all.chunks(1).chain([&all[..]]) {
        for renames in 0..=2 * FILES.len() {
            replace(links, renames, Missing::Nothing);
        }
    }
}

#[test]
fn missing_files_never_count_as_moved() {
    for missing in [Missing::Staged, Missing::Kept] {
        for renames in 1..2 * FILES.len() {
            replace(&["member/wal", "member/snap/db"], renames, missing);
        }
    }
}
