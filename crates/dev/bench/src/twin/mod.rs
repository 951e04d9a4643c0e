//! The twin search, which finds conditions in which Stele does worse than etcd.
//!
//! A *scenario* describes a cluster, a load and faults. It runs twice on real processes: on etcd
//! alone, and with some or all members replaced by Stele. These two runs are a *pair*. The judge
//! compares the harm that users would notice in each. `docs/internals/testing.md` explains how to
//! run it.
//!
//! The data is in memory unless `--data-dir` is set, so that a sync takes exactly the drawn time.
//! The search therefore cannot find faults that need a cold page cache, a disk with limited
//! bandwidth, a full volume, or more than a few hundred megabytes of data. It has no authentication
//! and no power cuts, and Stele never starts on files that etcd has written.

mod cores;
mod faults;
pub mod file;
mod generate;
pub mod judge;
mod load;
mod members;
mod monitor;
mod run;
pub mod scenario;
mod schedule;
mod search;
mod shrink;

use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use testkit::{Version, interop};

use self::search::MIN_DECIDED;
use crate::Error;
use crate::args::Args;
use crate::pair::Binaries;

/// The arguments of `bench twin`.
#[derive(Clone, Debug, clap::Args)]
pub struct Search {
    /// Draw scenarios for this many seconds. Repeating and shrinking the suspects takes longer.
    #[arg(id = "time", value_name = "SECONDS", default_value_t = 2400)]
    seconds: u64,
    /// The first seed. The default is one that no earlier search has used.
    seed: Option<u64>,
    /// Draw at most this many scenarios.
    #[arg(long)]
    scenarios: Option<usize>,
    /// Try to simplify each finding for about this many seconds.
    #[arg(long, default_value_t = 600)]
    shrink_seconds: u64,
}

/// The arguments of `bench twin-replay`.
#[derive(Clone, Debug, clap::Args)]
pub struct Replay {
    /// A file of scenarios. `--filter` selects some of them by name.
    file: PathBuf,
    /// Try to simplify each finding for about this many seconds.
    #[arg(long, default_value_t = 0)]
    shrink_seconds: u64,
}

/// The programs and the directories of all runs.
pub struct Lab {
    binaries: Binaries,
    steadyload: PathBuf,
    etcdctl: PathBuf,
    data_dir: PathBuf,
    /// A new directory, so that no earlier finding or other file is overwritten or removed.
    out_dir: PathBuf,
    /// How many clusters may run at once.
    jobs: usize,
    /// Whether every pair of runs is printed, and its logs are kept.
    is_verbose: bool,
}

impl Lab {
    /// Builds the programs if necessary.
    pub fn new(args: &Args) -> Result<Self, Error> {
        let binaries = Binaries::find(args)?;
        let data_dir = &args.twin.data_dir;
        tempfile::tempdir_in(data_dir)
            .map_err(|error| Error::Scenario(format!("--data-dir: {error}")))?;
        std::fs::create_dir_all(&args.twin.out)?;
        let out_dir = tempfile::Builder::new()
            .prefix("run-")
            .tempdir_in(&args.twin.out)?;
        Ok(Self {
            binaries,
            steadyload: interop::build_go_binary("steadyload")?,
            etcdctl: interop::etcdctl(Version::V37)?,
            data_dir: data_dir.clone(),
            out_dir: out_dir.keep(),
            jobs: args.twin.jobs,
            is_verbose: args.twin.verbose,
        })
    }

    /// Returns whether both sides run etcd, which tests the search itself.
    fn is_control(&self) -> bool {
        self.binaries.ours == self.binaries.go
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // This fails, as it should, if the directory has a finding or logs.
        let _ = std::fs::remove_dir(&self.out_dir);
    }
}

/// The arguments of everything that runs scenarios.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Scenarios (twin, twin-replay and the degraded section)")]
pub struct Options {
    /// Run at most this many clusters at once, even if the cores could take more. Each needs up to
    /// 1 GiB of memory.
    #[arg(long, global = true, default_value_t = 10)]
    jobs: usize,
    /// Where the members keep their data. In memory, a sync takes exactly the scenario's time.
    #[arg(long, global = true, default_value = "/dev/shm")]
    data_dir: PathBuf,
    /// Where each invocation creates a directory for its findings and the members' logs.
    #[arg(long, global = true, default_value = "target/twin")]
    out: PathBuf,
    /// Print every scenario with the outcomes of its runs, and keep all logs.
    #[arg(long, global = true)]
    verbose: bool,
}

/// Runs scenarios from consecutive seeds, and fails unless the search is clean.
pub fn search(args: &Args, options: &Search) -> Result<(), Error> {
    let lab = Lab::new(args)?;
    // A search needs more than a second for each seed, so it never reaches those of a later one.
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let first = options.seed.unwrap_or(now.as_secs());
    eprintln!("searching for {} s from seed {first}", options.seconds);
    let start = Instant::now();
    let seeds = (first..=u64::MAX).take(options.scenarios.unwrap_or(usize::MAX));
    let seeds = seeds.take_while(|_| start.elapsed().as_secs() < options.seconds);
    let shrink_time = Duration::from_secs(options.shrink_seconds);
    let summary = lab.examine(seeds.map(generate::scenario), shrink_time)?;
    println!("{summary}");
    if !summary.is_clean() {
        return Err(Error::Scenario(format!(
            "the search is not clean: that needs {MIN_DECIDED} decided scenarios and no finding"
        )));
    }
    println!("the search is clean");
    Ok(())
}

/// Runs saved scenarios, and fails unless all of them are decided and pass.
pub fn replay(args: &Args, options: &Replay) -> Result<(), Error> {
    let path = options.file.display();
    let text = std::fs::read_to_string(&options.file).map_err(Error::from);
    let mut scenarios = text
        .and_then(|text| file::parse(&text))
        .map_err(|error| Error::Scenario(format!("{path}: {error}")))?;
    scenarios.retain(|scenario| args.matches_filter(&scenario.name));
    if scenarios.is_empty() {
        return Err(Error::Scenario(format!("{path} has no matching scenario")));
    }
    let shrink_time = Duration::from_secs(options.shrink_seconds);
    let summary = Lab::new(args)?.examine(scenarios.into_iter(), shrink_time)?;
    println!("{summary}");
    if !summary.have_all_passed() {
        return Err(Error::Scenario("not every scenario has passed".to_owned()));
    }
    Ok(())
}
