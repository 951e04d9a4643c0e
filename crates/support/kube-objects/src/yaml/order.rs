//! The order in which kubectl prints keys: letters after other characters, and numbers by value.

use std::cmp::Ordering;

use crate::node::Entry;

/// Maximum number of digits that are compared as a number.
const MAX_DIGITS: usize = 64;

/// Sorts by merging. kubectl's order has cycles (`a1b`, `a2`, `a10`, `a1b`), on which the standard
/// library's sort may panic.
pub(super) fn sorted(entries: &[Entry]) -> Vec<&Entry> {
    if entries.len() < 2 {
        return entries.iter().collect();
    }
    let (left, right) = entries.split_at(entries.len() / 2);
    let mut right = sorted(right).into_iter().peekable();
    let mut merged = Vec::with_capacity(entries.len());
    for entry in sorted(left) {
        while let Some(earlier) = right.next_if(|other| compare(&other.0, &entry.0).is_lt()) {
            merged.push(earlier);
        }
        merged.push(entry);
    }
    merged.extend(right);
    merged
}

fn compare(a: &str, b: &str) -> Ordering {
    let mut pairs = a.char_indices().zip(b.chars());
    let Some(((at, x), y)) = pairs.find(|((_, x), y)| x != y) else {
        return a.len().cmp(&b.len());
    };
    if x.is_alphabetic() || y.is_alphabetic() {
        return (x.is_alphabetic(), x).cmp(&(y.is_alphabetic(), y));
    }
    // Zeros are significant if the common prefix ends in the middle of a number.
    let common_digits = a[..at].bytes().rev().take_while(u8::is_ascii_digit);
    let start = i64::from(common_digits.max() > Some(b'0'));
    let number = |rest: &str| {
        // Longer numbers overflow anyway, and one huge key must not make every comparison slow.
        let digits = rest.bytes().take_while(u8::is_ascii_digit).take(MAX_DIGITS);
        digits.fold((start, 0_usize), |(value, length), digit| {
            (
                value.wrapping_mul(10).wrapping_add(i64::from(digit - b'0')),
                length + 1,
            )
        })
    };
    (number(&a[at..]), x).cmp(&(number(&b[at..]), y))
}
