//! A survey of all members, for display.

use std::time::Duration;

use auto_defrag::SpaceReport;
use futures_util::future::{join_all, join3};

use crate::Sources;
use crate::reporter::Vitals;

const TIMEOUT: Duration = Duration::from_secs(1);

/// What a member has reported about itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemberStatus {
    /// Its record in the membership.
    pub member: membership::Member,
    /// Its release; `None` if it did not respond.
    pub version: Option<String>,
    /// Whether it sends space reports, which etcd does not.
    pub is_stele: bool,
    /// Its sizes and applied index, if they are known.
    pub space: Option<SpaceReport>,
    /// Its syncs and certificates; empty if they are not known.
    pub vitals: Vitals,
}

impl MemberStatus {
    pub fn name(&self) -> String {
        name_of(&self.member)
    }

    pub fn is_corrupt(&self) -> bool {
        self.space.is_some_and(|space| space.is_corrupt)
    }
}

/// Returns a member's name, or its ID if it has not started.
pub(crate) fn name_of(member: &membership::Member) -> String {
    match &*member.name {
        "" => format!("{:x}", member.id),
        name => name.to_owned(),
    }
}

impl Sources {
    /// Asks all members for their status.
    pub(crate) async fn member_statuses(&self) -> Vec<MemberStatus> {
        let members: Vec<_> = self.view.membership().members().cloned().collect();
        join_all(members.into_iter().map(|member| self.member_status(member))).await
    }

    async fn member_status(&self, member: membership::Member) -> MemberStatus {
        if member.id == self.view.id {
            let release = self.view.membership().settings().server_version;
            let version = Some(release.to_string());
            let space = Some(self.space.report());
            return MemberStatus {
                member,
                version,
                is_stele: true,
                space,
                vitals: self.reporter.vitals(),
            };
        }
        let (versions, report, vitals) = join3(
            self.peers.versions(&member.peer_urls, TIMEOUT),
            self.space.fetch_report(&member, TIMEOUT),
            self.reporter.fetch_vitals(&member.peer_urls, TIMEOUT),
        )
        .await;
        let is_stele = matches!(report, Ok(Some(_)));
        let space = match report {
            Ok(None) => {
                // A TLS port may reject the peer certificate, and would log that every time.
                let mut urls = member.client_urls.clone();
                urls.retain(|url| url.starts_with("http://"));
                self.space
                    .scrape_report(member.id, &urls, TIMEOUT)
                    .await
                    .ok()
            }
            report => report.ok().flatten(),
        };
        let version = versions.ok().map(|versions| versions.server);
        MemberStatus {
            member,
            version,
            is_stele,
            space,
            vitals,
        }
    }
}
