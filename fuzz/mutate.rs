//! Mutation driver for ordinary tests: runs a fuzz target's seeds and mutations of them, without a
//! fuzzer.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;

/// Bytes that are significant to most parsers.
const TELLING: &[u8] = b"\x00\x01\x7f\x80\xff\"\\{}[]:,.-+0189 \n\t/=;'#&*|>%@";
/// Maximum input length in bytes.
const LONGEST: usize = 4 << 10;

/// Runs `body` on all seeds of `target`, then on `rounds` deterministic mutations of them.
pub fn play(target: &str, rounds: usize, body: fn(&[u8])) {
    let parents = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let mut candidates = parents.map(|dir| dir.join("fuzz/seeds"));
    let seeds = candidates.find(|dir| dir.is_dir()).expect("a checkout");
    let files = std::fs::read_dir(seeds.join(target)).expect("the seeds are there");
    let mut paths: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    paths.sort();
    let seeds: Vec<Vec<u8>> = paths
        .iter()
        .map(|path| std::fs::read(path).unwrap())
        .collect();
    for seed in &seeds {
        run(seed, body);
    }
    let mut numbers = Lcg(0x9e37_79b9_7f4a_7c15);
    for _ in 0..rounds {
        let mut input = seeds[numbers.below(seeds.len())].clone();
        for _ in 0..=numbers.below(4) {
            change(&mut input, &seeds, &mut numbers);
        }
        input.truncate(LONGEST);
        run(&input, body);
    }
}

/// Runs `body`, and prints the input if it panics.
fn run(input: &[u8], body: fn(&[u8])) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| body(input))) {
        eprintln!("the input was b\"{}\"", input.escape_ascii());
        resume_unwind(panic);
    }
}

fn change(input: &mut Vec<u8>, seeds: &[Vec<u8>], numbers: &mut Lcg) {
    let at = numbers.below(input.len() + 1);
    let end = (at + numbers.below(16)).min(input.len());
    match numbers.below(6) {
        0 => drop(input.drain(at..end)),
        1 => input.insert(at, TELLING[numbers.below(TELLING.len())]),
        2 => {
            let again = input[at..end].to_vec();
            input.splice(at..at, again);
        }
        3 => {
            let other = &seeds[numbers.below(seeds.len())];
            let from = numbers.below(other.len() + 1);
            input.splice(at.., other[from..].iter().copied());
        }
        _ if at == input.len() => input.push(0),
        4 => input[at] ^= 1 << numbers.below(8),
        _ => input[at] = TELLING[numbers.below(TELLING.len())],
    }
}

/// A xorshift pseudo-random number generator.
struct Lcg(u64);

impl Lcg {
    /// Returns the next number below `limit`.
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % limit as u64) as usize
    }
}
