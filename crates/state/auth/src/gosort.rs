//! A sort that reproduces the element order of Go's `sort.Sort`.
//!
//! Go's sort is unstable but deterministic: the order of equal elements depends on every comparison
//! and swap. A role's permissions are stored in that order, so a member that sorted differently
//! would store different records. This is pattern-defeating quicksort with Go's constants (as of Go
//! 1.19, with the random generator as corrected in 1.21); `interop/sortcheck` compares the two.

/// Ranges up to this length use insertion sort.
const MAX_INSERTION_LEN: usize = 12;
/// From this length on, the pivot is a median of three medians, and partial insertion sort may
/// shift elements.
const MIN_NINTHER_LEN: usize = 50;
/// Shorter ranges choose their pivot without sampling.
const MIN_SAMPLED_LEN: usize = 8;
/// The swap count if all pivot samples are in descending order: four medians with three swaps each.
const MAX_PIVOT_SWAPS: u32 = 12;
/// Maximum number of out-of-order pairs that partial insertion sort fixes before it gives up.
const MAX_PARTIAL_SORT_STEPS: u32 = 5;

/// Sorts as Go's `sort.Sort` does with this `less`.
pub fn sort<T>(items: &mut [T], less: impl Fn(&T, &T) -> bool) {
    let length = items.len();
    if length > 1 {
        let bad_pivots_allowed = length.bit_width();
        Sorter { items, less }.quicksort(0, length, bad_pivots_allowed);
    }
}

/// The order of a range, as suggested by the pivot samples.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OrderHint {
    Increasing,
    Decreasing,
    Unknown,
}

struct Sorter<'a, T, F> {
    items: &'a mut [T],
    less: F,
}

