//! `etcdutl snapshot status`: verifies and summarizes a snapshot.

use std::path::Path;
use std::thread;

use backend::{Bucket, Crc32c};
use disk::RealFs;
use membership::Version;
use mvcc::Revision;

use crate::files::{self, Database};
use crate::live_keys::LiveKeys;
use crate::pages::check_pages;
use crate::{Error, Interrupt, restrictions, snapshot_file};

/// Summary of a snapshot or database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// CRC-32C over all buckets, keys and values.
    pub hash: u32,
    /// The last revision.
    pub revision: i64,
    /// Number of live keys at the last revision.
    pub total_keys: u64,
    /// Size of the database in bytes, excluding the trailing checksum.
    pub total_size: u64,
    /// The storage version; empty before 3.6.
    pub version: String,
}

/// Checks the pages and the checksum of a snapshot or a database, and summarizes it. Memory use
/// grows with the number of keys, not with the file size.
pub fn status(path: &Path, interrupt: &Interrupt) -> Result<Status, Error> {
    files::must_exist(path)?;
    let database = Database::open_until(files::real(), path, None, interrupt)?;
    let (pages, summary, verified) = thread::scope(|scope| {
        let reading = scope.spawn(|| summary(&database, interrupt));
        let hashing = scope.spawn(|| snapshot_file::verify(&RealFs, path, interrupt));
        let pages = check_pages(&database, false, interrupt);
        (pages, join(reading), join(hashing))
    });
    let pages = pages?;
    if !pages.errors.is_empty() {
        return Err(Error::Integrity(pages.errors));
    }
    let summary = summary?;
    let has_checksum = verified?;
    // A member's own database never has one.
    if !has_checksum && !path.ends_with("db") {
        tracing::warn!(
            "the file has no checksum, so only its structure was checked; a restore needs --skip-hash-check"
        );
    }
    if let Some(warning) = pages.warning(path) {
        tracing::warn!("{warning}");
    }
    restrictions::warn_of_alarms(&database);
    Ok(summary)
}

fn join<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn summary(database: &Database, interrupt: &Interrupt) -> Result<Status, Error> {
    let version = database
        .value(Bucket::Meta, b"storageVersion")?
        .and_then(|text| std::str::from_utf8(text).ok()?.parse::<Version>().ok());
    let mut scan = FullScan {
        database,
        interrupt,
        hash: Crc32c::default(),
        revision: 0,
        keys: LiveKeys::new(),
    };
    for name in database.tx.buckets() {
        scan.bucket(name?)?;
    }
    Ok(Status {
        hash: scan.hash.value(),
        revision: scan.revision,
        total_keys: scan.keys.count(),
        total_size: database.tx.size(),
        version: version.map_or_else(String::new, |version| version.to_string()),
    })
}

/// State of a scan over all buckets.
struct FullScan<'d> {
    database: &'d Database,
    interrupt: &'d Interrupt,
    hash: Crc32c,
    revision: i64,
    keys: LiveKeys,
}

impl FullScan<'_> {
    fn bucket(&mut self, name: &[u8]) -> Result<(), Error> {
        self.hash.append(name);
        let Some(bucket) = self.database.tx.bucket(name)? else {
            return Ok(());
        };
        let is_key = name == Bucket::Key.name().as_bytes();
        bucket.try_for_each(|(key, value)| {
            let value = value.unwrap_or_default();
            self.hash.append(key);
            self.hash.append(value);
            if is_key {
                self.record(key, value)?;
            }
            self.interrupt.check()
        })
    }

    fn record(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let (revision, deleted) = Revision::parse(key)?;
        self.revision = revision.main;
        self.keys.record(mvcc::parse_record(value)?.key, deleted);
        Ok(())
    }
}
