//! Differential tests of every option against etcd, with valid and invalid values, on the command
//! line, in a variable and in a file. The cases are generated from the option table.

#![allow(clippy::disallowed_methods)] // Tests read and write files directly.

use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use config::{FileKey, Flag, Kind, Outcome, Section};
use serde_json::Value as Json;
use testkit::interop;
use testkit::need;
use testkit::ports::Port;

use crate::common::{
    Case, LATE_FAILURE, Observed, VERSION, as_json, difference, observe, run_etcd, run_stele,
};

/// Options that have their own tests, because they select the configuration source, make etcd exit,
/// or open log outputs.
const EXCLUDED: &[&str] = &[
    "config-file",
    "version",
    "check-config",
    "auto-compaction-retention",
    "log-outputs",
];

fn options() -> impl Iterator<Item = &'static Flag> {
    config::flags().filter(|flag| {
        flag.section != Section::Own && !EXCLUDED.contains(&flag.name) && flag.kind != Kind::Ignored
    })
}

/// Returns valid and invalid values in command-line syntax.
fn values(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Bool => &["true", "F", "maybe", ""],
        Kind::Unsigned | Kind::Unsigned32 => {
            &["7", "0x1f", "-1", "1.5", "18446744073709551616", ""]
        }
        Kind::Signed => &["-3", "0b11", "9223372036854775808", "x"],
        Kind::Duration => &[
            "90s",
            "1h1.5m",
            "-1s",
            "5",
            "0",
            "1d",
            ".5µs",
            "9223372036s",
            "1e3s",
            "",
        ],
        Kind::Urls => &[
            "http://127.0.0.1:1",
            "https://b:1, http://a:2",
            "x",
            "unix://a:1",
            "http://a:1/?b#c",
            "",
        ],
        Kind::Origins => &["*", "http://a:1,http://b", "x"],
        Kind::TextSet | Kind::TextList => &["b,a,b", ""],
        Kind::Choice(_) | Kind::VerboseChoice(_) => &["existing", "exit", "gone", "x"],
        Kind::Gates => &["AllAlpha=true", "X=true"],
        Kind::Text | Kind::Ignored => &["x", "", "a b=c,d"],
    }
}

/// Returns valid and invalid values for a file.
fn file_values(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Bool => &["true", "no", "1", "'true'"],
        Kind::Unsigned | Kind::Unsigned32 | Kind::Signed => {
            &["7", "-1", "1.0", "1.5", "'7'", "[7]"]
        }
        Kind::Duration => &["90000000000", "90s", "-1", "1.5", "~"],
        Kind::Urls => &["'https://127.0.0.1:1, http://127.0.0.1:2'", "x", "[]", "''"],
        Kind::Origins => &["'*'", "http://a:1", "5"],
        Kind::TextSet | Kind::TextList => &["[b, a, b]", "x", "[5]", "{}", "[]"],
        _ => &["x", "''", "5", "true", "[]"],
    }
}

#[test]
fn on_the_command_line() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    let args: Vec<String> = options()
        .filter(|flag| flag.section != Section::FileOnly)
        .flat_map(|flag| {
            values(flag.kind)
                .iter()
                .map(move |value| format!("--{}={value}", flag.name))
        })
        .collect();
    let lists: Vec<[&str; 2]> = args
        .iter()
        .map(|arg| [LATE_FAILURE, arg.as_str()])
        .collect();
    in_parallel(&lists, |list, dir| difference(&etcd, (&list[..], &[]), dir));
}

#[test]
fn as_variables() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    let variables: Vec<(String, &str)> = options()
        .flat_map(|flag| {
            let values = values(flag.kind);
            // The command-line test covers parsing; this one covers precedence and log lines.
            let chosen = [values[0], values[values.len() / 2]];
            chosen.into_iter().map(|value| (flag.variable(), value))
        })
        .collect();
    in_parallel(&variables, |(name, value), dir| {
        difference(&etcd, (&[LATE_FAILURE], &[(name.as_str(), value)]), dir)
    });
}

#[test]
fn in_a_file() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    let texts: Vec<String> = options()
        .filter_map(|flag| Some((flag, keys(flag)?)))
        .flat_map(|(flag, keys)| {
            file_values(flag.kind).iter().map(move |value| {
                let braces = "}".repeat(keys.len() - 1);
                format!("{}: {value}{braces}", keys.join(": {"))
            })
        })
        .collect();
    in_parallel(&texts, |text, dir| file(&etcd, text, dir));
}

