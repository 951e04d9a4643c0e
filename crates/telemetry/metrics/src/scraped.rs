//! Gauges that are read at scrape time.

use go_compat::Hex;
use member_api::{Frontend, Gauges};
use primitives::Mutex;
use prometheus::{IntCounter, IntGauge, IntGaugeVec};

use super::factory::MetricFactory;
use super::process::ProcessMetrics;

/// Gauges that are read from the member on demand.
#[derive(Debug)]
pub(super) struct ScrapedGauges {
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
    pub(super) fn new(factory: &MetricFactory<'_>) -> Self {
        let server = |name: &str, help| factory.gauge(&format!("etcd_server_{name}"), help);
        Self {
            has_leader: server("has_leader", "1 while this member knows a leader, otherwise 0."),
            is_leader: server("is_leader", "1 on the Raft leader, 0 on all other members."),
            is_learner: server("is_learner", "1 on a learner, 0 on a voting member."),
            leader_changes: factory.counter(
                "etcd_server_leader_changes_seen_total",
                "Times that this member has learned of a new leader, or found one after having none.",
            ),
            events: factory.counter(
                "etcd_debugging_mvcc_events_total",
                "Watch events delivered to this member's watchers.",
            ),
            plain: plain_gauges(factory),
            cluster_version: factory.gauge_vec(
                "etcd_cluster_version",
                "1 for the minor version that the cluster has agreed on, 0 for earlier ones.",
                &["cluster_version"],
            ),
            last_version: Mutex::default(),
            alarms: factory.gauge_vec(
                "etcd_debugging_server_alarms",
                "1 for each active alarm of the cluster. server_id is the member that it was raised for.",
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
            let mut last = self.last_version.lock();
            if *last != minor {
                if !last.is_empty() {
                    self.cluster_version.with_label_values(&[&**last]).set(0);
                }
                minor.clone_into(&mut last);
            }
            self.cluster_version.with_label_values(&[minor]).set(1);
        }
        self.alarms.reset();
        // An alarm stops the whole cluster, even if the member that it names is down or removed.
        for alarm in member.alarms() {
            let id = format!("{:x}", alarm.member_id);
            self.alarms
                .with_label_values(&[&*id, alarm.alarm().as_str_name()])
                .set(1);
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
            "Index of the last committed Raft entry that this member has on its disk.",
            |g| g.committed as i64,
        ),
        (
            "server_proposals_applied_total",
            "Index of the last Raft entry that this member has applied.",
            |g| g.applied as i64,
        ),
        (
            "server_proposals_pending",
            "Requests that this member has proposed to a leader, and that await their result.",
            |g| g.proposals_pending as i64,
        ),
        (
            "server_quota_backend_bytes",
            "Database size above which the NOSPACE alarm is raised.",
            |g| g.quota_bytes,
        ),
        (
            "debugging_auth_revision",
            "Version of the users, roles and permissions; rises with each change.",
            |g| g.auth_revision as i64,
        ),
        (
            "mvcc_db_total_size_in_bytes",
            "Space that the database's pages take, including free ones.",
            |g| g.db_size as i64,
        ),
        (
            "mvcc_db_total_size_in_use_in_bytes",
            "Space that the database's pages take, excluding free ones.",
            |g| g.db_size_in_use as i64,
        ),
        (
            "mvcc_db_open_read_transactions",
            "Readers that hold a view of the database file.",
            |g| g.open_reads as i64,
        ),
        (
            "debugging_mvcc_current_revision",
            "Revision of the latest change to the keys.",
            |g| g.current_revision,
        ),
        (
            "debugging_mvcc_compact_revision",
            "Revision below which the history has been discarded.",
            |g| g.compact_revision,
        ),
        (
            "debugging_mvcc_keys_total",
            "Keys in the index, including deleted ones that await compaction.",
            |g| g.keys as i64,
        ),
        (
            "debugging_mvcc_watch_stream_total",
            "Watch calls that are open on this member.",
            |g| g.watch_streams as i64,
        ),
        (
            "debugging_mvcc_watcher_total",
            "Keys and ranges being watched, summed over all watch streams.",
            |g| g.watchers as i64,
        ),
        (
            "debugging_mvcc_slow_watcher_total",
            "Watchers that are still catching up with the current revision.",
            |g| g.slow_watchers as i64,
        ),
        (
            "debugging_mvcc_pending_events_total",
            "Always 0: an unsynced watcher rereads events instead of queuing them.",
            |g| g.pending_events as i64,
        ),
    ];
    table
        .into_iter()
        .map(|(name, help, read)| (factory.gauge(&format!("etcd_{name}"), help), read))
        .collect()
}
