//! Unknown keys in a configuration file, and the spellings of the options that etcd lacks.

use config::{Config, Input, Kind, Outcome, Section};
use serde_json::Value as Json;

use crate::common::{UNKNOWN_KEY, VERSION, as_json};

/// Returns the configuration and its warnings about keys, which are equal in an embedded server.
fn load(text: &str) -> Result<(Config, Vec<Json>), String> {
    let args = ["etcd", "--config-file=c.yaml"].map(str::to_owned);
    let read_file = |_: &str| Ok(text.into());
    let input = |args| Input {
        args,
        variables: &[],
        read_file: &read_file,
        version: VERSION,
    };
    let (_, embedded) = config::parse_embedded(&input(&args[1..]))?;
    let Outcome::Run(start) = config::parse(&input(&args)) else {
        panic!("{text}");
    };
    let [warnings, embedded] = [start.late, embedded].map(|records| {
        let warnings = records.iter().filter(|one| one.message() == UNKNOWN_KEY);
        warnings.map(as_json).collect::<Vec<_>>()
    });
    assert_eq!(warnings, embedded);
    Ok((start.config, warnings))
}

/// Returns the configuration from a file and what stands beside it, or the output of the failure.
fn load_beside(text: &str, args: &[&str], variables: &[(&str, &str)]) -> Result<Config, String> {
    let args = [&["etcd", "--config-file=c.yaml"], args].concat();
    let args: Vec<String> = args.into_iter().map(str::to_owned).collect();
    let own = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
    let variables: Vec<_> = variables.iter().map(own).collect();
    match config::parse(&Input {
        args: &args,
        variables: &variables,
        read_file: &|_| Ok(text.into()),
        version: VERSION,
    }) {
        Outcome::Run(start) => Ok(start.config),
        Outcome::Exit(exit) => Err(format!("{exit:?}")),
    }
}

#[test]
fn own_flags_and_variables_apply_beside_a_file_and_those_of_etcd_do_not() {
    let args = [
        "--initial-auth-file=a",
        "--legacy-gateway-prefixes",
        "--name=flag",
        "--max-wals=1",
    ];
    let variables = [
        ("ETCD_BACKUP_ENCRYPTION_RECIPIENT", "key"),
        ("ETCD_NAME", "variable"),
        ("ETCD_MAX_SNAPSHOTS", "invalid"),
    ];
    let config = load_beside("name: file\nbackup-url: /b", &args, &variables).unwrap();
    assert_eq!(config.initial_auth_file, "a");
    assert!(config.legacy_gateway_prefixes);
    assert_eq!(config.backup.recipients, ["key"]);
    assert_eq!(config.backup.url, "file:///b");
    assert_eq!(config.name, "file");
    assert_eq!(config.origin("max-wals"), config::Origin::Default);
}

