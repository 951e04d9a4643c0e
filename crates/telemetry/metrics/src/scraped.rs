//! Gauges that are read at scrape time.

use std::sync::{Mutex, PoisonError};

use go_compat::Hex;
use prometheus::{IntCounter, IntGauge, IntGaugeVec};
use service::{Frontend, Gauges};

use super::factory::MetricFactory;
use super::process::ProcessMetrics;

/// Gauges that are read from the member on demand.
#[derive(Debug)]
pub(super) struct ScrapedGauges {
    member_id: String,
    has_leader: IntGauge,
    is_leader: IntGauge,
    is_learner: IntGauge,
    leader_changes: IntCounter,
    events: IntCounter,
    /// Each gauge with the function that reads its value.
    plain: Vec<PlainGauge>,
    cluster_version: IntGaugeVec,
    last_version: Mutex<String>,
    alarms: IntGaugeVec,
    shutdown_notices: IntGaugeVec,
    process: ProcessMetrics,
}

impl ScrapedGauges {
    pub(super) fn new(factory: &MetricFactory<'_>, member_id: String) -> Self {
        let server = |name: &str, help| factory.gauge(&format!("etcd_server_{name}"), help);
        Self {
            member_id,
            has_leader: server("has_leader", "Whether or not a leader exists. 1 is existence, 0 is not."),
            is_leader: server("is_leader", "Whether or not this member is a leader. 1 if is, 0 otherwise."),
            is_learner: server("is_learner", "Whether or not this member is a learner. 1 if is, 0 otherwise."),
            leader_changes: factory.counter(
                "etcd_server_leader_changes_seen_total",
                "The number of leader changes seen.",
            ),
            events: factory.counter(
                "etcd_debugging_mvcc_events_total",
                "Total number of events sent by this member.",
            ),
            plain: plain_gauges(factory),
            cluster_version: factory.gauge_vec(
                "etcd_cluster_version",
                "Which version is running. 1 for 'cluster_version' label with current cluster version",
                &["cluster_version"],
            ),
            last_version: Mutex::default(),
            alarms: factory.gauge_vec(
                "etcd_debugging_server_alarms",
                "1 while the alarm is raised.",
                &["server_id", "alarm_type"],
            ),
            shutdown_notices: factory.gauge_vec(
                "stele_member_given_up_timestamp_seconds",
                "The unix time when a peer shut down on data corruption. Reported until that member is removed.",
                &["member_id"],
            ),
            process: ProcessMetrics::new(factory),
        }
    }

    pub(super) fn update(&self, member: &impl Frontend) {
        let gauges = member.gauges();
        self.has_leader.set(member.has_leader().into());
        self.is_leader.set(member.is_leader().into());
        self.is_learner.set(member.is_learner().into());
        self.leader_changes.inc_by(
            gauges
                .leader_changes
                .saturating_sub(self.leader_changes.get()),
        );
        let events = member.watch_hub().stats().events;
        self.events.inc_by(events.saturating_sub(self.events.get()));
        for (gauge, read) in &self.plain {
            gauge.set(read(&gauges));
        }
        let version = member.versions().cluster;
        if let Some((minor, _)) = version.rsplit_once('.') {
            let mut last = self
                .last_version
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            if *last != minor {
                if !last.is_empty() {
                    self.cluster_version.with_label_values(&[&**last]).set(0);
                }
                minor.clone_into(&mut last);
            }
            self.cluster_version.with_label_values(&[minor]).set(1);
        }
        self.alarms.reset();
        for alarm in member.alarms() {
            let id = format!("{:x}", alarm.member_id);
            if id == self.member_id {
                self.alarms
                    .with_label_values(&[&*id, alarm.alarm().as_str_name()])
                    .set(1);
            }
        }
        self.shutdown_notices.reset();
        for notice in member.peer_shutdown_notices() {
            self.shutdown_notices
                .with_label_values(&[Hex(notice.id).to_string()])
                .set(notice.since.as_secs() as i64);
        }
        self.process.update();
    }
}

type PlainGauge = (IntGauge, fn(&Gauges) -> i64);

fn plain_gauges(factory: &MetricFactory<'_>) -> Vec<PlainGauge> {
    type Row = (&'static str, &'static str, fn(&Gauges) -> i64);
    let table: [Row; 15] = [
        (
            "server_proposals_committed_total",
            "The total number of consensus proposals committed.",
            |g| g.committed as i64,
        ),
        (
            "server_proposals_applied_total",
            "The total number of consensus proposals applied.",
            |g| g.applied as i64,
        ),
        (
            "server_proposals_pending",
            "The current number of pending proposals to commit.",
            |g| g.proposals_pending as i64,
        ),
        (
            "server_quota_backend_bytes",
            "Current backend storage quota size in bytes.",
            |g| g.quota_bytes,
        ),
        (
            "debugging_auth_revision",
            "The current revision of auth store.",
            |g| g.auth_revision as i64,
        ),
        (
            "mvcc_db_total_size_in_bytes",
            "Total size of the underlying database physically allocated in bytes.",
            |g| g.db_size as i64,
        ),
        (
            "mvcc_db_total_size_in_use_in_bytes",
            "Total size of the underlying database logically in use in bytes.",
            |g| g.db_size_in_use as i64,
        ),
        (
            "mvcc_db_open_read_transactions",
            "The number of currently open read transactions",
            |g| g.open_reads as i64,
        ),
        (
            "debugging_mvcc_current_revision",
            "The current revision of store.",
            |g| g.current_revision,
        ),
        (
            "debugging_mvcc_compact_revision",
            "The revision of the last compaction in store.",
            |g| g.compact_revision,
        ),
        ("debugging_mvcc_keys_total", "Total number of keys.", |g| {
            g.keys as i64
        }),
        (
            "debugging_mvcc_watch_stream_total",
            "Total number of watch streams.",
            |g| g.watch_streams as i64,
        ),
        (
            "debugging_mvcc_watcher_total",
            "Total number of watchers.",
            |g| g.watchers as i64,
        ),
        (
            "debugging_mvcc_slow_watcher_total",
            "Total number of unsynced slow watchers.",
            |g| g.slow_watchers as i64,
        ),
        (
            "debugging_mvcc_pending_events_total",
            "Total number of pending events to be sent.",
            |g| g.pending_events as i64,
        ),
    ];
    table
        .into_iter()
        .map(|(name, help, read)| (factory.gauge(&format!("etcd_{name}"), help), read))
        .collect()
}
