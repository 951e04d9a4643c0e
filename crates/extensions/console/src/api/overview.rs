//! The state of the cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb::AlarmType;
use api::stelepb::{BackupStatusResponse, LimitUsage};
use auto_defrag::GrowthWarning;
use bytes::Bytes;
use futures_util::future::join;
use member_api::{Caller, Frontend};
use mvcc::KeyRanges;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::Console;
use crate::findings::{ELECTION_PERIOD, Facts};
use crate::graphs::unix_time;
use crate::statuses::MemberStatus;
use crate::wire::Response;

/// How long the members' statuses are reused, so that open pages do not multiply the requests to
/// peers.
const SURVEY_LIFETIME: Duration = Duration::from_secs(2);
const BACKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// What the other members have reported.
#[derive(Clone)]
struct Reports {
    members: Vec<MemberStatus>,
    /// `None` if the request timed out, and an error if no member writes backups.
    backup: Option<Result<BackupStatusResponse, api::Error>>,
}

/// The latest reports, and when they arrived.
#[derive(Default)]
pub(crate) struct Survey(Mutex<Option<(Instant, Reports)>>);

impl<F: Frontend> Console<F> {
    async fn reports(&self) -> Reports {
        let mut cached = self.survey.0.lock().await;
        if let Some((at, reports)) = &*cached
            && at.elapsed() < SURVEY_LIFETIME
        {
            return reports.clone();
        }
        let backup = tokio::time::timeout(BACKUP_TIMEOUT, self.sources.backups.status());
        let (members, backup) = join(self.sources.member_statuses(), backup).await;
        let reports = Reports {
            members,
            backup: backup.ok(),
        };
        *cached = Some((Instant::now(), reports.clone()));
        reports
    }

    /// Returns the leader's ID, or 0. A learner has no election timer, and so never forgets a leader
    /// that is gone.
    pub(super) async fn leader(&self) -> u64 {
        let view = &self.sources.view;
        let is_learner = view.membership().local().is_some_and(|own| own.is_learner);
        if is_learner {
            let confirmed = view
                .runtime
                .timeout(2 * view.limits.election_timeout, view.catch_up());
            if confirmed.await != Some(Ok(())) {
                return 0;
            }
        }
        view.leader()
    }

    /// Returns the size of the live keys during a NOSPACE alarm, which alone needs it.
    async fn live_bytes(&self) -> Result<u64, api::Error> {
        if !self.sources.view.has_no_space() {
            return Ok(0);
        }
        let store = Arc::clone(self.sources.inspector.store());
        let all = KeyRanges(vec![(Bytes::new(), None)]);
        let sum = move || store.browser().children(&all, b"", b"", 0).total.live_bytes;
        self.sources.inspector.inspect(sum).await
    }

    /// Returns the two reports that name keys, and whether the caller is root and so may see the names.
    async fn key_reports(
        &self,
        caller: &Caller,
    ) -> (Option<GrowthWarning>, Option<prefix_limits::Status>, bool) {
        let growth = self.sources.space.growth_warning();
        let limits = self.sources.limits.as_ref().map(|limits| limits.status());
        // The reports may describe a snapshot that is still being installed, and the overview must not
        // wait for that. The check follows them, so that its permissions are no older than they are.
        let has_names = growth.is_some() || limits.is_some();
        let is_root = !(has_names && self.member.is_rebuilding()) && self.is_root(caller).await;
        (growth, limits, is_root)
    }

