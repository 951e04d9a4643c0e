//! The history and the listing that several modules use.

use mvcc::RangeOptions;

use crate::common::{Member, parsed};

pub fn all(member: &Member, options: &RangeOptions) -> Vec<String> {
    let result = member.store.range(b"\0", b"\0", options).unwrap();
    parsed(&result.kvs)
        .iter()
        .map(|kv| String::from_utf8_lossy(&kv.key).into_owned())
        .collect()
}

/// Writes keys that are updated, deleted and recreated.
pub fn history(member: &mut Member) {
    for round in 0..6 {
        for key in ["a", "b", "c", "d", "e"] {
            member.put(key, &format!("{key}{round}"));
        }
        member.delete(["b", "d", "e"][round % 3], "");
    }
}
