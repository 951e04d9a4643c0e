//! `etcdctl check`: load tests and the migration check.

mod datascale;
mod http;
mod load;
mod memory;
pub(super) mod migration;
mod perf;

use std::io::Write as _;
use std::time::Duration;

use api::etcdserverpb::{CompactionRequest, DefragmentRequest, DeleteRangeRequest, RangeRequest};
use cli::{Command, Failure, Flag, exit};
use client::{Client, Error};
use go_compat::quote;

use crate::range::open_range;
use crate::{Ctl, connect, long_running, online};

const LOAD: Flag<String> = Flag::text(
    "load",
    "s",
    "workload size: s (small), m (medium), l (large) or xl (xLarge)",
)
.values(&["small", "medium", "large", "xLarge"]);
const AUTO_COMPACT: Flag<bool> = Flag::switch("auto-compact", "compact the history after the test");
const AUTO_DEFRAG: Flag<bool> =
    Flag::switch("auto-defrag", "defragment the endpoints after the test");

/// Timeout for each cleanup step: delete, compact and defragment.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn command() -> Command {
    Command::new(
        "check <subcommand>",
        "Tests a cluster's speed, memory use or readiness for a migration",
    )
    .command(
        Command::new("perf [options]", "Writes keys for a minute and rates the throughput and latency")
            .flag(&LOAD)
            .flag(&perf::PREFIX)
            .flag(&AUTO_COMPACT)
            .flag(&AUTO_DEFRAG)
            .run(long_running(perf::check)),
    )
    .command(
        Command::new(
            "datascale [options]",
            "Writes keys and reports how much memory they take",
        )
        .long("Measures how much memory a member needs to store a workload. Only the first endpoint is measured.")
        .flag(&LOAD)
        .flag(&datascale::PREFIX)
        .flag(&AUTO_COMPACT)
        .flag(&AUTO_DEFRAG)
        .run(online(datascale::check)),
    )
    .command(migration::command())
}

/// Returns the index of the workload that `--load` selects; 0 is the smallest.
fn load_index(ctl: &Ctl<'_>) -> Result<usize, Failure> {
    let load = ctl.flag(&LOAD);
    let names = [
        ["s", "small"],
        ["m", "medium"],
        ["l", "large"],
        ["xl", "xLarge"],
    ];
    let found = names.iter().position(|names| names.contains(&&*load));
    found.ok_or_else(|| Failure::new(exit::BAD_FEATURE, format!("unknown load option {load}")))
}

/// Creates `count` clients, each with its own connections.
async fn clients(ctl: &mut Ctl<'_>, count: usize) -> Result<Vec<Client>, Failure> {
    let config = ctl.config().await?;
    let mut clients = Vec::with_capacity(count);
    for _ in 0..count {
        clients.push(connect::client(config.clone()).await?);
    }
    Ok(clients)
}

/// Fails if keys exist under `prefix`, because the cleanup would delete them. `quotes` surrounds
/// the command that the error suggests.
async fn expect_no_keys(client: &Client, prefix: &str, quotes: &str) -> Result<(), Failure> {
    let (key, range_end) = open_range(prefix.as_bytes().to_vec(), true);
    let request = RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        limit: 1,
        ..Default::default()
    };
    let found = client.range(request).await.map_err(Failure::error)?;
    if found.kvs.is_empty() {
        return Ok(());
    }
    let message = format!(
        "prefix {} has keys. Delete with {quotes}etcdctl del --prefix {prefix}{quotes} first",
        quote(prefix)
    );
    Err(Failure::new(exit::INVALID_INPUT, message))
}

/// Deletes the test keys and returns the resulting revision.
async fn delete(client: &Client, prefix: &str) -> Result<i64, Error> {
    let (key, range_end) = open_range(prefix.as_bytes().to_vec(), true);
    let request = DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..Default::default()
    };
    let response = client.delete_range(request).await?;
    Ok(response.header.map_or(0, |header| header.revision))
}

async fn compact(ctl: &mut Ctl<'_>, client: &Client, revision: i64) -> Result<(), Failure> {
    if !ctl.flag(&AUTO_COMPACT) {
        return Ok(());
    }
    ctl.print_line(format_args!("Compacting with revision {revision}"))?;
    ctl.call.out.flush()?;
    let request = CompactionRequest {
        revision,
        physical: true,
    };
    let response = client.with_timeout(CLEANUP_TIMEOUT).compact(request).await;
    response.map_err(Failure::error)?;
    ctl.print_line(format_args!("Compacted with revision {revision}"))
}

async fn defragment(ctl: &mut Ctl<'_>, client: &Client) -> Result<(), Failure> {
    if !ctl.flag(&AUTO_DEFRAG) {
        return Ok(());
    }
    let mut failure = None;
    for endpoint in client.endpoints() {
        let member = client.at(&endpoint).map_err(Failure::error)?;
        let endpoint = quote(&endpoint);
        ctl.print_line(format_args!("Defragmenting {endpoint}"))?;
        ctl.call.out.flush()?;
        let response = member
            .with_timeout(CLEANUP_TIMEOUT)
            .defragment(DefragmentRequest {})
            .await;
        match response {
            Ok(_) => ctl.print_line(format_args!("Defragmented {endpoint}"))?,
            Err(error) => {
                writeln!(ctl.call.err, "Failed to defragment {endpoint} ({error})")?;
                failure = Some(Failure::error(error));
            }
        }
    }
    failure.map_or(Ok(()), Err)
}

/// Prints the request errors. Returns `true` if there were none.
fn print_errors(ctl: &mut Ctl<'_>, report: &load::Report) -> Result<bool, Failure> {
    if !report.errors.is_empty() {
        ctl.print_line("FAIL: too many errors")?;
    }
    for (error, count) in &report.errors {
        ctl.print_line(format_args!("FAIL: ERROR({error}) -> {count}"))?;
    }
    Ok(report.errors.is_empty())
}
