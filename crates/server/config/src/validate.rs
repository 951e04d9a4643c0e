//! Configuration validation, in etcd's order and with etcd's messages.

use std::net::IpAddr;

use go_compat::{Url, format_nanos, quote, split_host_port};
use logging::{Level, Record};

use crate::build::initial_cluster;
use crate::{Feature, Origin, Settings, table};

/// The error for a missing `--advertise-client-urls`, for which etcd logs an extra line.
pub(crate) const ADVERTISE_MISSING: &str =
    "--advertise-client-urls is required when --listen-client-urls is set explicitly";

const SERVE_WITHOUT_LEADER_REMOVED: &str = "--serve-without-leader=true is no longer supported, \
    because a member that has not found a leader can have outdated data and permissions; remove the \
    setting, and use --listen-metrics-urls for probes";

/// Validates everything except the logging flags. Warnings go to `records`; the error is etcd's
/// message.
pub(crate) fn validate(s: &Settings, records: &mut Vec<Record>) -> Result<(), String> {
    for flag in [
        table::LISTEN_PEER_URLS,
        table::LISTEN_CLIENT_URLS,
        table::LISTEN_CLIENT_HTTP_URLS,
    ] {
        check_bind_urls(&s.urls(flag))?;
    }
    if s.urls(table::LISTEN_CLIENT_HTTP_URLS).is_empty() {
        records.push(Record::new(
            Level::Warn,
            "Running http and grpc server on single port. This is not recommended for production.",
        ));
    }
    check_bind_urls(&s.urls(table::LISTEN_METRICS_URLS))?;
    check_advertised(s)?;
    check_bootstrap(s)?;
    check_timing(s)?;
    if !in_file(s)
        && s.is_set(table::LISTEN_CLIENT_URLS.name)
        && !s.is_set(table::ADVERTISE_CLIENT_URLS.name)
    {
        return Err(ADVERTISE_MISSING.to_owned());
    }
    match s.text(table::AUTO_COMPACTION_MODE).as_str() {
        "periodic" => {}
        "revision" => records.extend(crate::compaction::duration_warning(s)),
        "" => return Err("undefined auto-compaction-mode".to_owned()),
        other => return Err(format!("unknown auto-compaction-mode {}", quote(other))),
    }
    check_tracing(s)?;
    crate::audit::validate(s)?;
    crate::backup::validate(s)?;
    check_gates(s, records)?;
    for flag in [table::COMPACT_HASH_CHECK_TIME, table::AUTO_DEFRAG_INTERVAL] {
        let nanos = s.nanos(flag);
        if nanos <= 0 {
            let value = format_nanos(nanos);
            return Err(format!("--{} must be >0 (set to {value})", flag.name));
        }
    }
    if s.nanos(table::AUTO_COMPACT_ON_NOSPACE) < 0 {
        return Err("--auto-compact-on-nospace must not be negative".to_owned());
    }
    if s.flag(table::SERVE_WITHOUT_LEADER) {
        return Err(SERVE_WITHOUT_LEADER_REMOVED.to_owned());
    }
    if s.text(table::NAME) == "default" {
        records.push(
            Record::new(
                Level::Warn,
                "it isn't recommended to use default name, please set a value for --name. Note that \
                 etcd might run into issue when multiple members have the same default name",
            )
            .field("name", "default"),
        );
    }
    check_tls_versions(s)
}

/// Returns whether the settings come from a file, in which case some checks do not apply.
fn in_file(s: &Settings) -> bool {
    s.origin(table::CONFIG_FILE.name) == Origin::File
}

fn check_bind_urls(urls: &[Url]) -> Result<(), String> {
    for url in urls.iter().filter(|url| !url.is_unix()) {
        let host = split_host_port(&url.host).map_or("", |(host, _)| host);
        if host != "localhost" && host.parse::<IpAddr>().is_err() {
            return Err(format!("expected IP in URL for binding ({url})"));
        }
    }
    Ok(())
}

fn check_advertised(s: &Settings) -> Result<(), String> {
    let no_host = |urls: &[Url]| {
        urls.iter()
            .find(|url| !url.is_unix() && url.hostname().is_empty())
            .map(|url| format!("unexpected empty host ({url})"))
    };
    let joined = |urls: &[Url]| {
        urls.iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(",")
    };
    let peers = s.urls(table::INITIAL_ADVERTISE_PEER_URLS);
    if let Some(cause) = no_host(&peers) {
        return Err(format!(
            "--initial-advertise-peer-urls {} must be \"host:port\" ({cause})",
            quote(&joined(&peers))
        ));
    }
    let clients = s.urls(table::ADVERTISE_CLIENT_URLS);
    if let Some(cause) = no_host(&clients) {
        return Err(format!(
            "--advertise-client-urls {} must be in the format \"host:port\", \
             \"unix:/path/to/socket\" or \"unixs:/path/to/socket\" ({cause})",
            quote(&joined(&clients))
        ));
    }
    Ok(())
}

