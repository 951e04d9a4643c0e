//! The state of the cluster.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api::stelepb::{BackupStatusResponse, LimitUsage, TopRequest, TopResponse};
use findings::{Contact, Contents, Facts, Member};
use futures_util::future::join;
use member_api::{Caller, Frontend};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::Console;
use crate::graphs::unix_time;
use crate::wire::Response;

/// How long the members' statuses are reused, so that open pages do not multiply the requests to
/// peers.
const SURVEY_LIFETIME: Duration = Duration::from_secs(2);
/// An older survey says nothing about the present, so the next one starts afresh.
const MAX_SURVEY_AGE: Duration = Duration::from_secs(15);
/// The timeout for the state of the backups, the top lists and the contents of the database.
const DETAIL_TIMEOUT: Duration = Duration::from_secs(2);

/// What the members have reported.
#[derive(Clone)]
struct Reports {
    members: Vec<Member>,
    /// `None` if the request timed out, and an error if no member writes backups.
    backup: Option<Result<BackupStatusResponse, api::Error>>,
}

/// The latest reports, and when they arrived.
#[derive(Default)]
pub(crate) struct Survey(Mutex<Option<(Instant, Reports)>>);

impl<F: Frontend> Console<F> {
    async fn reports(&self) -> Reports {
        let mut cached = self.survey.0.lock().await;
        let previous = match &*cached {
            Some((at, reports)) if at.elapsed() < SURVEY_LIFETIME => return reports.clone(),
            Some((at, reports)) if at.elapsed() < MAX_SURVEY_AGE => &reports.members[..],
            _ => &[],
        };
        let backup = timeout(DETAIL_TIMEOUT, self.sources.backups.status());
        let (members, backup) = join(self.sources.survey(previous), backup).await;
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

    async fn clients_of(&self, member: &Member) -> Option<TopResponse> {
        let reporter = &self.sources.reporter;
        let request = TopRequest {
            window_seconds: 1,
            limit: 1,
        };
        if member.id == self.sources.view.id {
            return timeout(DETAIL_TIMEOUT, reporter.top(request))
                .await
                .ok()?
                .ok();
        }
        let top = reporter.fetch_top(&member.peer_urls, request, DETAIL_TIMEOUT);
        top.await.ok()?
    }

    /// Adds the facts that name keys and clients, if the caller is root. Returns whether it is.
    async fn add_names(&self, facts: &mut Facts, caller: &Caller) -> bool {
        let top = match facts.busiest_member() {
            Some(member) => self.clients_of(member).await,
            None => None,
        };
        let growth = self.sources.space.growth_warning();
        let limits = self.sources.limits.as_ref().map(|limits| limits.status());
        // The reports may describe a snapshot that is still being installed, and the overview must not
        // wait for that. The check follows them, so that its permissions are no older than they are.
        let has_names = growth.is_some() || limits.is_some() || top.is_some();
        if has_names && self.member.is_rebuilding() || !self.is_root(caller).await {
            return false;
        }
        let limits = limits.unwrap_or_default();
        facts.top = top;
        facts.growing_prefix = growth.map_or_default(|growth| growth.prefix.to_vec());
        facts.limits = limits.limits;
        facts.limits_error = limits.file_error.unwrap_or_default();
        if facts.needs_contents() {
            let contents = Contents::measure(|request| self.member.usage(caller, request));
            facts.contents = timeout(DETAIL_TIMEOUT, contents)
                .await
                .ok()
                .and_then(Result::ok);
        }
        true
    }

    /// Reports what any user can learn from the Status call and `/metrics`. Only root sees key
    /// names, file names, clients and the backups.
    pub(super) async fn overview(&self, caller: &Caller) -> Response {
        let Reports { members, backup } = self.reports().await;
        let mut facts = Facts {
            members,
            now: unix_time() as i64,
            needs_login: self.sources.inspector.is_auth_enabled(),
            ..Facts::default()
        };
        let is_root = self.add_names(&mut facts, caller).await;
        facts.lacks_root = !is_root && facts.needs_login;
        let backup = backup.filter(|_| is_root);
        if let Some(Ok(status)) = &backup {
            facts.backup_error.clone_from(&status.error);
        }
        if !is_root {
            facts.members.iter_mut().for_each(hide_paths);
        }
        let diagnosis = facts.diagnose();
        let gauges = self.member.gauges();
        let alarms = self.member.alarms();
        let alarms = alarms.iter().map(|alarm| alarm.alarm().as_str_name());
        let leader = if facts.has_quorum() {
            self.sources.view.leader()
        } else {
            0
        };
        let members = facts
            .members
            .iter()
            .map(|one| member(&facts, one, self.sources.view.id, leader));
        Ok(json!({
            "cluster_id": format!("{:x}", self.sources.view.cluster_id),
            "stele_version": self.options.version,
            "stele_commit": self.options.commit,
            "cluster_version": self.member.versions().cluster,
            "term": self.member.header().raft_term,
            "revision": gauges.current_revision,
            "compacted": gauges.compact_revision.max(0),
            "size": gauges.db_size,
            "in_use": gauges.db_size_in_use,
            "quota": gauges.quota_bytes,
            "alarms": alarms.collect::<BTreeSet<_>>(),
            "members": members.collect::<Value>(),
            "backup": backup.map(|status| backup_state(status.ok().as_ref())),
            "limits": facts.limits.iter().map(limit).collect::<Value>(),
            "findings": diagnosis.findings,
            "unchecked": diagnosis.unchecked,
            "samples": self.graphs.samples(),
        }))
    }
}

fn hide_paths(member: &mut Member) {
    if let Contact::Responds(observation) = &mut member.contact {
        for certificate in &mut observation.latest.certificates {
            certificate.path = None;
        }
    }
}

fn member(facts: &Facts, member: &Member, local: u64, leader: u64) -> Value {
    let report = member.report();
    let measured = report.filter(|report| report.has_metrics);
    let url = (!member.endpoint.is_empty()).then(|| logging::redact_userinfo(&member.endpoint));
    json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "client_urls": url.as_slice(),
        "is_local": member.id == local,
        "is_leader": member.id == leader,
        "is_learner": member.is_learner,
        "is_stele": member.reports(|report| report.is_stele),
        "version": report.map(|report| &report.version),
        "lag": facts.lag(member),
        "size": measured.map(|report| report.size),
        "in_use": measured.map(|report| report.in_use),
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
