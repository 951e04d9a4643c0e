//! Key namespaces: a view of the keys under a prefix.

use api::RawKv;
use api::etcdserverpb as pb;
use api::namespace::Namespace as Prefix;
use bytes::Bytes;

use crate::{Client, Error, Watch};

/// A client that adds a prefix to the keys of requests and strips it from responses.
///
/// The translation methods are public, for proxies that forward calls.
#[derive(Clone, Debug)]
pub struct Namespace {
    client: Client,
    prefix: Prefix,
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
            prefix: Prefix::from_bytes(prefix.into()),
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
        response.keys = self.prefix.keys(response.keys);
        Ok(response)
    }

    /// Adds the prefix to the key range of a range request.
    pub fn add_to_range(&self, request: &mut pb::RangeRequest) -> Result<(), Error> {
        self.add(Prefix::range, request)
    }

    /// Adds the prefix to the key of a put request.
    pub fn add_to_put(&self, request: &mut pb::PutRequest) -> Result<(), Error> {
        self.add(Prefix::put, request)
    }

    /// Adds the prefix to the key range of a delete request.
    pub fn add_to_delete(&self, request: &mut pb::DeleteRangeRequest) -> Result<(), Error> {
        self.add(Prefix::delete, request)
    }

    /// Adds the prefix to the key range of a watch request.
    pub fn add_to_watch(&self, request: &mut pb::WatchCreateRequest) {
        request.key = self.prefix.key(&request.key);
        request.range_end = self.prefix.range_end(&request.range_end);
    }

    /// Adds the prefix to all keys of a transaction, including nested transactions.
    pub fn add_to_txn(&self, request: &mut pb::TxnRequest) -> Result<(), Error> {
        self.add(Prefix::txn, request)
    }

    /// Strips the prefix from the key-value pairs of a response.
    pub fn take_from<'a>(&self, kvs: impl IntoIterator<Item = &'a mut RawKv>) {
        for kv in kvs {
            self.prefix.strip_kv(kv);
        }
    }

    /// Strips the prefix from all key-value pairs of a transaction's response.
    pub fn take_from_txn(&self, response: &mut pb::TxnResponse) {
        self.prefix.strip_txn(response);
    }

    /// Without a prefix, the request stays as it is, and the server judges an empty key.
    fn add<R>(
        &self,
        add_prefix: fn(&Prefix, &mut R) -> Result<(), api::Error>,
        request: &mut R,
    ) -> Result<(), Error> {
        if !self.prefix.is_empty() {
            add_prefix(&self.prefix, request)?;
        }
        Ok(())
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
