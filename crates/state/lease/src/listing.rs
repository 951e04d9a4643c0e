//! A copy of all lease IDs, sorted outside the lessor's lock.

use std::time::Duration;

/// The result of [`Lessor::leases`](crate::Lessor::leases), collected under the lock and sorted by
/// the caller.
#[derive(Debug)]
pub struct Listing {
    pub(crate) entries: Vec<(Duration, i64)>,
}

impl Listing {
    /// Returns the IDs in order of expiry on the primary. Other members have no expiry times and
    /// return them in numeric order.
    pub fn sorted(mut self) -> Vec<i64> {
        self.entries.sort_unstable();
        self.entries.into_iter().map(|(_, id)| id).collect()
    }
}
