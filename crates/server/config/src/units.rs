//! Days and size units, which only the options that etcd lacks accept.

use go_compat::{parse_long_duration, parse_size, parse_uint};

use crate::{Flag, Kind, Section, Value, table};

/// The options that are sizes, each with the bytes that a plain number counts in.
const SIZES: [(&str, u64); 2] = [
    (table::MEMORY_BUDGET_BYTES.name, 1),
    (table::AUDIT_LOG_MAXSIZE.name, 1 << 20),
];

/// Parses the value of one of Stele's own durations or sizes. Returns `None` for other options.
pub(crate) fn parse(flag: &Flag, text: &str) -> Option<Result<Value, String>> {
    if flag.section == Section::Own && flag.kind == Kind::Duration {
        return Some(parse_long_duration(text).map(Value::Duration));
    }
    Some(size(flag, text)?.map(Value::Unsigned))
}

/// Parses a size into the unit of its option, rounding up. Returns `None` for other options.
pub(crate) fn size(flag: &Flag, text: &str) -> Option<Result<u64, String>> {
    let (_, unit) = SIZES.iter().find(|(name, _)| *name == flag.name)?;
    let with_unit = |_| parse_size(text).map(|bytes| bytes.div_ceil(*unit));
    Some(parse_uint(text, 0, 64).or_else(with_unit))
}
