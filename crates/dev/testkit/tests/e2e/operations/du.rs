//! `etcdctl du`.

use serde_json::Value;
use testkit::{Etcdctl, Server, Version, interop, need, own};

use super::{enable_auth, json};

/// Returns the name, the keys and the old versions of each child.
fn children(usage: &Value) -> Vec<(&str, u64, u64)> {
    let number = |child: &Value, name: &str| child[name].as_u64().unwrap();
    let children = usage["children"].as_array().unwrap().iter();
    children
        .map(|c| {
            (
                c["name"].as_str().unwrap(),
                number(c, "keys"),
                number(c, "history_revisions"),
            )
        })
        .collect()
}

#[test]
fn counts_live_keys_and_history_per_child_for_root_only() {
    let mut server = Server::builder(own::etcd())
        .arg("--bcrypt-cost=4")
        .start()
        .unwrap();
    let etcdctl = server.etcdctl(own::etcdctl());
    let large = "x".repeat(10_000);
    for (key, value) in [
        ("/app/a/1", &large[..]),
        ("/app/a/1", "small"),
        ("/app/a/2", "small"),
        ("/app/b/1", &large),
        ("/app/gone", "small"),
        ("bell\x07", "small"),
    ] {
        etcdctl.ok(&["put", key, value]);
    }
    etcdctl.ok(&["del", "/app/gone"]);
    assert_eq!(
        children(&json(&etcdctl, &["du"])),
        [("/app/", 3, 3), ("bell\x07", 1, 0)]
    );
    assert!(etcdctl.ok(&["du"]).contains(r#""bell\a""#));
    let usage = json(&etcdctl, &["du", "/app"]);
    assert_eq!(
        children(&usage),
        [("/app/a/", 2, 1), ("/app/b/", 1, 0), ("/app/gone", 0, 2)]
    );
    for bytes in [
        &usage["children"][0]["history_bytes"],
        &usage["children"][1]["bytes"],
    ] {
        assert!(
            (10_008..10_030).contains(&bytes.as_u64().unwrap()),
            "{usage}"
        );
    }
    let largest = json(&etcdctl, &["du", "/app/", "--sort-by=bytes", "--limit=1"]);
    assert_eq!(children(&largest), [("/app/b/", 1, 0)]);
    assert_eq!(
        (&largest["more"], &largest["total"]["keys"]),
        (&true.into(), &3.into())
    );

    server.stop();
    server.restart().unwrap();
    assert_eq!(json(&etcdctl, &["du", "/app"]), usage);
    etcdctl.ok(&["put", "bell\x07", "again"]);
    etcdctl.ok(&["compact", "--physical", "9"]);
    assert_eq!(
        children(&json(&etcdctl, &["du", "/app/"])),
        [("/app/a/", 2, 0), ("/app/b/", 1, 0)]
    );

    enable_auth(&etcdctl);
    assert!(
        etcdctl
            .ok(&["--user=root:secret", "du", "-w", "table"])
            .contains("/app/")
    );
    let denied = etcdctl.run(["--user=ann:secret", "du", "/app/"]);
    assert!(
        denied.code != 0 && denied.err().contains("permission denied"),
        "{denied:?}"
    );
    assert_ne!(etcdctl.run(["du"]).code, 0);
}

#[test]
fn depth_shows_several_levels_in_every_format() {
    let server = Server::fresh(own::etcd());
    let etcdctl = server.etcdctl(own::etcdctl());
    for key in ["/a/b/c/1", "/a/d/1", "/a/d/2", "/a/d/3", "/e"] {
        etcdctl.ok(&["put", key, "value"]);
    }
    let names = |args: &[&str]| {
        let output = etcdctl.ok(&[&["du"], args].concat());
        let words = output.split_whitespace();
        let names: Vec<_> = words.filter(|word| word.starts_with('/')).collect();
        names.join(" ")
    };
    assert_eq!(names(&[]), "/a/ /e");
    for format in ["simple", "table"] {
        assert_eq!(names(&["--depth=2", "-w", format]), "/a/ /a/b/ /a/d/ /e");
    }
    assert_eq!(
        names(&["/a", "--depth=100"]),
        "/a/b/ /a/b/c/ /a/b/c/1 /a/d/ /a/d/1 /a/d/2 /a/d/3"
    );
    let largest = ["--depth=3", "--sort-by=keys", "--limit=1"];
    assert_eq!(names(&largest), "/a/ /a/d/ /a/d/1");
    let cut = etcdctl.run(["du", "--depth=3", "--limit=2"]);
    assert!(cut.err().contains("Only 2 children"), "{cut:?}");

    let usage = json(&etcdctl, &["du", "--depth=2"]);
    assert_eq!(children(&usage), [("/a/", 4, 0), ("/e", 1, 0)]);
    let below = &usage["children"][0];
    assert_eq!(children(below), [("/a/b/", 1, 0), ("/a/d/", 3, 0)]);
    assert!(below["children"][0].get("children").is_none(), "{usage}");
    assert_eq!(usage["total"]["keys"], 5);
    for depth in ["--depth=0", "--depth=101"] {
        assert_eq!(etcdctl.run(["du", depth]).code, 128, "{depth}");
    }
}

#[test]
fn etcd_members_are_skipped_or_named() {
    let real = Server::fresh(need!(interop::etcd(Version::V37)));
    let stele = Server::fresh(own::etcd());
    for command in [&["du"][..], &["endpoint", "top"]] {
        let output = real.etcdctl(own::etcdctl()).run(command.iter().copied());
        assert!(
            output.code == 1 && output.err().contains("needs a Stele member"),
            "{output:?}"
        );
        let both = Etcdctl::new(
            own::etcdctl(),
            format!("{},{}", real.endpoint(), stele.endpoint()),
        );
        assert!(!both.ok(command).is_empty());
    }
}

#[test]
fn a_table_can_be_wider_than_any_format_width() {
    let server = Server::fresh(own::etcd());
    let etcdctl = server.etcdctl(own::etcdctl());
    let key = "k".repeat(70_000);
    etcdctl.ok(&["put", &key, "value"]);
    let table = etcdctl.ok(&["du", "-w", "table"]);
    assert!(table.contains(&key));
    assert!(table.lines().all(|line| line.chars().count() > key.len()));
}
