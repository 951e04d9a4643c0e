//! What one member says about itself at one moment, in its status and its metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::etcdserverpb::StatusResponse;
use serde::{Deserialize, Serialize};

use crate::Metrics;

/// A sync that takes longer counts as slow. This is a bound of etcd's histogram.
pub const SLOW_SYNC: Duration = Duration::from_millis(64);

/// A member's state. A number that the member does not report is 0.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// When the report arrived, on the observer's monotonic clock.
    #[serde(skip)]
    pub at: Duration,
    /// The member's ID.
    pub id: u64,
    /// The etcd release that it reports.
    pub version: String,
    /// Whether it runs Stele.
    pub is_stele: bool,
    /// Whether its metrics are part of this report.
    pub has_metrics: bool,
    /// Whether it knows a leader.
    pub has_leader: Option<bool>,
    /// Whether it is the leader.
    pub is_leader: bool,
    /// Whether it is a learner.
    pub is_learner: bool,
    /// The index of its last applied entry.
    pub applied: u64,
    /// The revision of its store.
    pub revision: i64,
    /// The revision of its last compaction; 0 if there was none.
    pub compacted: Option<i64>,
    /// Its keys, including deleted ones that await compaction.
    pub keys: u64,
    /// The size of its database in bytes.
    pub size: u64,
    /// The same without free pages.
    pub in_use: u64,
    /// Its quota in bytes; 0 if it has none.
    pub quota: u64,
    /// The active alarms: each kind with the member that it names.
    pub alarms: BTreeSet<(String, u64)>,
    /// Its peers, and whether it is connected to each.
    pub peers: BTreeMap<u64, bool>,
    /// Its writes that wait for a commit.
    pub pending: u64,
    /// Its watchers that are catching up.
    pub slow_watchers: u64,
    /// The Unix time at which its process started.
    pub started: i64,
    /// What it has counted since then.
    pub totals: Totals,
    /// Its recent past, which etcd does not report.
    pub recent: Option<Recent>,
    /// What it knows about the integrity of the data.
    pub integrity: Integrity,
    /// The certificates that it uses.
    pub certificates: Vec<Certificate>,
    /// The reasons of `stele_backup_problem`.
    pub backup_problems: BTreeSet<String>,
    /// The age in seconds of the newest backup that it knows.
    pub backup_age: Option<u64>,
    /// The seconds until it reaches its quota, if that is imminent.
    pub quota_forecast: u64,
    /// The share of its limit that the fullest prefix uses.
    pub limit_share: f64,
    /// Whether `--prefix-limits-file` cannot be reloaded.
    pub has_invalid_limits: bool,
    /// The errors in its status that no other field stands for.
    pub errors: Vec<String>,
}

/// Counters since the start of a process. Only their increase is evidence of a present fault.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    /// The syncs of the WAL.
    pub syncs: Syncs,
    /// The times that the member has learned of a leader, including the first.
    pub leaders: u64,
    /// Calls of the KV service that have begun.
    pub started_calls: u64,
    /// Those that have ended.
    pub ended_calls: u64,
    /// Deleted keys.
    pub deletions: u64,
    /// Bytes from and to clients.
    pub client_bytes: u64,
}

/// A number of syncs of the WAL.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Syncs {
    /// How many there were.
    pub count: u64,
    /// How many took longer than [`SLOW_SYNC`].
    pub slow: u64,
    /// Their total duration.
    pub seconds: f64,
}

/// The gauges in which a Stele member describes its recent past.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Recent {
    /// Its latest syncs.
    pub syncs: Syncs,
    /// The elections in a series that is still going on.
    pub elections: u64,
    /// How long entries have waited without any being committed and synced.
    pub stalled_seconds: f64,
}

