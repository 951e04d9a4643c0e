//! `check perf`: tests whether the cluster sustains a constant write rate.

use std::time::Duration;

use cli::{Failure, Flag, Progress, exit};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::load::{Load, Report};
use super::{
    CLEANUP_TIMEOUT, clients, compact, defragment, delete, expect_no_keys, load_index, print_errors,
};
use crate::Ctl;
use crate::progress::progress;
use crate::signals::StopSignal;

pub(super) const PREFIX: Flag<String> = Flag::text(
    "prefix",
    "/etcdctl-check-perf/",
    "key prefix for the test data",
);

/// Writes per second and client count of each workload, smallest first.
const LOADS: [(u32, usize); 4] = [(150, 50), (1000, 200), (8000, 500), (15000, 1000)];
const DURATION_SECS: u64 = 60;
/// Maximum lag behind the schedule that the pacer makes up for with a burst.
const MAX_CATCH_UP: Duration = Duration::from_millis(10);

pub(super) async fn check(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let (rate, count) = LOADS[load_index(ctl)?];
    let clients = clients(ctl, count).await?;
    let deadline = Instant::now() + Duration::from_secs(DURATION_SECS);
    let prefix = ctl.flag(&PREFIX);
    let mut stop = StopSignal::new()?;
    tokio::select! {
        checked = expect_no_keys(&clients[0], &prefix, "'") => checked?,
        _ = stop.received() => return Err(Failure::error("context canceled")),
    }
    let load = Load {
        prefix: prefix.clone(),
        key_bytes: 256,
        value_bytes: 1024,
    };
    let (queue, permits) = mpsc::channel(count);
    let progress = progress(&ctl.call.err, "writing", DURATION_SECS, |s| format!("{s}s"));
    let pace = async {
        // On a signal, stop early and report the results so far.
        tokio::select! {
            () = pace(queue, rate, deadline, progress) => {}
            _ = stop.received() => {}
        }
    };
    let ((), report) = tokio::join!(pace, load.run(&clients, permits));
    match delete(&clients[0].with_timeout(CLEANUP_TIMEOUT), &prefix).await {
        Ok(revision) => compact(ctl, &clients[0], revision).await?,
        Err(error) => ctl.print_line(format_args!(
            "FAIL: Cleanup failed during key deletion: ERROR({error})"
        ))?,
    }
    defragment(ctl, &clients[0]).await?;
    if evaluate(ctl, &report, f64::from(rate))? {
        return ctl.print_line("PASS");
    }
    ctl.print_line("FAIL")?;
    Err(Failure::silent(exit::ERROR))
}

/// Issues `rate` request permits per second until `deadline`.
async fn pace(queue: mpsc::Sender<()>, rate: u32, deadline: Instant, progress: Progress) {
    let started = Instant::now();
    let mut due = started;
    while due < deadline {
        sleep_until(due).await;
        if queue.send(()).await.is_err() {
            return;
        }
        progress.reached(started.elapsed().as_secs());
        due = (due + Duration::from_secs(1) / rate).max(Instant::now() - MAX_CATCH_UP);
    }
}

/// Prints the result of each criterion. Returns `true` if all passed.
fn evaluate(ctl: &mut Ctl<'_>, report: &Report, target_rate: f64) -> Result<bool, Failure> {
    let no_errors = print_errors(ctl, report)?;
    let rate = report.rate() as u64 + 1;
    let rate_ok = report.rate() / target_rate > 0.9;
    if rate_ok {
        ctl.print_line(format_args!("PASS: Throughput is {rate} writes/s"))?;
    } else {
        ctl.print_line(format_args!("FAIL: Throughput too low: {rate} writes/s"))?;
    }
    let slowest = report.slowest();
    let latency_ok = slowest <= 0.5;
    if latency_ok {
        ctl.print_line(format_args!("PASS: Slowest request took {slowest:.6}s"))?;
    } else {
        ctl.print_line(format_args!("Slowest request took too long: {slowest:.6}s"))?;
    }
    let stddev = report.stddev();
    let stddev_ok = stddev <= 0.1;
    if stddev_ok {
        ctl.print_line(format_args!("PASS: Stddev is {stddev:.6}s"))?;
    } else {
        ctl.print_line(format_args!("Stddev too high: {stddev:.6}s"))?;
    }
    Ok(no_errors && rate_ok && latency_ok && stddev_ok)
}
