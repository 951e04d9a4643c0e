//! Tests of `etcdutl bbolt` on a small file. The expected output is that of bbolt 1.5's `bbolt`
//! tool.

#![allow(clippy::disallowed_methods)] // tests may use the real file system

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use disk::RealFs;

/// Creates a database with two buckets, one of which has a nested bucket.
fn create_database(path: &Path) {
    let options = bbolt::Options {
        page_size: 4096,
        ..bbolt::Options::default()
    };
    let db = bbolt::Db::open(Arc::new(RealFs), path, options).unwrap();
    let mut tx = db.write().unwrap();
    let mut keys = tx.create_bucket(b"key").unwrap();
    for i in 0..400 {
        let key = format!("k{i:04}");
        let value = format!("value {i}");
        keys.put(key.as_bytes(), value.as_bytes()).unwrap();
    }
    let mut meta = tx.create_bucket(b"meta").unwrap();
    meta.put(b"a", &[0, 1]).unwrap();
    let mut inner = meta.create_bucket(b"in").unwrap();
    inner.put(b"x", b"y").unwrap();
    tx.commit().unwrap();
    db.close().unwrap();
}

/// Runs a command. Returns its output on success, or its first error line.
fn run(dir: &Path, line: &str) -> Result<String, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_etcdutl"))
        .arg("bbolt")
        .args(line.split(' '))
        .current_dir(dir)
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() {
        Ok(text(output.stdout))
    } else {
        let error = text(output.stderr);
        let mut lines = error.lines();
        let error = lines.find(|line| !line.starts_with("starting "));
        Err(error.unwrap_or_default().to_owned())
    }
}

/// Returns the ID of the leaf page that holds `key`.
fn page_of(dir: &Path, key: &str) -> u64 {
    let pages = run(dir, "pages a.db").unwrap();
    let leaves = pages.lines().filter(|line| line.contains(" leaf "));
    let mut ids = leaves.map(|line| line.split(' ').next().unwrap().parse().unwrap());
    ids.find(|id| {
        let page = run(dir, &format!("page a.db {id}")).unwrap();
        page.contains(&format!("\n\"{key}\": "))
    })
    .unwrap()
}

#[test]
fn output_matches_bbolt_tool() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    create_database(&dir.join("a.db"));
    let ok = |line: &str| run(dir, line).unwrap();
    assert_eq!(
        ok("inspect a.db"),
        r#"{
    "name": "root",
    "keyN": 0,
    "buckets": [
        {
            "name": "key",
            "keyN": 400
        },
        {
            "name": "meta",
            "keyN": 1,
            "buckets": [
                {
                    "name": "in",
                    "keyN": 1
                }
            ]
        }
    ]
}
"#
    );
    let stats = ok("stats a.db");
    for line in [
        "Aggregate statistics for 2 buckets\n",
        "\tNumber of keys/value pairs: 403\n",
        "\tNumber of levels in B+tree: 2\n",
        "\tTotal number of buckets: 3\n",
        "\tTotal number on inlined buckets: 1 (33%)\n",
        "\tBytes used for inlined buckets: 34 (0%)\n",
    ] {
        assert!(stats.contains(line), "{line}{stats}");
    }
    let page = page_of(dir, "a");
    let item = |words: &str| run(dir, &format!("page-item {words}"));
    assert_eq!(item(&format!("a.db {page} 0")), Ok("a\n0001\n".to_owned()));
    assert_eq!(
        item(&format!("a.db {page} 2")),
        Err("Error: leafPageElement: expected item index less than 2, but got 2".to_owned())
    );
    assert!(ok(&format!("page a.db {page}")).contains("\n\"in\": <pgid=0,seq=0>\n"));
    assert_eq!(ok("get a.db meta in x"), "y\n");
}

#[test]
fn surgery_changes_a_copy() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    create_database(&dir.join("a.db"));
    let before = std::fs::read(dir.join("a.db")).unwrap();
    let page = page_of(dir, "k0100");
    let clear = "surgery clear-page-elements a.db --output b.db";
    let range = format!("{clear} --pageId {page} --from-index 0 --to-index");
    assert!(
        run(dir, &format!("{range} 2"))
            .unwrap()
            .contains("All elements in [0, 2)")
    );
    let keys = run(dir, "keys b.db key").unwrap();
    assert_eq!(keys.lines().count(), 398);
    assert_eq!(
        run(dir, &format!("{range} 2")),
        Err("Error: clear-page-element command failed: b.db exists".to_owned())
    );
    let rebuilt = run(dir, "surgery freelist rebuild a.db --output c.db");
    assert_eq!(rebuilt.unwrap(), "The freelist was successfully rebuilt.\n");
    assert!(run(dir, "pages c.db").unwrap().contains(" freelist "));
    let copied = format!("surgery copy-page a.db --from-page {page} --to-page 3 --output d.db");
    run(dir, &copied).unwrap();
    let update = "surgery meta update a.db --fields root:3 --meta-page 1 --output e.db";
    run(dir, update).unwrap();
    assert!(
        run(dir, "page e.db 1")
            .unwrap()
            .contains("Root:       <pgid=3>")
    );
    for copy in ["b.db", "c.db"] {
        assert_eq!(run(dir, &format!("check {copy}")), Ok("OK\n".to_owned()));
    }
    assert_eq!(std::fs::read(dir.join("a.db")).unwrap(), before);
}

#[test]
fn surgery_reverts_the_last_transaction_and_abandons_the_freelist() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    create_database(&dir.join("a.db"));
    let ok = |line: &str| run(dir, line).unwrap();
    ok("surgery revert-meta-page a.db --output reverted.db");
    assert_eq!(ok("buckets a.db"), "key\nmeta\n");
    assert_eq!(ok("buckets reverted.db"), "");

    ok("surgery freelist rebuild a.db --output with.db");
    let pages = ok("pages with.db");
    let id_of = |kind| {
        pages
            .lines()
            .find(|it| it.contains(kind))?
            .split(' ')
            .next()
    };
    let freelist = ok(&format!("page with.db {}", id_of(" freelist ").unwrap()));
    let free = id_of(" free ").unwrap();
    assert!(freelist.lines().any(|line| line == free), "{freelist}");

    ok("surgery freelist abandon with.db --output without.db");
    assert!(run(dir, "surgery freelist rebuild with.db --output again.db").is_err());
    ok("surgery freelist rebuild without.db --output again.db");
    for copy in ["reverted.db", "without.db", "again.db"] {
        assert_eq!(ok(&format!("check {copy}")), "OK\n");
    }
    assert_eq!(ok("keys again.db key").lines().count(), 400);
}

#[test]
fn bench_writes_profiles() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let bench = "bench --count 100 --batch-size 10 --profile-mode w";
    let files = ["cpuprofile", "memprofile", "blockprofile"];
    let flags: Vec<String> = files
        .iter()
        .map(|name| format!("--{name} {name}"))
        .collect();
    let result = run(dir, &format!("{bench} {}", flags.join(" "))).unwrap();
    assert!(result.starts_with("# Write\t100(ops)\t"), "{result}");
    for file in files {
        let profile = std::fs::read(dir.join(file)).unwrap();
        assert_eq!(profile[..2], [0x1f, 0x8b], "{file} is compressed");
    }
    assert_eq!(
        run(dir, &format!("{bench} --cpuprofile none/cpu")),
        Err("Error: bench: could not create cpu profile \"none/cpu\": open none/cpu: no such file or directory".to_owned())
    );
    assert_eq!(
        run(dir, &format!("{bench} --profile-mode=x")),
        Err("Error: invalid profile mode: x".to_owned())
    );
}
