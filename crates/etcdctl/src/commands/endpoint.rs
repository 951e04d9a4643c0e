//! `etcdctl endpoint`.

use std::io::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb::{AlarmRequest, AlarmType, HashKvRequest, RangeRequest, StatusRequest};
use cli::{Command, Failure, Flag, Output, exit};
use client::{Client, Config, Error};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use go_compat::GoDuration;
use tokio::task::JoinSet;

use super::targets::{CLUSTER, client_of, client_with, endpoints};
use crate::connect::Log;
use crate::print::{EndpointHash, EndpointHealth, EndpointStatus, Format};
use crate::{Ctl, online};

const REV: Flag<i64> = Flag::int(
    "rev",
    0,
    "hash the history up to this revision; 0 means the latest",
);

pub(super) fn command() -> Command {
    Command::new(
        "endpoint <subcommand>",
        "Queries the health, status, hash, keys or activity of individual members",
    )
    .shared_flag(&CLUSTER)
    .command(
        Command::new(
            "health",
            "Tests whether each endpoint can serve a read and has no alarm",
        )
        .run(online(health)),
    )
    .command(
        Command::new(
            "status",
            "Shows each endpoint's version, database size and Raft state",
        )
        .long(
            "Prints the status of each endpoint. In the simple format, each line has the \
             columns of `--write-out=table`, separated by commas.",
        )
        .run(online(status)),
    )
    .command(
        Command::new(
            "hashkv",
            "Hashes each endpoint's keys and their history, for comparing members",
        )
        .flag(&REV)
        .run(online(hash_kv)),
    )
    .command(super::top::command())
    .command(super::diff::command())
}

async fn health(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let mut config = ctl.config().await?;
    config.observer = Arc::new(Log::for_member(ctl.call, &ctl.symptoms));
    let mut checks = JoinSet::new();
    for endpoint in endpoints(ctl).await? {
        let mut config = config.clone();
        config.endpoints = vec![endpoint];
        checks.spawn(check(config, ctl.timeout()));
    }
    let mut results = Vec::new();
    while let Some(checked) = checks.join_next().await {
        results.push(
            checked
                .map_err(Failure::error)?
                .map_err(Failure::arguments)?,
        );
    }
    if ctl.style().format == Format::Simple {
        for health in &results {
            if health.error.is_empty() {
                writeln!(ctl.call.out, "{}", health.line())?;
            } else {
                writeln!(ctl.call.err, "{}", health.line())?;
            }
        }
    } else {
        ctl.print(&results)?;
    }
    if results.iter().all(|health| health.error.is_empty()) {
        Ok(())
    } else {
        Err(Failure::error("unhealthy cluster"))
    }
}

/// Performs a linearizable read and checks for alarms. Returns `Err` only for an invalid client
/// configuration, such as unusable TLS files.
async fn check(config: Config, timeout: Duration) -> Result<EndpointHealth, Error> {
    let mut health = EndpointHealth {
        endpoint: config.endpoints.concat(),
        ..Default::default()
    };
    let client = match Client::new(config).await {
        Ok(client) => client,
        Err(Error::Config(error)) => return Err(error.into()),
        Err(error) => {
            health.error = error.to_string();
            return Ok(health);
        }
    };
    let started = Instant::now();
    let client = client.with_deadline(started + timeout);
    // Any key will do.
    let request = RangeRequest {
        key: "health".into(),
        ..Default::default()
    };
    let read = client.range(request).await;
    health.took = GoDuration(started.elapsed()).to_string();
    health.error = match read {
        // `PermissionDenied` also proves that the quorum responded.
        Err(error) if !error.is(&api::Error::PermissionDenied) => error.to_string(),
        _ => alarms(&client).await,
    };
    health.health = health.error.is_empty();
    Ok(health)
}

/// Returns a description of the active alarms, or an empty string if there are none.
async fn alarms(client: &Client) -> String {
    let Ok(response) = client.alarm(AlarmRequest::default()).await else {
        return "Unable to fetch the alarm list".to_owned();
    };
    let names = response.alarms.iter().map(|alarm| match alarm.alarm() {
        AlarmType::Nospace => "NOSPACE ",
        AlarmType::Corrupt => "CORRUPT ",
        AlarmType::None => "UNKNOWN ",
    });
    let names: String = names.collect();
    if names.is_empty() {
        names
    } else {
        format!("Active Alarm(s): {names}")
    }
}

/// Asks all endpoints at once, but reports as if it asked one after the other.
async fn status(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let all = &endpoints(ctl).await?;
    let timeout = ctl.timeout();
    let mut queries = FuturesOrdered::new();
    for (at, endpoint) in all.iter().enumerate() {
        let mut config = ctl.config().await?;
        let (_, held_log) = Output::memory();
        if at > 0 {
            config.observer = Arc::new(Log::to(held_log.clone(), ctl.call, &ctl.symptoms));
        }
        queries.push_back(async move {
            let status = match client_with(config, timeout, endpoint, all).await {
                Ok(client) => Ok(async { client?.status(StatusRequest {}).await }.await),
                Err(failure) => Err(failure),
            };
            (endpoint.clone(), held_log, status)
        });
    }
    let mut results = Vec::new();
    let mut failed = false;
    while let Some((endpoint, held_log, status)) = queries.next().await {
        // Like every line of the log, these may be lost.
        let _ = ctl.call.err.write_all(&held_log.written());
        match status? {
            Ok(status) => results.push(EndpointStatus { endpoint, status }),
            Err(error) => {
                failed = true;
                writeln!(
                    ctl.call.err,
                    "Failed to get the status of endpoint {endpoint} ({error})"
                )?;
            }
        }
    }
    ctl.print(&results)?;
    if failed {
        return Err(Failure::silent(exit::ERROR));
    }
    Ok(())
}

/// Asks one member at a time, because a hash may read the whole database from disk.
async fn hash_kv(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let revision = ctl.flag(&REV);
    let mut results = Vec::new();
    let mut failure = None;
    let all = endpoints(ctl).await?;
    for endpoint in all.clone() {
        let client = client_of(ctl, &endpoint, &all).await?;
        match async { client?.hash_kv(HashKvRequest { revision }).await }.await {
            Ok(hash) => results.push(EndpointHash { endpoint, hash }),
            Err(error) => {
                writeln!(
                    ctl.call.err,
                    "Failed to get the hash of endpoint {endpoint} ({error})"
                )?;
                failure = Some(Failure::error(error));
            }
        }
    }
    ctl.print(&results)?;
    failure.map_or(Ok(()), Err)
}
