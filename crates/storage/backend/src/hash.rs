//! Hash of a whole database.

use crate::position::{CONSISTENT_INDEX, STORAGE_VERSION, TERM};
use crate::{Bucket, Error};

/// Returns the CRC-32C over each bucket's name, keys and values, in order.
///
/// With `skip_local`, excludes the records that can differ between members with the same data, like
/// the Maintenance service. Without it, excludes nothing, like `etcdutl snapshot status`.
pub fn hash_database(tx: &bbolt::ReadTx, skip_local: bool) -> Result<u32, Error> {
    let tx = tx.with_checked_reads();
    let mut crc = 0;
    for name in tx.buckets() {
        let name = name?;
        crc = crc32c::crc32c_append(crc, name);
        let Some(bucket) = tx.bucket(name)? else {
            continue;
        };
        let skips = skip_local && name == Bucket::Meta.name().as_bytes();
        let mut cursor = bucket.cursor();
        let mut item = cursor.first()?;
        while let Some((key, value)) = item {
            if !(skips && is_local(key)) {
                crc = crc32c::crc32c_append(crc, key);
                crc = crc32c::crc32c_append(crc, value.unwrap_or_default());
            }
            item = cursor.next()?;
        }
    }
    Ok(crc)
}

fn is_local(key: &[u8]) -> bool {
    key == CONSISTENT_INDEX || key == TERM || key == STORAGE_VERSION
}
