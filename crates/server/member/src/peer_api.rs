//! Peer API: the requests from other members that are not Raft messages.

use std::sync::Arc;

use api::etcdserverpb as pb;
use lease::{Outcome, Verdict};
use member_api::{Caller, Cluster as _, Maintenance as _, Requirement};
use peer_transport::routes::{self, Route, RouteRequest, RouteResponse};
use peer_transport::{
    BoxFuture, HashKv, HashKvError, LeaseError, LeaseLookup, PromoteError, Versions,
};

use crate::Member;
use crate::renewals::Origin;

/// Implements [`peer_transport::PeerApi`] for a member.
pub(crate) struct PeerService(pub Arc<Member>);

fn lease_error(error: api::Error) -> LeaseError {
    match error {
        api::Error::TimeoutWaitAppliedIndex => LeaseError::CatchUpTimeout,
        api::Error::LeaseNotFound => LeaseError::NotFound,
        api::Error::NotPrimaryLessor => LeaseError::NotPrimary,
        other => LeaseError::Other(other.text().to_owned()),
    }
}

/// Converts a promotion error to its form in the peer protocol.
pub(crate) fn promote_error(error: &api::Error) -> PromoteError {
    match error {
        api::Error::MemberNotFound => PromoteError::NotFound,
        api::Error::MemberNotLearner => PromoteError::NotLearner,
        api::Error::LearnerNotReady => PromoteError::NotReady,
        other => PromoteError::Other(other.text().to_owned()),
    }
}

impl peer_transport::PeerApi for PeerService {
    fn versions(&self) -> Versions {
        let storage = membership::detect_storage_version(&self.0.backend.durable());
        Versions {
            server: self.0.release.to_string(),
            cluster: self.0.membership().version().map(|v| v.to_string()),
            storage: storage.ok().map(|v| v.to_string()),
        }
    }

    fn members(&self) -> Vec<membership::Member> {
        self.0.membership().members().cloned().collect()
    }

    fn promote(
        &self,
        id: u64,
        token: Option<String>,
    ) -> BoxFuture<'_, Result<Vec<membership::Member>, PromoteError>> {
        Box::pin(async move {
            let token = token
                .as_deref()
                .map(|t| t.strip_prefix("Bearer ").unwrap_or(t));
            let caller = token.map_or(Caller::Anonymous, |token| Caller::Token(token.into()));
            if let Err(error) = self.0.check_requirement(&caller, Requirement::Root).await {
                return Err(PromoteError::Other(error.text().to_owned()));
            }
            let promoted = self.0.member_promote(&caller, id).await;
            promoted.map_err(|error| promote_error(&error))?;
            Ok(self.members())
        })
    }

    fn hash_kv(&self, revision: i64) -> BoxFuture<'_, Result<HashKv, HashKvError>> {
        Box::pin(async move {
            match self.0.hash_kv(revision).await {
                Ok(hash) => Ok(HashKv {
                    revision: hash.header.map_or(0, |header| header.revision),
                    hash: hash.hash,
                    compact_revision: hash.compact_revision,
                    hash_revision: hash.hash_revision,
                }),
                Err(api::Error::Compacted) => Err(HashKvError::Compacted),
                Err(api::Error::FutureRev) => Err(HashKvError::FutureRevision),
                Err(error) => Err(HashKvError::Other(error.text().to_owned())),
            }
        })
    }

    fn route(&self, path: &str) -> Option<Route> {
        Some(self.0.extensions.route(path)?.0)
    }

    fn serve(&self, request: RouteRequest) -> BoxFuture<'_, RouteResponse> {
        Box::pin(async move {
            match self.0.extensions.route(request.route.path) {
                Some((_, extension)) => extension.serve(request).await,
                None => routes::not_found(),
            }
        })
    }

    fn renew_lease(&self, id: i64, is_from_etcd: bool) -> BoxFuture<'_, Result<i64, LeaseError>> {
        let origin = if is_from_etcd {
            Origin::Etcd
        } else {
            Origin::Stele
        };
        let deadline = self.0.runtime.now() + self.0.limits.request_timeout;
        Box::pin(async move {
            let outcome = self.0.renew_alone_as_leader(id, origin, deadline).await;
            match outcome.map_err(lease_error)? {
                Outcome::Renewed(ttl) => Ok(ttl),
                Outcome::Gone => Err(LeaseError::NotFound),
            }
        })
    }

    fn renew_leases(&self, ids: Vec<i64>) -> BoxFuture<'_, Vec<Verdict>> {
        let deadline = self.0.runtime.now() + self.0.limits.request_timeout;
        Box::pin(async move {
            let verdicts = self.0.renew_batch_as_leader(&ids, deadline).await;
            verdicts.unwrap_or_else(|_| vec![Verdict::RenewAlone; ids.len()])
        })
    }

    fn lease_time_to_live(
        &self,
        request: pb::LeaseTimeToLiveRequest,
    ) -> BoxFuture<'_, Result<LeaseLookup, LeaseError>> {
        Box::pin(async move {
            self.0
                .time_to_live_for_peer(&request)
                .await
                .map_err(lease_error)
        })
    }

    fn downgrade_enabled(&self) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(async move {
            self.0
                .linearizable()
                .await
                .map_err(|error| error.text().to_owned())?;
            Ok(self.0.membership().downgrade().is_enabled())
        })
    }
}
