//! Profiles of plain values rather than samples.

use std::time::{Duration, SystemTime};

use crate::builder::{Builder, Place};

/// Values of one type, each under a path such as `memory / heap`.
#[derive(Debug)]
pub struct Table {
    builder: Builder,
}

impl Table {
    /// Creates an empty table for a sample type, such as `inuse_space`, with a unit, such as
    /// `bytes`.
    pub fn new(kind: &str, unit: &str) -> Self {
        let mut builder = Builder::new(&[(kind, unit)]);
        builder.period(kind, unit, 1);
        builder.time(SystemTime::now(), Duration::ZERO);
        Self { builder }
    }

    /// Adds a value. `path` starts with its most general component.
    pub fn add(&mut self, path: &[&str], value: u64) {
        let place = |name: &&str| {
            vec![Place {
                function: (*name).to_owned(),
                file: String::new(),
                line: 0,
            }]
        };
        let stack = path.iter().rev().map(place).collect();
        let value = i64::try_from(value).unwrap_or(i64::MAX);
        self.builder.sample(stack, vec![value], &[]);
    }

    /// Returns the compressed profile.
    pub fn finish(self) -> Vec<u8> {
        self.builder.finish()
    }
}