    /// Reports what any user can learn from the Status call and `/metrics`. Only root sees key
    /// names, file names and the backups.
    pub(super) async fn overview(&self, caller: &Caller) -> Response {
        let Reports {
            mut members,
            backup,
        } = self.reports().await;
        let gauges = self.member.gauges();
        let (mut growth, limits, is_root) = self.key_reports(caller).await;
        let backup = backup.filter(|_| is_root);
        if !is_root {
            if let Some(growth) = &mut growth {
                growth.prefix.clear();
            }
            let vitals = members.iter_mut().map(|status| &mut status.vitals);
            let files = vitals.flat_map(|vitals| &mut vitals.certificates);
            files.for_each(|file| file.path.clear());
        }
        let facts = Facts {
            id: self.sources.view.id,
            leader: self.leader().await,
            leader_changes: self
                .graphs
                .recent_leader_changes(gauges.leader_changes, ELECTION_PERIOD),
            is_auth_enabled: self.sources.inspector.is_auth_enabled(),
            are_paths_hidden: !is_root,
            now: unix_time() as i64,
            quota: gauges.quota_bytes,
            live_bytes: self.live_bytes().await?,
            revision: gauges.current_revision,
            compacted: gauges.compact_revision.max(0),
            slow_watchers: gauges.slow_watchers,
            members,
            alarms: self.member.alarms(),
            growth,
            prefixes: limits.filter(|_| is_root).unwrap_or_default(),
            backup_error: backup
                .iter()
                .flatten()
                .map(|status| &*status.error)
                .collect(),
        };
        let alarms = facts
            .alarms
            .iter()
            .map(|alarm| AlarmType::as_str_name(&alarm.alarm()));
        Ok(json!({
            "cluster_id": format!("{:x}", self.sources.view.cluster_id),
            "stele_version": self.options.version,
            "stele_commit": self.options.commit,
            "cluster_version": self.member.versions().cluster,
            "term": self.member.header().raft_term,
            "revision": facts.revision,
            "compacted": facts.compacted,
            "size": gauges.db_size,
            "in_use": gauges.db_size_in_use,
            "quota": gauges.quota_bytes,
            "alarms": alarms.collect::<std::collections::BTreeSet<_>>(),
            "members": facts.members.iter().map(|status| member(&facts, status)).collect::<Value>(),
            "backup": backup.map(|status| backup_state(status.ok().as_ref())),
            "limits": facts.prefixes.limits.iter().map(limit).collect::<Value>(),
            "findings": without_logins(json!(facts.findings())),
            "samples": self.graphs.samples(),
        }))
    }
}

/// Hides the user names and passwords of the URLs in `value`, as the log does.
fn without_logins(value: Value) -> Value {
    match value {
        Value::String(text) => logging::redact_userinfo(&text).into(),
        Value::Array(items) => items.into_iter().map(without_logins).collect(),
        Value::Object(fields) => {
            let hide = |(name, value): (String, Value)| (name, without_logins(value));
            Value::Object(fields.into_iter().map(hide).collect())
        }
        other => other,
    }
}

fn member(facts: &Facts, status: &MemberStatus) -> Value {
    let member = &status.member;
    json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "client_urls": without_logins(json!(member.client_urls)),
        "is_local": member.id == facts.id,
        "is_leader": member.id == facts.leader,
        "is_learner": member.is_learner,
        "is_stele": status.is_stele,
        "version": status.version,
        "lag": facts.lag(status),
        "size": status.space.map(|space| space.size),
        "in_use": status.space.map(|space| space.in_use),
    })
}

fn limit(limit: &LimitUsage) -> Value {
    json!({
        "prefix": go_compat::quote_bytes(&limit.prefix),
        "keys": limit.keys,
        "max_keys": limit.max_keys,
        "bytes": limit.bytes,
        "max_bytes": limit.max_bytes,
        "share": limit.share(),
        "is_enforced": limit.is_enforced,
        "is_partial": limit.is_partial,
    })
}

fn backup_state(status: Option<&BackupStatusResponse>) -> Value {
    json!({
        "is_enabled": status.is_some(),
        "has_error": status.is_some_and(|status| !status.error.is_empty()),
        "age_micros": status.map(|status| status.age_micros).filter(|age| *age >= 0),
        "revision": status.map_or(0, |status| status.revision),
    })
}
