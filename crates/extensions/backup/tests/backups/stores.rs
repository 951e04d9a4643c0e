//! The directory store under power failures and a full disk, and URLs.

use std::sync::Arc;
use std::time::Duration;

use backup::read::{Leases, Reader};
use backup::store::{Directory, Location, Store as _};
use backup::write::Settings;
use backup::{History, Identities, Target};
use disk::testing::{OpKind, RecordingFs};
use disk::{Fs, RealFs};

use crate::rig::{Rig, SECOND, restore, settings};

#[test]
fn a_power_failure_at_any_point_keeps_what_was_saved() {
    let root = tempfile::tempdir().unwrap();
    let images = tempfile::tempdir().unwrap();
    std::fs::create_dir(root.path().join("backups")).unwrap();
    let fs = RecordingFs::new(root.path()).unwrap();
    let store = Directory::new(
        Arc::new(fs.clone()),
        &root.path().join("backups"),
        Some(images.path()),
    );
    let second = Duration::from_secs(1);
    let mut rig = Rig::new(
        "a",
        Arc::new(store),
        Settings::new(second, 15 * second, 15 * second),
    );
    let mut saved = Vec::new();
    for _ in 0..6 {
        rig.tick(10 * SECOND);
        rig.put("k", "v", 0);
        rig.save();
        saved.push((fs.op_count(), rig.revision()));
    }
    assert!(
        rig.history().line().spans()[0].first.revision > 2,
        "nothing was pruned"
    );
    for point in saved[0].0..=fs.op_count() {
        let image = images.path().join(point.to_string());
        fs.crash_image(point, point as u64, &image).unwrap();
        let reader = Reader {
            store: Arc::new(Directory::new(
                Arc::new(RealFs),
                &image.join("backups"),
                None,
            )),
            identities: Identities::default(),
        };
        let history = History::list(reader.store.as_ref(), rig.lineage.history).unwrap();
        let (moment, content) = restore(&reader, &history, Target::Latest, Leases::Keep).unwrap();
        let (_, promised) = saved.iter().rfind(|(ops, _)| *ops <= point).unwrap();
        assert!(moment.revision >= *promised, "{point}");
        assert_eq!(&content, rig.last_at(moment.revision));
    }
}

#[test]
fn ancestors_are_synced_only_while_they_may_be_new() {
    let root = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(root.path()).unwrap();
    let store = Directory::new(Arc::new(fs.clone()), root.path(), None);
    let synced_dirs = |name: &str| {
        let before = fs.op_count();
        store.put(name, "x".into()).unwrap();
        let syncs = (before..fs.op_count()).filter(|op| fs.op_kind(*op) == Some(OpKind::SyncDir));
        syncs.count()
    };
    assert_eq!(["a/b/1", "a/c/1", "a/b/2"].map(synced_dirs), [3, 3, 1]);
    // Another writer may have removed the directory, and created it again.
    fs.remove_file(&root.path().join("a/c/1")).unwrap();
    assert_eq!(["a/c/2", "a/c/3"].map(synced_dirs), [3, 1]);
}

#[test]
fn backups_leave_room_on_the_members_own_disk_and_notice_a_vanished_volume() {
    let root = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(root.path()).unwrap();
    let dir = root.path().join("backups");
    fs.create_dir_all(&dir, 0o700).unwrap();
    let store = Directory::new(Arc::new(fs.clone()), &dir, Some(root.path()));
    let mut rig = Rig::new("a", Arc::new(store), settings());
    fs.set_free_space(100 << 20);
    let error = rig.back_up(false).unwrap_err().to_string();
    assert!(error.contains("the member's own file system"), "{error}");
    fs.set_free_space(1 << 30);
    rig.save();
    fs.remove_dir_all(&dir).unwrap();
    rig.put("k", "v", 0);
    assert!(rig.back_up(false).is_err() && !dir.exists());
}

