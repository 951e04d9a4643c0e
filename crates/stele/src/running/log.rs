//! The log lines of a start and a stop.

use std::net::IpAddr;

use bootstrap::DataDir;
use config::{Config, Origin};
use go_compat::Hex;
use member::Member;

use super::addresses::url_strings;
use super::ports::Ports;
use super::{Addresses, Options};

/// Logs whether this is a new member, with etcd's two messages.
pub(super) fn log_kind(dirs: &DataDir, kind: &str) {
    let data_dir = dirs.root.display().to_string();
    if kind == "empty" {
        tracing::info!(
            "data-dir" = data_dir,
            "dir-type" = kind,
            "Initialize and start etcd server"
        );
    } else {
        tracing::info!(
            "data-dir" = data_dir,
            "dir-type" = kind,
            "server has already been initialized"
        );
    }
}

pub(super) fn log_configuration(
    config: &Config,
    options: &Options,
    initialized: bool,
    from: Option<IpAddr>,
) {
    let from = from.map_or_else(String::new, |address| address.to_string());
    let cores = process::cores(0);
    logging::emit(&config.startup_record(&options.version, initialized, &from, cores));
}

/// Logs a release that the operator has named. The bootstrap logs its choice for `auto`.
pub(super) fn log_configured_release(config: &Config) {
    let reason = match config.origin("act-as-release") {
        Origin::Default => return,
        Origin::CommandLine => "set by the flag",
        Origin::Environment => "set by ETCD_ACT_AS_RELEASE",
        Origin::File => "set in the configuration file",
        Origin::ReleaseFile => "set in the release file",
    };
    if let Ok(release) = membership::select_release(&config.act_as_release) {
        bootstrap::log_release(release, reason);
    }
}

pub(super) fn log_bound(addresses: &Addresses) {
    tracing::info!(
        endpoints = %logging::Json(&addresses.endpoints),
        "listen-client-http-urls" = %logging::Json(&addresses.listen_client_http_urls),
        "listen-peer-urls" = %logging::Json(&addresses.listen_peer_urls),
        "listen-metrics-urls" = %logging::Json(&addresses.listen_metrics_urls),
        "ready on the bound addresses"
    );
}

pub(super) fn log_addresses(member: &Member, config: &Config) {
    tracing::info!(
        "local-member-id" = %Hex(member.id),
        "initial-advertise-peer-urls" = %logging::Json(url_strings(&config.advertise_peer_urls)),
        "listen-peer-urls" = %logging::Json(url_strings(&config.listen_peer_urls)),
        "advertise-client-urls" = %logging::Json(url_strings(&config.advertise_client_urls)),
        "listen-client-urls" = %logging::Json(url_strings(&config.listen_client_urls)),
        "listen-metrics-urls" = %logging::Json(url_strings(&config.listen_metrics_urls)),
        "now serving peer/client/metrics"
    );
}

pub(super) fn log_open_overview(member: &Member, config: &Config) {
    if member.has_open_overview() {
        tracing::warn!(
            "act-as-release" = config.act_as_release,
            hint = "as in that release, also with authentication enabled; all other requests are \
                    checked as in 3.7",
            "serving member list, status, alarm list and lease list without a login"
        );
    }
}

pub(super) fn log_tls(config: &Config, ports: &Ports) {
    if !ports.client_files.is_empty() {
        tracing::info!(
            "tls-info" = %ports.client_files,
            "cipher-suites" = %logging::Json(&config.cipher_suites),
            "starting with client TLS"
        );
    }
}

pub(super) fn log_shutdown(config: &Config, message: &'static str) {
    tracing::info!(
        name = config.name,
        "data-dir" = %config.data_dir.display(),
        "advertise-peer-urls" = %logging::Json(url_strings(&config.advertise_peer_urls)),
        "advertise-client-urls" = %logging::Json(url_strings(&config.advertise_client_urls)),
        "{message}"
    );
}
