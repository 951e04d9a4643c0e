//! `check datascale`: measures how much memory a member needs for a given number of keys.

use std::io::Write as _;

use cli::{Failure, Flag, exit};
use tokio::sync::mpsc;

use super::load::Load;
use super::memory::resident_bytes;
use super::{clients, compact, defragment, delete, expect_no_keys, load_index, print_errors};
use crate::Ctl;
use crate::progress::progress;
use crate::signals::StopSignal;

pub(super) const PREFIX: Flag<String> = Flag::text(
    "prefix",
    "/etcdctl-check-datascale/",
    "key prefix for the test data",
);

/// Key count and client count of each workload, smallest first.
const LOADS: [(u64, usize); 4] = [
    (10_000, 50),
    (100_000, 200),
    (1_000_000, 500),
    (3_000_000, 1000),
];
/// Size of a key, excluding the prefix, and also the size of a value.
const KEY_AND_VALUE_BYTES: usize = 512;

pub(super) async fn check(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let (keys, count) = LOADS[load_index(ctl)?];
    let clients = clients(ctl, count).await?;
    let prefix = ctl.flag(&PREFIX);
    expect_no_keys(&clients[0], &prefix, "").await?;
    let before = resident_memory(ctl, "before").await?;
    ctl.print_line(format_args!(
        "Start data scale check for work load [{keys} key-value pairs, {} bytes per key-value, {count} concurrent \
         clients].",
        2 * KEY_AND_VALUE_BYTES
    ))?;
    ctl.call.out.flush()?;
    let load = Load {
        prefix: prefix.clone(),
        key_bytes: KEY_AND_VALUE_BYTES,
        value_bytes: KEY_AND_VALUE_BYTES,
    };
    let mut stop = StopSignal::new()?;
    let (queue, permits) = mpsc::channel(count);
    let progress = progress(&ctl.call.err, "writing", keys, |n| n.to_string());
    let mut interrupted = None;
    let pace = async {
        for done in 0..keys {
            tokio::select! {
                sent = queue.send(()) => if sent.is_err() { break },
                signal = stop.received() => {
                    interrupted = Some(signal);
                    break;
                }
            }
            progress.reached(done);
        }
        drop((queue, progress));
    };
    let ((), report) = tokio::join!(pace, load.run(&clients, permits));
    let after = resident_memory(ctl, "after").await;
    let revision = delete(&clients[0], &prefix).await.map_err(Failure::error)?;
    if let Some(signal) = interrupted {
        // The keys are deleted, so the signal can now terminate the process.
        cli::signals::terminate(signal);
    }
    compact(ctl, &clients[0], revision).await?;
    defragment(ctl, &clients[0]).await?;
    let used = (after? - before) / f64::from(1 << 20);
    if !print_errors(ctl, &report)? {
        return Err(Failure::silent(exit::ERROR));
    }
    ctl.print_line(format_args!(
        "PASS: Approximate system memory used : {used:.2} MB."
    ))
}

/// Returns the resident memory, in bytes, of the member at the first endpoint.
async fn resident_memory(ctl: &mut Ctl<'_>, when: &str) -> Result<f64, Failure> {
    let config = ctl.config().await?;
    match resident_bytes(&config).await {
        Ok(bytes) => Ok(bytes),
        Err(error) => {
            ctl.print_line(error)?;
            ctl.print_line(format_args!(
                "FAIL: Could not read process_resident_memory_bytes {when} the put operations."
            ))?;
            Err(Failure::silent(exit::ERROR))
        }
    }
}
