//! The computer that a member runs on: its disk, its clocks, and what goes wrong with them.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::RawKv;
use bootstrap::{DataDir, Marker};
use disk::Fs;
use metrics::Metrics;
use process::StartError;

use super::clocks::Clocks;
use super::damage::Damage;
use super::probe::Probe;
use super::process::Process;
use super::start::{self, Flags, Start};
use crate::cached::CachedFs;
use crate::script::Broken;
use crate::witness::Witness;

/// `--initial-cluster-token` of all members.
pub(super) const TOKEN: &str = "sim";
/// Ports of founding members whose ids share their lowest 16 bits, which request ids begin with. Nobody ever connects to
/// them.
const PORTS: [u16; 5] = [1190, 5649, 10676, 26584, 31913];
/// Those bits.
const SHARED: u64 = 0xe5bf;

/// How much faster than time the clocks of members go, in millionths.
const DRIFTS: [i64; 5] = [0, 200, -200, 90, -40];
/// The same where nobody can rely on them.
const HURRY: i64 = 300_000;

/// Why a process did not start.
#[derive(Debug)]
pub enum Refused {
    /// It was killed, or a fault that was injected kept it from that.
    Fault,
    /// An earlier process has found out that the data are not what was stored.
    Condemned,
    /// It found something in its files that it does not go on from.
    Files(String),
}

/// A simulated computer with one member's data directory.
pub struct Host {
    /// By this the script names it.
    pub number: usize,
    /// The member's id.
    pub id: u64,
    /// Its disk.
    pub disk: CachedFs,
    /// The process, if it runs.
    pub process: Option<Process>,
    /// Counts processes: work that was planned for an earlier one is not done.
    pub life: u64,
    /// Until then the process stands still.
    pub paused_until: u64,
    /// Until then nothing is written to the log.
    pub log_until: u64,
    /// Until then nothing is applied.
    pub apply_until: u64,
    /// It was told to go, or is not wanted yet.
    pub gone: bool,
    /// When its process ends, that is because the power fails.
    pub loses_power: bool,
    /// What has ever been wrong with the database file,
    pub damage: Damage,
    /// and whether something is now.
    pub is_damaged: bool,
    /// Revisions whose corrupt records the member has listed in its marker file. These stay corrupt across restarts.
    listed: Vec<i64>,
    /// Its database has another history than the cluster.
    pub is_diverged: bool,
    /// It stands for an etcd member: it runs no safeguards, and supplies neither digests nor records.
    pub is_etcd: bool,
    /// `--max-learners` of its last start.
    pub max_learners: usize,
    /// It was proposed as a member and has not been started yet.
    pub is_expected: bool,
    /// What all of its processes have counted.
    pub metrics: Arc<Metrics>,
    /// Its data must never be used again.
    pub condemned: bool,
    /// When its last process ended.
    pub ended_at: u64,
    /// Since when its process has announced a shutdown.
    pub stopping_since: Option<u64>,
    /// The member that takes its place, once there is one,
    pub successor: Option<usize>,
    /// and has a vote.
    pub replaced: bool,
    /// Its clocks.
    pub clocks: Clocks,
    pub(super) dirs: DataDir,
    /// Its peer URL.
    pub url: String,
    initial_cluster: String,
    existing: bool,
    /// It has the log that a member joins with.
    prepared: bool,
    /// Injected failures that its disk had seen when the process started.
    faults: u64,
}

impl Host {
    /// The founding members of a cluster, with their disks below `dir`.
    pub fn founders(dir: &Path, count: usize) -> io::Result<Vec<Self>> {
        let url = |number: usize| format!("http://127.0.0.1:{}", PORTS[number]);
        let names = (0..count).map(|number| format!("m{number}={}", url(number)));
        let initial_cluster = names.collect::<Vec<_>>().join(",");
        (0..count)
            .map(|number| {
                let url = url(number);
                let id = cluster::member_id(std::slice::from_ref(&url), TOKEN, None);
                let mut host = Self::new(dir, number, id, url)?;
                host.initial_cluster.clone_from(&initial_cluster);
                Ok(host)
            })
            .collect()
    }

    /// A computer for a member that joins. One that is `added` at a time, in seconds since 1970, gets its id from that, as
    /// etcd's members do.
    pub fn joiner(dir: &Path, number: usize, added: Option<i64>) -> io::Result<Self> {
        let url = format!("http://127.0.0.1:{}", 60_000 + number);
        let id = match added {
            Some(_) => cluster::member_id(std::slice::from_ref(&url), "", added),
            None => ((number as u64) << 32) | SHARED,
        };
        let mut host = Self::new(dir, number, id, url)?;
        host.initial_cluster = format!("m{number}={}", host.url);
        (host.existing, host.gone) = (true, true);
        Ok(host)
    }

    fn new(dir: &Path, number: usize, id: u64, url: String) -> io::Result<Self> {
        let root = dir.join(format!("disk{number}"));
        std::fs::create_dir(&root)?;
        Ok(Self {
            number,
            id,
            disk: CachedFs::new(&root)?,
            process: None,
            life: 0,
            paused_until: 0,
            log_until: 0,
            apply_until: 0,
            gone: false,
            loses_power: false,
            damage: Damage::default(),
            is_damaged: false,
            listed: Vec::new(),
            is_diverged: false,
            is_etcd: false,
            max_learners: 0,
            is_expected: false,
            metrics: Arc::new(Metrics::new(process::SERVER_VERSION, id)),
            condemned: false,
            ended_at: 0,
            stopping_since: None,
            successor: None,
            replaced: false,
            clocks: Clocks::new(DRIFTS[number % DRIFTS.len()]),
            dirs: DataDir::new(&root.join("data"), None),
            url,
            initial_cluster: String::new(),
            existing: false,
            prepared: false,
            faults: 0,
        })
    }

