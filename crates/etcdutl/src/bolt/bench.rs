//! Write and read benchmark for bbolt files.

#![allow(clippy::disallowed_methods)] // A benchmark needs the real clock.

use std::path::Path;
use std::time::{Duration, Instant};

use bbolt::{BucketMut, Db, Options};

use super::profiles::{ActiveProfiles, Profiles};
use crate::{Error, files};

const BUCKET: &[u8] = b"bench";
/// Duration of the read phase.
const READ_DURATION: Duration = Duration::from_secs(1);

/// Benchmark parameters.
#[derive(Clone, Debug)]
pub struct Bench {
    /// Total number of keys.
    pub count: u64,
    /// Keys per transaction.
    pub batch: u64,
    /// Key size in bytes; at least 4.
    pub key_bytes: usize,
    /// Value size in bytes.
    pub value_bytes: usize,
    /// Write keys in random instead of ascending order.
    pub random_writes: bool,
    /// Write each transaction to its own nested bucket.
    pub nested: bool,
    /// Read keys with point lookups instead of a cursor scan.
    pub random_reads: bool,
}

/// The result of one benchmark phase.
#[derive(Clone, Copy, Debug)]
pub struct Measurement {
    /// Number of operations.
    pub count: u64,
    /// Total duration of the operations.
    pub elapsed: Duration,
}

impl Measurement {
    /// Returns the mean nanoseconds per operation.
    pub fn nanos(&self) -> u64 {
        (self.elapsed.as_nanos() / u128::from(self.count.max(1))) as u64
    }

    /// Returns the operations per second.
    pub fn rate(&self) -> u64 {
        1_000_000_000 / self.nanos().max(1)
    }
}

/// Written keys, each with the first index of its batch, which names its nested bucket.
type Keys = Vec<(u64, Vec<u8>)>;

/// Deterministic linear congruential generator.
struct Lcg(u32);

impl Lcg {
    fn next(&mut self) -> u32 {
        self.0 = self.0.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        self.0
    }
}

impl Bench {
    /// Runs the write phase, then reads for one second. `log` receives progress messages.
    pub fn run(
        &self,
        path: &Path,
        options: Options,
        profiles: &Profiles,
        log: &mut dyn FnMut(&str) -> Result<(), Error>,
    ) -> Result<(Measurement, Measurement), Error> {
        let db = Db::open(files::real(), path, options)?;
        log("starting write benchmark.")?;
        let mut profile = profiles.writes.then(|| profiles.start()).transpose()?;
        let (written, keys) = self.write(&db, log)?;
        if !profiles.reads {
            profile.take().map(ActiveProfiles::finish).transpose()?;
        }
        log("starting read benchmark.")?;
        if profiles.reads && profile.is_none() {
            profile = Some(profiles.start()?);
        }
        let read = self.read(&db, &keys)?;
        profile.map(ActiveProfiles::finish).transpose()?;
        db.close()?;
        Ok((written, read))
    }

    /// Runs the write phase. Also returns the written keys if reads are random.
    fn write(
        &self,
        db: &Db,
        log: &mut dyn FnMut(&str) -> Result<(), Error>,
    ) -> Result<(Measurement, Keys), Error> {
        let mut rng = Lcg(1);
        let mut keys = Vec::new();
        let value = vec![0; self.value_bytes];
        let mut elapsed = Duration::ZERO;
        for start in (0..self.count).step_by(self.batch as usize) {
            log(&format!("Starting write iteration {start}"))?;
            let started = Instant::now();
            let mut tx = db.write()?;
            let mut top = tx.create_bucket_if_missing(BUCKET)?;
            let mut put = |bucket: &mut BucketMut<'_>| -> Result<(), bbolt::Error> {
                for i in start..start + self.batch {
                    let number = if self.random_writes {
                        rng.next()
                    } else {
                        i as u32
                    };
                    let mut key = vec![0; self.key_bytes];
                    key[..4].copy_from_slice(&number.to_be_bytes());
                    bucket.put(&key, &value)?;
                    if self.random_reads {
                        keys.push((start, key));
                    }
                }
                Ok(())
            };
            if self.nested {
                put(&mut top.create_bucket_if_missing(&start.to_be_bytes())?)?;
            } else {
                put(&mut top)?;
            }
            tx.commit()?;
            elapsed += started.elapsed();
            log(&format!("Finished write iteration {start}"))?;
        }
        let count = self.count;
        Ok((Measurement { count, elapsed }, keys))
    }

    fn read(&self, db: &Db, keys: &[(u64, Vec<u8>)]) -> Result<Measurement, Error> {
        let tx = db.read()?;
        let missing = || Error::Database(bbolt::Error::BucketNotFound);
        let top = tx.bucket(BUCKET)?.ok_or_else(missing)?;
        let started = Instant::now();
        let mut count = 0;
        while started.elapsed() < READ_DURATION {
            if self.random_reads {
                for (batch, key) in keys {
                    let bucket = if self.nested {
                        top.bucket(&batch.to_be_bytes())?.ok_or_else(missing)?
                    } else {
                        top
                    };
                    std::hint::black_box(bucket.get(key)?);
                    count += 1;
                }
                continue;
            }
            let mut buckets = vec![top];
            if self.nested {
                buckets.clear();
                for name in top.buckets() {
                    buckets.extend(top.bucket(name?)?);
                }
            }
            for bucket in buckets {
                let mut cursor = bucket.cursor();
                let mut item = cursor.first()?;
                while item.is_some() {
                    count += 1;
                    item = std::hint::black_box(cursor.next()?);
                }
            }
        }
        let elapsed = started.elapsed();
        Ok(Measurement { count, elapsed })
    }
}
