//! A survey of all members, for display.

use std::time::Duration;

use futures_util::future::{join, join_all};
use transport::SpaceReport;

use crate::Member;

const TIMEOUT: Duration = Duration::from_secs(1);

/// What a member has reported about itself.
#[derive(Clone, Debug, Default)]
pub struct MemberStatus {
    /// Its record in the membership.
    pub member: membership::Member,
    /// Its release; `None` if it did not respond.
    pub version: Option<String>,
    /// Whether it sends space reports, which etcd does not.
    pub is_stele: bool,
    /// Its sizes and applied index, if they are known.
    pub space: Option<SpaceReport>,
}

impl Member {
    /// Asks all members for their status.
    pub async fn member_statuses(&self) -> Vec<MemberStatus> {
        let members: Vec<_> = self.membership().members().cloned().collect();
        join_all(members.into_iter().map(|member| self.member_status(member))).await
    }

    async fn member_status(&self, member: membership::Member) -> MemberStatus {
        if member.id == self.id {
            let (version, space) = (Some(self.release.to_string()), Some(self.space_report()));
            return MemberStatus {
                member,
                version,
                is_stele: true,
                space,
            };
        }
        let (versions, report) = join(
            self.network.versions(&member.peer_urls, TIMEOUT),
            self.network.space(member.id, &member.peer_urls, TIMEOUT),
        )
        .await;
        let is_stele = matches!(report, Ok(Some(_)));
        let space = match report {
            Ok(None) => {
                // A TLS port may reject the peer certificate, and would log that every time.
                let mut urls = member.client_urls.clone();
                urls.retain(|url| url.starts_with("http://"));
                self.network
                    .space_from_metrics(member.id, &urls, TIMEOUT)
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
        }
    }
}