/// Returns the key path of an option in a file.
fn keys(flag: &Flag) -> Option<Vec<&'static str>> {
    match flag.file {
        FileKey::Same => Some(vec![flag.name]),
        FileKey::Client(key) => Some(vec!["client-transport-security", key]),
        FileKey::Peer(key) => Some(vec!["peer-transport-security", key]),
        FileKey::Path(path) => Some(path.to_vec()),
        FileKey::None => None,
    }
}

fn file(etcd: &Path, text: &str, dir: &Path) -> Option<String> {
    let path = dir.join("c.yaml");
    std::fs::write(&path, format!("{text}\nauto-compaction-retention: abc\n")).unwrap();
    let argument = format!("--config-file={}", path.display());
    let args = [argument.as_str()];
    let case: Case<'_> = (&args, &[]);
    difference(etcd, case, dir).map(|difference| format!("{text:?} {difference}"))
}

/// Covers the option combinations that validation rules apply to.
#[test]
fn option_combinations() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    let heartbeats = ["1", "100", "200", "10000"];
    let elections = ["5", "500", "1000", "50000", "50001"];
    let names = ["", "default", "m"];
    let urls = [
        "http://localhost:2380",
        "http://127.0.0.1:2380",
        "https://10.0.0.1:1,http://10.0.0.1:2",
    ];
    let clusters = [
        "",
        "default=http://localhost:2380",
        "m=http://127.0.0.1:2380",
    ];
    let methods: [&[&str]; 5] = [
        &[],
        &["--discovery-srv=d"],
        &["--discovery-srv-name=d"],
        &["--discovery-token=t", "--discovery-endpoints=e"],
        &["--discovery-token=t"],
    ];
    let versions = ["", "TLS1.2", "TLS1.3"];
    let mut lists: Vec<Vec<String>> = Vec::new();
    let texts = |args: &[&str]| args.iter().map(ToString::to_string).collect::<Vec<_>>();
    for heartbeat in heartbeats {
        for election in elections {
            let args = [
                format!("--heartbeat-interval={heartbeat}"),
                format!("--election-timeout={election}"),
            ];
            lists.push(args.to_vec());
        }
    }
    for name in names {
        for url in urls {
            lists.push(vec![
                format!("--name={name}"),
                format!("--initial-advertise-peer-urls={url}"),
            ]);
        }
        for cluster in clusters {
            for way in methods {
                let mut args = texts(way);
                args.extend([
                    format!("--name={name}"),
                    format!("--initial-cluster={cluster}"),
                ]);
                lists.push(args);
            }
        }
    }
    for min in versions {
        for max in versions {
            for suites in ["", "X"] {
                lists.push(vec![
                    format!("--tls-min-version={min}"),
                    format!("--tls-max-version={max}"),
                    format!("--cipher-suites={suites}"),
                ]);
            }
        }
    }
    for mode in ["periodic", "revision", "x"] {
        for gates in [
            "LeaseCheckpoint=true",
            "AllAlpha=true,LeaseCheckpoint=false",
            "AllBeta=false,AllAlpha=true",
        ] {
            lists.push(vec![
                format!("--auto-compaction-mode={mode}"),
                format!("--feature-gates={gates}"),
            ]);
        }
    }
    in_parallel(&lists, |list, dir| {
        let mut args = vec![LATE_FAILURE];
        args.extend(list.iter().map(String::as_str));
        difference(&etcd, (&args, &[]), dir)
    });
}

/// Compares every item, and reports all differences at once.
fn in_parallel<T: Sync>(items: &[T], compare: impl Fn(&T, &Path) -> Option<String> + Sync) {
    let next = AtomicUsize::new(0);
    let differences = Mutex::new(Vec::new());
    let work = || {
        let dir = tempfile::tempdir().unwrap();
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            differences
                .lock()
                .unwrap()
                .extend(compare(item, dir.path()));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(work);
        }
    });
    let differences = differences.into_inner().unwrap();
    assert!(!items.is_empty());
    assert!(
        differences.is_empty(),
        "{} of {} differ:\n{}",
        differences.len(),
        items.len(),
        differences.join("\n")
    );
}

