//! The table of the policy's decisions, for a quota of 100 MiB.

use std::sync::Arc;

use backend::{Additions, Demand, FileUsage, FreeRuns, Room, Tail};

use super::*;

const MIB: u64 = 1 << 20;
const PAGES_PER_MIB: u64 = 256;

/// Returns records of just below a MiB each.
fn records(count: usize) -> Additions {
    std::iter::repeat_n(Additions::record(1_040_000), count).sum()
}

/// Returns a compacted store from its sizes in MiB. Its free pages form one run.
fn file(size: u64, in_use: u64) -> Usage {
    let pages = (size - in_use) * PAGES_PER_MIB;
    let room = Room {
        page_size: 4096,
        free: vec![FreeRuns { pages, count: 1 }],
        tail: Tail::default(),
    };
    Usage {
        quota: 100 * MIB,
        file: FileUsage {
            size: size * MIB,
            in_use: in_use * MIB,
            pinned: 0,
            is_outgrown: false,
            uncommitted: Additions::default(),
            room: Arc::new(room),
        },
        compaction: None,
        was_compacted: true,
        has_views: false,
        has_alarm: false,
    }
}

impl Usage {
    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    fn ahead(self, mib: usize) -> Self {
        self.with(|it| it.file.uncommitted = records(mib))
    }

    fn in_runs_of(mut self, pages: u64) -> Self {
        let runs = &mut Arc::make_mut(&mut self.file.room).free[0];
        runs.count = runs.pages / pages;
        runs.pages = pages;
        self
    }

    fn compacting_since(self, size: u64, in_use: u64) -> Self {
        self.with(|it| it.compaction = Some(Baseline::of(&file(size, in_use).file)))
    }

    fn suspended(self) -> Self {
        self.with(|it| it.compaction.as_mut().unwrap().was_suspended = true)
    }

    fn pinning(mut self, mib: u64) -> Self {
        self.has_views = true;
        self.with(|it| it.file.pinned = mib * MIB)
    }
}

/// Each row decides a write of one MiB, and a batch that rewrites four leaves of one MiB.
#[test]
fn decisions_follow_the_table() {
    use Admission::{Appends, AwaitsBacklog, Full, ReusesFreePages};
    use BatchDecision::{Commit, ReleaseViews, Split};
    const GO: Pace = Pace::Proceed;
    const COMMIT: Pace = Pace::Wait(Remedy::Commit);
    const COMPACTION: Pace = Pace::Wait(Remedy::Compaction);
    const VIEWS: Pace = Pace::Wait(Remedy::ReleaseViews);

    #[rustfmt::skip]
    let table = [
        // Without a backlog, writes wait only for commits.
        (file(20, 20).ahead(70), Appends, GO, Commit),
        (file(20, 20).ahead(80), Appends, COMMIT, Commit),
        (file(96, 1).ahead(80), Appends, GO, Commit),
        (file(96, 1).ahead(70).in_runs_of(512), Appends, GO, Commit),
        (file(98, 1).ahead(2).in_runs_of(100), Appends, COMMIT, Split),
        // A file that is too large takes writes until they grow it.
        (file(150, 50).ahead(30), ReusesFreePages, GO, Commit),
        (file(150, 50).ahead(1).in_runs_of(100), ReusesFreePages, GO, Split),
        (file(150, 50).ahead(2).in_runs_of(100), ReusesFreePages, COMMIT, Split),
        (file(150, 50).with(|it| it.file.is_outgrown = true), Full, GO, Commit),
        (file(150, 50).with(|it| it.was_compacted = false), Full, GO, Commit),
        (file(150, 100), Full, GO, Split),
        (file(99, 98), Full, GO, Split),
        // During a compaction, writes get half of the room, and what it frees.
        (file(68, 68).compacting_since(40, 40), Appends, GO, Commit),
        (file(68, 68).compacting_since(40, 40).ahead(2), Appends, COMPACTION, Commit),
        (file(70, 70).compacting_since(40, 40), Appends, COMPACTION, Commit),
        (file(70, 60).compacting_since(40, 40), Appends, GO, Commit),
        (file(70, 60).compacting_since(40, 40).in_runs_of(100), Appends, COMPACTION, Commit),
        (file(95, 70).compacting_since(95, 40), Appends, COMPACTION, Commit),
        (file(98, 90).compacting_since(98, 80), Appends, COMPACTION, Commit),
        (file(96, 96).compacting_since(96, 96), Appends, GO, Split),
        (file(88, 88).compacting_since(40, 40).suspended(), Appends, GO, Split),
        (file(90, 90).compacting_since(40, 40).suspended(), Appends, COMPACTION, Split),
        (file(101, 101).compacting_since(101, 101), AwaitsBacklog, COMPACTION, Split),
        (file(101, 50).compacting_since(101, 101), AwaitsBacklog, GO, Commit),
        // Views are released if they pin much, and only when that space is needed.
        (file(60, 60).compacting_since(40, 40).pinning(20), Appends, GO, Commit),
        (file(70, 70).compacting_since(40, 40).pinning(30), Appends, VIEWS, ReleaseViews),
        (file(99, 99).pinning(30), AwaitsBacklog, VIEWS, Split),
        (file(99, 99).pinning(1), Full, GO, Split),
        (file(70, 70).compacting_since(40, 40).pinning(30).with(|it| it.has_alarm = true), Appends, GO, Commit),
    ];
    let batch = Demand {
        nodes: 4,
        pages: 4 * PAGES_PER_MIB,
        longest: PAGES_PER_MIB,
    };
    let one_leaf = Demand {
        nodes: 1,
        pages: PAGES_PER_MIB,
        ..batch
    };
    let nothing = Additions::default();
    for (row, (mut usage, admission, pace, decision)) in table.into_iter().enumerate() {
        assert_eq!(usage.admit(MIB), admission, "row {row}");
        assert_eq!(usage.pace(nothing, records(1)), pace, "row {row}");
        assert_eq!(usage.size_batch(batch, one_leaf), decision, "row {row}");
        assert_ne!(usage.size_batch(batch, batch), Split, "row {row}");
        // Deletions always pass.
        assert_eq!(usage.admit(0), Appends, "row {row}");
        assert_eq!(usage.pace(nothing, nothing), GO, "row {row}");
        // Unapplied entries count like uncommitted ones.
        let unapplied = std::mem::take(&mut usage.file.uncommitted);
        assert_eq!(usage.pace(unapplied, records(1)), pace, "row {row}");
    }
}
