//! Options that etcd 3.2 to 3.6 accept and 3.7 removed.

#![allow(clippy::disallowed_methods)] // The tests write throwaway files.

use std::path::Path;
use std::time::Duration;

use config::{Config, Fate, Feature, Outcome, removed_options};
use serde_json::Value as Json;

use crate::common;

fn parse(args: &[&str], variables: &[(&str, &str)]) -> Outcome {
    common::run_stele(Path::new("etcd"), (args, variables))
}

/// Returns the configuration of a successful start, and its warnings about removed options.
fn start(args: &[&str], variables: &[(&str, &str)]) -> (Config, Vec<Json>) {
    let outcome = parse(args, variables);
    let mut lines = common::observe(&outcome).lines;
    assert!(
        lines
            .iter()
            .all(|line| line["msg"] != "unrecognized environment variable"),
        "{lines:?}"
    );
    lines.retain(|line| line.get("option").is_some());
    match outcome {
        Outcome::Run(start) => (start.config, lines),
        Outcome::Exit(exit) => panic!("{args:?} {variables:?}: {exit:?}"),
    }
}

fn start_from_file(content: &str) -> (Config, Vec<Json>) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), content).unwrap();
    start(&["--config-file", file.path().to_str().unwrap()], &[])
}

/// Returns the first two lines of a usage error.
fn rejection(args: &[&str]) -> [String; 2] {
    let Outcome::Exit(exit) = parse(args, &[]) else {
        panic!("{args:?} is accepted");
    };
    assert_eq!(exit.code, 2);
    let mut lines = exit.stderr.lines().map(str::to_owned);
    [lines.next().unwrap(), lines.next().unwrap()]
}

#[test]
fn every_replacement_exists() {
    for option in removed_options() {
        assert_eq!(config::find(option.name).is_some(), option.value.is_some());
        match option.fate {
            Fate::Renamed(name) | Fate::Sets(name, _) => assert!(config::find(name).is_some()),
            Fate::Gate(gate) => assert!(config::FEATURES.iter().any(|known| known.1 == gate)),
            _ => {}
        }
    }
}

#[test]
fn flag_variable_and_file_key_set_the_replacement_with_one_warning() {
    for ((config, warnings), spelling) in [
        (
            start(&["--experimental-corrupt-check-time", "7s"], &[]),
            "--experimental-corrupt-check-time",
        ),
        (
            start(&[], &[("ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME", "7s\r")]),
            "ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME",
        ),
        (
            start_from_file("experimental-corrupt-check-time: 7000000000"),
            "experimental-corrupt-check-time",
        ),
    ] {
        assert_eq!(config.corrupt_check_time, Duration::from_secs(7));
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert_eq!(warnings[0]["level"], "warn");
        assert_eq!(warnings[0]["option"], spelling);
        assert_eq!(warnings[0]["replacement"], "--corrupt-check-time");
    }
}

#[test]
fn replacement_that_is_set_wins_in_any_order_and_from_any_source() {
    let old = "--experimental-corrupt-check-time=7s";
    let new = "--corrupt-check-time=3s";
    for (config, warnings) in [
        start(&[old, new], &[]),
        start(&[new, old], &[]),
        start(&[old], &[("ETCD_CORRUPT_CHECK_TIME", "3s")]),
        start(&[new], &[("ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME", "7s")]),
    ] {
        assert_eq!(config.corrupt_check_time, Duration::from_secs(3));
        assert_eq!(warnings[0]["reason"], "its replacement is set");
    }
}

#[test]
fn boolean_flags_merge_into_the_feature_gates() {
    let args = [
        "--experimental-enable-lease-checkpoint-persist",
        "--experimental-enable-lease-checkpoint",
        "--experimental-initial-corrupt-check",
        "--experimental-txn-mode-write-with-shared-buffer=false",
        "--feature-gates=InitialCorruptCheck=false,PriorityRequest=true",
    ];
    let gates = start(&args, &[]).0.feature_gates;
    assert!(gates.is_enabled(Feature::LeaseCheckpoint));
    assert!(gates.is_enabled(Feature::LeaseCheckpointPersist));
    assert!(gates.is_enabled(Feature::PriorityRequest));
    assert!(!gates.is_enabled(Feature::InitialCorruptCheck));
    assert!(!gates.is_enabled(Feature::TxnModeWriteWithSharedBuffer));
}

#[test]
fn sample_configuration_of_3_2_starts_and_keeps_its_ca() {
    let (config, warnings) = start_from_file(
        "discovery:\ndiscovery-fallback: 'proxy'\nenable-v2: true\nproxy: 'off'\n\
         proxy-failure-wait: 5000\ndebug: false\nlog-package-levels:\nlog-output: default\n\
         client-transport-security: {ca-file: Cargo.toml, trusted-ca-file: ''}\npeer-transport-security: {ca-file: src/lib.rs}",
    );
    assert_eq!(config.client_tls.trusted_ca_file, "Cargo.toml");
    assert_eq!(config.peer_tls.trusted_ca_file, "src/lib.rs");
    assert_eq!(config.origin("log-level"), config::Origin::Default);
    assert_eq!(warnings.len(), 8, "{warnings:?}");
}

