//! Floors: the time of the work that no implementation can avoid.

use std::fs::File;
use std::hint::black_box;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::fixture::Fixture;
use crate::Error;

/// The default of `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;
/// The size of a WAL record without a value.
const RECORD_BYTES: usize = 64;
/// The size of each read and write of a whole file.
const BUFFER_BYTES: usize = 1 << 20;

/// The work that sets the floor of a row.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Floor {
    /// Writing one record to a preallocated file, and syncing it.
    Sync,
    /// Three times that: for the WAL, and for the pages and the meta page of a commit.
    Commit,
    /// Hashing one password.
    Bcrypt,
    /// Reading the database file.
    Read,
    /// Copying the database file, and syncing the copy.
    Copy,
}

impl Floor {
    /// Returns the mean time of the work.
    pub fn measure(
        self,
        fixture: &Fixture,
        has_value: bool,
        repeats: u32,
    ) -> Result<Duration, Error> {
        let value_bytes = usize::from(has_value) * fixture.size.value_bytes;
        let record = vec![1; RECORD_BYTES + value_bytes];
        let mut buffer = vec![0; BUFFER_BYTES];
        let mut file = tempfile::tempfile()?;
        if let Self::Sync | Self::Commit = self {
            file.write_all(&record.repeat(repeats as usize))?;
        }
        file.sync_all()?;
        let begun = Instant::now();
        for repeat in 0..repeats {
            match self {
                Self::Sync => write_and_sync(&file, &record, repeat)?,
                Self::Commit => (0..3).try_for_each(|_| write_and_sync(&file, &record, repeat))?,
                Self::Bcrypt => {
                    black_box(bcrypt::bcrypt(BCRYPT_COST, [0; 16], b"secret\0"));
                }
                Self::Read => copy(fixture, &mut buffer, &mut std::io::sink())?,
                Self::Copy => {
                    copy(fixture, &mut buffer, &mut file)?;
                    file.sync_all()?;
                }
            }
        }
        Ok(begun.elapsed() / repeats)
    }
}

/// Overwrites the record with this index durably.
fn write_and_sync(file: &File, record: &[u8], index: u32) -> std::io::Result<()> {
    file.write_all_at(record, u64::from(index) * record.len() as u64)?;
    file.sync_data()
}

/// Copies the snapshot through a buffer. `std::io::copy` could share its blocks instead.
fn copy(fixture: &Fixture, buffer: &mut [u8], to: &mut impl std::io::Write) -> Result<(), Error> {
    let mut from = File::open(fixture.snapshot())?;
    loop {
        match from.read(buffer)? {
            0 => return Ok(()),
            count => to.write_all(&buffer[..count])?,
        }
    }
}
