//! Compares the flags, variables, configuration keys, calls, JSON routes, metrics and chart values
//! with `released.txt`. Users rely on each line there, so one may go only if the changelog names it.
//!
//! The plain HTTP routes have no table, and the end-to-end test `release::routes` requests them.

use std::collections::BTreeSet;

use config::FileKey;
use serde_json::Value;

const LIST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released.txt");
const CHANGELOG: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../CHANGELOG.md");
const CHART_SCHEMA: &str = include_str!("../../../../../packaging/helm/stele/values.schema.json");

fn server_options() -> Vec<String> {
    let mut lines = Vec::new();
    for flag in config::flags() {
        if flag.section != config::Section::FileOnly {
            lines.push(format!("flag etcd --{}", flag.name));
            lines.push(format!("variable {}", flag.variable()));
        }
        let key = match flag.file {
            FileKey::Same => flag.name.to_owned(),
            FileKey::Client(key) => format!("client-transport-security.{key}"),
            FileKey::Peer(key) => format!("peer-transport-security.{key}"),
            FileKey::Path(path) => path.join("."),
            FileKey::None => continue,
        };
        lines.push(format!("configuration {key}"));
    }
    let removed = config::removed_options()
        .iter()
        .map(|option| format!("flag etcd --{}", option.name));
    let gates = config::FEATURES.iter().map(|(_, name, ..)| *name);
    let gates = gates.chain(config::IGNORED_GATES);
    lines.extend(removed.chain(gates.map(|name| format!("feature-gate {name}"))));
    lines
}

fn commands(program: &cli::Program) -> Vec<String> {
    let mut lines = Vec::new();
    for (command, flags) in manual::flags_by_command(program) {
        for flag in flags {
            lines.push(format!("flag {command} --{}", flag.name));
            lines.extend(flag.short.map(|it| format!("flag {command} -{it}")));
        }
        lines.push(format!("command {command}"));
    }
    lines
}

fn calls() -> impl Iterator<Item = String> {
    let methods = member_api::method::Method::ALL.iter();
    let routes = json_gateway::ROUTES.iter();
    methods
        .map(|method| format!("call {}", method.full_name()))
        .chain(routes.map(|route| format!("route /v3/{}", route.path)))
}

fn metric_families() -> impl Iterator<Item = String> {
    metrics::Metrics::describe_all().into_iter().flat_map(|it| {
        let labels = it.labels.iter();
        let labels = labels.map(|label| format!("label {} {label}", it.name));
        let family = format!("metric {} {}", it.name, it.kind);
        labels.chain([family]).collect::<Vec<_>>()
    })
}

/// Returns the paths of the values that `node` of the chart's schema permits below `path`.
fn chart_values(schema: &Value, node: &Value, path: &str) -> Vec<String> {
    if let Some(target) = node["$ref"].as_str() {
        return chart_values(schema, schema.pointer(&target[1..]).unwrap(), path);
    }
    let properties = node["properties"].as_object().into_iter().flatten();
    let mut children: Vec<_> = properties
        .map(|(name, child)| (format!("{path}.{name}"), child))
        .collect();
    children.extend(node.get("items").map(|items| (format!("{path}[]"), items)));
    let lines = children.into_iter().flat_map(|(path, child)| {
        let below = chart_values(schema, child, &path);
        below.into_iter().chain([format!("chart {path}")])
    });
    lines.collect()
}

fn current() -> BTreeSet<String> {
    let schema = serde_json::from_str(CHART_SCHEMA).unwrap();
    let programs = [etcdctl::program(), etcdutl::program(), proxy::program()];
    server_options()
        .into_iter()
        .chain(programs.iter().flat_map(commands))
        .chain(calls())
        .chain(metric_families())
        .chain(chart_values(&schema, &schema, ""))
        .collect()
}

/// Returns the words of the code spans in the newest section of a changelog, without their values.
fn newest_names(changelog: &str) -> BTreeSet<&str> {
    let newest = changelog.split("\n## ").nth(1).unwrap_or_default();
    let spans = newest.split('`').skip(1).step_by(2);
    spans.flat_map(|span| span.split([' ', '='])).collect()
}

/// Returns whether `names` has what a line of the list stands for. A server flag also stands for its
/// variable and its configuration key.
fn is_named(line: &str, names: &BTreeSet<&str>) -> bool {
    let words: Vec<&str> = line.split(' ').collect();
    let has_flag = |name: &str| names.contains(format!("--{name}").as_str());
    match words[..] {
        ["variable", name] => {
            let flag = name.trim_start_matches("ETCD_").replace('_', "-");
            names.contains(name) || has_flag(&flag.to_lowercase())
        }
        ["configuration", key] => names.contains(key) || has_flag(key),
        ["chart", path] => names.contains(&path[1..]),
        ["call", path] => path.split('/').any(|part| names.contains(part)),
        ["metric" | "label", family, _] => names.contains(family),
        [.., name] => names.contains(name),
        [] => false,
    }
}

#[test]
fn a_break_counts_as_named_only_in_the_newest_section_of_the_changelog() {
    let changelog = "# Changelog\n\n## Unreleased\n\n`--old-flag=1`, `etcdctl du` and `a.b` are gone; \
        so is --unmarked.\n\n## 0.1.0\n\nAdds `--earlier`.";
    let names = newest_names(changelog);
    for (line, expected) in [
        ("flag etcd --old-flag", true),
        ("variable ETCD_OLD_FLAG", true),
        ("configuration old-flag", true),
        ("command etcdctl du", true),
        ("chart .a.b", true),
        ("flag etcd --old", false),
        ("flag etcd --unmarked", false),
        ("flag etcd --earlier", false),
        ("command etcdctl get", false),
    ] {
        assert_eq!(is_named(line, &names), expected, "{line}");
    }
}

#[test]
fn released_interfaces_are_kept_and_new_ones_are_recorded() {
    let text = std::fs::read_to_string(LIST).unwrap();
    let recorded = text.lines().map(str::to_owned).collect();
    let current = current();
    let changelog = std::fs::read_to_string(CHANGELOG).unwrap();
    let names = newest_names(&changelog);
    let lost = BTreeSet::difference(&recorded, &current);
    let unnamed: Vec<_> = lost.filter(|line| !is_named(line, &names)).collect();
    assert!(
        unnamed.is_empty(),
        "released, but missing now, and not named in the changelog: {unnamed:#?}"
    );
    if std::env::var_os("STELE_RECORD").is_some() {
        return std::fs::write(LIST, Vec::from_iter(current).join("\n") + "\n").unwrap();
    }
    let new: Vec<_> = current.difference(&recorded).collect();
    assert!(
        new.is_empty(),
        "record these with `STELE_RECORD=1 cargo test --workspace --test integration released::`: {new:#?}"
    );
}
