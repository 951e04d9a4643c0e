//! The members, users and other small buckets of a moment, without a restore.

use std::collections::BTreeMap;

use backend::{Bucket, Source, SourceError};
use bytes::Bytes;

use super::state::Pairs;
use super::{Moment, Progress, Reader};
use crate::Error;

/// The content of all buckets except `key`.
pub struct Buckets(BTreeMap<Bucket, Pairs>);

impl Reader {
    /// Reads the small buckets at `moment`. The leases of an approximate moment are not derived.
    pub fn buckets(&self, moment: &Moment, progress: Progress<'_>) -> Result<Buckets, Error> {
        let mut state = self.state(moment, progress)?;
        let take = |bucket| (bucket, std::mem::take(state.bucket(bucket)));
        Ok(Buckets(Bucket::ALL.into_iter().map(take).collect()))
    }
}

impl Buckets {
    /// Returns the content of one bucket.
    pub fn pairs(&self, bucket: Bucket) -> BTreeMap<&[u8], &[u8]> {
        let pairs = self.0.get(&bucket).into_iter().flatten();
        pairs.map(|(key, value)| (&**key, &**value)).collect()
    }
}

impl Source for Buckets {
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, SourceError> {
        let value = self.0.get(&bucket).and_then(|pairs| pairs.get(key));
        Ok(value.map(|value| Bytes::copy_from_slice(value)))
    }

    fn for_each(
        &self,
        bucket: Bucket,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<(), SourceError> {
        for (key, value) in self.0.get(&bucket).into_iter().flatten() {
            visit(key, value);
        }
        Ok(())
    }
}
