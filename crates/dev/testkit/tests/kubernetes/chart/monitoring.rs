//! The alert rules and the dashboard.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use testkit::{Etcdctl, Skip, cache, need, own, scrape};

use super::{IMAGE, chart, items, rendering, text};
use crate::control_plane::Tools;

fn read(file: &str) -> String {
    fs::read_to_string(chart().join("monitoring").join(file)).unwrap()
}

fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&read("dashboard.json")).unwrap();
    let panels = items(&dashboard["panels"]).iter();
    let targets = panels.flat_map(|panel| items(&panel["targets"]));
    targets.map(|target| text(&target["expr"]).into()).collect()
}

fn promtool(dir: &Path) -> Result<Etcdctl, Skip> {
    let found = Command::new("promtool").arg("--version").output();
    found.map_err(|error| Skip::new(format!("promtool: {error}")))?;
    let mut promtool = Etcdctl::offline("promtool");
    promtool.dir = Some(dir.to_owned());
    Ok(promtool)
}

#[test]
fn alerts_are_valid_and_fire_when_they_should() {
    let dir = tempfile::tempdir().unwrap();
    let promtool = need!(promtool(dir.path()));
    fs::write(dir.path().join("alerts.yaml"), read("alerts.yaml")).unwrap();
    fs::write(
        dir.path().join("test.yaml"),
        include_str!("alerts.test.yaml"),
    )
    .unwrap();
    promtool.ok(&["check", "rules", "alerts.yaml"]);
    promtool.ok(&["test", "rules", "test.yaml"]);
}

#[test]
fn alerts_of_a_release_have_its_namespace_and_cover_its_pods_and_volumes() {
    let tools = need!(Tools::install());
    let dir = tempfile::tempdir().unwrap();
    let promtool = need!(promtool(dir.path()));
    let args = [
        IMAGE,
        "--namespace=shop",
        "--show-only=templates/monitoring.yaml",
    ];
    let values = json!({"monitoring": {"podMonitor": true, "prometheusRule": true}});
    let manifest = rendering::render(&tools, &args, &values);
    let (_, rules) = manifest.rsplit_once("\nspec:\n").unwrap();
    fs::write(dir.path().join("alerts.yaml"), rules).unwrap();
    let cases = include_str!("release-alerts.test.yaml");
    fs::write(dir.path().join("test.yaml"), cases).unwrap();
    promtool.ok(&["test", "rules", "test.yaml"]);
}

#[test]
fn every_alert_links_to_its_own_entry() {
    const PAGE: &str = "docs/recovering/alerts.md";
    let page = fs::read_to_string(cache::workspace().join(PAGE)).unwrap();
    let entries = page.lines().filter_map(|line| line.strip_prefix("### "));
    let rules = read("alerts.yaml") + &read("volume-alerts.yaml");
    let mut alerts = BTreeSet::new();
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        let link = format!("runbook_url: {PAGE}#{}\n", name.to_lowercase());
        assert!(rule.contains(&link), "{name} lacks {link}");
        alerts.insert(name);
    }
    assert_eq!(alerts, entries.collect());
}

#[test]
fn alerts_of_a_release_link_to_its_runbook_url() {
    let tools = need!(Tools::install());
    let url = "https://manual.example.com/alerts.html";
    let monitoring = json!({"podMonitor": true, "prometheusRule": true, "runbookUrl": url});
    let args = [IMAGE, "--show-only=templates/monitoring.yaml"];
    let manifest = rendering::render(&tools, &args, &json!({"monitoring": monitoring}));
    assert!(manifest.contains(&format!("runbook_url: {url}#etcdnoleader\n")));
    let links = manifest.matches(url).count();
    assert_eq!(links, manifest.matches("- alert: ").count());
}

#[test]
fn dashboard_queries_are_valid() {
    let dir = tempfile::tempdir().unwrap();
    let promtool = need!(promtool(dir.path()));
    let rule = |(number, query): (usize, &String)| {
        let query = query.replace("$__rate_interval", "1m");
        json!({"record": format!("query{number}"), "expr": query})
    };
    let rules: Vec<Value> = dashboard_queries().iter().enumerate().map(rule).collect();
    assert!(!rules.is_empty());
    let file = json!({"groups": [{"name": "dashboard", "rules": rules}]});
    fs::write(dir.path().join("rules.yaml"), file.to_string()).unwrap();
    promtool.ok(&["check", "rules", "rules.yaml"]);
}

/// Asserts that the rules and the dashboard use only metrics that are in `exposition`, the
/// `/metrics` of a member with peers and TLS.
pub fn assert_metrics_exist(exposition: &str) {
    let samples = scrape::parse(exposition).into_values();
    let samples = samples.flat_map(|family| family.samples.into_keys());
    let mut exported: BTreeSet<String> = samples.map(|(name, _)| name).collect();
    // These have no sample without an alarm, a peer that has stopped on corruption, or prefix limits.
    for rare in [
        "etcd_debugging_server_alarms",
        "stele_member_given_up_timestamp_seconds",
        "stele_prefix_limit_usage_ratio",
        "stele_prefix_limit_exceeded_total",
    ] {
        let mut grep = Command::new("grep");
        grep.args(["-qF", rare]).arg(own::etcd());
        assert!(grep.status().unwrap().success(), "the server lacks {rare}");
        exported.insert(rare.to_owned());
    }

    for file in ["alerts.yaml", "dashboard.json"] {
        let content = read(file);
        let words = content.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let prefixes = ["etcd_", "stele_", "grpc_server_", "process_"];
        let is_metric = |word: &&str| prefixes.iter().any(|prefix| word.starts_with(prefix));
        let used: Vec<&str> = words.filter(is_metric).collect();
        assert!(!used.is_empty());
        for name in used {
            assert!(exported.contains(name), "{file}: no member exports {name}");
        }
    }
}
