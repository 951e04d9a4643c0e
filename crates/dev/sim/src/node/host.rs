//! Simulated host: a member's disk, clocks and injected faults.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::RawKv;
use auto_join::Arrival;
use bootstrap::StartError;
use bootstrap::{DataDir, Marker};
use disk::Fs;
use metrics::Metrics;

use super::clocks::Clocks;
use super::damage::Damage;
use super::dialer::StartupPeers;
use super::probe::Probe;
use super::process::Process;
use super::start::{self, Flags, StartParams};
use super::tampering::VolumeCopy;
use super::waiting::Waiting;
use crate::cached::CachedFs;
use crate::garbling::Garbler;
use crate::old_volumes::Rollback;
use crate::oracle::Oracle;
use crate::script::InjectedBug;

/// `--initial-cluster-token` of all members.
pub(super) const TOKEN: &str = "sim";
/// Peer ports of the initial members, chosen so that the member IDs share their lowest 16 bits,
/// which form the prefix of request IDs. Nothing connects to these ports.
const PORTS: [u16; 5] = [1190, 5649, 10676, 26584, 31913];
/// The lowest 16 bits that member IDs share.
const SHARED_ID_BITS: u64 = 0xe5bf;

/// Clock drift of each host, in parts per million.
const DRIFTS_PPM: [i64; 5] = [0, 200, -200, 90, -40];
/// Additional drift under [`InjectedBug::Clocks`], in parts per million.
const EXCESSIVE_DRIFT_PPM: i64 = 300_000;

/// Why a process did not start.
#[derive(Debug)]
pub enum StartFailure {
    /// The process was killed or hit an injected fault.
    Fault,
    /// The member has an empty directory, and no peer responded with the member list and the
    /// cluster version.
    NoPeer,
    /// An earlier process found the data corrupt and marked the directory.
    MarkedCorrupt,
    /// The process rejected its files with this error.
    BadFiles(String),
}

/// A simulated machine with one member's data directory.
pub struct Host {
    /// The number by which scripts refer to the host.
    pub number: usize,
    /// The member ID.
    pub id: u64,
    /// The host's disk.
    pub disk: CachedFs,
    /// The running process, if any.
    pub process: Option<Process>,
    /// The process with `--auto-join`, while it runs no member.
    pub waiting: Option<Waiting>,
    /// Number of process starts. Work scheduled for an earlier incarnation is dropped.
    pub incarnation: u64,
    /// The process is paused until this time.
    pub paused_until: u64,
    /// Log writes are stalled until this time.
    pub log_until: u64,
    /// Apply is stalled until this time.
    pub apply_until: u64,
    /// Reads from the WAL hang until this time: those for the apply thread, and those for followers.
    pub reads_until: [u64; 2],
    /// The newest WAL segment when the pending read for a follower began.
    pub newest_segment_at_read: Option<PathBuf>,
    /// How long a sync takes on a slow disk, and the time until which the disk is slow.
    pub slow_syncs: (u64, u64),
    /// A trial keeps the member from starting.
    pub is_held_down: bool,
    /// The member's quota, if it is small enough to be reached.
    pub quota_bytes: Option<u64>,
    /// Whether the member has ever lost its volume.
    pub was_wiped: bool,
    /// Copies of the volume, and volumes that were taken away, oldest first.
    pub earlier_volumes: Vec<VolumeCopy>,
    /// Set from the return of an earlier volume until the member has caught up.
    pub(crate) rollback: Option<Rollback>,
    /// Whether the next start has `--force-new-cluster`.
    pub forces_new_cluster: bool,
    /// Until this time, the host's address leads to another cluster.
    pub misdirected_until: u64,
    /// The next start ends in a power failure after this many mutating disk calls.
    pub loses_power_at_start: Option<u64>,
    /// Whether the disk is nearly full during every start, until one succeeds.
    pub starts_nearly_full: bool,
    /// The members that the database file lists as started.
    pub stored_members: Vec<u64>,
    /// The voters that the database file lists.
    pub stored_voters: Vec<u64>,
    /// The member must not be started: it has left the cluster, or has not joined yet.
    pub gone: bool,
    /// The next process exit is a power failure.
    pub loses_power: bool,
    /// All corruption ever injected into the database file.
    pub damage: Damage,
    /// Whether the database file currently has a corrupt record.
    pub is_damaged: bool,
    /// Revisions whose corrupt records the member has listed in its marker file. These stay corrupt across restarts.
    listed: Vec<i64>,
    /// Whether the database's history has diverged from the cluster's.
    pub is_diverged: bool,
    /// Whether the member stands in for etcd: it runs no safeguards, and supplies neither digests
    /// nor records.
    pub is_etcd: bool,
    /// `--max-learners` of its last start.
    pub max_learners: usize,
    /// The member's addition was proposed, and it has not been started yet.
    pub is_expected: bool,
    /// Metrics, accumulated over all incarnations.
    pub metrics: Arc<Metrics>,
    /// The member shut down on corruption, and its data must never be used again.
    pub marked_corrupt: bool,
    /// When the last process exited.
    pub exited_at: u64,
    /// When the running process announced its shutdown.
    pub stopping_since: Option<u64>,
    /// Whether the member was withdrawn when it last ran.
    pub is_withdrawn: bool,
    /// The host that replaces this member, once there is one.
    pub successor: Option<usize>,
    /// Whether the replacement is complete.
    pub replaced: bool,
    /// The member's client of the backup store, if it has a backup URL.
    pub backup_store: Option<Arc<backup::store::Memory>>,
    /// Edits the requests of its extensions, and their responses.
    pub garbler: Arc<Garbler>,
    /// The host's clocks.
    pub clocks: Clocks,
    pub(super) dirs: DataDir,
    /// The member's peer URL.
    pub url: String,
    /// The value of `--initial-cluster`.
    pub initial_cluster: String,
    /// Whether `--initial-cluster-state` is `existing`.
    pub existing: bool,
    /// Whether the initial WAL of a joining member has been created.
    prepared: bool,
    /// The disk's count of injected failures when the process started.
    pub(super) faults: u64,
}

