//! Growth section: the cost of every request type and background job at N and 10 N keys, revisions,
//! leases, watchers, users and lock waiters.

mod jobs;
mod locks;
mod population;
mod requests;

use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use testkit::Server;

use self::population::{Dimension, Population};
use crate::args::Args;
use crate::pair::Binaries;
use crate::report::{Column, Table};
use crate::{Error, process};

const COLUMNS: [Column; 5] = [
    Column::new("CPU µs at N", 0),
    Column::new("CPU µs at 10 N", 0),
    Column::new("growth", 1),
    Column::new("ms at 10 N", 2),
    Column::new("longest concurrent put at 10 N, ms", 0),
];

/// How long a probe is repeated.
const REPEAT_TIME: Duration = Duration::from_millis(100);
/// Interval between the puts that measure how long a job stalls other clients.
const STALL_PUT_INTERVAL: Duration = Duration::from_millis(10);
/// How long the server may keep working on a probe after its response.
const SETTLE_TIME: Duration = Duration::from_millis(150);

/// An operation whose cost is measured.
struct Probe {
    name: &'static str,
    /// Whether it is long or destructive, and so runs only once.
    is_job: bool,
    run: for<'a> fn(&'a Population) -> LocalBoxFuture<'a, Result<(), Error>>,
}

/// Defines a probe from its name and the statements that run it.
macro_rules! probe {
    (request $($rest:tt)*) => { probe!(false, $($rest)*) };
    (job $($rest:tt)*) => { probe!(true, $($rest)*) };
    ($is_job:literal, $name:literal, |$population:ident| $body:expr) => {
        Probe {
            name: $name,
            is_job: $is_job,
            run: |$population| {
                Box::pin(async move {
                    let _ = $body;
                    Ok(())
                })
            },
        }
    };
}
use probe;

/// The cost of one run of a probe.
#[derive(Clone, Copy)]
struct Cost {
    cpu: Duration,
    time: Duration,
    stall: Option<Duration>,
}

/// Measures each dimension at both sizes, each on a new server.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut tables = Vec::new();
    for dimension in Dimension::ALL {
        if !args.matches_filter(dimension.name()) {
            continue;
        }
        let size = dimension.size(args.growth_size);
        let note = format!(
            "N = {size}. The server's CPU time should grow by at most 2 for one request, and by at most 12 for work on \
             all {}.",
            dimension.name()
        );
        let mut table = Table::new(&format!("Growth: {}", dimension.name()), note, &COLUMNS);
        // Lock waiters exist only while their job runs, so they cannot affect other requests.
        let requests = requests::ALL
            .iter()
            .filter(|_| dimension != Dimension::LockWaiters);
        let probes: Vec<&Probe> = requests.chain(jobs::of(dimension)).collect();
        for side in args.sides() {
            let costs = |size| {
                let server = binaries.builder(*side).arg("--bcrypt-cost=4").start()?;
                runtime.block_on(measure_all(&server, dimension, size, &probes))
            };
            let small = costs(size)?;
            let large = costs(10 * size)?;
            for ((probe, small), large) in probes.iter().zip(small).zip(large) {
                let row = small.and_then(|small| Ok(row(small, large?)));
                table.add(probe.name, side.label(), 0, row);
            }
        }
        tables.push(table);
    }
    Ok(tables)
}

fn row(small: Cost, large: Cost) -> Vec<Option<f64>> {
    vec![
        Some(small.cpu.as_secs_f64() * 1e6),
        Some(large.cpu.as_secs_f64() * 1e6),
        Some(large.cpu.div_duration_f64(small.cpu)),
        Some(large.time.as_secs_f64() * 1e3),
        large.stall.map(|stall| stall.as_secs_f64() * 1e3),
    ]
}

async fn measure_all(
    server: &Server,
    dimension: Dimension,
    size: usize,
    probes: &[&Probe],
) -> Result<Vec<Result<Cost, Error>>, Error> {
    let population = Population::create(server, dimension, size).await?;
    tokio::time::sleep(4 * SETTLE_TIME).await;
    let mut costs = Vec::new();
    for probe in probes {
        costs.push(measure(server, &population, probe).await);
    }
    Ok(costs)
}

async fn measure(server: &Server, population: &Population, probe: &Probe) -> Result<Cost, Error> {
    let before = process::sample(server.pid())?;
    let start = Instant::now();
    let mut runs = 0;
    let mut stall = None;
    if probe.is_job {
        runs = 1;
        stall = Some(longest_put_during(population, probe).await?);
    }
    while !probe.is_job && start.elapsed() < REPEAT_TIME {
        (probe.run)(population).await?;
        runs += 1;
    }
    let time = start.elapsed() / runs;
    if probe.is_job {
        tokio::time::sleep(SETTLE_TIME).await;
    }
    let cpu = process::sample(server.pid())?.cpu_since(&before) / runs;
    Ok(Cost { cpu, time, stall })
}

/// Runs a job, and returns the longest time that another client's put took meanwhile.
async fn longest_put_during(population: &Population, job: &Probe) -> Result<Duration, Error> {
    let is_running = std::cell::Cell::new(true);
    let job = async {
        let result = (job.run)(population).await;
        is_running.set(false);
        result
    };
    let puts = async {
        let mut longest = Duration::ZERO;
        while is_running.get() {
            let start = Instant::now();
            population
                .bystander
                .put(client::put("bystander", ""))
                .await?;
            longest = longest.max(start.elapsed());
            tokio::time::sleep(STALL_PUT_INTERVAL).await;
        }
        Ok(longest)
    };
    Ok(tokio::try_join!(job, puts)?.1)
}
