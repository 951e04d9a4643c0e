//! Monotonic reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use api::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse};

use crate::{Client, Error};

/// Attempts per endpoint before a read fails.
const ATTEMPTS_PER_ENDPOINT: usize = 5;

/// A client whose reads never return an older revision than it has already seen, whichever member
/// responds. Linearizable reads guarantee that anyway; this extends it to the cheaper serializable
/// reads. Clones share the last seen revision.
#[derive(Clone, Debug)]
pub struct Ordered {
    client: Client,
    seen: Arc<AtomicI64>,
}

impl Client {
    /// Returns a client with monotonic reads.
    pub fn ordered(&self) -> Ordered {
        Ordered {
            client: self.clone(),
            seen: Arc::default(),
        }
    }
}

impl Ordered {
    /// See [`Client::range`]. Retries on other members if the response is stale, and fails with
    /// [`Error::Behind`] if all of them lag.
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        let mut attempt = 0;
        loop {
            let response = self.client.range(request.clone()).await?;
            if self.observe_revision(response.header.as_ref()) {
                return Ok(response);
            }
            attempt += 1;
            if attempt as usize > ATTEMPTS_PER_ENDPOINT * self.client.endpoints().len() {
                return Err(Error::Behind);
            }
            self.client
                .back_off(attempt, self.client.options.call_deadline())
                .await?;
        }
    }

    /// See [`Client::txn`]. Later reads are at least as recent as its response.
    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Error> {
        let response = self.client.txn(request).await?;
        self.observe_revision(response.header.as_ref());
        Ok(response)
    }

    /// Returns the highest revision seen.
    pub fn revision(&self) -> i64 {
        self.seen.load(Ordering::Acquire)
    }

    fn observe_revision(&self, header: Option<&ResponseHeader>) -> bool {
        let revision = header.map_or(0, |header| header.revision);
        self.seen.fetch_max(revision, Ordering::AcqRel) <= revision
    }
}
