//! Parts of `bench figures`: the arguments and the table of each.
//!
//! The prose of `performance.md` states these sizes and durations, so change both together.

use self::Cell::{BaseHighest, Ours, OursIfAny, OursLowest, Pair, Ranges, Ratio, SustainedRatio};
use crate::{capacity, workload};

/// What a table cell shows.
#[derive(Clone, Copy)]
pub enum Cell {
    /// Stele's median, with this many decimals.
    Ours(usize),
    /// The same, in a column that does not apply to every row.
    OursIfAny(usize),
    /// Stele's and etcd's medians, with this many decimals.
    Pair(usize),
    /// The same, each with its range unless all runs agree.
    Ranges(usize),
    /// The median and the range of the ratios.
    Ratio,
    /// The same, but only if both servers sustained the load of the kubernetes section. A server
    /// that falls behind batches more and serves less, so its cost is that of another load.
    SustainedRatio,
    /// Stele's smallest value.
    OursLowest,
    /// etcd's largest value.
    BaseHighest,
}

/// One invocation of `bench`, and the table that shows its results.
pub struct Part {
    /// The name in `--parts`, and of the region.
    pub name: &'static str,
    /// The arguments. Unless they have a filter, the workloads of `rows` run.
    pub args: &'static [&'static str],
    /// The heading of the first column.
    pub heading: &'static str,
    /// The label of each row, and its workload in the section's report.
    pub rows: &'static [(&'static str, &'static str)],
    /// The heading of each column, its name in the section's report, and what it shows.
    pub columns: &'static [(&'static str, &'static str, Cell)],
}

/// The arguments that override those of every part in a smoke test.
const SMOKE_ARGS: &str = "--rounds=1 --seconds=1 --history=5 --max-nodes=50 --tail-keys=1000 \
    --rate=100 --restart-keys=1000 --large-values=200";

impl Part {
    /// Returns the arguments of `bench`. The last occurrence of a flag counts.
    pub fn arguments(&self, is_smoke: bool) -> Vec<String> {
        let workloads: Vec<&str> = self.rows.iter().map(|(_, workload)| *workload).collect();
        let mut words = vec![format!("--filter={}$", workloads.join("$|"))];
        words.extend(self.args.iter().copied().map(str::to_owned));
        if is_smoke {
            words.extend(SMOKE_ARGS.split_whitespace().map(str::to_owned));
        }
        words
    }
}

/// The kubernetes section's column of CPU time.
pub const CPU_PER_WRITE: &str = "CPU µs/write";
/// The kubernetes section's column of the rate that was served.
pub const WRITE_RATE: &str = "writes/s";

pub const ONE_SMALL: (&str, &str) = ("1 member, 1,500 nodes", "1,500 nodes, one member");
const ONE_LARGE: (&str, &str) = ("1 member, 5,000 nodes", "5,000 nodes, one member");
const THREE_SMALL: (&str, &str) = ("3 members, 1,500 nodes", "1,500 nodes, three members");
/// The headline: the usual cluster, at a load that etcd sustains on two cores.
pub const THREE_TLS: (&str, &str) = (
    "3 members with mutual TLS, 1,500 nodes",
    "1,500 nodes, three members, mutual TLS",
);
const THREE_TLS_LARGE: (&str, &str) = (
    "3 members with mutual TLS, 5,000 nodes",
    "5,000 nodes, three members, mutual TLS",
);

/// All parts.
pub const PARTS: [Part; 16] = [
    CAPACITY, KUBERNETES, HEAP, COUNTS, THREADS, THROUGHPUT, JOURNAL, TAILS, NOISY, PRESSURE,
    HISTORY, LARGE, DEGRADED, FAILOVER, RESTART, IDLE,
];

/// The tables that show further results of the part with the same arguments.
pub const SECOND_TABLES: [Part; 4] = [COUNTS_TOTAL, JOURNAL_FLOOR, HISTORY_START, LARGE_BACKUPS];

/// The largest clusters. The chart shows the sizes that the search tried.
pub const CAPACITY: Part = Part {
    name: "capacity",
    args: &["--only=capacity", "--rounds=3"],
    heading: "Members",
    rows: &[("3, with mutual TLS", capacity::THREE_MEMBERS)],
    columns: &[
        ("Nodes, every run of Stele", capacity::NODES, OursLowest),
        ("Nodes, etcd's best run", capacity::NODES, BaseHighest),
        ("All runs, Stele / etcd", capacity::NODES, Ranges(0)),
    ],
};

/// The rows of [`KUBERNETES`] that use etcd's Go client.
pub const GO_CLIENT_ROWS: [(&str, &str); 3] = [THREE_TLS, THREE_TLS_LARGE, ONE_SMALL];

