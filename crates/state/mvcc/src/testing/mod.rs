//! Support for tests and their doubles of the store.

use api::RawKv;

use crate::index::Stamp;
use crate::{Deferral, Error, Location, RangeOptions, RangeResult, Revision, Store};

impl Store {
    /// Like [`Store::range_deferring`], but reads all pairs, and waits for a rebuild of the index.
    pub fn range(
        &self,
        key: &[u8],
        end: &[u8],
        options: &RangeOptions,
    ) -> Result<RangeResult, Error> {
        self.until_consistent(|| {
            self.range_deferring(key, end, options, &mut Deferral::never())
                .map(Some)
        })
    }
}

impl Location {
    /// Returns a location that identifies a pair which is not in a store.
    pub fn identifying(pair: &RawKv) -> Self {
        let revision = Revision::new(pair.mod_revision(), 0);
        let record = pair.encoded();
        Self(Stamp::new(revision, crc32c::crc32c(record)).with_size(record.len()))
    }
}