    /// The member's data directory.
    pub fn data_dir(&self) -> &Path {
        &self.dirs.root
    }

    /// The member as it is added to a cluster.
    pub fn as_learner(&self) -> cluster::Member {
        cluster::Member {
            id: self.id,
            peer_urls: vec![self.url.clone()],
            is_learner: true,
            ..cluster::Member::default()
        }
    }

    /// Its directory is ready for a member that joins.
    pub fn prepare_to_join(&mut self, cluster_id: u64) -> Result<(), wal::Error> {
        if std::mem::replace(&mut self.prepared, true) {
            return Ok(());
        }
        let fs: Arc<dyn Fs> = Arc::new(self.disk.clone());
        start::prepare_to_join(&fs, &self.dirs.root, self.id, cluster_id)
    }

    /// The process, with its clocks set to what they show at true time `now`.
    pub fn enter(&mut self, now: u64) -> Option<&mut Process> {
        let process = self.process.as_mut()?;
        process
            .executor
            .set_time(self.clocks.since_start(now), self.clocks.since_1970(now));
        Some(process)
    }

    /// Whether the member's log may have lost entries, so that it does not vote.
    pub fn has_incomplete_log(&self) -> bool {
        self.disk.exists(&self.dirs.marker(Marker::IncompleteLog))
    }

    /// The promise is broken that this is about, if it is one that the computer gives.
    pub fn break_promise(&mut self, broken: Broken) {
        match broken {
            Broken::Syncs => self.disk.lie(),
            Broken::Clocks => self.clocks.hurry(HURRY),
            _ => {}
        }
    }

    /// Memory changes a byte of a record that the database has; `false` if it does not have it.
    pub fn damage(&mut self, record: &RawKv, byte: usize) -> io::Result<bool> {
        let found = self.damage.inflict(&self.dirs.db(), record, byte)?;
        self.is_damaged |= found;
        if let Some(process) = &self.process {
            process.probe.is_damaged.fetch_or(found, Ordering::Relaxed);
        }
        Ok(found)
    }

    /// Restores the corrupt records that the member could not know of after a restart. Those in its marker file stay.
    pub fn mend_unlisted(&mut self) -> io::Result<()> {
        self.is_damaged = !self.listed.is_empty();
        self.damage.mend(&self.dirs.db(), &self.listed)
    }

    /// Restores all corrupt records.
    pub fn mend(&mut self) -> io::Result<()> {
        self.listed.clear();
        self.mend_unlisted()
    }

    /// Starts the process.
    pub fn start(
        &mut self,
        now: u64,
        flags: &Flags,
        broken: Broken,
        witness: &Arc<Witness>,
    ) -> Result<(), Refused> {
        self.life += 1;
        self.clocks.start(now);
        let probe = Probe {
            number: self.number,
            witness: Arc::clone(witness),
            is_damaged: self.is_damaged.into(),
            is_diverged: false.into(),
            forgets_leases: broken == Broken::Leases && self.number == 1,
        };
        let start = Start {
            initial_cluster: &self.initial_cluster,
            url: &self.url,
            existing: self.existing,
            is_etcd: self.is_etcd,
            dir: &self.dirs.root,
            life: self.life,
            unix_time: self.clocks.since_1970(now),
            flags,
            broken,
            probe: Arc::new(probe),
            metrics: &self.metrics,
        };
        self.faults = self.disk.failures();
        let fs: Arc<dyn Fs> = Arc::new(self.disk.clone());
        match start::start(&fs, &start) {
            Ok(process) => {
                self.process = Some(process);
                Ok(())
            }
            Err(_) if self.disk.killed() || self.has_met_faults() => Err(Refused::Fault),
            Err(StartError::Fatal { message, .. }) if message == bootstrap::DATA_DIVERGED => {
                Err(Refused::Condemned)
            }
            Err(error) => Err(Refused::Files(error.to_string())),
        }
    }

    /// Whether a call of the process that runs, or of the start that failed, was made to fail.
    pub fn has_met_faults(&self) -> bool {
        self.disk.failures() > self.faults
    }

    /// The process is killed at once.
    pub fn kill(&mut self) {
        let is_intact = !self.disk.killed() && !self.has_met_faults();
        self.disk.kill_after(0);
        if let Some(process) = self.process.take() {
            // A record is in the marker file before it counts as unrepaired, unless the disk has failed.
            let unrepaired = process.member.store().unrepaired_records();
            let revisions = unrepaired
                .iter()
                .filter_map(|record| Some(record.revision()?.main));
            self.listed = revisions.filter(|_| is_intact && process.serves).collect();
            let backend = Arc::downgrade(&process.member.store().backend());
            drop(process);
            assert!(
                std::thread::panicking() || backend.strong_count() == 0,
                "a killed member keeps its database open"
            );
        }
        self.disk.restart();
    }
}
