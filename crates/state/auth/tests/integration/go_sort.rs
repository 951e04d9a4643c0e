//! Checks that `gosort` orders equal elements as Go's `sort.Sort` does. `interop/sortcheck` sorts
//! the same lists in Go.
//!
//! The test needs a Go toolchain and is skipped without one, unless `CI=true`.

use std::process::Command;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use testkit::{interop, need};

/// Returns lists that cover all paths of the sort: random, nearly sorted, with few distinct
/// elements, in waves, and etcd's actual case, a sorted list with one element appended.
fn lists() -> Vec<Vec<u32>> {
    let mut random = SmallRng::seed_from_u64(7);
    let mut lists = Vec::new();
    for round in 0..4000_u32 {
        let length = match round % 4 {
            0 => random.random_range(0..14),
            1 => random.random_range(0..60),
            2 => random.random_range(0..300),
            _ => random.random_range(0..1200) / (1 + random.random_range(0..4)),
        };
        let distinct = [2, 3, 10, 100, 100_000][random.random_range(0..5)];
        let mut list: Vec<u32> = (0..length)
            .map(|_| random.random_range(0..distinct))
            .collect();
        match random.random_range(0..7) {
            0 => list.sort_unstable(),
            1 => list.sort_unstable_by(|a, b| b.cmp(a)),
            2 => {
                list.sort_unstable();
                for _ in 0..random.random_range(1..8) {
                    if length > 0 {
                        let a = random.random_range(0..length);
                        let b = random.random_range(0..length);
                        list.swap(a as usize, b as usize);
                    }
                }
            }
            3 => {
                list.sort_unstable();
                list.push(random.random_range(0..distinct));
            }
            4 => {
                let wave = random.random_range(1..40);
                for (at, one) in (0_u32..).zip(&mut list) {
                    *one = if (at / wave) % 2 == 0 {
                        at % wave
                    } else {
                        wave - at % wave
                    };
                }
            }
            _ => {}
        }
        lists.push(list);
    }
    lists.extend(killers());
    lists
}

/// Returns lists that defeat the pivot selection and force the heapsort fallback. The comparison
/// assigns the values lazily (McIlroy's adversary).
fn killers() -> Vec<Vec<u32>> {
    [500_usize, 1000, 3000].map(killer).to_vec()
}

fn killer(length: usize) -> Vec<u32> {
    use std::cell::{Cell, RefCell};
    let gas = length as u32;
    // A descending start keeps the sort from taking the list for nearly sorted.
    const DESCENDING: u32 = 12;
    let values = (0..DESCENDING).rev().chain(std::iter::repeat(gas));
    let values = RefCell::new(values.take(length).collect::<Vec<_>>());
    let solid = Cell::new(DESCENDING);
    let candidate = Cell::new(0_usize);
    let comparisons = Cell::new(0);
    let freeze = |at: usize| {
        values.borrow_mut()[at] = solid.get();
        solid.set(solid.get() + 1);
    };
    let mut order: Vec<usize> = (0..length).collect();
    auth::gosort::sort(&mut order, |&a, &b| {
        comparisons.set(comparisons.get() + 1);
        let is_gas = |at: usize| values.borrow()[at] == gas;
        if is_gas(a) && is_gas(b) {
            freeze(if a == candidate.get() { a } else { b });
        }
        if is_gas(a) {
            candidate.set(a);
        } else if is_gas(b) {
            candidate.set(b);
        }
        values.borrow()[a] < values.borrow()[b]
    });
    // Balanced partitions need about half as many comparisons.
    assert!(comparisons.get() > 2 * length * length.ilog2() as usize);
    // Only the heapsort has ordered the upper half, so ties there do not change the partitions.
    let with_ties = |value: u32| value.min(gas / 2 + value % 7);
    values.into_inner().into_iter().map(with_ties).collect()
}

#[test]
fn orders_equal_elements_as_go_does() {
    let binary = need!(interop::build_go_binary("sortcheck"));
    let lists = lists();
    let mut input = String::new();
    for list in &lists {
        let words: Vec<String> = list.iter().map(ToString::to_string).collect();
        input.push_str(&words.join(" "));
        input.push('\n');
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut file.as_file(), input.as_bytes()).unwrap();
    let output = Command::new(binary)
        .stdin(file.reopen().unwrap())
        .output()
        .expect("the binary was built");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(text.lines().count(), lists.len());
    for (list, line) in lists.iter().zip(text.lines()) {
        let mut items: Vec<(u32, usize)> = list.iter().copied().zip(0..).collect();
        auth::gosort::sort(&mut items, |a, b| a.0 < b.0);
        let ours: Vec<usize> = items.iter().map(|item| item.1).collect();
        let go: Vec<usize> = line
            .split_whitespace()
            .map(|word| word.parse().unwrap())
            .collect();
        assert_eq!(ours, go, "{list:?}");
    }
}