fn check_bootstrap(s: &Settings) -> Result<(), String> {
    let state = s.text(table::INITIAL_CLUSTER_STATE);
    if !matches!(state.as_str(), "new" | "existing" | "") {
        return Err(format!("unexpected clusterState {}", quote(&state)));
    }
    let endpoints = s.texts(table::DISCOVERY_ENDPOINTS);
    let methods = [
        !initial_cluster(s).is_empty(),
        !endpoints.is_empty(),
        !s.text(table::DISCOVERY_SRV).is_empty(),
    ];
    if methods.iter().filter(|given| **given).count() > 1 {
        return Err(
            "multiple discovery or bootstrap flags are set. Choose one of \
                    \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\""
                .to_owned(),
        );
    }
    if s.flag(table::AUTO_JOIN) && methods[1..].contains(&true) {
        return Err(
            "--auto-join needs --initial-cluster, and does not work with discovery".to_owned(),
        );
    }
    if endpoints.is_empty() != s.text(table::DISCOVERY_TOKEN).is_empty() {
        return Err("both --discovery-token and --discovery-endpoints must be set".to_owned());
    }
    if endpoints.iter().any(|endpoint| endpoint.trim().is_empty()) {
        return Err("--discovery-endpoints must not contain empty endpoints".to_owned());
    }
    Ok(())
}

fn check_timing(s: &Settings) -> Result<(), String> {
    const MAX_ELECTION_MS: u64 = 50_000;
    let heartbeat = s.unsigned(table::HEARTBEAT_INTERVAL);
    let election = s.unsigned(table::ELECTION_TIMEOUT);
    for (flag, millis) in [
        ("heartbeat-interval", heartbeat),
        ("election-timeout", election),
    ] {
        if millis == 0 {
            return Err(format!("--{flag} must be >0 (set to 0ms)"));
        }
    }
    if heartbeat.saturating_mul(5) > election {
        return Err(format!(
            "--election-timeout[{election}ms] should be at least as 5 times as \
             --heartbeat-interval[{heartbeat}ms]"
        ));
    }
    if election > MAX_ELECTION_MS {
        return Err(format!(
            "--election-timeout[{election}ms] is too long, and should be set less than \
             {MAX_ELECTION_MS}ms"
        ));
    }
    Ok(())
}

fn check_tracing(s: &Settings) -> Result<(), String> {
    if !s.flag(table::ENABLE_DISTRIBUTED_TRACING) {
        return Ok(());
    }
    let cause = match s.signed(table::DISTRIBUTED_TRACING_SAMPLING_RATE) {
        rate if rate < 0 => "tracing sampling rate must be positive",
        rate if rate > 1_000_000 => "tracing sampling rate must be less than 1000000",
        _ => return Ok(()),
    };
    // The misspelling is etcd's.
    Err(format!(
        "distributed tracing configurition is not valid: ({cause})"
    ))
}

fn check_gates(s: &Settings, records: &mut Vec<Record>) -> Result<(), String> {
    let gates = s.gates(table::FEATURE_GATES);
    let checkpoint = gates.is_enabled(Feature::LeaseCheckpoint);
    let persist = gates.is_enabled(Feature::LeaseCheckpointPersist);
    if persist && !checkpoint {
        return Err(
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate \
                    LeaseCheckpoint"
                .to_owned(),
        );
    }
    if checkpoint && !persist {
        records.push(Record::new(
            Level::Warn,
            "Detected that checkpointing is enabled without persistence. Consider enabling feature \
             gate LeaseCheckpointPersist",
        ));
    }
    Ok(())
}

fn check_tls_versions(s: &Settings) -> Result<(), String> {
    let version = |flag| match s.text(flag).as_str() {
        "" => Ok(None),
        "TLS1.2" => Ok(Some(2)),
        "TLS1.3" => Ok(Some(3)),
        other => Err(format!(
            "unexpected TLS version {} (must be one of: TLS1.2, TLS1.3)",
            quote(other)
        )),
    };
    let min = version(table::TLS_MIN_VERSION)?;
    let max = version(table::TLS_MAX_VERSION)?;
    if let (Some(min), Some(max)) = (min, max)
        && min > max
    {
        return Err(format!(
            "min version (TLS1.{min}) is greater than max version (TLS1.{max})"
        ));
    }
    if min == Some(3) && !s.texts(table::CIPHER_SUITES).is_empty() {
        return Err("cipher suites cannot be configured when only TLS1.3 is enabled".to_owned());
    }
    Ok(())
}