/// The cost of a write at sizes that etcd's Go client can drive.
pub const KUBERNETES: Part = Part {
    name: "kubernetes",
    args: &[
        "--only=kubernetes",
        "--rounds=3",
        "--seconds=15",
        "--history=0",
    ],
    heading: "Cluster",
    rows: &[
        GO_CLIENT_ROWS[0],
        GO_CLIENT_ROWS[1],
        GO_CLIENT_ROWS[2],
        (
            "1 member, 1,500 nodes, light generator",
            "1,500 nodes, one member, light generator",
        ),
    ],
    columns: &[
        ("Writes/s", WRITE_RATE, Pair(0)),
        ("CPU (µs/write)", CPU_PER_WRITE, Pair(0)),
        ("CPU ratio", CPU_PER_WRITE, SustainedRatio),
        ("p50 (ms)", "p50 ms", Pair(1)),
        ("p99 (ms)", "p99 ms", Pair(1)),
        ("Written (MB/s)", "device MB/s", Pair(0)),
    ],
};

/// Separate from [`KUBERNETES`], because the history that a steady heap needs is too slow to repeat.
/// Only the members of a cluster keep a tail of the log, so one member does not stand for three.
const HEAP: Part = Part {
    name: "heap",
    args: &[
        "--only=kubernetes",
        "--rounds=1",
        "--seconds=10",
        "--history=300",
    ],
    heading: "Cluster",
    rows: &[ONE_SMALL, ONE_LARGE, THREE_SMALL],
    columns: &[
        ("Writes/s", WRITE_RATE, Pair(0)),
        ("Steady heap (MiB)", "steady heap MiB", Pair(0)),
        ("Peak heap (MiB)", "peak heap MiB", Pair(0)),
    ],
};

/// Stele's threads. [`COUNTS_TOTAL`] compares their sum with etcd's.
const COUNTS: Part = Part {
    name: "counts",
    args: &["--only=counts", "--rounds=3", "--seconds=15"],
    heading: "Threads",
    rows: &[
        ("Leader's `peer`", "leader, peer"),
        ("Leader's `log`", "leader, log"),
        ("Leader's `consensus`", "leader, consensus"),
        ("Leader's `frontend-N`", "leader, frontend"),
        ("Leader's others", "leader, other"),
        ("Both followers' `peer`", "followers, peer"),
        ("Both followers' `log`", "followers, log"),
        ("Both followers' `consensus`", "followers, consensus"),
        ("Both followers' `frontend-N`", "followers, frontend"),
        ("Both followers' others", "followers, other"),
    ],
    columns: &[
        ("CPU (µs)", CPU_PER_WRITE, Ours(0)),
        ("In the kernel (µs)", "kernel µs/write", Ours(0)),
        ("Messages", "messages/write", Ours(1)),
        ("System calls", "system calls/write", Ours(1)),
        ("Wake-ups", "wake-ups/write", Ours(1)),
    ],
};

const COUNTS_TOTAL: Part = Part {
    name: "counts-total",
    rows: &[("All", "all")],
    columns: &[
        ("CPU (µs)", CPU_PER_WRITE, Pair(0)),
        ("CPU ratio", CPU_PER_WRITE, Ratio),
        ("In the kernel (µs)", "kernel µs/write", Pair(0)),
        ("Messages", "messages/write", Pair(1)),
        ("System calls", "system calls/write", Pair(1)),
        ("Wake-ups", "wake-ups/write", Pair(1)),
    ],
    ..COUNTS
};

const THREADS: Part = Part {
    name: "threads",
    args: &["--only=threads", "--rounds=3", "--seconds=10"],
    heading: "Threads",
    rows: &[
        ("`consensus`", "consensus"),
        ("`log`", "log"),
        ("`apply`", "apply"),
        ("`backend`", "backend"),
        ("`compaction`", "compaction"),
        ("`watch-dispatch`", "watch-dispatch"),
        ("`peer`, together", "peer"),
        ("`frontend-N`, together", "frontend"),
        ("The whole member", "all"),
    ],
    columns: &[
        ("CPU (µs/write)", CPU_PER_WRITE, Ours(1)),
        ("At writes/s", WRITE_RATE, Ours(0)),
    ],
};

