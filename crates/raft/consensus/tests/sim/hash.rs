//! Hash chain over applied entries.

/// Extends `chain` with `bytes`.
pub fn mix(chain: u64, bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(chain ^ 0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(*byte))
                .wrapping_mul(0x0100_0000_01b3)
                .rotate_left(5)
        })
}
