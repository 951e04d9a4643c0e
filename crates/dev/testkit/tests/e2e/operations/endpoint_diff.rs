//! `etcdctl endpoint diff`, on Stele and on etcd.

use std::path::Path;

use serde_json::{Value, json};
use testkit::inject::damage;
use testkit::inject::links::Cut;
use testkit::{Cluster, Etcdctl, interop, need, own, wait};

use super::{enable_auth, retry};

const INTACT: &str = "intact-value";
const DAMAGED: &str = "broken-value";

/// Runs a command until its output contains `wanted`, and returns that output and the exit code.
fn until_printed(etcdctl: &Etcdctl, args: &[&str], wanted: &str) -> (String, i32) {
    let mut last = String::new();
    let found = wait::until(wait::TIMEOUT, || {
        let output = etcdctl.run(args.iter().copied());
        last = output.out() + &output.err();
        last.contains(wanted).then(|| (output.out(), output.code))
    });
    found.unwrap_or_else(|| panic!("{args:?} does not print {wanted:?}: {last}"))
}

/// Returns three members, of which the last has another value and a renamed key.
async fn diverged(binary: &Path) -> (Cluster, Etcdctl) {
    let mut cluster = Cluster::start(&[binary; 3], &["--bcrypt-cost=4"]);
    let etcdctl = Etcdctl::new(own::etcdctl(), cluster.servers[0].url());
    // One page ends between these keys.
    for number in 0..20 {
        retry(&etcdctl, &["put", &format!("/app/{number:02}"), "same"]);
    }
    retry(&etcdctl, &["put", "/app/value\n", INTACT]);
    retry(&etcdctl, &["put", "/other/first-name", "same"]);
    cluster.assert_same_keys().await;
    let (out, code) = until_printed(&etcdctl, &["endpoint", "diff"], ": 0 of 22.");
    assert_eq!(code, 0, "{out}");

    let last = &mut cluster.servers[2];
    last.stop();
    assert!(damage::replace(last.data_dir(), INTACT, DAMAGED) > 0);
    assert!(damage::replace(last.data_dir(), "first-name", "other-name") > 0);
    last.restart().unwrap();
    (cluster, etcdctl)
}

