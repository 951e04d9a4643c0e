//! Tests against data directories of old etcd releases: replaying their logs must reproduce the
//! stores in their `.snap` files.

use disk::RealFs;
use testkit::old;
use v2store::Store;
use wal::WalSnapshot;

#[test]
fn log_replay_matches_each_snapshot_file() {
    let mut compared = 0;
    for name in old::names() {
        let unpacked = old::unpack(&name);
        for member in unpacked.members() {
            let member = member.join("member");
            let log =
                wal::read_only(&RealFs, &member.join("wal"), &WalSnapshot::default()).unwrap();
            let mut snapshots: Vec<_> = std::fs::read_dir(member.join("snap"))
                .unwrap()
                .map(|entry| entry.unwrap().path())
                .filter(|path| path.extension().is_some_and(|e| e == "snap"))
                .map(|path| wal::snap::read(&RealFs, &path).unwrap())
                .collect();
            snapshots.sort_by_key(|snapshot| snapshot.metadata.index);
            let mut snapshots = snapshots.into_iter().peekable();
            let mut store = Store::new();
            for entry in &log.entries {
                store.apply(entry).unwrap();
                if let Some(snapshot) = snapshots.next_if(|s| s.metadata.index == entry.index) {
                    let theirs = Store::from_document(&snapshot.data).unwrap();
                    let text = |store: &Store| String::from_utf8(store.to_document()).unwrap();
                    assert_eq!(text(&store), text(&theirs), "{name}, entry {}", entry.index);
                    compared += 1;
                }
            }
            assert_eq!(snapshots.next(), None, "{name}");
        }
    }
    assert!(compared >= 40, "{compared}");
}

#[test]
fn log_replay_yields_all_v2_keys() {
    for name in old::names() {
        let unpacked = old::unpack(&name);
        let log = unpacked.member("m1").join("member/wal");
        let log = wal::read_only(&RealFs, &log, &WalSnapshot::default()).unwrap();
        let mut store = Store::new();
        for entry in &log.entries {
            store.apply(entry).unwrap();
        }
        let keys: Vec<_> = store.keys().map(|key| key.path).collect();
        if name.ends_with("-mixed") || name.ends_with("-v2only") {
            let queue = "/queue/00000000000000000019";
            let mut want = vec!["/dir/sub/x", queue, "/ttl"];
            let numbered: Vec<String> = (1..=12)
                .filter(|n| *n != 3)
                .map(|n| format!("/a{n}"))
                .collect();
            want.extend(numbered.iter().map(String::as_str));
            want.sort_unstable();
            assert_eq!(keys, want, "{name}");
        } else {
            assert_eq!(keys, [""; 0], "{name}");
        }
        assert_eq!(store.has_custom_content(), !keys.is_empty(), "{name}");
    }
}
