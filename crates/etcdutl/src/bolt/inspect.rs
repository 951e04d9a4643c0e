//! Bucket tree for `bbolt inspect`.

use std::io::Write;

use bbolt::Bucket;
use go_compat::{Escape, push_json_string};

use crate::Error;
use crate::files::Database;

/// Maximum nesting depth of buckets.
const MAX_DEPTH: usize = 100;

/// A bucket and its nested buckets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketTree {
    name: String,
    /// Number of keys, excluding nested buckets.
    keys: u64,
    buckets: Vec<BucketTree>,
}

impl BucketTree {
    /// Reads the tree of all buckets in a database.
    pub fn root(database: &Database) -> Result<Self, Error> {
        let mut root = Self::named(b"root");
        for name in database.tx.buckets() {
            let name = name?;
            if let Some(bucket) = database.tx.bucket(name)? {
                root.buckets.push(Self::read(name, &bucket, MAX_DEPTH)?);
            }
        }
        Ok(root)
    }

    fn named(name: &[u8]) -> Self {
        Self {
            name: String::from_utf8_lossy(name).into_owned(),
            keys: 0,
            buckets: Vec::new(),
        }
    }

    fn read(name: &[u8], bucket: &Bucket<'_>, levels: usize) -> Result<Self, Error> {
        let levels = levels
            .checked_sub(1)
            .ok_or_else(|| Error::Other("buckets too deep".to_owned()))?;
        let mut tree = Self::named(name);
        bucket.try_for_each(|(key, value)| {
            if value.is_some() {
                tree.keys += 1;
            } else if let Some(inner) = bucket.bucket(key)? {
                tree.buckets.push(Self::read(key, &inner, levels)?);
            }
            Ok::<_, Error>(())
        })?;
        Ok(tree)
    }

    /// Prints the tree as indented JSON.
    pub fn print(&self, out: &mut dyn Write) -> Result<(), Error> {
        self.print_indented(0, out)?;
        writeln!(out)?;
        Ok(())
    }

    fn print_indented(&self, indent: usize, out: &mut dyn Write) -> Result<(), Error> {
        let mut name = String::new();
        push_json_string(&mut name, &self.name, Escape::Html);
        // Go prints invalid UTF-8 as an escaped replacement character.
        let name = name.replace('\u{fffd}', "\\ufffd");
        let outer = " ".repeat(indent);
        let inner = " ".repeat(indent + 4);
        write!(
            out,
            "{{\n{inner}\"name\": {name},\n{inner}\"keyN\": {}",
            self.keys
        )?;
        if !self.buckets.is_empty() {
            write!(out, ",\n{inner}\"buckets\": [")?;
            for (i, bucket) in self.buckets.iter().enumerate() {
                let comma = if i == 0 { "" } else { "," };
                write!(out, "{comma}\n{inner}    ")?;
                bucket.print_indented(indent + 8, out)?;
            }
            write!(out, "\n{inner}]")?;
        }
        write!(out, "\n{outer}}}")?;
        Ok(())
    }
}
