//! The flags in combination with others, on objects that the tests write themselves.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use serde_json::{Value, json};
use testkit::etcdctl::Etcdctl;
use testkit::{Server, guard, own};

use super::TIMEOUT_FLAG;
use crate::control_plane::eventually;

const KEY: &str = "/registry/things/shop/a";

fn thing(size: u32) -> String {
    let metadata = json!({"name": "a", "namespace": "shop", "managedFields": [{"manager": "m"}]});
    json!({"apiVersion": "v1", "kind": "Thing", "metadata": metadata, "size": size}).to_string()
}

fn yaml(size: u32, revision: u32) -> String {
    format!(
        "apiVersion: v1\nkind: Thing\nmetadata:\n  # managedFields: 1 folded\n  name: a\n  namespace: shop\n  \
         resourceVersion: \"{revision}\"\nsize: {size}\n"
    )
}

/// Runs a command whose arguments have no spaces.
fn run(tool: &Etcdctl, line: &str) -> testkit::Output {
    let timeout = tool.endpoint.as_ref().map(|_| TIMEOUT_FLAG);
    tool.run(line.split(' ').chain(timeout))
}

fn json(tool: &Etcdctl, line: &str) -> Value {
    serde_json::from_str(&run(tool, &format!("{line} -w json")).ok()).unwrap()
}

#[test]
fn get_decodes_objects_and_keeps_other_values() {
    let etcd = Server::fresh(own::etcd());
    let etcdctl = etcd.etcdctl(own::etcdctl());
    let pairs = [
        (KEY, &*thing(1)),
        ("b", "text"),
        ("c\n", "\x1b[2J"),
        ("d", "k8s:enc:kms:v2:vault:x"),
    ];
    for (key, value) in pairs {
        etcdctl.ok(&["put", key, value, TIMEOUT_FLAG]);
    }
    let get = |flags: &str| run(&etcdctl, &format!("get / z {flags}")).ok();
    let object = yaml(1, 2);
    let label = "encrypted with provider kms, key vault";
    assert_eq!(
        get("--decode"),
        format!(
            "---\n# {KEY}\n{object}---\n# b\ntext\n---\n# \"c\\n\"\n\"\\x1b[2J\"\n---\n# d\n# {label}\n"
        )
    );
    let object = object.replace("  # managedFields: 1 folded\n", "");
    assert_eq!(
        get("--decode --print-value-only --hex"),
        format!("{object}---\n\\x74\\x65\\x78\\x74\n---\n\\x1b\\x5b\\x32\\x4a\n---\n# {label}\n")
    );
    assert_eq!(get("--namespace shop --keys-only"), format!("{KEY}\n\n"));

    let mut decoded = json(&etcdctl, "get / z --decode");
    let mut take = |at: usize, name| {
        decoded["kvs"][at]
            .as_object_mut()
            .unwrap()
            .remove(name)
            .unwrap()
    };
    assert_eq!(
        take(0, "object")["metadata"]["managedFields"][0]["manager"],
        "m"
    );
    assert_eq!(take(3, "object_error"), label);
    assert_eq!(decoded["kvs"], json(&etcdctl, "get / z")["kvs"]);

    for line in [
        "get a --decode -w fields",
        "get a --emit-manifests --keys-only",
        "get a --namespace shop --limit 1",
        "watch a --decode -w protobuf",
    ] {
        assert_eq!(run(&etcdctl, line).code, 128, "{line}");
    }
}

/// Runs `watch` with this input, and returns its first lines.
fn watch(etcdctl: &Etcdctl, line: &str, input: &str, lines: usize) -> String {
    let mut child = etcdctl
        .command(line.split(' '))
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    guard::watch(&child);
    child
        .stdin
        .as_mut()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    let output = BufReader::new(child.stdout.take().unwrap()).lines();
    let text: Vec<_> = output.take(lines).map(Result::unwrap).collect();
    child.kill().unwrap();
    child.wait().unwrap();
    guard::release(child.id());
    text.join("\n") + "\n"
}