/// The results of a Stele member's safeguards.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Integrity {
    /// Whether its data differs from a peer's.
    pub differs: bool,
    /// Those peers, as far as they are known.
    pub differs_from: BTreeSet<u64>,
    /// Whether it serves no data.
    pub is_quarantined: bool,
    /// Records that fail their checksums and could not be repaired.
    pub corrupt_records: u64,
    /// Whether it abstains from elections because it has lost entries.
    pub is_log_incomplete: bool,
    /// Whether it reaches a second cluster with the same ID.
    pub is_split: bool,
    /// The peers that have shut down on corruption.
    pub stopped_peers: BTreeSet<u64>,
}

/// A certificate file that is in use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Certificate {
    /// The Unix time at which the first of its certificates expires.
    pub expires_at: i64,
    /// The flag that names the file, such as `--peer-cert-file`.
    pub flag: String,
    /// The file, if the user may know it. Empty if the member has generated the certificate.
    pub path: Option<String>,
}

impl Syncs {
    /// Returns the syncs that came after an `earlier` reading.
    pub(crate) fn since(self, earlier: Self) -> Self {
        Self {
            count: self.count.saturating_sub(earlier.count),
            slow: self.slow.saturating_sub(earlier.slow),
            seconds: self.seconds - earlier.seconds,
        }
    }

    /// Returns their mean duration, if there were any.
    pub fn mean(self) -> Option<Duration> {
        Duration::try_from_secs_f64(self.seconds / self.count as f64).ok()
    }

    /// Most of them must be slow, so that one hiccup of a good disk does not count.
    pub(crate) fn are_slow(self) -> bool {
        let is_clear = self.slow >= 3 || self.mean().is_some_and(|mean| mean >= 4 * SLOW_SYNC);
        self.slow > self.count / 2 && is_clear
    }
}

impl Report {
    /// Adds the response to a Status call.
    pub fn add_status(&mut self, status: &StatusResponse) {
        let header = status.header.unwrap_or_default();
        self.id = header.member_id;
        self.version.clone_from(&status.version);
        self.has_leader = Some(status.leader != 0);
        self.is_leader = status.leader == header.member_id;
        self.is_learner = status.is_learner;
        self.applied = status.raft_applied_index;
        self.revision = header.revision;
        self.size = status.db_size.max(0) as u64;
        self.in_use = status.db_size_in_use.max(0) as u64;
        self.quota = status.db_size_quota.max(0) as u64;
        for error in &status.errors {
            self.add_error(error.trim());
        }
    }

    /// Adds the response to `/health`, for a member whose status needs a login.
    pub fn add_health(&mut self, response: &str) {
        for kind in ["NOSPACE", "CORRUPT"] {
            if response.contains(&format!("ALARM {kind}")) {
                self.alarms.insert((kind.to_owned(), 0));
            }
        }
        if response.contains("NO LEADER") {
            self.has_leader = Some(false);
        }
    }

    fn add_error(&mut self, error: &str) {
        let between = |start: &str| error.split_once(start)?.1.split(' ').next();
        let hex_id = |start: &str| u64::from_str_radix(between(start)?, 16).ok();
        let integrity = &mut self.integrity;
        if let Some(kind) = between("alarm:") {
            let id = between("memberID:").and_then(|id| id.parse().ok());
            self.alarms.insert((kind.to_owned(), id.unwrap_or(0)));
        } else if error.starts_with("members have diverged") {
            integrity.differs = true;
            integrity.differs_from.extend(hex_id(", but "));
        } else if error.starts_with("members changed different data") {
            integrity.differs = true;
        } else if error.starts_with("member has withdrawn") {
            integrity.differs = true;
            integrity.is_quarantined = true;
        } else if error.starts_with("data has diverged") {
            integrity.differs = true;
        } else if error.starts_with("unrepaired corrupt") || error.starts_with("apply is paused") {
            integrity.corrupt_records = integrity.corrupt_records.max(1);
        } else if error.starts_with("the write-ahead log is incomplete") {
            integrity.is_log_incomplete = true;
        } else if error.contains("shut down on corruption") {
            integrity.stopped_peers.extend(hex_id("member "));
        } else if error.starts_with("the cluster is split") {
            integrity.is_split = true;
        } else if error != api::Error::NoLeader.text() {
            self.errors.push(error.to_owned());
        }
    }