impl<T, F: Fn(&T, &T) -> bool> Sorter<'_, T, F> {
    fn less(&self, a: usize, b: usize) -> bool {
        (self.less)(&self.items[a], &self.items[b])
    }

    fn swap(&mut self, a: usize, b: usize) {
        self.items.swap(a, b);
    }

    /// Sorts `start..end`, falling back to heapsort after `bad_pivots_allowed` unbalanced
    /// partitions.
    fn quicksort(&mut self, mut start: usize, mut end: usize, mut bad_pivots_allowed: u32) {
        let mut balanced = true;
        let mut was_partitioned = true;
        loop {
            let length = end - start;
            if length <= MAX_INSERTION_LEN {
                return self.insertion_sort(start, end);
            }
            if bad_pivots_allowed == 0 {
                return self.heap_sort(start, end);
            }
            if !balanced {
                self.break_patterns(start, end);
                bad_pivots_allowed -= 1;
            }
            let (mut pivot, mut hint) = self.choose_pivot(start, end);
            if hint == OrderHint::Decreasing {
                self.items[start..end].reverse();
                pivot = (end - 1) - (pivot - start);
                hint = OrderHint::Increasing;
            }
            if balanced
                && was_partitioned
                && hint == OrderHint::Increasing
                && self.partial_insertion_sort(start, end)
            {
                return;
            }
            // The element before the range is a lower bound. If the pivot equals it, the range
            // probably has many duplicates.
            if start > 0 && !self.less(start - 1, pivot) {
                start = self.partition_equal(start, end, pivot);
                continue;
            }
            let middle;
            (middle, was_partitioned) = self.partition(start, end, pivot);
            let left = middle - start;
            let right = end - middle;
            balanced = left.min(right) >= length / 8;
            // Recurse into the shorter side, so that the depth stays logarithmic.
            if left < right {
                self.quicksort(start, middle, bad_pivots_allowed);
                start = middle + 1;
            } else {
                self.quicksort(middle + 1, end, bad_pivots_allowed);
                end = middle;
            }
        }
    }

    fn insertion_sort(&mut self, start: usize, end: usize) {
        for next in start + 1..end {
            self.sink_left(next, start);
        }
    }

    /// Moves an element left while it is less than its neighbour, but not past index `lowest`.
    fn sink_left(&mut self, from: usize, lowest: usize) {
        let mut at = from;
        while at > lowest && self.less(at, at - 1) {
            self.swap(at, at - 1);
            at -= 1;
        }
    }

    fn heap_sort(&mut self, start: usize, end: usize) {
        let length = end - start;
        for root in (0..=(length - 1) / 2).rev() {
            self.sift_down(root, length, start);
        }
        for last in (0..length).rev() {
            self.swap(start, start + last);
            self.sift_down(0, last, start);
        }
    }

    fn sift_down(&mut self, mut root: usize, length: usize, start: usize) {
        loop {
            let mut child = 2 * root + 1;
            if child >= length {
                return;
            }
            if child + 1 < length && self.less(start + child, start + child + 1) {
                child += 1;
            }
            if !self.less(start + root, start + child) {
                return;
            }
            self.swap(start + root, start + child);
            root = child;
        }
    }

    /// Swaps three elements near the middle with pseudo-random ones, to defeat adversarial
    /// patterns.
    fn break_patterns(&mut self, start: usize, end: usize) {
        let length = end - start;
        if length < MIN_SAMPLED_LEN {
            return;
        }
        let mut state = length as u64;
        let mask = (1_u64 << state.bit_width()) - 1;
        let first = start + (length / 4) * 2 - 1;
        for step in 0..3 {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            let mut other = (state & mask) as usize;
            if other >= length {
                other -= length;
            }
            self.swap(first + step, start + other);
        }
    }

    fn choose_pivot(&self, start: usize, end: usize) -> (usize, OrderHint) {
        let length = end - start;
        let quarter = length / 4;
        let mut samples = [start + quarter, start + quarter * 2, start + quarter * 3];
        let mut swaps = 0;
        let mut pivot = samples[1];
        if length >= MIN_SAMPLED_LEN {
            if length >= MIN_NINTHER_LEN {
                samples = samples.map(|at| self.median([at - 1, at, at + 1], &mut swaps));
            }
            pivot = self.median(samples, &mut swaps);
        }
        let hint = match swaps {
            0 => OrderHint::Increasing,
            MAX_PIVOT_SWAPS => OrderHint::Decreasing,
            _ => OrderHint::Unknown,
        };
        (pivot, hint)
    }

    /// Returns the index of the median of three elements, and counts the swaps needed to order
    /// them.
    fn median(&self, [mut a, mut b, mut c]: [usize; 3], swaps: &mut u32) -> usize {
        let mut order = |low: &mut usize, high: &mut usize| {
            if self.less(*high, *low) {
                *swaps += 1;
                std::mem::swap(low, high);
            }
        };
        order(&mut a, &mut b);
        order(&mut b, &mut c);
        order(&mut a, &mut b);
        b
    }

    /// Tries to sort a range in which only a few elements are out of place. Returns whether it
    /// succeeded.
    fn partial_insertion_sort(&mut self, start: usize, end: usize) -> bool {
        let mut at = start + 1;
        for _ in 0..MAX_PARTIAL_SORT_STEPS {
            while at < end && !self.less(at, at - 1) {
                at += 1;
            }
            if at == end {
                return true;
            }
            if end - start < MIN_NINTHER_LEN {
                return false;
            }
            self.swap(at, at - 1);
            if at - start >= 2 {
                // No lower bound is needed, since no element before the range is greater.
                self.sink_left(at - 1, 0);
            }
            if end - at >= 2 {
                let mut right = at + 1;
                while right < end && self.less(right, right - 1) {
                    self.swap(right, right - 1);
                    right += 1;
                }
            }
        }
        false
    }

    /// Moves the elements less than the pivot before it, and the rest after it. Returns the pivot's
    /// new index and whether the range was already partitioned.
    fn partition(&mut self, start: usize, end: usize, pivot: usize) -> (usize, bool) {
        self.swap(start, pivot);
        // `low..high` holds the elements not yet examined.
        let mut low = start + 1;
        let mut high = end;
        let mut moved = false;
        loop {
            while low < high && self.less(low, start) {
                low += 1;
            }
            while low < high && !self.less(high - 1, start) {
                high -= 1;
            }
            if low >= high {
                break;
            }
            self.swap(low, high - 1);
            moved = true;
            low += 1;
            high -= 1;
        }
        self.swap(high - 1, start);
        (high - 1, !moved)
    }

    /// Moves the elements equal to the pivot to the front of a range that has no smaller ones.
    /// Returns the index of the first greater element.
    fn partition_equal(&mut self, start: usize, end: usize, pivot: usize) -> usize {
        self.swap(start, pivot);
        let mut low = start + 1;
        let mut high = end;
        loop {
            while low < high && !self.less(start, low) {
                low += 1;
            }
            while low < high && self.less(start, high - 1) {
                high -= 1;
            }
            if low >= high {
                return low;
            }
            self.swap(low, high - 1);
            low += 1;
            high -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::sort;

    #[test]
    fn sorts() {
        for length in 0..200_u64 {
            for modulus in [2, 7, 1000] {
                let mut items: Vec<u64> = (0..length)
                    .map(|i| i.wrapping_mul(0x9E37_79B9_7F4A_7C15) % modulus)
                    .collect();
                let mut expected = items.clone();
                expected.sort_unstable();
                sort(&mut items, |a, b| a < b);
                assert_eq!(items, expected);
            }
        }
    }

    /// An inconsistent comparison must neither panic nor lose elements.
    #[test]
    fn survives_inconsistent_comparison() {
        for length in [13, 50, 51, 300, 1000] {
            let mut items: Vec<u32> = (0..length).collect();
            let state = std::cell::Cell::new(1_u32);
            sort(&mut items, |a, b| {
                state.set(state.get().wrapping_mul(1_664_525).wrapping_add(a ^ b));
                state.get() & 0x1_0000 != 0
            });
            items.sort_unstable();
            assert_eq!(items, (0..length).collect::<Vec<_>>());
        }
    }
}