#[test]
fn an_own_option_must_agree_with_the_file() {
    let file = "backup-retention: 24h";
    let variable = |value| [("ETCD_BACKUP_RETENTION", value)];
    load_beside(file, &["--backup-retention=1d"], &[]).unwrap();
    load_beside(file, &[], &variable("")).unwrap();
    for (loaded, problem) in [
        (
            load_beside(file, &["--backup-retention=2d"], &[]),
            "--backup-retention conflicts with backup-retention",
        ),
        (
            load_beside(file, &[], &variable("2d")),
            "ETCD_BACKUP_RETENTION conflicts with backup-retention",
        ),
        (load_beside("", &[], &variable("soon")), "invalid value"),
        (
            load_beside("", &["--backup-retention=2d"], &variable("2d")),
            "conflicting environment variable",
        ),
    ] {
        let error = loaded.unwrap_err();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn an_embedded_server_takes_own_variables_beside_a_file() {
    let (config, _) = config::parse_embedded(&Input {
        args: &["--config-file=c.yaml".to_owned()],
        variables: &[("ETCD_INITIAL_AUTH_FILE".to_owned(), "a".to_owned())],
        read_file: &|_| Ok(Vec::new()),
        version: VERSION,
    })
    .unwrap();
    assert_eq!(config.initial_auth_file, "a");
}

#[test]
fn a_key_that_protects_data_needs_a_value() {
    for key in [
        "initial-auth-file",
        "audit-log",
        "backup-url",
        "prefix-limits-file",
    ] {
        let error = load(&format!("{key}:")).unwrap_err();
        assert!(error.starts_with(&format!("{key} has no value")), "{error}");
    }
}

#[test]
fn an_empty_string_turns_off_only_backups_and_the_audit_log() {
    for (key, is_allowed) in [
        ("initial-auth-file", false),
        ("prefix-limits-file", false),
        ("audit-log", true),
        ("backup-url", true),
    ] {
        let (flag, variable) = (format!("--{key}"), config::find(key).unwrap().variable());
        let without_file = |args: &[&str], variables: &[(&str, &str)]| {
            load_beside("", &[&["--config-file="], args].concat(), variables)
        };
        for (loaded, spelling) in [
            (load_beside(&format!("{key}: ''"), &[], &[]), key),
            (load_beside("", &[&flag, ""], &[]), &flag),
            (load_beside("", &[], &[(&variable, "")]), &variable),
            (without_file(&[&flag, ""], &[]), &flag),
            (without_file(&[], &[(&variable, "")]), &variable),
        ] {
            assert_eq!(loaded.is_ok(), is_allowed, "{spelling}");
            if let Err(error) = loaded {
                assert!(
                    error.contains(&format!("{spelling} has no value")),
                    "{error}"
                );
            }
        }
    }
}

#[test]
fn unsupported_options_are_refused_beside_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let load = |more: &str, args: &[&str], variables: &[(&str, &str)]| {
        let text = format!("data-dir: {}\n{more}", dir.path().display());
        load_beside(&text, args, variables)
    };
    let cluster = "initial-cluster: default=http://localhost:2380";
    let flags = ["--discovery=http://a/b", "--proxy=on", "--enable-v2"];
    let variables = [("ETCD_DISCOVERY", "http://a/b"), ("ETCD_PROXY", "on")];
    for flag in flags {
        let error = load(cluster, &[flag], &[]).unwrap_err();
        assert!(error.contains("flag provided but not defined"), "{error}");
    }
    for variable in variables {
        let error = load("", &[], &[variable]).unwrap_err();
        assert!(error.contains(&format!("Remove {}", variable.0)), "{error}");
    }
    load(cluster, &["--debug", "--proxy=off"], &variables).unwrap();

    let wal = dir.path().join("member/wal");
    std::fs::create_dir_all(&wal).unwrap();
    let _segment = tempfile::Builder::new()
        .suffix(".wal")
        .tempfile_in(wal)
        .unwrap();
    load("", &["--discovery=http://a/b"], &variables).unwrap();
    load("", &["--enable-v2"], &[]).unwrap_err();
    load("act-as-release: 3.5", &flags, &variables).unwrap();
}

#[test]
fn all_unknown_keys_are_named_but_only_the_first_are_compared_with_the_options() {
    let lines: Vec<String> = (0..1000).map(|n| format!("backup-url{n}: x")).collect();
    let (_, warnings) = load(&lines.join("\n")).unwrap();
    assert_eq!(warnings.len(), 1000);
    let suggestions = warnings.iter().filter_map(|it| it.get("did-you-mean"));
    assert_eq!(suggestions.count(), 100);
}

#[test]
fn an_unknown_key_is_logged_with_the_nearest_name_and_without_its_value() {
    for (key, nearest) in [
        ("backup_url", "backup-url"),
        ("backupUrl", "backup-url"),
        ("ETCD_BACKUP_URL", "backup-url"),
        ("backup", "backup-url"),
        (
            "backup-encryption-recipients",
            "backup-encryption-recipient",
        ),
        ("backup-recipient", "backup-encryption-recipient"),
        ("client-transport-securty", "client-transport-security"),
        ("cert-file", "client-transport-security.cert-file"),
        ("peer-cert-file", "peer-transport-security.cert-file"),
        (
            "peer-transport-security.certfile",
            "peer-transport-security.cert-file",
        ),
        ("peer-transport-security.backup-url", "backup-url"),
        (
            "discovery-config.client.auth.pasword",
            "discovery-config.client.auth.password",
        ),
        ("zzzzzz", ""),
    ] {
        let nest = |inner, name| format!("{{{name}: {inner}}}");
        let text = key.rsplit('.').fold("hunter2".to_owned(), nest);
        let (_, warnings) = load(&text).unwrap();
        let [warning] = &warnings[..] else {
            panic!("{text}: {warnings:?}");
        };
        assert_eq!(warning["key"], key);
        assert_eq!(warning["did-you-mean"].as_str().unwrap_or(""), nearest);
        assert!(!warning.to_string().contains("hunter2"));
    }
    assert_eq!(load("{password:hunter2}").unwrap().1[0]["key"], "password");
    let (_, warnings) = load("raft-read-timeout: 1").unwrap();
    assert_eq!(
        warnings[0]["hint"],
        "--raft-read-timeout cannot be set in a file"
    );
}

#[test]
fn known_and_removed_keys_cause_no_such_warning() {
    let text = "NAME: a\nwal-dir:\nenable-v2: false\nsocket-options:\n\
                client-transport-security: &tls {Auto-TLS: false}\n\
                peer-transport-security: {<<: *tls}";
    assert_eq!(load(text).unwrap().1, [] as [Json; 0]);
}

#[test]
fn own_durations_need_a_unit() {
    for flag in config::flags().filter(|f| f.section == Section::Own && f.kind == Kind::Duration) {
        let name = flag.name;
        let (config, _) = load(&format!("{name}: 30s")).unwrap();
        assert_eq!(config.origin(name), config::Origin::File);
        for value in ["1w", "30000000000"] {
            let error = load(&format!("{name}: {value}")).unwrap_err();
            assert!(error.contains(name) && error.contains(value), "{error}");
        }
    }
    load("backup-retention: 0").unwrap();
}

#[test]
fn a_release_needs_no_quotes() {
    for text in ["act-as-release: 3.6", "act-as-release: '3.6'"] {
        assert_eq!(load(text).unwrap().0.act_as_release, "3.6");
    }
}

#[test]
fn recipients_are_a_list_or_a_string() {
    for (text, expected) in [("[a, b]", "a b"), ("a,b", "a b"), ("", "")] {
        let (config, _) = load(&format!("backup-encryption-recipient: {text}")).unwrap();
        assert_eq!(config.backup.recipients.join(" "), expected);
    }
}
