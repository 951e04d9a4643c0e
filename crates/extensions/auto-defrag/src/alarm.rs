//! Automatic disarming of the NOSPACE alarm (`--auto-defrag`).
//!
//! Several members may disarm at once. That is harmless, because every write is still checked
//! against the quota and raises the alarm again.
//!
//! Disarming still needs a current file size from every member, because an alarm that comes and
//! goes is harder to diagnose than one that stays.

use std::sync::Arc;

use api::etcdserverpb::AlarmType;
use futures_util::future::join_all;
use go_compat::{Hex, human_bytes};

use crate::{AutoDefrag, SpaceReport, is_safely_below};

/// Disarms NOSPACE whenever every member has proven that it has room.
pub(super) async fn run(defrag: Arc<AutoDefrag>) {
    let member = &defrag.member;
    let mut logged = None;
    while !member.is_stopping() {
        let delay = defrag.hurried(defrag.policy.interval);
        defrag.rest(&defrag.signals.disarm, delay).await;
        if !member.has_no_space() || !member.is_published() {
            logged = None;
            continue;
        }
        if let Err(reason) = defrag.disarm_if_all_have_room().await
            && logged.as_ref() != Some(&reason)
        {
            tracing::warn!(reason, "cannot disarm the NOSPACE alarm yet");
            logged = Some(reason);
        }
    }
}

impl AutoDefrag {
    async fn disarm_if_all_have_room(&self) -> Result<(), String> {
        // A stale member list could omit the member that is full.
        self.member
            .linearizable()
            .await
            .map_err(|error| error.to_string())?;
        let mut alarms = self.member.alarms();
        alarms.retain(|alarm| alarm.alarm == AlarmType::Nospace as i32);
        let mut members: Vec<_> = self.member.membership().members().cloned().collect();
        // A learner that has never started has no database. With `--auto-join`, it has a name.
        members.retain(|member| !member.client_urls.is_empty() || !member.is_learner);
        let reports = join_all(members.iter().map(|member| self.space_of(member))).await;
        for (member, report) in members.iter().zip(reports) {
            let id = Hex(member.id);
            let report = report.map_err(|error| format!("member {id} {error}"))?;
            if !is_safely_below(report.size, report.quota) {
                let size = human_bytes(report.size);
                let quota = human_bytes(report.quota as u64);
                return Err(format!(
                    "member {id} is not below 90% of its quota: {size} of {quota}"
                ));
            }
        }
        for alarm in alarms {
            let was_active = self.alarms.disarm(alarm).await;
            if was_active.map_err(|error| error.to_string())? {
                tracing::info!(
                    "alarm-member-id" = %Hex(alarm.member_id),
                    "disarmed the NOSPACE alarm; every member is below 90% of its quota"
                );
            }
        }
        Ok(())
    }

    /// Returns the sizes of any member, including one that runs etcd.
    pub(super) async fn space_of(
        &self,
        member: &membership::Member,
    ) -> Result<SpaceReport, String> {
        if member.id == self.member.id {
            return Ok(self.report());
        }
        let timeout = self.member.intervals.peer_request;
        match self.fetch_report(member, timeout).await {
            Ok(Some(report)) => Ok(report),
            Ok(None) => {
                let urls = &member.client_urls;
                let scraped = self.scrape_report(member.id, urls, timeout);
                scraped.await.map_err(|error| {
                    format!("reports its size only in /metrics, which cannot be read: {error}")
                })
            }
            Err(error) => Err(format!("is unreachable: {error}")),
        }
    }
}
