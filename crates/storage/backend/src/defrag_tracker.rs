//! Tracking of the keys that commits change during a defragmentation.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::Bucket;
use crate::layer::Key;
use crate::layers::Batch;

/// Progress of the copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Copied {
    /// A step is copying from an earlier state. Its last key is unknown until it finishes.
    Unknown,
    /// Everything up to and including this bucket name and key has been copied.
    UpTo(Vec<u8>, Vec<u8>),
}

/// A number of records, and the size of their keys and values.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Amount {
    pub records: usize,
    pub bytes: usize,
}

/// Collects the keys that changed after the copy passed them. Keys that the copy has not reached
/// need no tracking, because it will read them from a newer state. Appends to the `key` bucket,
/// which are nearly all writes, are therefore tracked only once the copy has reached the end of
/// that bucket.
#[derive(Debug)]
pub(crate) struct DefragTracker {
    copied: Copied,
    stale: BTreeSet<(Bucket, Key)>,
    /// What commits have appended since the last step or catch-up pass began.
    appended: Amount,
}

impl DefragTracker {
    pub fn new() -> Self {
        Self {
            copied: Copied::Unknown,
            stale: BTreeSet::new(),
            appended: Amount::default(),
        }
    }

    /// Records batches that were committed to the old file.
    pub fn record(&mut self, batches: &[Arc<Batch>]) {
        for batch in batches {
            self.appended.records += batch.layer.bucket(Bucket::Key).len();
            self.appended.bytes += batch.layer.additions().bytes() as usize;
        }
        for bucket in Bucket::ALL {
            for batch in batches {
                let keys = batch.layer.bucket(bucket).keys();
                let already_copied = keys
                    .filter(|key| reached(&self.copied, bucket, key))
                    .cloned();
                self.stale.extend(already_copied.map(|key| (bucket, key)));
            }
        }
    }

    pub fn appended(&self) -> Amount {
        self.appended
    }

    /// Starts a step, and returns what was appended since the previous one began. The caller must open
    /// its read transaction afterwards, so that each commit is either read or recorded.
    pub fn start_step(&mut self) -> Amount {
        self.copied = Copied::Unknown;
        std::mem::take(&mut self.appended)
    }

    /// Finishes a step that copied up to and including `key` in bucket `name`.
    pub fn end_step(&mut self, name: &[u8], key: &[u8]) {
        let copied = Copied::UpTo(name.to_vec(), key.to_vec());
        self.stale
            .retain(|(bucket, key)| reached(&copied, *bucket, key));
        self.copied = copied;
    }

    /// Takes the keys whose copy is out of date. The caller reads their values from the latest
    /// state.
    pub fn take_stale(&mut self) -> BTreeSet<(Bucket, Key)> {
        self.appended = Amount::default();
        std::mem::take(&mut self.stale)
    }
}

fn reached(copied: &Copied, bucket: Bucket, key: &[u8]) -> bool {
    match copied {
        Copied::Unknown => true,
        Copied::UpTo(name, last) => (bucket.name().as_bytes(), key) <= (&name[..], &last[..]),
    }
}
