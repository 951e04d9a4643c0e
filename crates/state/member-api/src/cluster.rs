//! The Cluster service.

use std::future::Future;

use api::Error;
use api::etcdserverpb as pb;

use super::Caller;

/// The Cluster service.
pub trait Cluster {
    /// Adds a member with these peer URLs and returns it.
    fn member_add(
        &self,
        peer_urls: Vec<String>,
        as_learner: bool,
    ) -> impl Future<Output = Result<pb::Member, Error>> + Send;

    /// Removes a member permanently.
    fn member_remove(&self, id: u64) -> impl Future<Output = Result<(), Error>> + Send;

    /// Changes a member's peer URLs.
    fn member_update(
        &self,
        id: u64,
        peer_urls: Vec<String>,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Promotes a learner to a voter.
    fn member_promote(
        &self,
        caller: &Caller,
        id: u64,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Lists all members in ascending ID order.
    fn member_list(
        &self,
        linearizable: bool,
    ) -> impl Future<Output = Result<Vec<pb::Member>, Error>> + Send;

    /// Lists the members as of the last applied entry, without catching up.
    fn applied_members(&self) -> impl Future<Output = Result<Vec<pb::Member>, Error>> + Send {
        self.member_list(false)
    }
}
