//! The number of cores for which a member sizes its thread pools.

/// Returns the number of cores that the process may use, but at most `max` (`--max-cores`) unless
/// that is 0.
pub fn cores(max: u64) -> usize {
    let available = std::thread::available_parallelism().map_or(1, usize::from);
    match usize::try_from(max) {
        Ok(0) | Err(_) => available,
        Ok(max) => available.min(max),
    }
}