    /// Adds the metrics. They overrule the status, which a member cannot serve in some outages.
    pub fn add_metrics(&mut self, metrics: &Metrics) {
        self.has_metrics = true;
        self.is_stele = metrics.is_raised("stele_build_info");
        if let Some(series) = metrics.raised("etcd_server_id").next() {
            self.id = series.id("server_id").unwrap_or(0);
        }
        if let Some(series) = metrics.raised("etcd_server_version").next() {
            series.label("server_version").clone_into(&mut self.version);
        }
        self.started = metrics.count("process_start_time_seconds") as i64;
        self.slow_watchers = metrics.count("etcd_debugging_mvcc_slow_watcher_total");
        self.totals = Totals::of(metrics);
        self.recent = Recent::of(metrics);
        self.integrity.add_metrics(metrics);
        self.certificates = Certificate::all_of(metrics);
        self.add_raft_metrics(metrics);
        self.add_storage_metrics(metrics);
    }

    fn add_raft_metrics(&mut self, metrics: &Metrics) {
        self.has_leader = Some(metrics.is_raised("etcd_server_has_leader"));
        if let Some(is_leader) = metrics.sum("etcd_server_is_leader") {
            self.is_leader = is_leader != 0.0;
        }
        self.is_learner |= metrics.is_raised("etcd_server_is_learner");
        self.applied = metrics.count("etcd_server_proposals_applied_total");
        self.pending = metrics.count("etcd_server_proposals_pending");
        let known = metrics.raised("etcd_network_known_peers");
        let known = known.filter_map(|series| Some((series.id("Remote")?, false)));
        self.peers = known.filter(|(id, _)| *id != self.id).collect();
        // A removed member stays among the active peers, with the value 0.
        let lists_peers = !self.peers.is_empty();
        for series in metrics.series("etcd_network_active_peers") {
            if let Some(id) = series.id("Remote")
                && (series.value != 0.0 || !lists_peers)
            {
                self.peers.insert(id, series.value != 0.0);
            }
        }
    }

    fn add_storage_metrics(&mut self, metrics: &Metrics) {
        let overrule = |field: &mut u64, name: &str| {
            if let Some(value) = metrics.sum(name).filter(|value| *value != 0.0) {
                *field = value as u64;
            }
        };
        overrule(&mut self.size, "etcd_mvcc_db_total_size_in_bytes");
        overrule(&mut self.in_use, "etcd_mvcc_db_total_size_in_use_in_bytes");
        overrule(&mut self.quota, "etcd_server_quota_backend_bytes");
        let revision = metrics.count("etcd_debugging_mvcc_current_revision") as i64;
        self.revision = self.revision.max(revision);
        let compacted = metrics.sum("etcd_debugging_mvcc_compact_revision");
        self.compacted = compacted.map(|revision| revision.max(0.0) as i64);
        self.keys = metrics.count("etcd_debugging_mvcc_keys_total");
        // In etcd, this gauge can stay raised after an alarm has ended.
        let alarms = metrics.raised("etcd_debugging_server_alarms");
        for series in alarms.filter(|_| self.is_stele) {
            let id = series.id("server_id").unwrap_or(0);
            self.alarms.insert((series.label("alarm_type").into(), id));
        }
        let problems = metrics.raised("stele_backup_problem");
        self.backup_problems = problems.map(|it| it.label("reason").into()).collect();
        self.backup_age = metrics
            .sum("stele_backup_age_seconds")
            .map(|age| age as u64);
        self.quota_forecast = metrics.count("stele_quota_reached_in_seconds");
        let shares = metrics.series("stele_prefix_limit_usage_ratio");
        self.limit_share = shares.map(|series| series.value).fold(0.0, f64::max);
        self.has_invalid_limits = metrics.is_raised("stele_prefix_limits_file_invalid");
    }

    /// Returns the major and minor number of its release.
    pub fn release(&self) -> Option<(u32, u32)> {
        release_of(&self.version)
    }

