//! Destination side of `make-mirror`: writes that are safe to retry after a failover.
//!
//! An attempt that was abandoned on a stalled member can still be applied when that member resumes.
//! Each transaction therefore requires that its keys are unchanged since the last response, which
//! makes such a late duplicate fail instead of overwriting newer values.

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{RequestOp, TxnRequest};
use client::{Client, Error, Txn, key};

pub(super) struct Writer {
    client: Client,
    /// The destination's revision in the last response.
    revision: i64,
    /// Comparisons need read permission, which a mirror's user may lack.
    can_compare: bool,
}

impl Writer {
    pub(super) fn new(client: &Client) -> Self {
        Self {
            client: client.with_leader().idempotent(),
            revision: 0,
            can_compare: true,
        }
    }

    /// Applies puts and deletes atomically.
    pub(super) async fn write(&mut self, changes: Vec<Request>) -> Result<(), Error> {
        while self.can_compare {
            match self.commit(self.guard(&changes), &changes).await {
                Ok(true) => return Ok(()),
                // Another client or an earlier attempt wrote a key. The source's value still wins.
                Ok(false) => {}
                Err(error) => {
                    // The comparisons may also have pushed the request over the size limit.
                    self.can_compare = !error.is(&api::Error::PermissionDenied);
                    break;
                }
            }
        }
        match &changes[..] {
            // A plain put is the smallest request, so whatever fit at the source fits here.
            [Request::RequestPut(put)] => self.client.put(put.clone()).await.map(drop),
            _ => self.commit(Txn::new(), &changes).await.map(drop),
        }
    }

    fn guard(&self, changes: &[Request]) -> Txn {
        let keys = changes.iter().filter_map(|change| match change {
            Request::RequestPut(put) => Some(put.key.clone()),
            Request::RequestDeleteRange(delete) => Some(delete.key.clone()),
            _ => None,
        });
        let next = self.revision.saturating_add(1);
        keys.fold(Txn::new(), |txn, name| {
            txn.when(key(name).mod_revision().less_than(next))
        })
    }

    async fn commit(&mut self, guard: Txn, changes: &[Request]) -> Result<bool, Error> {
        let operation = |change: &Request| RequestOp {
            request: Some(change.clone()),
        };
        let request = TxnRequest {
            success: changes.iter().map(operation).collect(),
            ..guard.into()
        };
        let response = self.client.txn(request).await?;
        self.revision = response.header.map_or(0, |header| header.revision);
        Ok(response.succeeded)
    }
}
