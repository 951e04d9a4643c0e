//! `etcdctl lease`.

use std::time::Duration;

use api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest,
};
use cli::{Command, Failure, Flag, exit};
use client::{Client, Code, Error, Reconnect};
use tokio::time::timeout;

use super::arguments::exactly;
use crate::globals::DIAL_TIMEOUT;
use crate::print::{Acknowledged, Format, LeaseId, LeaseTimeToLive};
use crate::{Ctl, long_running, online};

const KEYS: Flag<bool> = Flag::switch("keys", "also list the keys attached to the lease");
const ONCE: Flag<bool> = Flag::switch("once", "renew the lease once and exit");

/// Time that the first renewal gets in addition to `--dial-timeout`.
const FIRST_RENEWAL_MARGIN: Duration = Duration::from_secs(1);
/// Time limit for the first renewal when `--dial-timeout` is zero.
const FIRST_RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time beyond the TTL during which renewals are retried, because a new leader extends all leases.
const FAILOVER_GRACE: Duration = Duration::from_secs(5);

pub(super) fn command() -> Command {
    Command::new(
        "lease <subcommand>",
        "Manages leases, which delete their keys when they expire",
    )
    .command(
        Command::new("grant <ttl>", "Creates a lease with a TTL in seconds").run(online(grant)),
    )
    .command(
        Command::new("revoke <leaseID>", "Ends a lease and deletes its keys").run(online(revoke)),
    )
    .command(
        Command::new(
            "timetolive <leaseID> [options]",
            "Shows the granted and the remaining TTL of a lease",
        )
        .flag(&KEYS)
        .run(online(time_to_live)),
    )
    .command(Command::new("list", "Shows the ID of every lease").run(online(list)))
    .command(
        Command::new(
            "keep-alive [options] <leaseID>",
            "Renews a lease until interrupted",
        )
        .flag(&ONCE)
        .run(long_running(keep_alive)),
    )
}

async fn grant(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [ttl] = exactly(ctl, "lease grant command needs TTL argument")?;
    let ttl = go_compat::parse_int(&ttl, 10)
        .map_err(|error| Failure::arguments(format!("bad TTL ({error})")))?;
    let client = ctl.client_with_deadline().await?;
    let response = client.lease_grant(LeaseGrantRequest { ttl, id: 0 }).await;
    let response =
        response.map_err(|error| Failure::error(format!("failed to grant lease ({error})")))?;
    ctl.print(&response)
}

async fn revoke(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [id] = exactly(ctl, "lease revoke command needs 1 argument")?;
    let id = lease_id(&id)?;
    let client = ctl.client_with_deadline().await?;
    let response = client.lease_revoke(LeaseRevokeRequest { id }).await;
    let response =
        response.map_err(|error| Failure::error(format!("failed to revoke lease ({error})")))?;
    ctl.print(&Acknowledged::new(
        format!("lease {} revoked", LeaseId(id)),
        response.header,
    ))
}

async fn time_to_live(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [id] = exactly(ctl, "lease timetolive command needs lease ID as argument")?;
    let id = lease_id(&id)?;
    let client = ctl.client().await?;
    let keys = ctl.flag(&KEYS);
    let pending = client.lease_time_to_live(LeaseTimeToLiveRequest { id, keys });
    let response = &pending.await.map_err(bad_connection)?;
    ctl.print(&LeaseTimeToLive { response, keys })
}

async fn list(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let client = ctl.client().await?;
    let response = client.lease_leases(LeaseLeasesRequest {}).await;
    ctl.print(&response.map_err(bad_connection)?)
}

async fn keep_alive(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [id] = exactly(ctl, "lease keep-alive command needs lease ID as argument")?;
    let id = lease_id(&id)?;
    let client = ctl.client().await?;
    if ctl.flag(&ONCE) {
        let renewal = renew_once(&client, id).await;
        return ctl.print(&renewal.map_err(bad_connection)?);
    }
    let first_timeout = match ctl.flag(&DIAL_TIMEOUT) {
        Duration::ZERO => FIRST_RENEWAL_TIMEOUT,
        timeout => timeout.saturating_add(FIRST_RENEWAL_MARGIN),
    };
    let mut lease = client.lease_keeper().renewals(id, FAILOVER_GRACE);
    let first = timeout(first_timeout, lease.renewed()).await;
    let was_unanswered = first.is_err();
    let mut renewal = first.unwrap_or_else(|_| Err(api::Error::LeaseNotFound.into()));
    loop {
        match renewal {
            Ok(renewal) => ctl.print(&renewal)?,
            Err(error) if error.is(&api::Error::LeaseNotFound) => break,
            Err(error) => return Err(bad_connection(error)),
        }
        renewal = lease.renewed().await;
    }
    if ctl.style().format == Format::Simple {
        ctl.print_line(format_args!("lease {} expired or revoked.", LeaseId(id)))?;
    }
    // etcd's line and exit code are the same if no member could renew the lease.
    if was_unanswered {
        ctl.symptoms.report_outage(&mut ctl.call.err).await;
    }
    Ok(())
}

/// Renews a lease once. Connection and token errors are retried.
async fn renew_once(client: &Client, id: i64) -> Result<LeaseKeepAliveResponse, Error> {
    let mut reconnect = Reconnect::new(client);
    loop {
        match renew_now(client, id).await {
            // As in etcd, a member's own `no leader` or `request timed out` is final.
            Err(error) if error.code() == Code::Unavailable && error.etcd().is_some() => {
                return Err(error);
            }
            Err(error) => reconnect.after(error).await?,
            renewal => return renewal,
        }
    }
}

async fn renew_now(client: &Client, id: i64) -> Result<LeaseKeepAliveResponse, Error> {
    let mut stream = client.lease_keep_alive_stream().await?;
    stream.send(&LeaseKeepAliveRequest { id }).await?;
    match stream.message().await? {
        Some(response) if response.ttl > 0 => Ok(response),
        Some(_) => Err(api::Error::LeaseNotFound.into()),
        None => Err(api::Error::other(Code::Unavailable, "the member ended the stream").into()),
    }
}

fn bad_connection(error: Error) -> Failure {
    Failure::new(exit::BAD_CONNECTION, error)
}

fn lease_id(text: &str) -> Result<i64, Failure> {
    go_compat::parse_int(text, 16).map_err(|error| {
        Failure::arguments(format!("bad lease ID arg ({error}), expecting ID in Hex"))
    })
}