#[test]
fn watch_decodes_both_values() {
    let etcd = Server::fresh(own::etcd());
    let etcdctl = etcd.etcdctl(own::etcdctl());
    run(&etcdctl, &format!("put {KEY} {}", thing(1))).ok();
    run(&etcdctl, &format!("del {KEY}")).ok();
    let object = yaml(1, 2);
    let expected = format!(
        "---\n# PUT {KEY}\n{object}---\n# before DELETE {KEY}\n{object}---\n# DELETE {KEY}\n"
    );
    let line = format!("watch {KEY} --rev 2 --prev-kv");
    for (line, input) in [
        (format!("{line} --decode"), String::new()),
        ("watch -i".to_owned(), format!("{line} --decode\n")),
        ("watch -i --decode".to_owned(), format!("{line}\n")),
    ] {
        assert_eq!(
            watch(&etcdctl, &line, &input, expected.lines().count()),
            expected
        );
    }
    let line = format!("watch {KEY} --rev 3 --prev-kv --decode -w json");
    let response: Value = serde_json::from_str(&watch(&etcdctl, &line, "", 1)).unwrap();
    assert_eq!(response["Events"][0]["prev_kv"]["object"]["size"], 1);
}

#[test]
fn history_and_diff_decode_a_backup() {
    let backups = tempfile::tempdir().unwrap();
    let url = format!("file://{}", backups.path().display());
    let etcd = Server::builder(own::etcd())
        .arg(format!("--backup-url={url}"))
        .arg("--backup-encryption-recipient=none")
        .start()
        .unwrap();
    let etcdctl = etcd.etcdctl(own::etcdctl());
    let etcdutl = Etcdctl::offline(own::etcdutl());
    for pair in [
        format!("{KEY} {}", thing(1)),
        format!("{KEY} {}", thing(2)),
        "b text".to_owned(),
    ] {
        run(&etcdctl, &format!("put {pair}")).ok();
        eventually("a backup", || {
            let output = run(&etcdctl, "backup now");
            (output.code == 0).then_some(()).ok_or(output.err())
        });
    }
    let old = yaml(1, 2);
    let new = yaml(2, 3);

    let history = format!("backup history {url} {KEY} --decode");
    let documents = run(&etcdutl, &history).ok();
    let objects: Vec<_> = documents
        .split("---\n")
        .filter_map(|text| text.split_once('\n'))
        .collect();
    assert_eq!([objects[0].1, objects[1].1], [&old, &new]);
    assert!(
        objects[1].0.starts_with("# 3, ") && objects[1].0.ends_with(&format!("PUT, \"{KEY}\""))
    );
    assert_eq!(json(&etcdutl, &history)[1]["object"]["size"], 2);

    let diff = |flags: &str| format!("backup diff {url} --from 2 {flags}");
    assert_eq!(
        run(&etcdutl, &diff("--decode")).ok(),
        format!(
            "---\n# MODIFIED \"{KEY}\", before\n{old}---\n# MODIFIED \"{KEY}\", after\n{new}\
             ---\n# CREATED \"b\", after\ntext\n"
        )
    );
    let changes = &json(&etcdutl, &diff("--decode --namespace shop"))["changes"];
    assert_eq!(
        [
            &changes[0]["from_object"]["size"],
            &changes[0]["to_object"]["size"]
        ],
        [1, 2]
    );
    assert!(changes[1].is_null());
    assert_eq!(
        run(&etcdutl, &diff("--emit-manifests")).ok(),
        format!("# omitted {KEY}: it exists, in another version\n")
    );
    for flags in [
        "--emit-puts --decode",
        "--emit-puts --emit-manifests",
        "--emit-manifests -w json",
    ] {
        assert_eq!(run(&etcdutl, &diff(flags)).code, 128, "{flags}");
    }
}