fn assert_names_the_differences(etcdctl: &Etcdctl) {
    let (out, code) = until_printed(etcdctl, &["endpoint", "diff"], ": 3 of 23.");
    assert_eq!(code, 1);
    assert!(out.starts_with("\"/app/value\\n\"\n  "), "{out}");
    assert!(out.contains("  m3: missing"), "{out}");
    let verdict = "m1, m2 agree.\nm3 agrees with no other member.\n";
    assert!(out.ends_with(verdict), "{out}");
    assert!(!out.contains(INTACT) && !out.contains(DAMAGED), "{out}");

    let args = ["endpoint", "diff", "--prefix", "/app/", "--values"];
    let (out, _) = until_printed(etcdctl, &args, ": 1 of 21.");
    assert!(out.contains(INTACT) && out.contains(DAMAGED), "{out}");

    let args = ["endpoint", "diff", "-w", "json"];
    let (out, _) = until_printed(etcdctl, &args, r#""unread":[]"#);
    let report: Value = serde_json::from_str(&out).unwrap();
    let differences = report["differences"].as_array().unwrap().iter();
    let keys: Vec<&Value> = differences.map(|it| &it["name"]).collect();
    let expected = ["/app/value\n", "/other/first-name", "/other/other-name"];
    assert_eq!(keys, expected);
    assert_eq!(report["groups"], json!([["m1", "m2"], ["m3"]]));

    // The first put has revision 2.
    let (_, code) = until_printed(etcdctl, &["endpoint", "diff", "--rev=2"], ": 0 of 1.");
    assert_eq!(code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_a_withdrawn_member_only_for_root() {
    let (cluster, etcdctl) = diverged(&own::etcd()).await;
    let withdrawn = Etcdctl::new(own::etcdctl(), cluster.servers[2].url());
    let status = ["endpoint", "status"];
    until_printed(&withdrawn, &status, "member has withdrawn");
    assert_names_the_differences(&etcdctl);

    enable_auth(&etcdctl);
    let root = ["endpoint", "diff", "--user=root:secret"];
    until_printed(&etcdctl, &root, ": 3 of 23.");
    let ann = ["endpoint", "diff", "--user=ann:secret", "--prefix", "/app/"];
    let (out, code) = until_printed(&etcdctl, &ann, "Not compared: m3.");
    assert!(out.contains(": 0 of 21.") && code == 1, "{out}");
    let get = ["get", "/app/00", "--consistency=s", "--user=root:secret"];
    let (out, _) = until_printed(&withdrawn, &get, "has withdrawn");
    assert_eq!(out, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn works_on_etcd_and_without_one_member() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    let (mut cluster, etcdctl) = diverged(&etcd).await;
    assert_names_the_differences(&etcdctl);

    cluster.servers[1].kill();
    let args = ["endpoint", "diff", "--command-timeout=2s"];
    let (out, code) = until_printed(&etcdctl, &args, ": 3 of 23.");
    assert!(out.contains("Not compared: m2.") && code == 1, "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_large_values_that_follow_small_ones() {
    let cluster = Cluster::start(&[own::etcd(), own::etcd()], &[]);
    let etcdctl = Etcdctl::new(own::etcdctl(), cluster.servers[0].url());
    for number in 0..16 {
        retry(&etcdctl, &["put", &format!("a{number}"), "small"]);
    }
    // Together they exceed the limit of a page.
    let large = vec![b'x'; 1_400_000];
    for number in 0..13 {
        let key = format!("b{number}");
        let put = || (etcdctl.run_with_input(["put", &key], &large).code == 0).then_some(());
        wait::until(wait::TIMEOUT, put).unwrap();
    }
    let (out, code) = until_printed(&etcdctl, &["endpoint", "diff"], ": 0 of 29.");
    assert_eq!(code, 0, "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn compares_the_latest_values_if_the_revisions_are_offset() {
    // A Stele member would shut down at the first entry whose changes differ.
    let etcd = need!(interop::etcd(interop::Version::V37));
    let mut cluster = Cluster::start(&[&etcd; 3], &[]);
    let etcdctl = Etcdctl::new(own::etcdctl(), cluster.servers[0].url());
    retry(&etcdctl, &["put", "first-name", "v"]);
    cluster.assert_same_keys().await;
    let last = &mut cluster.servers[2];
    last.stop();
    assert!(damage::replace(last.data_dir(), "first-name", "other-name") > 0);
    last.restart().unwrap();
    // The deletion raises the revision only where it finds the key.
    retry(&etcdctl, &["del", "first-name"]);
    retry(&etcdctl, &["put", "later", "same"]);
    let wanted = "Keys whose latest values or leases differ: 1 of 2.";
    let (out, code) = until_printed(&etcdctl, &["endpoint", "diff"], wanted);
    assert!(out.starts_with("other-name\n") && code == 1, "{out}");
    let (_, code) = until_printed(&etcdctl, &["endpoint", "diff", "lat"], "needs --prefix");
    assert_eq!(code, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lags_has_no_differences_but_prevents_success() {
    let cluster = Cluster::start_linked(&vec![own::etcd(); 3], &[]).await;
    let etcdctl = Etcdctl::new(own::etcdctl(), cluster.servers[0].url());
    retry(&etcdctl, &["put", "first", "v"]);
    cluster.assert_same_keys().await;
    let id = cluster.member_id(2).await;
    cluster.links().isolate(2, id, Cut::Reset);
    retry(&etcdctl, &["put", "second", "v"]);
    let (out, code) = until_printed(&etcdctl, &["endpoint", "diff"], "because m3 lacks them");
    assert!(out.contains(": 0 of 1.") && code == 1, "{out}");
}
