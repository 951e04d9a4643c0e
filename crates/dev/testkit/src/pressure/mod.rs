//! Memory pressure: loads from careless and well-behaved clients, and their effect on a member and its other clients.
//!
//! [`measure`] starts a member, stores the data that the loads need, and runs them concurrently
//! with a modest client while it samples the heap. The end-to-end tests and `bench --only memory`
//! share this code.

mod connection;
pub mod heap;
mod json;
mod json_watchers;
mod loads;
mod modest;
mod setup;
mod well_behaved;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::task::JoinSet;

pub use self::loads::Load;
use self::modest::ModestClient;
use crate::{Builder, StartError};

/// The size of the key index per key, as the manual states it.
const INDEX_BYTES_PER_KEY: u64 = 150;
/// Makes a password check take about a quarter of a second, so that logins form a queue.
const BCRYPT_COST_FLAG: &str = "--bcrypt-cost=12";

/// The member under load.
#[derive(Clone, Debug)]
struct Target {
    endpoint: String,
    pid: u32,
    /// The root user's token, if authentication is enabled.
    token: Option<String>,
}

/// How one request of a load ended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// The client received the response that it waited for.
    Served,
    /// The client left while the request was pending, as the load intends.
    Abandoned,
    /// The member shed the request with a retryable status, a reset or a disconnect.
    Rejected,
    /// Anything else, with a description.
    Unexpected(String),
}

/// The measurements of one run. Sizes are bytes of anonymous resident memory.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The member's memory budget, if it was given one.
    pub budget: Option<u64>,
    /// The heap of the empty member plus the index of the stored keys. It excludes the caches that
    /// storing them has filled, which belong to the budget.
    pub index: u64,
    /// The heap when the loads began.
    pub before: u64,
    /// The largest heap since the loads began.
    pub peak: u64,
    /// The heap after the loads' clients had left.
    pub after: u64,
    /// The errors of the modest client.
    pub errors: Vec<String>,
    /// The duration of the modest client's slowest operation.
    pub slowest: Duration,
    /// The number of the loads' requests by how they ended.
    pub endings: BTreeMap<Ending, usize>,
}

impl Outcome {
    /// Returns the heap that the manual promises not to exceed: the index plus twice the budget.
    pub fn limit(&self) -> Option<u64> {
        self.budget.map(|budget| self.index + 2 * budget)
    }

    /// Returns how many of the loads' requests had this ending.
    pub fn count(&self, ending: &Ending) -> usize {
        self.endings.get(ending).copied().unwrap_or(0)
    }

    /// Returns whether the heap has returned to the index plus the budget, if there is one.
    pub fn has_returned(&self) -> bool {
        self.budget
            .is_none_or(|budget| self.after <= self.index + budget)
    }

    /// Describes each promise that the member broke while the loads ran.
    pub fn violations(&self) -> Vec<String> {
        let mut found = Vec::new();
        if let Some(limit) = self.limit().filter(|limit| self.peak > *limit) {
            let peak = self.peak >> 20;
            let limit = limit >> 20;
            found.push(format!("the peak heap was {peak} MiB, above {limit} MiB"));
        }
        if let Some(first) = self.errors.first() {
            let count = self.errors.len();
            found.push(format!(
                "the modest client had {count} error(s), first in {first}"
            ));
        }
        for (ending, count) in &self.endings {
            if let Ending::Unexpected(what) = ending {
                found.push(format!("{count} requests of the load ended with: {what}"));
            }
        }
        found
    }
}

/// Runs `loads` at the same time against a new member. `budget` is its `--memory-budget-bytes`;
/// etcd has no such flag.
///
/// # Panics
/// If the idle member rejects the data or the users that the loads need.
pub fn measure(
    mut builder: Builder,
    budget: Option<u64>,
    loads: &[Load],
) -> Result<Outcome, StartError> {
    crate::well_behaved::raise_file_limit();
    if let Some(budget) = budget {
        builder = builder.arg(format!("--memory-budget-bytes={budget}"));
    }
    let server = builder.arg(BCRYPT_COST_FLAG).start()?;
    let pid = server.pid().expect("the server has started");
    let empty = heap::current(pid);

    let runtime = new_runtime();
    let prepared = runtime.block_on(setup::prepare(server.endpoint(), pid, loads));
    let (target, keys) = prepared.expect("an idle member accepts requests");
    let index = empty + keys as u64 * INDEX_BYTES_PER_KEY;

    let modest =
        (!loads.iter().any(|load| load.runs_alone())).then(|| ModestClient::start(&target));
    let before = heap::current(pid);
    let sampler = heap::PeakSampler::start(pid);
    let endings = runtime.block_on(run_all(&target, loads));
    // This closes the connections that the loads have left open.
    drop(runtime);
    let (mut errors, slowest) = modest.map_or_default(ModestClient::stop);
    let after = heap::settled(pid, budget.map(|budget| index + budget));
    let peak = sampler.stop();
    if after == 0 && !loads.contains(&Load::ReadersAcrossStop) {
        errors.insert(0, format!("the member has exited at {} MiB", peak >> 20));
    }
    Ok(Outcome {
        budget,
        index,
        before,
        peak,
        after,
        errors,
        slowest,
        endings,
    })
}

async fn run_all(target: &Target, loads: &[Load]) -> BTreeMap<Ending, usize> {
    let running: JoinSet<_> = loads.iter().map(|load| load.run(target.clone())).collect();
    let mut counts = BTreeMap::new();
    for ending in running.join_all().await.into_iter().flatten() {
        *counts.entry(ending).or_default() += 1;
    }
    counts
}

fn new_runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().expect("the runtime starts")
}