#[test]
fn unsupported_flag_fails_with_etcds_error_and_the_next_step() {
    for (arg, error, advice) in [
        (
            "--enable-v2",
            "flag provided but not defined: -enable-v2",
            "migrate-v2",
        ),
        (
            "--proxy=readonly",
            "flag provided but not defined: -proxy",
            "grpc-proxy",
        ),
        (
            "--discovery=http://a/b",
            "flag provided but not defined: -discovery",
            "--initial-cluster",
        ),
        (
            "--v2-deprecation=not-yet",
            "invalid value \"not-yet\" for flag -v2-deprecation",
            "migrate-v2",
        ),
    ] {
        let lines = rejection(&[arg]);
        assert!(
            lines[0].starts_with(error) && lines[1].contains(advice),
            "{lines:?}"
        );
    }
    let off = [
        "--enable-v2=false",
        "--proxy",
        "off",
        "--discovery=",
        "--experimental-enable-v2v3=",
    ];
    assert_eq!(start(&off, &[]).1.len(), 4);
}

#[test]
fn v2_discovery_is_ignored_and_not_logged_once_the_member_has_a_wal() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = format!("--data-dir={}", dir.path().display());
    let args = ["--discovery", "https://example.com/swordfish", &data_dir];
    std::fs::create_dir_all(dir.path().join("member/wal")).unwrap();
    rejection(&args);
    std::fs::write(dir.path().join("member/wal/0-0.wal"), "").unwrap();
    assert_eq!(start(&args, &[]).1.len(), 1);
    let log = format!("{:?}", common::observe(&parse(&args, &[])).lines);
    assert!(!log.contains("swordfish"), "{log}");
}

#[test]
fn a_new_member_refuses_every_form_of_an_option_that_selects_its_cluster() {
    for (key, variable, value, advice) in [
        (
            "discovery",
            "ETCD_DISCOVERY",
            "http://a/swordfish",
            "--initial-cluster",
        ),
        ("proxy", "ETCD_PROXY", "on", "grpc-proxy"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path().to_str().unwrap();
        let file = format!("{data_dir}/etcd.yaml");
        std::fs::write(&file, format!("data-dir: {data_dir}\n{key}: '{value}'")).unwrap();
        let outcomes = || {
            let by_variable = parse(&["--data-dir", data_dir], &[(variable, value)]);
            [
                (by_variable, variable),
                (parse(&["--config-file", &file], &[]), key),
            ]
        };
        for (outcome, spelling) in outcomes() {
            let Outcome::Exit(exit) = outcome else {
                panic!("{spelling} is accepted");
            };
            assert_eq!(exit.code, 2);
            let error = exit.stderr.lines().next().unwrap();
            assert!(
                error.starts_with(&format!("Remove {spelling}: ")),
                "{error}"
            );
            assert!(
                error.contains(advice) && !error.contains("swordfish"),
                "{error}"
            );
        }
        std::fs::create_dir_all(dir.path().join("member/wal")).unwrap();
        std::fs::write(dir.path().join("member/wal/0-0.wal"), "").unwrap();
        for (outcome, spelling) in outcomes() {
            assert!(matches!(outcome, Outcome::Run(_)), "{spelling}");
        }
    }
}

#[test]
fn no_other_removed_variable_or_file_key_prevents_a_start() {
    for option in removed_options() {
        if matches!(option.fate, Fate::V2Discovery | Fate::V2Proxy) {
            continue;
        }
        let variable = format!("ETCD_{}", option.name.to_uppercase().replace('-', "_"));
        let any = ["true", "on", "0", "0s", "-1", "x y"];
        let values = option.value.as_ref().map_or(&any[..], std::slice::from_ref);
        for value in values {
            assert_eq!(
                start(&[], &[(&variable, value)]).1.len(),
                1,
                "{variable}={value}"
            );
            start_from_file(&format!("{}: {value}", option.name));
        }
    }
}

#[test]
fn a_missing_log_directory_is_ignored_but_not_a_missing_ca() {
    let variables = ["ETCD_CA_FILE", "ETCD_PEER_CA_FILE", "ETCD_LOG_OUTPUT"];
    let (config, warnings) = start(&[], &variables.map(|name| (name, "missing/file")));
    assert_eq!(config.client_tls.trusted_ca_file, "missing/file");
    assert_eq!(config.peer_tls.trusted_ca_file, "missing/file");
    assert_eq!(warnings[2]["reason"], "it names a path that does not exist");
}

#[test]
fn invalid_value_of_a_removed_flag_is_a_usage_error() {
    let lines = rejection(&["--experimental-corrupt-check-time=soon"]);
    assert!(lines[0].starts_with("invalid value \"soon\" for flag -experimental-corrupt"));
}

#[test]
fn discovery_user_with_a_colon_is_redacted_at_startup() {
    let (config, _) = start(
        &["--discovery-user=a:swordfish", "--discovery-password=b"],
        &[],
    );
    let record =
        common::as_json(&config.startup_record(&common::VERSION, false, "", 1)).to_string();
    assert!(
        record.contains("a:[redacted]") && !record.contains("swordfish"),
        "{record}"
    );
}

#[test]
fn a_file_may_give_the_retention_as_an_integer_like_3_2() {
    let (config, _) = start_from_file("auto-compaction-retention: 2");
    let hours = config::AutoCompaction::Periodic(Duration::from_hours(2));
    assert_eq!(config.auto_compaction(), Ok(Some(hours)));
}
