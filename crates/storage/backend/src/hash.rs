//! Hash of a whole database.

use crate::position::{CONSISTENT_INDEX, STORAGE_VERSION, TERM};
use crate::{Bucket, Crc32c, Error};

/// Returns the CRC-32C over each bucket's name, keys and values, in order.
///
/// With `skip_local`, excludes the records that can differ between members with the same data, like
/// the Maintenance service. Without it, excludes nothing, like `etcdutl snapshot status`.
pub fn hash_database(tx: &bbolt::ReadTx, skip_local: bool) -> Result<u32, Error> {
    let tx = tx.with_checked_reads();
    let mut crc = Crc32c::default();
    for name in tx.buckets() {
        let name = name?;
        crc.append(name);
        let Some(bucket) = tx.bucket(name)? else {
            continue;
        };
        let skips = skip_local && name == Bucket::Meta.name().as_bytes();
        bucket.try_for_each(|(key, value)| {
            if !(skips && is_local(key)) {
                crc.append(key);
                crc.append(value.unwrap_or_default());
            }
            Ok::<_, Error>(())
        })?;
    }
    Ok(crc.value())
}

fn is_local(key: &[u8]) -> bool {
    key == CONSISTENT_INDEX || key == TERM || key == STORAGE_VERSION
}
