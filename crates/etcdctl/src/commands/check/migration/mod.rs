//! `etcdctl check migration`: whether the members of a running cluster can be replaced with Stele.
//!
//! `survey` collects the [`facts`] with read-only requests. `findings` judges them, `plan` derives
//! the steps, and `report` prints both; these three do no I/O.

pub(in crate::commands) mod access;
pub(in crate::commands) mod certificates;
mod facts;
mod findings;
mod history;
mod peer_hash;
mod plan;
mod report;
mod survey;
#[cfg(test)]
mod tests;
mod v2;

use std::sync::Arc;
use std::time::Duration;

use cli::{Command, Failure, Flag, exit};
use client::Error;

use self::access::{Access, with_scheme};
use self::certificates::Inspector;
use self::peer_hash::PeerHasher;
use self::report::{Report, Verdict};
use crate::connect::{self, Log};
use crate::connect_failures::ConnectFailures;
use crate::print::{Format, UnsupportedFormat};
use crate::{Ctl, globals, online};

/// Exit code if a check failed. No other error of `etcdctl` uses it.
const EXIT_NOT_SAFE: u8 = 6;

const HASH_TIMEOUT: Flag<Duration> = Flag::long_duration(
    "hash-timeout",
    Duration::from_mins(1),
    "timeout for comparing the data of the members, which reads their whole databases",
);

const PEER_CACERT: Flag<String> = Flag::text(
    "peer-cacert",
    "",
    "CA file that the members trust for their peers, if it is not that of --cacert",
);

pub(super) fn command() -> Command {
    Command::new(
        "migration [options]",
        "Check whether the members of a running etcd 3 cluster can be replaced with Stele",
    )
    .long(
        "Checks the health, versions, alarms, hashes, v2 keys, database size and certificates of \
         all members, and prints the steps to replace them with Stele. Changes nothing. The exit \
         code is 0 if the replacement is safe, 6 if it is not, and 2 if a check could not be made.",
    )
    .flag(&HASH_TIMEOUT)
    .flag(&PEER_CACERT)
    .run(online(check))
}

async fn check(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let config = ctl.config().await?;
    let format = ctl.style().format;
    if !matches!(format, Format::Simple | Format::Json) {
        return Err(UnsupportedFormat(format).into());
    }
    // The report names every error, so the client's warnings would only repeat them.
    let log = ctl
        .flag(&globals::DEBUG)
        .then(|| Log::new(ctl.call, &ctl.symptoms));
    let failures = Arc::new(ConnectFailures::new(log));
    let tls = config.tls.clone().unwrap_or_default();
    let inspector = Inspector::new(&tls, &ctl.flag(&PEER_CACERT), ctl.timeout())
        .map_err(|error| Failure::new(exit::BAD_ARGUMENTS, format!("--peer-cacert: {error}")))?;
    let hasher = PeerHasher::new(&tls, &ctl.flag(&PEER_CACERT), ctl.timeout());
    let given = config.endpoints.iter();
    let given = given.map(|endpoint| with_scheme(endpoint, config.tls.is_some()));
    let given: Vec<String> = given.collect();
    let surveyed = match Access::log_in(config, failures, ctl.timeout()).await {
        Ok(access) => survey::cluster(&access, &inspector, &hasher, ctl.flag(&HASH_TIMEOUT)).await,
        Err(error @ Error::Config(_)) => return Err(connect::failure(error)),
        Err(error) => Err(format!("cannot log in: {}", access::describe(&error))),
    };
    let report = match surveyed {
        Ok(cluster) => Report::of(cluster),
        Err(error) => {
            Report::without_cluster(error, inspector.client_urls(&given).await.as_slice())
        }
    };
    ctl.print(&report)?;
    match report.verdict() {
        Verdict::Safe => Ok(()),
        Verdict::NotSafe => Err(Failure::silent(EXIT_NOT_SAFE)),
        Verdict::Unknown => Err(Failure::silent(exit::BAD_CONNECTION)),
    }
}
