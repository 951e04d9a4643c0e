//! The decisions of the quota, as pure functions of a [`Usage`].

use backend::{Additions, Demand, FileUsage};

/// The smallest step, in bytes.
const MIN_STEP_BYTES: u64 = 1 << 20;
/// The quota divided by this number is the step, if that is larger.
const STEP_DIVISOR: u64 = 128;
/// Free space that the file always has, because a commit writes new pages before it releases the
/// old ones. Only free space beyond this counts as available.
const RESERVED_FREE_BYTES: u64 = 256 << 10;

/// The space of a database that has a quota, at one moment.
#[derive(Clone, Debug)]
pub struct Usage {
    /// The quota in bytes.
    pub quota: u64,
    /// The file.
    pub file: FileUsage,
    /// Set while a compaction is queued or running.
    pub compaction: Option<Baseline>,
    /// Whether the store has ever been compacted.
    pub was_compacted: bool,
    /// Whether a response or a backup has a view that can be taken from it.
    pub has_views: bool,
    /// Whether the NOSPACE alarm is active.
    pub has_alarm: bool,
}

/// The file when the first of the pending compactions began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Baseline {
    size: u64,
    in_use: u64,
    /// Whether a defragmentation has held the compactions up since.
    pub(crate) was_suspended: bool,
}

impl Baseline {
    /// Returns the baseline of a compaction that begins now.
    pub fn of(file: &FileUsage) -> Self {
        Self {
            size: file.size,
            in_use: file.in_use + file.uncommitted.bytes(),
            was_suspended: false,
        }
    }
}

/// Whether the quota admits a write, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The file stays below the quota even if the write is appended. This is etcd's rule.
    Appends,
    /// Space is about to be freed. [`Usage::pace`] delays the write for as long as necessary.
    AwaitsBacklog,
    /// A compaction has freed enough pages. Only the commit shows whether their runs are long enough.
    ReusesFreePages,
    /// The write fails, and the member raises the alarm.
    Full,
}

/// Whether a write may go ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// It may.
    Proceed,
    /// It must be decided again after this.
    Wait(Remedy),
}

/// What makes room for a write, or shows that there is room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// A commit, which replaces the bound on the earlier writes with their real size.
    Commit,
    /// The progress of the pending compactions.
    Compaction,
    /// The release of the pinned views.
    ReleaseViews,
}

/// What to do with a compaction's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchDecision {
    /// Commit it.
    Commit,
    /// Release the pinned views, and then commit it.
    ReleaseViews,
    /// Commit only a part of it.
    Split,
}

/// Returns whether etcd admits a write of this `cost` to a file of `size` bytes. A request without a
/// cost always passes, so that deletions can free a full store.
pub fn can_append(quota: u64, size: u64, cost: u64) -> bool {
    cost == 0 || size.saturating_add(cost) < quota
}

impl Usage {
    /// Decides whether a write of this `cost`, as etcd counts it, fails with NOSPACE.
    pub fn admit(&self, cost: u64) -> Admission {
        let file = &self.file;
        if can_append(self.quota, file.size, cost) {
            return Admission::Appends;
        }
        // This is also what exempts a follower that lags behind the leader's compactions.
        if self.has_backlog() {
            return Admission::AwaitsBacklog;
        }
        let may_reuse = self.was_compacted && !file.is_outgrown;
        let free = file.size.saturating_sub(file.in_use + RESERVED_FREE_BYTES);
        if may_reuse && cost <= free && can_append(self.quota, file.in_use, cost) {
            return Admission::ReusesFreePages;
        }
        Admission::Full
    }

    /// Decides whether `write` may follow the uncommitted changes and the `unapplied` entries.
    pub fn pace(&self, unapplied: Additions, write: Additions) -> Pace {
        // During the alarm, apply rejects the write.
        if write.is_empty() || self.has_alarm {
            return Pace::Proceed;
        }
        let ahead = self.file.uncommitted + unapplied;
        if self.is_certain_to_fit(ahead + write) {
            return Pace::Proceed;
        }
        if !self.has_backlog() {
            let is_within_step = ahead.bytes() <= self.step();
            return if is_within_step {
                Pace::Proceed
            } else {
                Pace::Wait(Remedy::Commit)
            };
        }
        let is_compacting = self.compaction.is_some();
        Pace::Wait(
            if self.has_costly_views() && !self.is_certain_to_fit(write) {
                Remedy::ReleaseViews
            } else if is_compacting {
                // Its next commit takes the earlier writes along. One of their own would only delay it.
                Remedy::Compaction
            } else {
                Remedy::Commit
            },
        )
    }

    /// Decides on a batch that allocates `demand` before it frees anything. It may take a step, or
    /// else half of the room that writes must leave.
    ///
    /// Its `first` deletion alone can need more, because it rewrites large neighbours. The batch is
    /// then not split for their sake, or each of its deletions would rewrite them again.
    pub fn size_batch(&self, demand: Demand, first: Demand) -> BatchDecision {
        let file = &self.file;
        let share_above = |taken| self.step().max(self.quota.saturating_sub(taken) / 2);
        let max_growth = share_above(file.size.midpoint(self.quota));
        let for_writes = self.ceiling(file.in_use.min(self.baseline().in_use));
        let max_allocated = share_above(file.in_use.max(for_writes));
        let growth = file.room.growth(demand);
        let allocated = demand.pages * file.room.page_size;
        let is_too_large = growth > max_growth || allocated > max_allocated;
        let unavoidable = first.pages * file.room.page_size;
        if is_too_large && allocated > unavoidable + RESERVED_FREE_BYTES {
            return BatchDecision::Split;
        }
        let headroom = self.ceiling(self.baseline().size).saturating_sub(file.size);
        if growth > headroom && self.has_costly_views() {
            return BatchDecision::ReleaseViews;
        }
        BatchDecision::Commit
    }

    fn step(&self) -> u64 {
        MIN_STEP_BYTES.max(self.quota / STEP_DIVISOR)
    }

    fn has_backlog(&self) -> bool {
        self.compaction.is_some() || self.has_costly_views()
    }

    /// During the alarm, a view costs no client a write, and the operator is compacting to make room.
    fn has_costly_views(&self) -> bool {
        self.has_views && self.file.pinned > self.step() && !self.has_alarm
    }

    fn baseline(&self) -> Baseline {
        self.compaction.unwrap_or_else(|| Baseline::of(&self.file))
    }

    /// Returns how far a size may rise from `base` during a backlog, which is halfway to the quota. A
    /// suspended compaction cannot be hurried, so writes would stop for long. They then get at least
    /// nine tenths of the quota.
    fn ceiling(&self, base: u64) -> u64 {
        let halfway = base.midpoint(self.quota).min(self.quota);
        if self.baseline().was_suspended {
            halfway.max(self.quota - self.quota / 10)
        } else {
            halfway
        }
    }

    fn is_certain_to_fit(&self, additions: Additions) -> bool {
        let file = &self.file;
        let demand = file.room.demand(additions);
        let allocated = demand.pages * file.room.page_size;
        let mut max_size = self.quota;
        if self.has_backlog() {
            let baseline = self.baseline();
            if file.in_use + allocated > self.ceiling(baseline.in_use) {
                return false;
            }
            max_size = self.ceiling(baseline.size);
        }
        let headroom = max_size.saturating_sub(file.size + 1);
        // The first test only saves the walk over the free runs.
        allocated <= headroom || file.room.growth(demand) <= headroom
    }
}
