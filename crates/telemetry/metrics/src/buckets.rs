//! Histogram bucket bounds. Except in `CALL`, each bound is twice the previous one.

/// Syncs, commits and requests: 1 ms to 8 s.
pub const DISK: &[f64] = &doubling::<14>(0.001);
/// Snapshot transfers between members: 0.1 s to 51 s.
pub const SNAPSHOT_SAVE: &[f64] = &doubling::<10>(0.1);
/// Applying and reading: 0.1 ms to 52 s.
pub const COMMIT: &[f64] = &doubling::<20>(0.0001);
/// Round trips: 0.1 ms to 3.3 s.
pub const ROUND_TRIP: &[f64] = &doubling::<16>(0.0001);
/// Hashes: 10 ms to 164 s.
pub const HASH: &[f64] = &doubling::<15>(0.01);
/// Sending a database: 10 ms to 11 min.
pub const SNAPSHOT: &[f64] = &doubling::<17>(0.01);
/// Defragmentation: 0.1 s to 7 min.
pub const DEFRAG: &[f64] = &doubling::<13>(0.1);
/// TTLs: 1 s to 97 days.
pub const TTL: &[f64] = &doubling::<24>(1.0);
/// Steps of a compaction of the database: 1 ms to 4 s, in milliseconds.
pub const COMPACTION_PAUSE: &[f64] = &doubling::<13>(1.0);
/// Whole compactions: 100 ms to 14 min, in milliseconds.
pub const COMPACTION: &[f64] = &doubling::<14>(100.0);
/// Compactions of the index: 0.5 ms to 4 s, in milliseconds.
pub const INDEX_PAUSE: &[f64] = &doubling::<14>(0.5);
/// Whole calls: 5 ms to 10 s, the default bounds of gRPC libraries.
pub const CALL: &[f64] = &[
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];

const fn doubling<const N: usize>(first: f64) -> [f64; N] {
    let mut bounds = [first; N];
    let mut at = 1;
    while at < N {
        bounds[at] = bounds[at - 1] * 2.0;
        at += 1;
    }
    bounds
}
