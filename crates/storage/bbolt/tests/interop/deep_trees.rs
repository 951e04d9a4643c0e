//! Go's bbolt deletes and compacts in deep trees that our writers have produced.
//!
//! Go's own check accepts trees on which its writer panics, so only a deletion can show that etcd
//! is able to work on a file. Long keys give each branch page two to five children, which makes a
//! tree of a few hundred keys as deep as that of a very large database.
#![allow(clippy::disallowed_methods)] // The files are passed to another process.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bbolt::{BulkLoader, Db, Options};
use disk::{Fs, OpenOptions, RealFs};
use primitives::Rng;

use crate::support::{Item, assert_valid, content, open, small_pages};
use crate::{go, tool};

/// The keys of a tree are numbered from 0 up to this number.
const KEY_COUNT: usize = 600;
/// Every tree must begin with at least this many levels. Merging two branches can leave a fault
/// below them only from four levels on.
const MIN_DEPTH: u64 = 5;

/// The expected content of the bucket `key`.
type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

/// Returns the seeds of a test, or none if Go is missing.
fn seeds(quick: u64) -> Vec<u64> {
    if tool().is_none() {
        return Vec::new();
    }
    if let Ok(seed) = std::env::var("STELE_SEED") {
        return vec![seed.parse().unwrap()];
    }
    let is_long = std::env::var_os("STELE_LONG").is_some();
    (0..if is_long { 50 * quick } else { quick }).collect()
}

/// Generates the changes of one run, and keeps their expected result.
struct Workload {
    random: Rng,
    page_size: usize,
    pairs: Pairs,
}

impl Workload {
    fn new(seed: u64, page_size: usize) -> Self {
        println!("seed {seed}");
        Self {
            random: Rng::new(seed),
            page_size,
            pairs: Pairs::new(),
        }
    }

    /// Adds a pair to the expected content. A few keys and values need overflow pages.
    fn add(&mut self, number: usize) -> (Vec<u8>, Vec<u8>) {
        let mut key = number.to_be_bytes().to_vec();
        let divisor = if number % 97 == 96 { 1 } else { 5 };
        key.resize(self.page_size / divisor - 16, 0);
        let len = match self.random.below(30) {
            0 => self.random.below(6 * self.page_size),
            1 => 0,
            _ => self.random.below(self.page_size / 8),
        };
        let value = self.random.bytes(len);
        self.pairs.insert(key.clone(), value.clone());
        (key, value)
    }

    /// Puts ascending keys in one commit, as a member and a defragmentation do.
    fn put(&mut self, db: &Db, numbers: impl Iterator<Item = usize>) {
        let mut tx = db.write().unwrap();
        let mut bucket = tx.create_bucket_if_missing(b"key").unwrap();
        bucket.set_fill_percent(self.random.pick(&[0.1, 0.5, 0.9, 1.0]));
        for number in numbers {
            let (key, value) = self.add(number);
            bucket.put(&key, &value).unwrap();
        }
        tx.commit().unwrap();
    }

    /// Deletes a range in one commit, except for a few runs of survivors, as a large compaction
    /// batch does.
    fn compact(&mut self, db: &Db) {
        let start = self.random.below(self.pairs.len() / 2 + 1);
        let len = self.random.below(self.pairs.len() + 1);
        let keys: Vec<_> = self.pairs.keys().skip(start).take(len).cloned().collect();
        let rarity = self.random.pick(&[4, 15, 40, 100]);
        let mut tx = db.write().unwrap();
        let mut bucket = tx.bucket(b"key").unwrap().unwrap();
        for run in keys.chunks(1 + self.random.below(3)) {
            if self.random.one_in(rarity) {
                continue;
            }
            for key in run {
                assert!(bucket.delete(key).unwrap());
                self.pairs.remove(key);
            }
        }
        tx.commit().unwrap();
    }

    /// Lets Go shrink a copy of `db`, and then verifies `db` itself. Go runs first, so that our own
    /// check cannot hide that Go finds a fault.
    fn verify(&mut self, db: &Db, copy: &Path) {
        let tx = db.read().unwrap();
        tx.write_to(&mut fs::File::create(copy).unwrap()).unwrap();
        self.shrink_with_go(copy);
        assert_valid(&tx);
        let pairs = self.pairs.clone().into_iter();
        let expected = pairs.map(|(key, value)| (key, Item::Value(value)));
        let mut found = content(&tx).unwrap();
        let found = &found.bucket_mut(b"key").unwrap().items;
        assert!(*found == expected.collect(), "the content is wrong");
    }

    /// Runs Go's deletions on `file`. Our check must accept what Go has made of it.
    fn shrink_with_go(&mut self, file: &Path) {
        let flags = ["-no-sync", self.random.pick(&["-old=false", "-old=true"])];
        let command = self.random.pick(&["delete", "delete", "compact"]);
        let args = [self.random.below(1000), self.random.pick(&[50, 100])];
        go(&flags, command, file, &args);
        assert_valid(&open(file, small_pages()).read().unwrap());
    }

    /// Alternates compactions and puts, and verifies the file after each commit.
    fn churn(&mut self, db: &Db, copy: &Path) {
        let tx = db.read().unwrap();
        let depth = tx.bucket(b"key").unwrap().unwrap().stats().unwrap().depth;
        assert!(depth >= MIN_DEPTH, "the tree has only {depth} levels");
        drop(tx);
        self.verify(db, copy);
        for _ in 0..4 {
            self.compact(db);
            self.verify(db, copy);
            if self.random.one_in(3) {
                let first = self.random.below(KEY_COUNT);
                self.put(db, (first..KEY_COUNT).step_by(3));
                self.verify(db, copy);
            }
        }
    }
}

#[test]
fn go_shrinks_trees_that_commits_have_changed() {
    for seed in seeds(12) {
        let dir = tempfile::tempdir().unwrap();
        let options = Options {
            // A snapshot restore changes its file in this mode.
            append_only: seed % 4 == 3,
            ..small_pages()
        };
        let mut workload = Workload::new(seed, options.page_size as usize);
        let db = open(&dir.path().join("db"), options);
        let batch_len = workload.random.pick(&[20, 150, KEY_COUNT]);
        for first in (0..KEY_COUNT).step_by(batch_len) {
            workload.put(&db, first..first + batch_len);
        }
        workload.churn(&db, &dir.path().join("copy"));
    }
}

#[test]
fn go_shrinks_trees_of_the_bulk_loader() {
    for seed in seeds(4) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let options = OpenOptions {
            write: true,
            create: true,
            ..OpenOptions::default()
        };
        let mut loader = BulkLoader::new(RealFs.open(&path, options).unwrap());
        let mut workload = Workload::new(seed, 4096);
        // The count decides how many children remain for the last branch of each level.
        let count = KEY_COUNT + workload.random.below(KEY_COUNT / 2);
        let pairs: Vec<_> = (0..count).map(|number| workload.add(number)).collect();
        let pairs: Vec<_> = pairs.iter().map(|(key, value)| (key, &value[..])).collect();
        // A restore reads a backup from its newest records to its oldest.
        for run in pairs.chunks(workload.random.pick(&[1, 2, 5, 7])).rev() {
            loader.add_run(run).unwrap();
        }
        loader.finish_bucket(b"key").unwrap();
        loader.finish().unwrap();
        workload.churn(&open(&path, small_pages()), &dir.path().join("copy"));
    }
}
