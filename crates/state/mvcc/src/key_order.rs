//! Sorting of many keys that share long prefixes.
//!
//! A comparison sort would follow two pointers and skip the shared prefix in every comparison. This
//! one copies the first distinguishing bytes of each key into an integer, sorts the integers, and
//! repeats that for keys that are still equal.

/// Number of key bytes in one digit. An eighth byte holds the number of remaining bytes, up to 8.
const DIGIT_BYTES: usize = 7;
/// Groups of up to this many keys are sorted by comparing the keys.
const MAX_SMALL_GROUP: usize = 8;

/// Returns the start of `rest` as an integer with the same order. Two digits are equal only if the
/// keys are, or if both keys continue.
fn digit(rest: &[u8]) -> u64 {
    let bytes = rest.iter().zip((1..=DIGIT_BYTES).rev());
    let length = rest.len().min(DIGIT_BYTES + 1) as u64;
    bytes.fold(length, |digit, (byte, place)| {
        digit | u64::from(*byte) << (8 * place)
    })
}

/// Returns the length of the longest prefix that all keys share.
fn shared_prefix<'k>(mut keys: impl Iterator<Item = &'k [u8]>) -> usize {
    let first = keys.next().unwrap_or_default();
    let shorten = |prefix: &'k [u8], key: &[u8]| {
        if key.starts_with(prefix) {
            return prefix;
        }
        &prefix[..prefix.iter().zip(key).take_while(|(a, b)| a == b).count()]
    };
    keys.fold(first, shorten).len()
}

/// Returns the numbers below `count` in the order of their keys. The sort is stable.
pub(crate) fn sorted<'k>(count: u32, key: impl Fn(u32) -> &'k [u8]) -> Vec<u32> {
    let mut order: Vec<(u64, u32)> = (0..count).map(|number| (0, number)).collect();
    // Ranges of `order` whose keys share a prefix of the given length. A stack, because the depth
    // of a recursion would depend on the keys.
    let mut groups = vec![(0..order.len(), 0)];
    while let Some((range, depth)) = groups.pop() {
        let mut start = range.start;
        let group = &mut order[range];
        if group.len() <= MAX_SMALL_GROUP {
            group.sort_by_key(|(_, number)| &key(*number)[depth..]);
            continue;
        }
        let depth = depth + shared_prefix(group.iter().map(|(_, number)| &key(*number)[depth..]));
        for (next_digit, number) in group.iter_mut() {
            *next_digit = digit(&key(*number)[depth..]);
        }
        // The stable sort merges ascending runs, and keys are often created in ascending order.
        group.sort_by_key(|(digit, _)| *digit);
        for tied in group.chunk_by(|a, b| a.0 == b.0) {
            let has_more_bytes = usize::from(tied[0].0 as u8) > DIGIT_BYTES;
            if tied.len() > 1 && has_more_bytes {
                groups.push((start..start + tied.len(), depth + DIGIT_BYTES));
            }
            start += tied.len();
        }
    }
    order.iter().map(|(_, number)| *number).collect()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        let parts: [&[u8]; 5] = [b"\0", b"\xff", b"\x08", b"/pods/\0", b"/registry/"];
        let part = proptest::sample::select(parts.to_vec());
        vec(part, 0..7).prop_map(|parts| parts.concat())
    }

    proptest! {
        #[test]
        fn order_is_that_of_a_stable_sort(keys in vec(key(), 0..600)) {
            let order = sorted(keys.len() as u32, |number| &keys[number as usize]);
            let mut expected: Vec<_> = (0..keys.len() as u32).collect();
            expected.sort_by_key(|number| &keys[*number as usize]);
            prop_assert_eq!(order, expected);
        }
    }
}
