//! The compactions and the list of a run.

use std::time::{Duration, Instant};

use api::etcdserverpb::CompactionRequest;
use tokio::runtime::Runtime;

use super::objects::{KINDS, PODS};
use crate::mutual_tls::Endpoint;
use crate::wire::{self, Event, call_error};
use crate::{Error, database};

/// The number of compactions in a run.
const COMPACTIONS: u32 = 3;

/// Returns the time between two compactions. Half as much time follows the last one.
fn interval(length: Duration) -> Duration {
    length * 2 / (2 * COMPACTIONS + 1)
}

/// Compacts as an API server does: up to the revision that was current one interval earlier. Each
/// compaction must have removed its records before the next one is due.
pub fn compact(endpoint: &Endpoint, start: Instant, length: Duration) -> Result<(), Error> {
    Runtime::new()?.block_on(async {
        let client = endpoint.client().await?;
        let mut revision = database::revision_of(&client).await?;
        for number in 1..=COMPACTIONS {
            let due = start + number * interval(length);
            tokio::time::sleep_until(due.into()).await;
            let request = CompactionRequest {
                revision,
                physical: true,
            };
            revision = database::revision_of(&client).await?;
            let limit = due + interval(length).max(super::REQUEST_TIMEOUT);
            let compacted = tokio::time::timeout_at(limit.into(), client.compact(request)).await;
            compacted.map_err(|_| Error::TimedOut("a compaction"))??;
        }
        Ok(())
    })
}

/// Lists all pods with `RangeStream` just after the first compaction, as fast as the server sends
/// them, and returns how long that took.
///
/// The delay puts the list's revision after that of the second compaction, so that only the third
/// one ends a slow list.
pub fn list(
    endpoint: &Endpoint,
    nodes: u32,
    start: Instant,
    length: Duration,
) -> Result<Duration, Error> {
    let due = start + interval(length).mul_f64(1.05);
    std::thread::sleep(due.saturating_duration_since(Instant::now()));
    let pods = &KINDS[PODS];
    let begun = Instant::now();
    let mut connections = [endpoint.open()?];
    let stream = connections[0].begin("/etcdserverpb.KV/RangeStream");
    connections[0].send_message(stream, true, &client::get_prefix(pods.prefix));
    let mut buffer = vec![0; super::BUFFER_BYTES];
    let mut events = Vec::new();
    while !events
        .drain(..)
        .any(|(_, event, _)| event != Event::Message)
    {
        connections[0].flush()?;
        wire::ready(&connections)?;
        connections[0].receive(&mut buffer, &mut events)?;
    }
    // The connection does not decode the call's status.
    if connections[0].received_bytes() < (pods.count(nodes) * pods.bytes) as u64 {
        return Err(call_error("the list ended early"));
    }
    Ok(begun.elapsed())
}
