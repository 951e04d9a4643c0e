//! Options and results of range reads.

use api::RawKv;

/// The sort order of a range read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// Unspecified: by key, or ascending by the target if that is not the key.
    #[default]
    None,
    /// Ascending.
    Ascend,
    /// Descending.
    Descend,
}

/// The field by which a range read sorts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// The version.
    Version,
    /// The create revision.
    Create,
    /// The mod revision.
    Mod,
    /// The value.
    Value,
}

/// The options of a range read. The default reads everything at the current revision.
#[derive(Clone, Copy, Debug, Default)]
pub struct RangeOptions {
    /// Maximum number of pairs. 0 or less means no limit.
    pub limit: i64,
    /// The revision to read at. 0 or less means the current revision.
    pub revision: i64,
    /// Order of the result.
    pub sort_order: SortOrder,
    /// The field to sort by.
    pub sort_target: SortTarget,
    /// Omit values. As in etcd 3.7, leases are omitted too unless the result is sorted by value.
    pub keys_only: bool,
    /// With `keys_only`, keep the leases in any order, as etcd does before 3.7. That reads the
    /// records.
    pub keeps_leases: bool,
    /// Return only the count.
    pub count_only: bool,
    /// Minimum mod revision; 0 means no bound.
    pub min_mod_revision: i64,
    /// Maximum mod revision; 0 means no bound.
    pub max_mod_revision: i64,
    /// Minimum create revision; 0 means no bound.
    pub min_create_revision: i64,
    /// Maximum create revision; 0 means no bound.
    pub max_create_revision: i64,
}

impl RangeOptions {
    /// Returns the limit if the read selects the last keys of its range.
    pub(crate) fn last_keys(&self) -> Option<usize> {
        let is_reversed =
            self.sort_target == SortTarget::Key && self.sort_order == SortOrder::Descend;
        let limit = usize::try_from(self.limit).ok();
        limit.filter(|limit| *limit > 0 && is_reversed && !self.has_filters())
    }

    /// Returns whether the read continues a list, whose first page has fixed the revision.
    pub(crate) fn is_later_page(&self) -> bool {
        self.limit > 0 && self.revision > 0
    }

    pub(crate) fn has_filters(&self) -> bool {
        let filters = [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ];
        filters.iter().any(|revision| *revision != 0)
    }

    /// Returns whether the limit applies in key order, so that the scan can stop early. This is
    /// also true for a sort target other than the key without a sort order: etcd truncates first
    /// and sorts the remainder.
    pub(crate) fn limits_in_key_order(&self) -> bool {
        let by_key = match self.sort_order {
            SortOrder::None => true,
            SortOrder::Ascend => self.sort_target == SortTarget::Key,
            SortOrder::Descend => false,
        };
        by_key && !self.has_filters()
    }

    /// Returns whether the result is in ascending key order.
    fn is_ascending(&self) -> bool {
        self.sort_target == SortTarget::Key && self.sort_order != SortOrder::Descend
    }

    /// Returns the maximum number of pairs in the result.
    pub(crate) fn max_pairs(&self) -> usize {
        let limit = usize::try_from(self.limit).ok();
        limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX)
    }

    /// Returns how many pairs that pass the filters to collect. One more than the limit is needed
    /// to determine `more`.
    pub(crate) fn read_limit(&self) -> usize {
        if self.is_ascending() || self.limits_in_key_order() {
            self.max_pairs().saturating_add(1)
        } else {
            usize::MAX
        }
    }

    /// Returns whether the index alone can serve the read, without loading any records.
    pub(crate) fn needs_no_records(&self) -> bool {
        self.keys_only && !self.keeps_leases && self.sort_target != SortTarget::Value
    }

    /// Returns whether the pairs and their lengths are known in the order of the scan. Otherwise all
    /// rows are collected first. The index lacks the leases, and so the length of a pair with only that.
    pub(crate) fn is_streamed(&self) -> bool {
        self.is_ascending() && (!self.keys_only || self.needs_no_records())
    }
}

/// The result of a range read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeResult {
    /// The store revision at the time of the read, regardless of the requested revision.
    pub revision: i64,
    /// The pairs that were read at once.
    pub kvs: Vec<RawKv>,
    /// The pairs after those, if they were deferred.
    pub rest: Option<crate::DeferredRange>,
    /// The number of keys in the range at the requested revision, before the limit and the filters.
    pub count: i64,
    /// Whether the limit truncated the result.
    pub more: bool,
}
