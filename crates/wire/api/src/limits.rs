//! The use of a prefix limit as one number.

use crate::stelepb::LimitUsage;

impl LimitUsage {
    /// Returns the share of the limit on keys or on bytes that is used, whichever is higher.
    pub fn share(&self) -> f64 {
        let share = |used: u64, limit: u64| match limit {
            0 => 0.0,
            _ => used as f64 / limit as f64,
        };
        share(self.keys, self.max_keys).max(share(self.bytes, self.max_bytes))
    }
}
