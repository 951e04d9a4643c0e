//! The small buckets at a moment: leases, users, roles, members and so on.

use std::collections::{BTreeMap, BTreeSet};

use api::leasepb::Lease;
use backend::Bucket;
use mvcc::Revision;
use prost::Message as _;

use super::{Moment, PieceRef, Progress, Reader};
use crate::Error;
use crate::format::Content;
use crate::format::record::{Record, Records};

/// The TTL in seconds of a lease that keys refer to, but whose record no backup has.
const UNKNOWN_LEASE_TTL: i64 = 60;

/// The content of one bucket.
pub(super) type Pairs = BTreeMap<Box<[u8]>, Box<[u8]>>;

/// The content of all buckets except `key`.
#[derive(Default)]
pub(super) struct State {
    buckets: BTreeMap<Bucket, Pairs>,
    /// For an approximate moment, the leases of the next exact one.
    later_leases: Pairs,
}

/// What the records that are being read belong to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// They happened by the moment.
    Included,
    /// They happened after it.
    Later,
    /// They are the first complete state after it.
    NextState,
    Done,
}

impl State {
    pub fn bucket(&mut self, bucket: Bucket) -> &mut Pairs {
        self.buckets.entry(bucket).or_default()
    }

    /// Returns the compacted revision, if there is one.
    pub fn compacted(&mut self) -> Option<i64> {
        let stored = self.bucket(Bucket::Meta).get(mvcc::SCHEDULED_COMPACTION)?;
        Some(Revision::parse(stored).ok()?.0.main)
    }

    /// Derives the leases of an approximate moment: those that exist both before and after it, and
    /// those that its keys refer to. A key without its lease would never expire.
    pub fn derive_leases(&mut self, attached: &BTreeSet<i64>) {
        let later = std::mem::take(&mut self.later_leases);
        let earlier = std::mem::take(self.bucket(Bucket::Lease));
        let leases = self.bucket(Bucket::Lease);
        for id in attached {
            let key = &id.to_be_bytes()[..];
            let known = earlier.get(key).or(later.get(key)).cloned();
            let lease = Lease {
                id: *id,
                ttl: UNKNOWN_LEASE_TTL,
                remaining_ttl: 0,
            };
            leases.insert(
                key.into(),
                known.unwrap_or_else(|| lease.encode_to_vec().into()),
            );
        }
        leases.extend(
            earlier
                .into_iter()
                .filter(|(key, _)| later.contains_key(key)),
        );
    }

    fn apply(&mut self, phase: Phase, record: Record<'_>) {
        match (phase, record) {
            (Phase::Included, Record::Reset) => self.buckets.clear(),
            (Phase::Included, Record::Change(bucket, key, Some(value))) => {
                self.bucket(bucket).insert(key.into(), value.into());
            }
            (Phase::Included, Record::Change(bucket, key, None)) => {
                self.bucket(bucket).remove(key);
            }
            (Phase::NextState, Record::Change(Bucket::Lease, key, Some(value))) => {
                self.later_leases.insert(key.into(), value.into());
            }
            _ => {}
        }
    }
}

impl Reader {
    /// Replays the changes of the small buckets up to `moment`.
    pub(super) fn state(&self, moment: &Moment, progress: Progress<'_>) -> Result<State, Error> {
        let pieces: Vec<_> = PieceRef::all(&moment.manifests, Content::State).collect();
        let mut state = State::default();
        let mut phase = Phase::Included;
        self.each_piece(&pieces, progress, |piece, raw| {
            let is_last = std::ptr::eq(piece.manifest, moment.manifest());
            for record in Records(raw) {
                let record = record.map_err(|error| piece.corrupt(error))?;
                phase = match (phase, record) {
                    (_, Record::Time(_) | Record::Row(_)) => {
                        return Err(piece.corrupt("keys among the state"));
                    }
                    (Phase::Included, Record::Stamp(at)) if is_last && !moment.includes(at) => {
                        Phase::Later
                    }
                    (Phase::Later, Record::Reset) if moment.is_approximate => Phase::NextState,
                    (Phase::NextState, Record::Stamp(_)) => Phase::Done,
                    (phase, _) => phase,
                };
                state.apply(phase, record);
            }
            Ok(())
        })?;
        Ok(state)
    }
}
