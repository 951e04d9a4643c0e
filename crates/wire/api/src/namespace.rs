//! Key namespaces: adds a prefix to the keys of requests, and strips it from responses.

use bytes::{Bytes, BytesMut};
use pb::request_op::Request;
use pb::response_op::Response;

use crate::{Error, RawKv, etcdserverpb as pb};

/// A key prefix, which may be empty.
#[derive(Clone, Debug, Default)]
pub struct Namespace {
    prefix: Bytes,
    /// The first key after all keys with the prefix.
    end: Bytes,
}

/// The range end that means no upper bound.
const UNBOUNDED_END: &[u8] = b"\0";

/// Returns the range end that selects all keys with `prefix`.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
        return Bytes::from_static(UNBOUNDED_END);
    };
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    end.into()
}

impl Namespace {
    pub fn new(prefix: &str) -> Self {
        Self::from_bytes(Bytes::copy_from_slice(prefix.as_bytes()))
    }

    pub fn from_bytes(prefix: Bytes) -> Self {
        let end = prefix_end(&prefix);
        Self { prefix, end }
    }

    /// Returns the range of all keys with the prefix.
    pub fn full_range(&self) -> (Bytes, Bytes) {
        (self.prefix.clone(), self.end.clone())
    }

    pub fn is_empty(&self) -> bool {
        self.prefix.is_empty()
    }

    /// Adds the prefix to a key.
    pub fn key(&self, key: &Bytes) -> Bytes {
        if self.is_empty() {
            return key.clone();
        }
        let mut whole = BytesMut::with_capacity(self.prefix.len() + key.len());
        whole.extend_from_slice(&self.prefix);
        whole.extend_from_slice(key);
        whole.freeze()
    }

    /// Maps a client's range end into the namespace.
    pub fn range_end(&self, end: &Bytes) -> Bytes {
        match &end[..] {
            _ if self.is_empty() => end.clone(),
            [] => Bytes::new(),
            UNBOUNDED_END => self.end.clone(),
            _ => self.key(end),
        }
    }

    fn interval(&self, key: &mut Bytes, end: &mut Bytes) -> Result<(), Error> {
        // With the prefix added, the member could not detect an empty key.
        if key.is_empty() {
            return Err(Error::EmptyKey);
        }
        *key = self.key(key);
        *end = self.range_end(end);
        Ok(())
    }

    /// Strips the prefix from a key.
    pub fn strip_key(&self, key: &Bytes) -> Bytes {
        if key.starts_with(&self.prefix) {
            key.slice(self.prefix.len()..)
        } else {
            key.clone()
        }
    }

    /// Strips the prefix from the key of a pair.
    pub fn strip_kv(&self, kv: &mut RawKv) {
        if !self.is_empty() {
            let pair = kv.to_kv();
            *kv = RawKv::encode(
                &self.strip_key(&pair.key),
                pair.create_revision,
                pair.mod_revision,
                pair.version,
                &pair.value,
                pair.lease,
            );
        }
    }

    pub fn range(&self, request: &mut pb::RangeRequest) -> Result<(), Error> {
        self.interval(&mut request.key, &mut request.range_end)
    }

    pub fn put(&self, request: &mut pb::PutRequest) -> Result<(), Error> {
        self.interval(&mut request.key, &mut Bytes::new())
    }

    pub fn delete(&self, request: &mut pb::DeleteRangeRequest) -> Result<(), Error> {
        self.interval(&mut request.key, &mut request.range_end)
    }

    pub fn txn(&self, request: &mut pb::TxnRequest) -> Result<(), Error> {
        for compare in &mut request.compare {
            self.interval(&mut compare.key, &mut compare.range_end)?;
        }
        for op in request.success.iter_mut().chain(&mut request.failure) {
            match &mut op.request {
                Some(Request::RequestRange(range)) => self.range(range)?,
                Some(Request::RequestPut(put)) => self.put(put)?,
                Some(Request::RequestDeleteRange(delete)) => self.delete(delete)?,
                Some(Request::RequestTxn(txn)) => self.txn(txn)?,
                None => {}
            }
        }
        Ok(())
    }

    pub fn strip_range(&self, response: &mut pb::RangeResponse) {
        response.kvs.iter_mut().for_each(|kv| self.strip_kv(kv));
    }

    pub fn strip_put(&self, response: &mut pb::PutResponse) {
        response.prev_kv.iter_mut().for_each(|kv| self.strip_kv(kv));
    }

    pub fn strip_delete(&self, response: &mut pb::DeleteRangeResponse) {
        response
            .prev_kvs
            .iter_mut()
            .for_each(|kv| self.strip_kv(kv));
    }

    pub fn strip_txn(&self, response: &mut pb::TxnResponse) {
        for op in &mut response.responses {
            match &mut op.response {
                Some(Response::ResponseRange(range)) => self.strip_range(range),
                Some(Response::ResponsePut(put)) => self.strip_put(put),
                Some(Response::ResponseDeleteRange(delete)) => self.strip_delete(delete),
                Some(Response::ResponseTxn(txn)) => self.strip_txn(txn),
                None => {}
            }
        }
    }

    /// Returns those keys of a lease that are in the namespace, without the prefix.
    pub fn keys(&self, keys: Vec<Bytes>) -> Vec<Bytes> {
        keys.into_iter()
            .filter(|key| key.starts_with(&self.prefix))
            .map(|key| self.strip_key(&key))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_stay_within_the_prefix() {
        let space = Namespace::new("app/");
        let end = |end: &'static [u8]| space.range_end(&Bytes::from_static(end));
        assert_eq!(space.key(&Bytes::from_static(b"a")), "app/a");
        assert_eq!(end(b""), "");
        assert_eq!(end(b"\0"), "app0");
        assert_eq!(end(b"b"), "app/b");
        assert_eq!(space.strip_key(&Bytes::from_static(b"app/a")), "a");
        let mut nothing = pb::RangeRequest::default();
        assert_eq!(space.range(&mut nothing), Err(Error::EmptyKey));
    }

    #[test]
    fn without_a_prefix_nothing_changes() {
        let none = Namespace::default();
        for text in ["", "\0", "a"] {
            let text = Bytes::from_static(text.as_bytes());
            assert_eq!(none.key(&text), text);
            assert_eq!(none.range_end(&text), text);
        }
    }
}
