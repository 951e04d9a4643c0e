//! Key namespaces: a view of the keys under a prefix.

use api::RawKv;
use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::response_op::Response;
use bytes::Bytes;

use crate::{Client, Error, Watch, prefix_end};

/// A client that adds a prefix to the keys of requests and strips it from responses.
///
/// The translation methods are public, for proxies that forward calls.
#[derive(Clone, Debug)]
pub struct Namespace {
    client: Client,
    prefix: Bytes,
}

/// A watch in a [`Namespace`].
#[derive(Debug)]
pub struct NamespaceWatch {
    watch: Watch,
    namespace: Namespace,
}

impl Client {
    /// Returns a view of the keys under `prefix`, with the prefix removed.
    pub fn namespace(&self, prefix: impl Into<Bytes>) -> Namespace {
        Namespace {
            client: self.clone(),
            prefix: prefix.into(),
        }
    }
}

impl Namespace {
    /// See [`Client::range`].
    pub async fn range(&self, mut request: pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
        self.add_to_range(&mut request)?;
        let mut response = self.client.range(request).await?;
        self.take_from(&mut response.kvs);
        Ok(response)
    }

    /// See [`Client::put`].
    pub async fn put(&self, mut request: pb::PutRequest) -> Result<pb::PutResponse, Error> {
        self.add_to_put(&mut request)?;
        let mut response = self.client.put(request).await?;
        self.take_from(&mut response.prev_kv);
        Ok(response)
    }

    /// See [`Client::delete_range`].
    pub async fn delete_range(
        &self,
        mut request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse, Error> {
        self.add_to_delete(&mut request)?;
        let mut response = self.client.delete_range(request).await?;
        self.take_from(&mut response.prev_kvs);
        Ok(response)
    }

    /// See [`Client::txn`].
    pub async fn txn(&self, mut request: pb::TxnRequest) -> Result<pb::TxnResponse, Error> {
        self.add_to_txn(&mut request)?;
        let mut response = self.client.txn(request).await?;
        self.take_from_txn(&mut response);
        Ok(response)
    }

    /// See [`Client::watch`].
    pub async fn watch(
        &self,
        mut request: pb::WatchCreateRequest,
    ) -> Result<NamespaceWatch, Error> {
        self.add_to_watch(&mut request);
        Ok(NamespaceWatch {
            watch: self.client.watch(request).await?,
            namespace: self.clone(),
        })
    }

    /// See [`Client::lease_time_to_live`]. Keys outside the namespace are omitted.
    pub async fn lease_time_to_live(
        &self,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<pb::LeaseTimeToLiveResponse, Error> {
        let mut response = self.client.lease_time_to_live(request).await?;
        response.keys.retain(|key| key.starts_with(&self.prefix));
        for key in &mut response.keys {
            *key = key.slice(self.prefix.len()..);
        }
        Ok(response)
    }

    /// Adds the prefix to the key range of a range request.
    pub fn add_to_range(&self, request: &mut pb::RangeRequest) -> Result<(), Error> {
        self.check(&request.key)?;
        self.add(&mut request.key, &mut request.range_end);
        Ok(())
    }

    /// Adds the prefix to the key of a put request.
    pub fn add_to_put(&self, request: &mut pb::PutRequest) -> Result<(), Error> {
        self.check(&request.key)?;
        request.key = self.prefixed(&request.key);
        Ok(())
    }

    /// Adds the prefix to the key range of a delete request.
    pub fn add_to_delete(&self, request: &mut pb::DeleteRangeRequest) -> Result<(), Error> {
        self.check(&request.key)?;
        self.add(&mut request.key, &mut request.range_end);
        Ok(())
    }

    /// Adds the prefix to the key range of a watch request.
    pub fn add_to_watch(&self, request: &mut pb::WatchCreateRequest) {
        self.add(&mut request.key, &mut request.range_end);
    }

    /// Adds the prefix to all keys of a transaction, including nested transactions.
    pub fn add_to_txn(&self, request: &mut pb::TxnRequest) -> Result<(), Error> {
        for compare in &mut request.compare {
            self.check(&compare.key)?;
            self.add(&mut compare.key, &mut compare.range_end);
        }
        for op in request.success.iter_mut().chain(&mut request.failure) {
            match &mut op.request {
                Some(Request::RequestRange(range)) => self.add_to_range(range)?,
                Some(Request::RequestPut(put)) => self.add_to_put(put)?,
                Some(Request::RequestDeleteRange(delete)) => self.add_to_delete(delete)?,
                Some(Request::RequestTxn(txn)) => self.add_to_txn(txn)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Strips the prefix from the key-value pairs of a response.
    pub fn take_from<'a>(&self, kvs: impl IntoIterator<Item = &'a mut RawKv>) {
        for kv in kvs {
            let mut parsed = kv.to_kv();
            if parsed.key.starts_with(&self.prefix) {
                parsed.key = parsed.key.slice(self.prefix.len()..);
                *kv = parsed.into();
            }
        }
    }

    /// Strips the prefix from all key-value pairs of a transaction's response.
    pub fn take_from_txn(&self, response: &mut pb::TxnResponse) {
        for op in &mut response.responses {
            match &mut op.response {
                Some(Response::ResponseRange(range)) => self.take_from(&mut range.kvs),
                Some(Response::ResponsePut(put)) => self.take_from(&mut put.prev_kv),
                Some(Response::ResponseDeleteRange(delete)) => self.take_from(&mut delete.prev_kvs),
                Some(Response::ResponseTxn(txn)) => self.take_from_txn(txn),
                None => {}
            }
        }
    }

    /// Rejects an empty key. It would become the bare prefix, which is not a key of the namespace.
    fn check(&self, key: &Bytes) -> Result<(), Error> {
        if key.is_empty() && !self.prefix.is_empty() {
            return Err(api::Error::EmptyKey.into());
        }
        Ok(())
    }

    fn add(&self, key: &mut Bytes, end: &mut Bytes) {
        if self.prefix.is_empty() {
            return;
        }
        *key = self.prefixed(key);
        if **end == *b"\0" {
            *end = prefix_end(&self.prefix);
        } else if !end.is_empty() {
            *end = self.prefixed(end);
        }
    }

    fn prefixed(&self, key: &Bytes) -> Bytes {
        [&*self.prefix, key].concat().into()
    }
}

impl NamespaceWatch {
    /// See [`Watch::next`].
    pub async fn next(&mut self) -> Result<Option<pb::WatchResponse>, Error> {
        let mut response = self.watch.next().await?;
        for event in response
            .iter_mut()
            .flat_map(|response| &mut response.events)
        {
            self.namespace.take_from(&mut event.kv);
            self.namespace.take_from(&mut event.prev_kv);
        }
        Ok(response)
    }
}
