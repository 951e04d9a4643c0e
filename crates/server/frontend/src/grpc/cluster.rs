//! The Cluster service. Its response headers carry no revision.

use api::Error;
use api::etcdserverpb as pb;
use member_api::{Frontend, Requirement};
use tonic::Status;

use super::call::Call;
use super::services::{Needs, Services};
use super::tally::Tally;

impl<F: Frontend> Services<F> {
    pub(super) async fn member_list(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::MemberListResponse, Status> {
        let needs = |request: &pb::MemberListRequest| {
            if request.linearizable {
                Needs::Cluster
            } else {
                Needs::Voter
            }
        };
        let request = self.receive_with(call, tally, needs).await?;
        self.member
            .authorize(&call.caller(), Requirement::Overview)
            .await?;
        let members = self.member.member_list(request.linearizable).await?;
        let header = pb::ResponseHeader {
            revision: 0,
            ..self.member.header()
        };
        Ok(pb::MemberListResponse {
            header: Some(header),
            members,
        })
    }

    fn cluster_header(&self) -> pb::ResponseHeader {
        pb::ResponseHeader {
            revision: 0,
            ..self.member.header()
        }
    }

    pub(super) async fn member_add(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::MemberAddResponse, Status> {
        let request: pb::MemberAddRequest = self.receive(call, tally).await?;
        let urls = peer_urls(&request.peer_urls)?;
        self.member
            .authorize(&call.caller(), Requirement::Root)
            .await?;
        let member = self.member.member_add(urls, request.is_learner).await?;
        Ok(pb::MemberAddResponse {
            header: Some(self.cluster_header()),
            member: Some(member),
            members: self.member.applied_members().await?,
        })
    }

    pub(super) async fn member_remove(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::MemberRemoveResponse, Status> {
        let request: pb::MemberRemoveRequest = self.receive(call, tally).await?;
        self.member
            .authorize(&call.caller(), Requirement::Root)
            .await?;
        self.member.member_remove(request.id).await?;
        Ok(pb::MemberRemoveResponse {
            header: Some(self.cluster_header()),
            members: self.member.applied_members().await?,
        })
    }

    pub(super) async fn member_update(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::MemberUpdateResponse, Status> {
        let request: pb::MemberUpdateRequest = self.receive(call, tally).await?;
        self.member
            .authorize(&call.caller(), Requirement::Root)
            .await?;
        // Like etcd, check the URLs last. etcd crashes on URLs that it cannot parse.
        let members = self.member.applied_members().await?;
        if !members.iter().any(|member| member.id == request.id) {
            return Err(Error::MemberNotFound.into());
        }
        let urls = peer_urls(&request.peer_urls)?;
        self.member.member_update(request.id, urls).await?;
        Ok(pb::MemberUpdateResponse {
            header: Some(self.cluster_header()),
            members: self.member.applied_members().await?,
        })
    }

    pub(super) async fn member_promote(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<pb::MemberPromoteResponse, Status> {
        let request: pb::MemberPromoteRequest = self.receive(call, tally).await?;
        self.member
            .authorize(&call.caller(), Requirement::Root)
            .await?;
        self.member
            .member_promote(&call.caller(), request.id)
            .await?;
        Ok(pb::MemberPromoteResponse {
            header: Some(self.cluster_header()),
            members: self.member.applied_members().await?,
        })
    }
}

/// Validates a request's peer URLs and returns them sorted.
fn peer_urls(urls: &[String]) -> Result<Vec<String>, Error> {
    let urls = go_compat::parse_url_list(urls.iter().map(String::as_str))
        .map_err(|_| Error::MemberBadUrls)?;
    if urls.is_empty() {
        return Err(Error::MemberBadUrls);
    }
    Ok(urls.iter().map(ToString::to_string).collect())
}