/// The puts of one client. [`JOURNAL_FLOOR`] shows the rest of its results.
const JOURNAL: Part = Part {
    name: "journal",
    args: &["--only=journal", "--rounds=3"],
    heading: "File system and members",
    rows: &[
        ("ext4, 1 member", "ext4, one member"),
        ("XFS, 1 member", "XFS, one member"),
        ("ext4, 3 members", "ext4, three members"),
        ("XFS, 3 members", "XFS, three members"),
    ],
    columns: &[
        ("p50 (ms)", "p50 ms", Pair(2)),
        ("p50 ratio", "p50 ms", Ratio),
        ("p99 (ms)", "p99 ms", Pair(2)),
        ("Flushes per put", "flushes/put", Pair(2)),
        ("Written (KiB/put)", "KiB/put", Pair(1)),
    ],
};

const JOURNAL_FLOOR: Part = Part {
    name: "journal-floor",
    heading: "One durable append",
    rows: &[("ext4", "ext4, floor"), ("XFS", "XFS, floor")],
    columns: &[
        ("p50 (ms)", "p50 ms", Ours(2)),
        ("p99 (ms)", "p99 ms", Ours(2)),
        ("Flushes", "flushes/put", Ours(2)),
        ("Written (KiB)", "KiB/put", Ours(1)),
    ],
    ..JOURNAL
};

/// The closed loops of etcd's `benchmark` tool.
pub const THROUGHPUT: Part = Part {
    name: "throughput",
    args: &["--only=throughput", "--rounds=3", "--seconds=2"],
    heading: "Workload",
    rows: &[
        ("Put, 1 client", workload::SEQUENTIAL_PUT.name),
        ("Put", workload::PUT.name),
        ("Transaction with one put", workload::TXN.name),
        ("Read", workload::LINEARIZABLE.name),
        ("List, 20 clients", workload::LIST.name),
    ],
    columns: &[
        ("Requests/s", "op/s", Pair(0)),
        ("Ratio", "op/s", Ratio),
        ("p99 (ms)", "p99 ms", Pair(1)),
        ("CPU ratio", "CPU µs/op", Ratio),
    ],
};

/// Repeated, because a single stall decides the p99 of a short run.
const TAILS: Part = Part {
    name: "tails",
    args: &[
        "--only=tails",
        "--rounds=3",
        "--seconds=3",
        "--tail-keys=100000",
    ],
    heading: "Concurrent work",
    rows: &[
        ("None", "nothing"),
        ("`snapshot save`", "snapshot save"),
        ("4 clients list all keys", "4 clients list 100,000 keys"),
        ("Compaction", "compaction"),
        ("Defragmentation", "defrag"),
    ],
    columns: &[
        ("p50 (ms)", "p50 ms", Pair(2)),
        ("p99 (ms)", "p99 ms", Pair(1)),
        ("Failed puts", "failed", Pair(0)),
    ],
};

const NOISY: Part = Part {
    name: "noisy",
    args: &["--only=fairness", "--rounds=3", "--seconds=2"],
    heading: "Flood",
    rows: &[
        ("Lists of 20,000 keys", "lists of 20,000 keys"),
        ("Puts of 1 MiB", "puts of 1 MiB"),
        (
            "Lists, same connection",
            "empty prefix, same connection as large lists",
        ),
    ],
    columns: &[
        ("p50 (ms)", "p50 ms", Pair(1)),
        ("p99 (ms)", "p99 ms", Pair(1)),
        ("Failed requests", "failed", Pair(0)),
    ],
};

const PRESSURE: Part = Part {
    name: "pressure",
    args: &["--only=memory", "--ours-only"],
    heading: "Load and budget",
    rows: &[
        ("Stalled lists, 64 MiB", "slow lists, 64 MiB"),
        ("Burst of puts, 64 MiB", "put burst, 64 MiB"),
        ("All loads, 64 MiB", "all together, 64 MiB"),
        ("All loads, 256 MiB", "all together, 256 MiB"),
    ],
    columns: &[
        ("Peak heap (MiB)", "peak MiB", Ours(0)),
        ("Allowance (MiB)", "limit MiB", Ours(0)),
        ("Errors", "modest errors", Ours(0)),
        ("Slowest request (ms)", "modest slowest ms", Ours(0)),
    ],
};

/// The cycles of the history section. [`HISTORY_START`] shows the rest of its results.
const HISTORY: Part = Part {
    name: "history",
    args: &["--only=history"],
    heading: "Cycle",
    rows: &[
        ("1", "cycle 1"),
        ("2", "cycle 2"),
        ("3", "cycle 3"),
        ("4", "cycle 4"),
        ("5", "cycle 5"),
        ("6", "cycle 6"),
        ("7", "cycle 7"),
    ],
    columns: &[
        ("Time (s)", "cycle s", Ours(0)),
        ("Puts/s", "puts/s", Ours(0)),
        ("Compaction (s)", "compaction s", OursIfAny(0)),
        ("Puts/s during it", "puts/s, compacting", OursIfAny(0)),
        ("Puts/s after it", "puts/s, otherwise", OursIfAny(0)),
        ("File (GB)", "file GB", Ours(1)),
        ("Peak heap (MiB)", "peak heap MiB", Ours(0)),
    ],
};

