//! The records inside a piece: a tag byte, followed by varints and length-prefixed strings.

use backend::Bucket;
use mvcc::Revision;
use prost::encoding::{decode_varint, encode_varint};

use super::Time;

const TIME: u8 = 1;
const PUT: u8 = 2;
const TOMBSTONE: u8 = 3;
const STAMP: u8 = 4;
const RESET: u8 = 5;
const SET: u8 = 6;
const REMOVE: u8 = 7;

/// The place of a change of the small buckets among the revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp<T = Time> {
    /// The revision after the change.
    pub revision: i64,
    /// Whether the same Raft entry created that revision, as a lease revocation does.
    pub with_revision: bool,
    /// The time of the change. The journal notes it on the monotonic clock.
    pub time: T,
}

/// A record of the `key` bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Row<'a> {
    pub revision: Revision,
    pub is_tombstone: bool,
    /// The encoded key-value pair.
    pub value: &'a [u8],
}

/// A record. `Time` and `Row` occur in pieces with keys, and the others in pieces with state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Record<'a> {
    /// The following rows were applied at this time, or shortly before it.
    Time(Time),
    Row(Row<'a>),
    /// The following changes happened together, at this point.
    Stamp(Stamp),
    /// Empties all small buckets. Their complete content follows.
    Reset,
    /// Stores a value in a small bucket, or removes it.
    Change(Bucket, &'a [u8], Option<&'a [u8]>),
}

impl Record<'_> {
    /// Appends the record to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut put = |tag, numbers: &[i64], strings: &[&[u8]]| {
            out.push(tag);
            for number in numbers {
                encode_varint(*number as u64, out);
            }
            for string in strings {
                encode_varint(string.len() as u64, out);
                out.extend_from_slice(string);
            }
        };
        match *self {
            Self::Time(time) => put(TIME, &[time.as_micros()], &[]),
            Self::Row(row) => {
                let tag = if row.is_tombstone { TOMBSTONE } else { PUT };
                put(tag, &[row.revision.main, row.revision.sub], &[row.value]);
            }
            Self::Stamp(at) => {
                let time = at.time.as_micros();
                put(STAMP, &[at.revision, at.with_revision.into(), time], &[]);
            }
            Self::Reset => put(RESET, &[], &[]),
            Self::Change(bucket, key, Some(value)) => {
                put(SET, &[], &[bucket.name().as_bytes(), key, value]);
            }
            Self::Change(bucket, key, None) => put(REMOVE, &[], &[bucket.name().as_bytes(), key]),
        }
    }
}

/// The error for bytes that are not a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed record")]
pub(crate) struct Malformed;

/// An iterator over the records of a piece. It ends after an error.
pub(crate) struct Records<'a>(pub &'a [u8]);

impl<'a> Records<'a> {
    fn number(&mut self) -> Result<i64, Malformed> {
        let number = decode_varint(&mut self.0).map_err(|_| Malformed)?;
        i64::try_from(number).map_err(|_| Malformed)
    }

    fn string(&mut self) -> Result<&'a [u8], Malformed> {
        let len = usize::try_from(self.number()?).map_err(|_| Malformed)?;
        self.0.split_off(..len).ok_or(Malformed)
    }

    fn record(&mut self, tag: u8) -> Result<Record<'a>, Malformed> {
        Ok(match tag {
            TIME => Record::Time(Time::from_micros(self.number()?)),
            PUT | TOMBSTONE => Record::Row(Row {
                revision: Revision::new(self.number()?, self.number()?),
                is_tombstone: tag == TOMBSTONE,
                value: self.string()?,
            }),
            STAMP => Record::Stamp(Stamp {
                revision: self.number()?,
                with_revision: self.number()? != 0,
                time: Time::from_micros(self.number()?),
            }),
            RESET => Record::Reset,
            SET | REMOVE => {
                let bucket = Bucket::from_name(self.string()?).filter(|b| *b != Bucket::Key);
                let key = self.string()?;
                let value = (tag == SET).then(|| self.string()).transpose()?;
                Record::Change(bucket.ok_or(Malformed)?, key, value)
            }
            _ => return Err(Malformed),
        })
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, Malformed>;

    fn next(&mut self) -> Option<Self::Item> {
        let tag = *self.0.split_off_first()?;
        Some(self.record(tag).inspect_err(|_| self.0 = &[]))
    }
}

/// Returns whether `next` directly follows `previous` in an uncompacted history.
pub(crate) fn follows(previous: Revision, next: Revision) -> bool {
    if next.main == previous.main {
        previous.sub.checked_add(1) == Some(next.sub)
    } else {
        previous.main.checked_add(1) == Some(next.main) && next.sub == 0
    }
}

/// Returns a position that only the first record of the revision after `revision` follows.
pub(crate) fn end_of(revision: i64) -> Revision {
    Revision::new(revision, i64::MAX)
}