#[test]
fn an_empty_mount_point_is_not_taken_for_an_emptied_store() {
    let home = tempfile::tempdir().unwrap();
    let root = home.path().join("mnt");
    std::fs::create_dir(&root).unwrap();
    let history = backup::Id(7);
    let open = || Directory::new(Arc::new(RealFs), &root, Some(&home.path().join("data")));
    let store = open();
    let piece = format!("{history}/piece");
    store.put(&piece, "x".into()).unwrap();
    store.expect_history(history);
    std::fs::remove_dir_all(root.join(history.to_string())).unwrap();
    store.put(&piece, "x".into()).unwrap();

    std::fs::rename(&root, home.path().join("unmounted")).unwrap();
    std::fs::create_dir(&root).unwrap();
    let restarted = open();
    restarted.expect_history(history);
    for store in [&store, &restarted] {
        let error = store.put(&piece, "x".into()).unwrap_err().to_string();
        assert!(error.contains("mount the backup volume"), "{error}");
    }
    // It stays empty until the operator creates what the error names.
    std::fs::remove_dir(&root).unwrap();
    assert!(restarted.children("").is_err() && !root.exists());
    std::fs::create_dir(&root).unwrap();
    assert!(restarted.put(&piece, "x".into()).is_err());
    std::fs::create_dir(root.join(history.to_string())).unwrap();
    restarted.put(&piece, "x".into()).unwrap();
    store.put(&piece, "x".into()).unwrap();
}

#[test]
fn a_directory_that_reappears_without_its_history_is_rejected() {
    let home = tempfile::tempdir().unwrap();
    let root = home.path().join("mnt");
    std::fs::create_dir(&root).unwrap();
    let history = backup::Id(7);
    let store = Directory::new(Arc::new(RealFs), &root, Some(&home.path().join("data")));
    let piece = format!("{history}/piece");
    let dir = root.join(history.to_string());
    store.put(&piece, "x".into()).unwrap();
    store.expect_history(history);
    let assert_rejected = || {
        let error = store.put(&piece, "x".into()).unwrap_err().to_string();
        let advice = format!("create {} to continue", dir.display());
        assert!(error.contains(&advice), "{error}");
    };
    std::fs::remove_dir_all(&root).unwrap();
    assert_rejected();
    std::fs::create_dir(&root).unwrap();
    assert_rejected();
    std::fs::create_dir(&dir).unwrap();
    store.put(&piece, "x".into()).unwrap();
}

#[test]
fn the_reserve_covers_a_copy_of_the_database_and_the_disk_of_the_wal() {
    let root = tempfile::tempdir().unwrap();
    let fs = RecordingFs::new(root.path()).unwrap();
    let dir = root.path().join("backups");
    fs.create_dir_all(&dir, 0o700).unwrap();
    let has_room = |data_dir: &str, wal_dir, free| {
        fs.set_free_space(free);
        let store = Directory::new(
            Arc::new(fs.clone()),
            &dir,
            Some(&root.path().join(data_dir)),
        );
        store.with_wal_dir(wal_dir).put("a/b", "x".into()).is_ok()
    };
    // A directory that does not exist is on no file system.
    assert!(has_room("elsewhere", None, 100 << 20));
    assert!(!has_room("elsewhere", Some(root.path()), 100 << 20));
    let snap = root.path().join("data/member/snap");
    std::fs::create_dir_all(&snap).unwrap();
    std::fs::File::create(snap.join("db"))
        .unwrap()
        .set_len(1 << 30)
        .unwrap();
    assert!(!has_room("data", None, 1 << 30));
    assert!(has_room("data", None, 2 << 30));
}

#[test]
fn malformed_urls_are_rejected_without_repeating_them() {
    for url in [
        "",
        "/path",
        "file://relative",
        "file:///a?b",
        "ftp://h/a",
        "s3://",
        "s3://b/..",
        "s3://b?key=SECRET",
        "s3://id:SECRET@b",
    ] {
        let error = Location::parse(url).unwrap_err().to_string();
        assert!(
            error.starts_with("invalid backup URL") && !error.contains("SECRET"),
            "{url}: {error}"
        );
    }
    let relative = Location::parse("backups").unwrap_err().to_string();
    assert!(relative.contains("must be an absolute path"), "{relative}");
    assert_eq!(
        Location::parse("file:///a%20b").unwrap(),
        Location::parse_url_or_path("/a b").unwrap()
    );
}