/// A second table from the results of [`HISTORY`].
const HISTORY_START: Part = Part {
    name: "history-start",
    heading: "Step",
    rows: &[
        ("Reading the file once", "reading the file once"),
        ("Cold start", "start"),
    ],
    columns: &[
        ("Time (s)", "seconds", Ours(0)),
        ("Peak heap (MiB)", "peak heap MiB", OursIfAny(0)),
    ],
    ..HISTORY
};

const LARGE: Part = Part {
    name: "large",
    args: &[
        "--only=scale",
        "--filter=large values",
        "--large-values=670000",
        "--maintenance-only",
    ],
    heading: "Step",
    rows: &[
        ("Compaction", "compaction under load"),
        ("`snapshot save`", "snapshot save under load"),
        ("`snapshot restore`", "snapshot restore under load"),
        ("New member catches up", "new member under load"),
        ("Defragmentation", "defragmentation under load"),
    ],
    columns: &[
        ("Time (s)", "seconds", Pair(0)),
        ("Peak heap (MiB)", "peak heap MiB", Pair(0)),
        ("p99 of puts (ms)", "put p99 ms", Pair(1)),
        ("Failed puts", "failed puts", Pair(0)),
    ],
};

/// The steps of [`LARGE`] that etcd lacks.
const LARGE_BACKUPS: Part = Part {
    name: "large-backups",
    rows: &[
        ("Full backup", "backup under load"),
        ("`backup restore`", "backup restore under load"),
    ],
    columns: &[
        ("Time (s)", "seconds", Ours(0)),
        ("Peak heap (MiB)", "peak heap MiB", Ours(0)),
        ("p99 of puts (ms)", "put p99 ms", Ours(1)),
        ("Failed puts", "failed puts", Ours(0)),
    ],
    ..LARGE
};

const DEGRADED: Part = Part {
    name: "degraded",
    args: &["--only=degraded", "--rounds=1"],
    heading: "Slow syncs",
    rows: &[
        ("650 ms on all, steady", "sync 650 ms on all, steady"),
        (
            "1,500 ms on all, leader killed",
            "sync 1500 ms on all, leader killed",
        ),
        (
            "1,500 ms on one follower, leader killed",
            "sync 1500 ms on one follower, leader killed",
        ),
    ],
    columns: &[
        ("Puts served (%)", "puts %", Pair(0)),
        ("Reads (%)", "reads %", Pair(0)),
        ("Leases lost", "leases lost", Pair(0)),
    ],
};

/// Repeated, because most gaps include a random election timeout. More clusters at once would
/// saturate two slow cores, and their runs would be discarded.
const FAILOVER: Part = Part {
    name: "failover",
    args: &["--only=degraded", "--rounds=5", "--unmixed", "--jobs=4"],
    heading: "Fault of the leader",
    rows: &[
        ("Isolated", "failover: leader is isolated"),
        (
            "Cannot send large packets",
            "failover: leader cannot send large packets",
        ),
        ("Hung WAL", "failover: leader has a hung WAL"),
        ("Hung database", "failover: leader has a hung database"),
        ("Crash", "failover: leader crashes"),
    ],
    columns: &[
        ("Gap in writes (s)", "gap s", Ranges(2)),
        ("Late failures", "late failures", Ranges(0)),
        ("Leases lost", "leases lost", Ranges(0)),
    ],
};

const RESTART: Part = Part {
    name: "restart",
    args: &["--only=restart", "--rounds=1"],
    heading: "Stopped with",
    rows: &[
        ("SIGTERM", "start after a clean end"),
        ("SIGKILL", "start after SIGKILL"),
    ],
    columns: &[
        (
            "First read (ms)",
            "until a linearizable read is answered, ms",
            Pair(0),
        ),
        ("CPU (ms)", "CPU ms until then", Pair(0)),
    ],
};

const IDLE: Part = Part {
    name: "idle",
    args: &["--only=idle", "--rounds=1", "--seconds=5"],
    heading: "Cluster",
    rows: &[("3 members", "three members")],
    columns: &[
        ("CPU (ms/s)", "CPU ms/s", Pair(1)),
        ("Wake-ups/s", "wake-ups/s", Pair(0)),
        ("Heap (MiB)", "heap MiB", Pair(0)),
    ],
};