    /// Returns whether it is connected to a peer, if it reports its connections.
    pub(crate) fn reaches(&self, id: u64) -> Option<bool> {
        (!self.peers.is_empty()).then(|| self.peers.get(&id) == Some(&true))
    }
}

pub(crate) fn release_of(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

impl Totals {
    fn of(metrics: &Metrics) -> Self {
        let count = metrics.count("etcd_disk_wal_fsync_duration_seconds_count");
        let bound = SLOW_SYNC.as_secs_f64().to_string();
        let fast = metrics.count_where("etcd_disk_wal_fsync_duration_seconds_bucket", "le", &bound);
        let seconds = metrics.sum("etcd_disk_wal_fsync_duration_seconds_sum");
        let calls = |name| metrics.count_where(name, "grpc_service", "etcdserverpb.KV");
        let received = metrics.count("etcd_network_client_grpc_received_bytes_total");
        let sent = metrics.count("etcd_network_client_grpc_sent_bytes_total");
        Self {
            syncs: Syncs {
                count,
                slow: count.saturating_sub(fast),
                seconds: seconds.unwrap_or(0.0),
            },
            leaders: metrics.count("etcd_server_leader_changes_seen_total"),
            started_calls: calls("grpc_server_started_total"),
            ended_calls: calls("grpc_server_handled_total"),
            deletions: metrics
                .count("etcd_mvcc_delete_total")
                .max(metrics.count("etcd_debugging_mvcc_delete_total")),
            client_bytes: received.saturating_add(sent),
        }
    }
}

impl Recent {
    fn of(metrics: &Metrics) -> Option<Self> {
        Some(Self {
            syncs: Syncs {
                count: metrics.count("stele_recent_wal_syncs"),
                slow: metrics.count("stele_recent_wal_slow_syncs"),
                seconds: metrics.sum("stele_recent_wal_sync_seconds")?,
            },
            elections: metrics.count("stele_recent_elections"),
            stalled_seconds: metrics.sum("stele_log_stalled_seconds")?,
        })
    }
}

impl Integrity {
    fn add_metrics(&mut self, metrics: &Metrics) {
        let corrupt_records = metrics.count("stele_corrupt_records");
        self.corrupt_records = self.corrupt_records.max(corrupt_records);
        self.differs |= metrics.is_raised("stele_digest_mismatch_index");
        self.is_quarantined |= metrics.is_raised("stele_member_quarantined");
        self.is_log_incomplete |= metrics.is_raised("stele_log_incomplete");
        self.is_split |= metrics.is_raised("stele_cluster_split");
        let stopped = metrics.series("stele_member_given_up_timestamp_seconds");
        let stopped = stopped.filter_map(|series| series.id("member_id"));
        self.stopped_peers.extend(stopped);
    }

    /// Returns whether it serves no data because it differs from a majority.
    pub(crate) fn has_withdrawn(&self) -> bool {
        self.is_quarantined && self.corrupt_records == 0
    }
}

impl Certificate {
    /// Returns the certificates and CAs, without the revocation lists.
    fn all_of(metrics: &Metrics) -> Vec<Self> {
        let expiries = metrics.series("stele_tls_expiry_timestamp_seconds");
        let all = expiries.filter_map(|series| {
            let side = match series.label("port") {
                "peer" | "dial" => "peer-",
                _ => "",
            };
            let file = match series.label("material") {
                "certificate" => "cert",
                "client-certificate" => "client-cert",
                "trusted-ca" => "trusted-ca",
                _ => return None,
            };
            Some(Self {
                expires_at: series.value as i64,
                flag: format!("--{side}{file}-file"),
                path: None,
            })
        });
        let all = BTreeSet::from_iter(all);
        // A member without a separate client certificate reports its certificate twice.
        let is_repetition = |file: &&Self| {
            let flag = file.flag.replace("client-cert", "cert");
            let is_same = |other: &Self| other.flag == flag && other.expires_at == file.expires_at;
            flag != file.flag && all.iter().any(is_same)
        };
        let distinct = all.iter().filter(|file| !is_repetition(file));
        distinct.cloned().collect()
    }
}