/// Returns values of this kind that show up in the startup record.
fn effective_values(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Bool => &["true", "false"],
        Kind::Unsigned | Kind::Unsigned32 => &["7", "0x10"],
        Kind::Signed => &["3", "-1"],
        Kind::Duration => &["90s", "-1s", "0"],
        Kind::Origins => &["http://b:1,http://a:2"],
        Kind::TextSet | Kind::TextList => &["b,a,b", ""],
        Kind::Gates => &["AllAlpha=true", "LeaseCheckpoint=true,AllBeta=false", ""],
        _ => &[],
    }
}

/// Options that require other options, or that change the course of the startup.
const NOT_STANDALONE: &[&str] = &[
    "auto-tls",
    "cipher-suites",
    "client-cert-auth",
    "compact-hash-check-time",
    "discovery-endpoints",
    "election-timeout",
    "enable-distributed-tracing",
    "enable-log-rotation",
    "enable-pprof",
    "heartbeat-interval",
    "memory-mlock",
    "peer-auto-tls",
    "peer-client-cert-auth",
];

/// The startup record shows how etcd interpreted the options.
#[test]
fn startup_record_matches_etcd() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    let mut lists: Vec<Vec<String>> = options()
        .filter(|flag| flag.section != Section::FileOnly && !NOT_STANDALONE.contains(&flag.name))
        .flat_map(|flag| {
            let values = effective_values(flag.kind).iter();
            values.map(|value| vec![format!("--{}={value}", flag.name)])
        })
        .collect();
    for words in [
        "",
        "--auto-compaction-retention=1h30m",
        "--auto-compaction-retention=7",
        "--auto-compaction-retention=0.5h",
        "--auto-compaction-mode=revision --auto-compaction-retention=1000",
        "--auto-compaction-mode=revision --auto-compaction-retention=1h",
        "--quota-backend-bytes=9000000000",
        "--metrics=extensive",
        "--name=",
        "--wal-dir=w",
        "--cors=*",
        "--initial-cluster-state=existing",
        "--initial-cluster-token=t",
        "--heartbeat-interval=30 --election-timeout=400",
    ] {
        lists.push(words.split_whitespace().map(ToOwned::to_owned).collect());
    }
    in_parallel(&lists, |list, dir| record_difference(&etcd, list, dir));
}

fn record_difference(etcd: &Path, more: &[String], dir: &Path) -> Option<String> {
    let ports = [Port::reserve(), Port::reserve()];
    let url = |at: usize| format!("http://127.0.0.1:{}", ports[at].number());
    let mut args = vec![
        "--data-dir=d".to_owned(),
        "--name=m".to_owned(),
        format!("--listen-client-urls={}", url(0)),
        format!("--advertise-client-urls={}", url(0)),
        format!("--listen-peer-urls={}", url(1)),
        format!("--initial-advertise-peer-urls={}", url(1)),
    ];
    args.extend(more.iter().cloned());
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    // A database that cannot be opened makes etcd exit right after the record.
    std::fs::create_dir_all(dir.join("d/member/snap/db")).unwrap();
    let output = Command::new(etcd)
        .args(&args)
        .env_clear()
        .current_dir(dir)
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    let line = text
        .lines()
        .find(|line| line.contains("\"starting an etcd server\""));
    let Some(line) = line else {
        return Some(format!("{more:?}: no record:\n{text}"));
    };
    let mut want: Json = serde_json::from_str(line).unwrap();
    let Outcome::Run(start) = run_stele(etcd, (&args, &[])) else {
        return Some(format!("{more:?}: rejected"));
    };
    let mut got = as_json(&start.config.startup_record(&VERSION, false, "", 1));
    let machine = [
        "ts",
        "caller",
        "git-sha",
        "stele-version",
        "stele-commit",
        "go-version",
        "max-cpu-set",
        "max-cpu-available",
    ];
    for key in machine {
        want.as_object_mut()?.remove(key);
        got.as_object_mut()?.remove(key);
    }
    (want != got).then(|| format!("{more:?}\n  etcd {want}\n  ours {got}"))
}

/// Guards against a comparison that passes trivially.
#[test]
fn comparison_detects_a_difference() {
    let etcd = need!(interop::etcd(interop::Version::V37));
    let dir = tempfile::tempdir().unwrap();
    let want: Observed = run_etcd(&etcd, (&[LATE_FAILURE, "--max-wals=7"], &[]), dir.path());
    let other = observe(&run_stele(&etcd, (&[LATE_FAILURE, "--max-wals=x"], &[])));
    assert_eq!((want.code, other.code), (0, 2));
    assert_ne!(want, other);
}
