//! Days, sizes and paths in the options that etcd lacks, and a duration that etcd misreads.

use config::{Input, Kind, Outcome, Section, Start};

use crate::common::VERSION;

/// Parses options as flags, as variables and as a file. An error is all that the server prints.
fn parse_everywhere(options: &[(&str, &str)]) -> [Result<Box<Start>, String>; 3] {
    let flags = options
        .iter()
        .map(|(name, value)| format!("--{name}={value}"));
    let variable = |(name, value): &(&str, &str)| {
        let name = name.to_uppercase().replace('-', "_");
        (format!("ETCD_{name}"), (*value).to_owned())
    };
    let lines = options
        .iter()
        .map(|(name, value)| format!("{name}: '{value}'"));
    let file = lines.collect::<Vec<_>>().join("\n");
    [
        (flags.collect(), Vec::new()),
        (Vec::new(), options.iter().map(variable).collect()),
        (vec!["--config-file=c.yaml".to_owned()], Vec::new()),
    ]
    .map(|(args, variables): (Vec<String>, Vec<_>)| {
        match config::parse(&Input {
            args: &[vec!["etcd".to_owned()], args].concat(),
            variables: &variables,
            read_file: &|_| Ok(file.clone().into()),
            version: VERSION,
        }) {
            Outcome::Run(start) => Ok(start),
            Outcome::Exit(exit) => Err(format!("{exit:?}")),
        }
    })
}

#[test]
fn own_durations_take_days_and_etcds_do_not() {
    let is_duration = |flag: &&config::Flag| flag.kind == Kind::Duration;
    for flag in config::flags().filter(is_duration) {
        let [flags, variables, file] = parse_everywhere(&[(flag.name, "7d")]);
        if flag.section != Section::Own {
            assert!(flags.is_err(), "{}", flag.name);
            continue;
        }
        assert!(
            flags.is_ok() && variables.is_ok() && file.is_ok(),
            "{}",
            flag.name
        );
        for result in parse_everywhere(&[(flag.name, "1w")]) {
            assert!(result.unwrap_err().contains("such as 30s, 15m, 12h or 7d"));
        }
    }
    for start in parse_everywhere(&[("backup-retention", "1d12h")]) {
        assert_eq!(start.unwrap().config.backup.retention.as_secs(), 36 * 3600);
    }
}

#[test]
fn own_sizes_take_units_and_plain_numbers_keep_theirs() {
    for (text, mebibytes) in [("1GiB", 1024), ("5", 5), ("1MB", 1)] {
        for start in parse_everywhere(&[("audit-log", "stdout"), ("audit-log-maxsize", text)]) {
            let audit = start.unwrap().config.audit.unwrap();
            assert_eq!(audit.rotation.max_size, mebibytes << 20);
        }
    }
    for text in ["1GiB", "1073741824"] {
        for start in parse_everywhere(&[("memory-budget-bytes", text)]) {
            assert_eq!(start.unwrap().config.memory_budget_bytes, 1 << 30);
        }
    }
    for result in parse_everywhere(&[("memory-budget-bytes", "1.5G")]) {
        assert!(result.unwrap_err().contains("such as 500MB"));
    }
    let etcds = parse_everywhere(&[("quota-backend-bytes", "1GiB")]);
    assert!(etcds.iter().all(Result::is_err));
}

#[test]
fn a_backup_path_becomes_its_url() {
    for start in parse_everywhere(&[("backup-url", "/a b/50%?#")]) {
        assert_eq!(start.unwrap().config.backup.url, "file:///a b/50%25%3F%23");
    }
}

#[test]
fn a_duration_that_counts_as_revisions_causes_a_warning() {
    for (mode, retention, warns) in [
        ("revision", "1h", true),
        ("revision", "1000", false),
        ("revision", "0", false),
        ("periodic", "1h", false),
    ] {
        let options = [
            ("auto-compaction-mode", mode),
            ("auto-compaction-retention", retention),
        ];
        for start in parse_everywhere(&options) {
            let records = start.unwrap().late;
            let found = records
                .iter()
                .any(|one| one.message().contains("a number of revisions"));
            assert_eq!(found, warns, "{mode} {retention}");
        }
    }
}
