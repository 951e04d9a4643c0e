//! Tests of the disk state after a kill and after a power failure.

use tempfile::TempDir;

use super::*;

struct Fixture {
    _temp: TempDir,
    fs: CachedFs,
    dir: PathBuf,
}

fn fixture() -> Fixture {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("disk");
    fs::create_dir(&dir).unwrap();
    let fs = CachedFs::new(&dir).unwrap();
    Fixture {
        _temp: temp,
        fs,
        dir,
    }
}

impl Fixture {
    fn file(&self, name: &str) -> Arc<dyn File> {
        let path = self.dir.join(name);
        self.fs.open(&path, OpenOptions::create()).unwrap()
    }

    /// Creates a durable file filled with `letter`.
    fn durable(&self, name: &str, letter: u8, len: usize) -> Arc<dyn File> {
        let file = self.file(name);
        file.write_all_at(&vec![letter; len], 0).unwrap();
        file.sync_data().unwrap();
        self.fs.sync_dir(&self.dir).unwrap();
        file
    }

    fn content(&self, name: &str) -> Option<Vec<u8>> {
        fs::read(self.dir.join(name)).ok()
    }
}

/// Returns the distinct contents of file `name` over many power failures.
fn outcomes(prepare: impl Fn(&Fixture), name: &str) -> Vec<Option<Vec<u8>>> {
    let mut found: Vec<_> = (0..60)
        .map(|seed| {
            let fixture = fixture();
            prepare(&fixture);
            fixture.fs.cut_power(seed).unwrap();
            fixture.content(name)
        })
        .collect();
    found.sort();
    found.dedup();
    found
}

#[test]
fn unsynced_sectors_survive_independently() {
    let found = outcomes(
        |fixture| {
            let file = fixture.durable("a", b'o', 1024);
            file.write_all_at(&[b'n'; 1024], 0).unwrap();
        },
        "a",
    );
    let sectors = |first, second| Some([[first; 512], [second; 512]].concat());
    let all = [(b'n', b'n'), (b'n', b'o'), (b'o', b'n'), (b'o', b'o')];
    assert_eq!(found, all.map(|(a, b)| sectors(a, b)));
}

#[test]
fn unsynced_writes_survive_a_kill() {
    let fixture = fixture();
    let file = fixture.file("a");
    fixture.fs.kill_after(1);
    file.write_all_at(b"done", 0).unwrap();
    assert!(!fixture.fs.killed());
    assert!(file.write_all_at(b"lost", 0).is_err());
    assert!(fixture.fs.killed());
    assert!(file.sync_data().is_err());
    fixture.fs.restart();
    assert_eq!(fixture.content("a").unwrap(), b"done");
    // Neither the content nor the directory entry was synced.
    let seeds = (0..60).find(|seed| Survival::draw(&mut Rng::new(*seed)) == Survival::None);
    fixture.fs.cut_power(seeds.unwrap()).unwrap();
    assert_eq!(fixture.content("a"), None);
}

#[test]
fn directory_changes_roll_back_in_order() {
    let found = outcomes(
        |fixture| {
            fixture.durable("a", b'a', 1);
            fixture.durable("b", b'b', 1);
            let path = |name| fixture.dir.join(name);
            fixture.fs.rename(&path("a"), &path("b")).unwrap();
            fixture.fs.remove_file(&path("b")).unwrap();
        },
        "b",
    );
    assert_eq!(found, [None, Some(b"a".to_vec()), Some(b"b".to_vec())]);
}

#[test]
fn renamed_directory_keeps_its_files() {
    for seed in 0..60 {
        let fixture = fixture();
        let new = fixture.dir.join("new");
        let old = fixture.dir.join("old");
        fixture.fs.create_dir_all(&new, 0o700).unwrap();
        let file = fixture
            .fs
            .open(&new.join("f"), OpenOptions::create())
            .unwrap();
        file.write_all_at(b"x", 0).unwrap();
        file.sync_data().unwrap();
        fixture.fs.rename(&new, &old).unwrap();
        fixture.fs.sync_dir(&old).unwrap();
        fixture.fs.cut_power(seed).unwrap();
        let places = [new.join("f"), old.join("f")];
        let there = places.iter().filter(|place| place.exists()).count();
        assert_eq!(there, usize::from(new.exists() || old.exists()));
    }
}

#[test]
fn sync_does_not_retry_pages_of_a_failed_sync() {
    let found = outcomes(
        |fixture| {
            let file = fixture.durable("a", b'o', 8192);
            file.write_all_at(b"n", 0).unwrap();
            file.write_all_at(b"n", 4096).unwrap();
            fixture.fs.fail(Fault {
                kind: OpKind::Sync,
                skip: 0,
                errno: libc::EIO,
                forever: false,
            });
            assert!(file.sync_data().is_err());
            // Only the first page is written again.
            file.write_all_at(b"n", 1).unwrap();
            file.sync_data().unwrap();
        },
        "a",
    );
    let starts: Vec<_> = found
        .iter()
        .flatten()
        .map(|content| (content[0], content[4096]))
        .collect();
    assert_eq!(starts, [(b'n', b'n'), (b'n', b'o')]);
}

#[test]
fn rolled_back_truncation_restores_content() {
    let found = outcomes(
        |fixture| {
            let file = fixture.durable("a", b'o', 1000);
            file.set_len(100).unwrap();
            file.allocate(3000).unwrap();
        },
        "a",
    );
    let cut = vec![b'o'; 100];
    let mut reserved = cut.clone();
    reserved.resize(3000, 0);
    assert_eq!(found, [Some(cut), Some(reserved), Some(vec![b'o'; 1000])]);
}

#[test]
fn full_disk_accepts_writes_to_allocated_space() {
    let fixture = fixture();
    let file = fixture.file("a");
    file.allocate(100).unwrap();
    fixture.fs.fill();
    file.write_all_at(&[1; 100], 0).unwrap();
    assert!(file.write_all_at(&[1; 10], 95).is_err());
    assert_eq!(fixture.fs.free_space(&fixture.dir).unwrap(), 0);
    fixture.fs.clear_faults();
    file.write_all_at(&[1; 10], 95).unwrap();
}
