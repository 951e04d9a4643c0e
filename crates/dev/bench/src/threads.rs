//! Threads section: what each kind of thread spends on a write of a saturating Kubernetes load.
//!
//! Most kinds exist only once in a member, so the busiest of those limits it on any number of cores.

use std::collections::BTreeMap;

use tokio::runtime::Runtime;

use crate::args::Args;
use crate::mutual_tls::{Endpoint, MutualTls};
use crate::pair::{Binaries, Side};
use crate::profile::{self, Objects};
use crate::report::{Column, OURS, Table};
use crate::{Error, database, process};

const COLUMNS: [Column; 2] = [Column::new("CPU µs/write", 1), Column::new("writes/s", 0)];

const NOTE: &str = "Three Stele members with mutual TLS serve the Kubernetes profile's writes, watches and reads as fast \
    as they can, and then compact all that was written. Shortcuts are off, so that each thread does only its own work. A \
    row has the member on which that kind of thread is busiest.";

/// The number of nodes whose objects are rewritten. Each kind has more objects than can be in flight.
const NODES: u32 = 2000;
const MEMBERS: usize = 3;

/// Measures a new cluster in each round.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let mut table = Table::with_subjects("CPU by thread", NOTE.to_owned(), &COLUMNS, &[OURS]);
    for round in 0..args.rounds() {
        let (seconds_by_kind, writes) = measure(args, binaries)?;
        let rate = writes as f64 / args.run_time().as_secs_f64();
        for (kind, seconds) in seconds_by_kind {
            let values = vec![Some(seconds * 1e6 / writes as f64), Some(rate)];
            table.add(&kind, OURS, round, Ok(values));
        }
    }
    Ok(vec![table])
}

/// Returns the CPU seconds of each kind of thread on its busiest member, and the number of writes.
fn measure(args: &Args, binaries: &Binaries) -> Result<(BTreeMap<String, f64>, usize), Error> {
    let tls = MutualTls::issue()?;
    let mut flags = binaries.flags(Side::Ours);
    flags.push("--thread-shortcuts=false");
    let cluster = tls.start(&[binaries.of(Side::Ours); MEMBERS], &flags);
    let members = &cluster.servers;
    let endpoints: Vec<_> = members
        .iter()
        .map(|it| Endpoint::of(it, Some(&tls)))
        .collect();
    let mut objects = Objects::new();
    profile::grow(&endpoints, &mut objects, NODES)?;

    let sample = || members.iter().map(|it| process::cpu_by_thread(it.pid()));
    let before = sample().collect::<Result<Vec<_>, _>>()?;
    let writes = profile::saturate(&endpoints, &mut objects, args.run_time())?;
    Runtime::new()?.block_on(compact(&endpoints[0]))?;

    let mut busiest = BTreeMap::<String, f64>::new();
    for (before, after) in before.iter().zip(sample()) {
        for (kind, total) in after? {
            let earlier = before.get(&kind).copied().unwrap_or_default();
            let seconds = busiest.entry(kind).or_default();
            *seconds = seconds.max(total.saturating_sub(earlier).as_secs_f64());
        }
    }
    Ok((busiest, writes))
}

async fn compact(endpoint: &Endpoint<'_>) -> Result<(), Error> {
    let deadline = std::time::Instant::now() + testkit::wait::TIMEOUT;
    let client = endpoint.client().await?.with_deadline(deadline);
    let request = api::etcdserverpb::CompactionRequest {
        revision: database::revision_of(&client).await?,
        physical: true,
    };
    client.compact(request).await?;
    Ok(())
}
