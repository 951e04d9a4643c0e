//! Operation counters of write transactions, for metrics.

use std::cell::Cell;

/// The operations of all write transactions since the [`crate::Writer`] was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpCounts {
    /// Number of puts.
    pub puts: u64,
    /// Number of range deletions, regardless of how many keys they deleted.
    pub deletes: u64,
    /// Number of reads: ranges, compares and lookups of previous pairs.
    pub ranges: u64,
    /// Number of transactions with more than one operation.
    pub txns: u64,
    /// Bytes of keys and values that were put.
    pub put_bytes: u64,
}

impl OpCounts {
    /// Returns the difference from the earlier counts `before`.
    #[must_use]
    pub fn since(&self, before: &Self) -> Self {
        Self {
            puts: self.puts - before.puts,
            deletes: self.deletes - before.deletes,
            ranges: self.ranges - before.ranges,
            txns: self.txns - before.txns,
            put_bytes: self.put_bytes - before.put_bytes,
        }
    }
}

/// The counters behind [`OpCounts`]. They are cells because reads, which take `&self`, count too.
#[derive(Debug, Default)]
pub(crate) struct OpCounters {
    puts: Cell<u64>,
    deletes: Cell<u64>,
    ranges: Cell<u64>,
    txns: Cell<u64>,
    put_bytes: Cell<u64>,
    /// Number of operations in the current transaction.
    running: Cell<u64>,
}

impl OpCounters {
    fn add(&self, counter: &Cell<u64>) {
        counter.set(counter.get() + 1);
        self.running.set(self.running.get() + 1);
    }

    pub fn put(&self, bytes: usize) {
        self.add(&self.puts);
        self.put_bytes.set(self.put_bytes.get() + bytes as u64);
    }

    pub fn delete(&self) {
        self.add(&self.deletes);
    }

    pub fn range(&self) {
        self.add(&self.ranges);
    }

    /// Closes the current transaction, if any.
    pub fn end_txn(&self) {
        if self.running.replace(0) > 1 {
            self.txns.set(self.txns.get() + 1);
        }
    }

    pub fn totals(&self) -> OpCounts {
        self.end_txn();
        OpCounts {
            puts: self.puts.get(),
            deletes: self.deletes.get(),
            ranges: self.ranges.get(),
            txns: self.txns.get(),
            put_bytes: self.put_bytes.get(),
        }
    }
}
