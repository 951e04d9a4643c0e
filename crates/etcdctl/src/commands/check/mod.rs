//! What a cluster can bear.

mod datascale;
mod load;
mod memory;
mod perf;

use std::io::Write as _;
use std::time::Duration;

use api::etcdserverpb::{CompactionRequest, DefragmentRequest, DeleteRangeRequest, RangeRequest};
use cli::{Command, Failure, Flag, exit};
use client::{Client, Error};
use gotext::quote;

use crate::range::open_range;
use crate::{Ctl, connect, online};

const LOAD: Flag<String> = Flag::text(
    "load",
    "s",
    "how much: s (small), m (medium), l (large) or xl (xLarge)",
)
.values(&["small", "medium", "large", "xLarge"]);
const AUTO_COMPACT: Flag<bool> =
    Flag::switch("auto-compact", "forget the history of the keys at the end");
const AUTO_DEFRAG: Flag<bool> = Flag::switch("auto-defrag", "give unused space back at the end");

/// Deleting, compacting and defragmenting may take this long each.
const CLEANING: Duration = Duration::from_secs(30);

pub(super) fn command() -> Command {
    Command::new(
        "check <subcommand>",
        "commands for checking properties of the etcd cluster. Use `etcdctl check --help` to see subcommands",
    )
    .long("commands for checking properties of the etcd cluster")
    .command(
        Command::new("perf [options]", "Check the performance of the etcd cluster")
            .flag(&LOAD)
            .flag(&perf::PREFIX)
            .flag(&AUTO_COMPACT)
            .flag(&AUTO_DEFRAG)
            .run(online(perf::check)),
    )
    .command(
        Command::new(
            "datascale [options]",
            "Check the memory usage of holding data for different workloads on a given server endpoint.",
        )
        .long("Checks how much memory a member needs for keys. The first endpoint is the one that is asked.")
        .flag(&LOAD)
        .flag(&datascale::PREFIX)
        .flag(&AUTO_COMPACT)
        .flag(&AUTO_DEFRAG)
        .run(online(datascale::check)),
    )
}

/// Which of four loads is wanted, from the smallest on.
fn size(ctl: &Ctl<'_>) -> Result<usize, Failure> {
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

/// Clients with connections of their own.
async fn clients(ctl: &mut Ctl<'_>, count: usize) -> Result<Vec<Client>, Failure> {
    let config = ctl.config().await?;
    let mut clients = Vec::with_capacity(count);
    for _ in 0..count {
        clients.push(connect::client(config.clone()).await?);
    }
    Ok(clients)
}

/// Fails if there are keys that would be deleted at the end. `quotes` stand around the advice.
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

/// Deletes the keys of a check; returns the revision after that.
async fn delete(client: &Client, prefix: &str) -> Result<i64, Error> {
    let (key, range_end) = open_range(prefix.as_bytes().to_vec(), true);
    let request = DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..Default::default()
    };
    let answer = client.delete_range(request).await?;
    Ok(answer.header.map_or(0, |header| header.revision))
}

async fn compact(ctl: &mut Ctl<'_>, client: &Client, revision: i64) -> Result<(), Failure> {
    if !ctl.flag(&AUTO_COMPACT) {
        return Ok(());
    }
    ctl.say(format_args!("Compacting with revision {revision}"))?;
    ctl.call.out.flush()?;
    let request = CompactionRequest {
        revision,
        physical: true,
    };
    let answer = client.with_timeout(CLEANING).compact(request).await;
    answer.map_err(Failure::error)?;
    ctl.say(format_args!("Compacted with revision {revision}"))
}

async fn defragment(ctl: &mut Ctl<'_>, client: &Client) -> Result<(), Failure> {
    if !ctl.flag(&AUTO_DEFRAG) {
        return Ok(());
    }
    let mut failure = None;
    for endpoint in client.endpoints() {
        let member = client.at(&endpoint).map_err(Failure::error)?;
        let endpoint = quote(&endpoint);
        ctl.say(format_args!("Defragmenting {endpoint}"))?;
        ctl.call.out.flush()?;
        let answer = member
            .with_timeout(CLEANING)
            .defragment(DefragmentRequest {})
            .await;
        match answer {
            Ok(_) => ctl.say(format_args!("Defragmented {endpoint}"))?,
            Err(error) => {
                writeln!(ctl.call.err, "Failed to defragment {endpoint} ({error})")?;
                failure = Some(Failure::error(error));
            }
        }
    }
    failure.map_or(Ok(()), Err)
}

/// Tells which requests failed, if any did.
fn tell_errors(ctl: &mut Ctl<'_>, report: &load::Report) -> Result<bool, Failure> {
    if !report.errors.is_empty() {
        ctl.say("FAIL: too many errors")?;
    }
    for (error, count) in &report.errors {
        ctl.say(format_args!("FAIL: ERROR({error}) -> {count}"))?;
    }
    Ok(report.errors.is_empty())
}
