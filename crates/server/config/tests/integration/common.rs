//! Differential test helpers: run etcd and Stele's parser on starts that exit before serving.

#![allow(dead_code)] // Each test uses only some of the helpers.

use std::path::Path;
use std::process::Command;

use config::{Input, Outcome, Version, parse};
use logging::{Record, Value};
use serde_json::Value as Json;

/// The observable result of a start: the exit code (0 for a valid configuration), the first line
/// that is not a log line, and the log lines up to the end of configuration.
#[derive(Debug, PartialEq)]
pub struct Observed {
    pub code: i32,
    pub plain: String,
    pub lines: Vec<Json>,
}

/// Makes etcd exit after it has accepted all other options.
pub const LATE_FAILURE: &str = "--auto-compaction-retention=abc";

/// A warning that etcd does not log.
pub const UNKNOWN_KEY: &str = "ignored unknown key in the configuration file";
/// The warning about keys after a `---`, which etcd does not log.
const LATER_DOCUMENT: &str = "ignored keys after the first document in the configuration file";

pub const VERSION: Version<'_> = Version {
    release: api::RELEASE,
    commit: "c",
    compiler: "r",
};

pub type Case<'a> = (&'a [&'a str], &'a [(&'a str, &'a str)]);

pub fn run_etcd(etcd: &Path, (args, variables): Case<'_>, dir: &Path) -> Observed {
    let output = Command::new(etcd)
        .args(args)
        .env_clear()
        .envs(variables.iter().copied())
        .current_dir(dir)
        .output()
        .unwrap();
    let mut result = Observed {
        code: output.status.code().unwrap(),
        plain: String::new(),
        lines: vec![],
    };
    for line in String::from_utf8_lossy(&output.stderr).lines() {
        let Ok(Json::Object(mut map)) = serde_json::from_str(line) else {
            if result.plain.is_empty() {
                line.clone_into(&mut result.plain);
            }
            continue;
        };
        if map["msg"] == "discovery failed" {
            result.code = 0;
            break;
        }
        for key in ["ts", "caller", "stacktrace"] {
            map.remove(key);
        }
        result.lines.push(Json::Object(map));
    }
    sort_deprecations(&mut result.lines);
    let end = result
        .lines
        .iter()
        .position(|line| line["msg"] == "Running: ");
    if let Some(end) = end
        && result.code == 0
    {
        result.lines.truncate(end + 1);
    }
    result
}

/// Sorts the deprecation warnings, which etcd logs in Go's random map order.
fn sort_deprecations(lines: &mut [Json]) {
    let is_deprecation = |line: &Json| line["msg"].as_str().is_some_and(|m| m.starts_with("--"));
    for group in lines.chunk_by_mut(|a, b| is_deprecation(a) && is_deprecation(b)) {
        group.sort_by_key(|line| line["msg"].to_string());
    }
}

pub fn as_json(record: &Record) -> Json {
    let mut map = serde_json::Map::new();
    map.insert("level".to_owned(), record.level().name().into());
    map.insert("msg".to_owned(), record.message().into());
    for (name, value) in record.fields() {
        let value = match value {
            Value::Text(text) => text.clone().into(),
            Value::Unsigned(number) => (*number).into(),
            Value::Signed(number) => (*number).into(),
            Value::Bool(flag) => (*flag).into(),
            Value::Json(json) => serde_json::from_str(json).unwrap(),
            Value::Float(number) => (*number).into(),
        };
        map.insert(name.to_owned(), value);
    }
    Json::Object(map)
}

pub fn run_stele(etcd: &Path, (args, variables): Case<'_>) -> Outcome {
    let program = std::iter::once(etcd.to_str().unwrap());
    let args: Vec<String> = program
        .chain(args.iter().copied())
        .map(str::to_owned)
        .collect();
    let own = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
    let variables: Vec<(String, String)> = variables.iter().map(own).collect();
    let read_file = |path: &str| std::fs::read(path);
    parse(&Input {
        args: &args,
        variables: &variables,
        read_file: &read_file,
        version: VERSION,
    })
}

pub fn observe(outcome: &Outcome) -> Observed {
    let is_shared = |record: &&Record| ![UNKNOWN_KEY, LATER_DOCUMENT].contains(&record.message());
    match outcome {
        Outcome::Run(start) => Observed {
            code: 0,
            plain: String::new(),
            lines: start
                .early
                .iter()
                .chain(&start.late)
                .filter(is_shared)
                .map(as_json)
                .collect(),
        },
        Outcome::Exit(exit) => Observed {
            code: exit.code,
            plain: exit.stderr.lines().next().unwrap_or_default().to_owned(),
            lines: exit.records.iter().filter(is_shared).map(as_json).collect(),
        },
    }
}

/// etcd logs values that may be secrets. Where Stele redacts one, only the text before it is compared.
fn redact_like(want: &mut Json, got: &Json) {
    match (want, got) {
        (Json::String(want), Json::String(got)) => {
            let name = got.strip_suffix(logging::REDACTED);
            if name.is_some_and(|name| want.starts_with(name)) {
                want.clone_from(got);
            }
        }
        (Json::Array(want), Json::Array(got)) => {
            for (want, got) in want.iter_mut().zip(got) {
                redact_like(want, got);
            }
        }
        (Json::Object(want), Json::Object(_)) => {
            for (key, want) in want {
                redact_like(want, &got[key]);
            }
        }
        _ => {}
    }
}

/// Stele and etcd word the cause of a JSON syntax error differently.
fn drop_json_syntax_cause(line: &mut Json) {
    const PREFIX: &str = "improperly formatted log rotation config: ";
    if let Some(Json::String(error)) = line.get_mut("error")
        && let Some(at) = error.find(PREFIX)
    {
        error.truncate(at + PREFIX.len());
    }
}

/// Describes how etcd and Stele differ on one case, if they do.
pub fn difference(etcd: &Path, case: Case<'_>, dir: &Path) -> Option<String> {
    let mut want = run_etcd(etcd, case, dir);
    let mut got = observe(&run_stele(etcd, case));
    for line in want.lines.iter_mut().chain(&mut got.lines) {
        drop_json_syntax_cause(line);
    }
    for (want, got) in want.lines.iter_mut().zip(&got.lines) {
        redact_like(want, got);
    }
    (want != got).then(|| format!("{case:?}\n  etcd {want:?}\n  ours {got:?}"))
}

/// Runs every case on etcd and Stele and reports all differences at once.
pub fn compare(etcd: &Path, cases: &[Case<'_>]) {
    let dir = tempfile::tempdir().unwrap();
    let differences: Vec<String> = cases
        .iter()
        .filter_map(|case| difference(etcd, *case, dir.path()))
        .collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