impl Host {
    /// Creates the hosts of a new cluster, with their disks under `dir`.
    pub fn initial_members(dir: &Path, count: usize) -> io::Result<Vec<Self>> {
        let url = |number: usize| format!("http://127.0.0.1:{}", PORTS[number]);
        let names = (0..count).map(|number| format!("m{number}={}", url(number)));
        let initial_cluster = names.collect::<Vec<_>>().join(",");
        (0..count)
            .map(|number| {
                let url = url(number);
                let id = membership::member_id(std::slice::from_ref(&url), TOKEN, None);
                let mut host = Self::new(dir, number, id, url)?;
                host.initial_cluster.clone_from(&initial_cluster);
                Ok(host)
            })
            .collect()
    }

    /// Creates the host of a joining member. If `added` gives the Unix time of the addition, the
    /// member ID is derived from it, as in etcd.
    pub fn joiner(dir: &Path, number: usize, added: Option<i64>) -> io::Result<Self> {
        let url = format!("http://127.0.0.1:{}", 60_000 + number);
        let id = match added {
            Some(_) => membership::member_id(std::slice::from_ref(&url), "", added),
            None => ((number as u64) << 32) | SHARED_ID_BITS,
        };
        let mut host = Self::new(dir, number, id, url)?;
        host.initial_cluster = format!("m{number}={}", host.url);
        host.existing = true;
        host.gone = true;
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
            waiting: None,
            incarnation: 0,
            paused_until: 0,
            log_until: 0,
            apply_until: 0,
            reads_until: [0; 2],
            newest_segment_at_read: None,
            slow_syncs: (0, 0),
            is_held_down: false,
            quota_bytes: None,
            was_wiped: false,
            earlier_volumes: Vec::new(),
            rollback: None,
            forces_new_cluster: false,
            misdirected_until: 0,
            loses_power_at_start: None,
            starts_nearly_full: false,
            stored_members: Vec::new(),
            stored_voters: Vec::new(),
            gone: false,
            loses_power: false,
            damage: Damage::default(),
            is_damaged: false,
            listed: Vec::new(),
            is_diverged: false,
            is_etcd: false,
            max_learners: 0,
            is_expected: false,
            metrics: Arc::new(Metrics::new(api::RELEASE, id)),
            marked_corrupt: false,
            exited_at: 0,
            stopping_since: None,
            is_withdrawn: false,
            successor: None,
            replaced: false,
            backup_store: None,
            garbler: Arc::default(),
            clocks: Clocks::new(DRIFTS_PPM[number % DRIFTS_PPM.len()]),
            dirs: DataDir::new(&root.join("data"), None),
            url,
            initial_cluster: String::new(),
            existing: false,
            prepared: false,
            faults: 0,
        })
    }

    /// Returns the member's data directory.
    pub fn data_dir(&self) -> &Path {
        &self.dirs.root
    }

    /// Returns the path of the newest WAL segment.
    pub fn newest_segment(&self) -> Option<PathBuf> {
        let files = std::fs::read_dir(&self.dirs.wal).ok()?.flatten();
        let paths = files.map(|file| file.path());
        paths
            .filter(|it| it.extension() == Some("wal".as_ref()))
            .max()
    }

    /// Returns the member's record for adding it as a learner.
    pub fn as_learner(&self) -> membership::Member {
        membership::Member {
            id: self.id,
            peer_urls: vec![self.url.clone()],
            is_learner: true,
            ..membership::Member::default()
        }
    }

    /// Creates the initial WAL of a joining member, unless that is done already.
    pub fn prepare_to_join(&mut self, cluster_id: u64) -> Result<(), wal::Error> {
        if std::mem::replace(&mut self.prepared, true) {
            return Ok(());
        }
        let fs: Arc<dyn Fs> = Arc::new(self.disk.clone());
        start::prepare_to_join(&fs, &self.dirs.root, self.id, cluster_id)
    }

    /// Returns the process, after setting its clocks for true time `now`.
    pub fn enter(&mut self, now: u64) -> Option<&mut Process> {
        let process = self.process.as_mut()?;
        process
            .executor
            .set_time(self.clocks.since_start(now), self.clocks.unix_time(now));
        Some(process)
    }

    /// Returns whether the member's log may have lost entries, so that it does not vote.
    pub fn has_incomplete_log(&self) -> bool {
        self.disk.exists(&self.dirs.marker(Marker::IncompleteLog))
    }

    /// Returns whether the member's metrics show a difference from a peer.
    pub fn reports_divergence(&self) -> bool {
        self.metrics.own.digest_mismatch_index.get() != 0
    }

    /// Returns the time that a slow disk adds to a sync that begins at `now`.
    pub fn sync_time(&self, now: u64) -> u64 {
        let (time, until) = self.slow_syncs;
        if now < until { time } else { 0 }
    }

    /// Updates [`Host::stored_members`] after a commit of the database.
    pub fn record_stored_members(&mut self) {
        if let Some(process) = &self.process {
            let membership = process.member.membership();
            // Initial members have a name from the beginning, so only client URLs show that one has run.
            let started = membership.members().filter(|it| !it.client_urls.is_empty());
            self.stored_members = started.map(|member| member.id).collect();
            self.stored_voters = membership.conf_state().voters;
        }
    }

    /// Gives a stopped initial member an empty disk. It keeps its flags, except that it joins the
    /// existing cluster.
    pub fn wipe(&mut self) -> io::Result<()> {
        self.existing = true;
        self.was_wiped = true;
        self.replace_disk()
    }

    /// Gives a stopped member an empty disk.
    pub fn replace_disk(&mut self) -> io::Result<()> {
        self.disk = self.disk.replace()?;
        self.stored_members.clear();
        self.stored_voters.clear();
        self.rollback = None;
        Ok(())
    }

    /// Returns whether there is a process, with or without a member.
    pub fn is_up(&self) -> bool {
        self.process.is_some() || self.waiting.is_some()
    }

    /// Returns the member ID and the cluster ID in the WAL, if there is one.
    pub fn stored_ids(&self) -> Option<(u64, u64)> {
        self.dirs.stored_ids(&disk::RealFs)
    }

    /// Returns the index of the newest snapshot in the WAL, or 0 if none can be read.
    pub fn snapshot_index(&self) -> u64 {
        let newest = wal::newest_snapshot(&disk::RealFs, &self.dirs.wal);
        newest.ok().flatten().map_or(0, |snapshot| snapshot.index)
    }

    /// Injects `bug` if it concerns the host's disk or clocks.
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        match bug {
            InjectedBug::Syncs => self.disk.ignore_syncs(),
            InjectedBug::Clocks => self.clocks.add_drift(EXCESSIVE_DRIFT_PPM),
            _ => {}
        }
    }

    /// Corrupts one byte of a record in the database. Returns `false` if the file does not contain
    /// the record.
    pub fn damage(&mut self, record: &RawKv, byte: usize) -> io::Result<bool> {
        let found = self.damage.inflict(&self.dirs.db(), record, byte)?;
        self.is_damaged |= found;
        if let Some(process) = &self.process {
            process.probe.is_damaged.fetch_or(found, Ordering::Relaxed);
        }
        Ok(found)
    }

    /// Restores the corrupt records that the member could not detect after a restart. Those in its
    /// marker file stay corrupt.
    pub fn restore_unlisted_records(&mut self) -> io::Result<()> {
        self.is_damaged = !self.listed.is_empty();
        self.damage.restore(&self.dirs.db(), &self.listed)
    }

    /// Restores all corrupt records.
    pub fn restore_records(&mut self) -> io::Result<()> {
        self.listed.clear();
        self.restore_unlisted_records()
    }

    /// Starts the process.
    pub fn start(
        &mut self,
        now: u64,
        flags: &Flags,
        (peers, arrival): (StartupPeers, Option<Arrival>),
        bug: InjectedBug,
        oracle: &Arc<Oracle>,
    ) -> Result<(), StartFailure> {
        if let Some(changes) = self.loses_power_at_start.take() {
            self.loses_power = true;
            self.disk.kill_after(changes);
        }
        let is_isolated = self.was_wiped && peers.is_empty();
        let is_early = self.was_wiped && !peers.has_cluster_version();
        self.incarnation += 1;
        self.clocks.start(now);
        let probe = Probe {
            number: self.number,
            oracle: Arc::clone(oracle),
            is_damaged: self.is_damaged.into(),
            is_diverged: false.into(),
            records_moments: self.backup_store.is_some(),
            forgets_leases: bug == InjectedBug::Leases && self.number == 1,
        };
        self.faults = self.disk.failures();
        let fs: Arc<dyn Fs> = Arc::new(self.disk.clone());
        let start = self.start_params(now, flags, bug);
        self.disk.set_nearly_full(self.starts_nearly_full);
        let started = start::start(&fs, &start, &Arc::new(probe), (peers, arrival));
        self.disk.set_nearly_full(false);
        match started {
            Ok(process) => {
                self.process = Some(process);
                self.starts_nearly_full = false;
                Ok(())
            }
            Err(_) if self.disk.killed() || self.has_hit_faults() => Err(StartFailure::Fault),
            Err(StartError::Fatal { message, .. }) if message == bootstrap::DATA_DIVERGED => {
                Err(StartFailure::MarkedCorrupt)
            }
            Err(StartError::Failed(error)) if is_isolated && error.contains("cannot fetch") => {
                Err(StartFailure::NoPeer)
            }
            Err(StartError::Failed(error)) if is_early && error.contains("incompatible") => {
                Err(StartFailure::NoPeer)
            }
            Err(error) => Err(StartFailure::BadFiles(error.to_string())),
        }
    }

    pub(super) fn start_params<'a>(
        &'a self,
        now: u64,
        flags: &'a Flags,
        bug: InjectedBug,
    ) -> StartParams<'a> {
        StartParams {
            initial_cluster: &self.initial_cluster,
            url: &self.url,
            existing: self.existing,
            number: self.number,
            is_etcd: self.is_etcd,
            dir: &self.dirs.root,
            incarnation: self.incarnation,
            unix_time: self.clocks.unix_time(now),
            flags,
            bug,
            metrics: &self.metrics,
            garbler: &self.garbler,
            backup_store: self.backup_store.as_ref(),
        }
    }

    /// Returns whether the current process, or the last failed start, hit an injected disk fault.
    pub fn has_hit_faults(&self) -> bool {
        self.disk.failures() > self.faults
    }

    /// Kills the process immediately.
    pub fn kill(&mut self) {
        let is_intact = !self.disk.killed() && !self.has_hit_faults();
        self.disk.kill_after(0);
        self.waiting = None;
        if let Some(process) = self.process.take() {
            // A record is in the marker file before it counts as unrepaired, unless the disk has failed.
            let unrepaired = process.member.store().corruption().unrepaired();
            let revisions = unrepaired
                .iter()
                .filter_map(|record| Some(record.revision()?.main));
            self.listed = revisions.filter(|_| is_intact && process.serves).collect();
            let backend = Arc::downgrade(process.member.backend());
            drop(process);
            assert!(
                std::thread::panicking() || backend.strong_count() == 0,
                "a killed member keeps its database open"
            );
        }
        self.disk.restart();
    }
}
