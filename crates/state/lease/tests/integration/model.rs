//! Random lessor operations, checked against a map-based model.

use std::collections::BTreeMap;
use std::time::Duration;

use backend::Records;
use bytes::Bytes;
use lease::{Error, Lessor, Renewal};
use proptest::prelude::*;

#[derive(Default)]
struct Bucket(BTreeMap<Bytes, Bytes>);

impl Records for Bucket {
    fn put(&mut self, _: backend::Bucket, key: &[u8], value: Bytes) {
        self.0.insert(Bytes::copy_from_slice(key), value);
    }

    fn delete(&mut self, _: backend::Bucket, key: &[u8]) {
        self.0.remove(key);
    }
}

#[derive(Debug, Clone, Copy)]
enum Op {
    Grant(i64, i64),
    Revoke(i64),
    Reattach(u8, i64),
    Detach(u8),
    Renew(i64),
    Checkpoint(i64, i64),
    Promote,
    Demote,
    Restart,
    Wait(u64),
    Expired(usize),
}

fn op() -> impl Strategy<Value = Op> {
    let id = 0..6i64;
    prop_oneof![
        3 => (id.clone(), -1..30i64).prop_map(|(id, ttl)| Op::Grant(id, ttl)),
        1 => id.clone().prop_map(Op::Revoke),
        3 => (0..5u8, id.clone()).prop_map(|(key, id)| Op::Reattach(key, id)),
        1 => (0..5u8).prop_map(Op::Detach),
        3 => id.clone().prop_map(Op::Renew),
        1 => (id, 0..20i64).prop_map(|(id, left)| Op::Checkpoint(id, left)),
        1 => Just(Op::Promote),
        1 => Just(Op::Demote),
        1 => Just(Op::Restart),
        3 => (0..9000u64).prop_map(Op::Wait),
        4 => (1..4usize).prop_map(Op::Expired),
    ]
}

struct ModelLease {
    ttl: i64,
    remaining: i64,
    /// The expiry in milliseconds; `None` unless the lessor is the primary.
    expiry: Option<u64>,
    retry_at: u64,
}

#[derive(Default)]
struct Model {
    promoted_at: u64,
    leases: BTreeMap<i64, ModelLease>,
    keys: BTreeMap<u8, i64>,
    primary: bool,
    now: u64,
}

const MIN_TTL_SECS: i64 = 3;
const EXTEND_MILLIS: u64 = 1000;

struct Pair {
    model: Model,
    lessor: Lessor,
    bucket: Bucket,
}

impl Pair {
    fn now(&self) -> Duration {
        Duration::from_millis(self.model.now)
    }

    fn step(&mut self, op: Op) {
        let now = self.now();
        let model = &mut self.model;
        let lessor = &mut self.lessor;
        let bucket = &mut self.bucket;
        match op {
            Op::Grant(id, ttl) => {
                let expected = match id {
                    0 => Err(Error::NotFound),
                    _ if model.leases.contains_key(&id) => Err(Error::Exists),
                    _ => Ok(ttl.max(MIN_TTL_SECS)),
                };
                assert_eq!(lessor.grant(bucket, id, ttl, now), expected);
                if let Ok(ttl) = expected {
                    let expiry = model.primary.then_some(model.now + ttl as u64 * 1000);
                    let lease = ModelLease {
                        ttl,
                        remaining: 0,
                        expiry,
                        retry_at: 0,
                    };
                    model.leases.insert(id, lease);
                }
            }
            Op::Revoke(id) => {
                let existed = model.leases.remove(&id).is_some();
                let keys = lessor.revoke(bucket, id);
                assert_eq!(keys.is_ok(), existed);
                lessor.detach_revoked(id, &keys.unwrap_or_default());
                model.keys.retain(|_, lease| *lease != id);
            }
            Op::Reattach(key, id) => {
                lessor.reattach(Bytes::copy_from_slice(&[key]), id);
                model.keys.remove(&key);
                if model.leases.contains_key(&id) {
                    model.keys.insert(key, id);
                }
            }
            Op::Detach(key) => {
                lessor.detach_key(&[key]);
                model.keys.remove(&key);
            }
            Op::Renew(id) => Self::renew(model, lessor, id),
            Op::Checkpoint(id, left) => {
                lessor.checkpoint(bucket, id, left, true, now);
                if let Some(lease) = model.leases.get_mut(&id) {
                    lease.remaining = left;
                }
            }
            Op::Promote => {
                let term = lessor.term().map_or(1, |term| term + 1);
                lessor.promote(term, now, Duration::from_millis(EXTEND_MILLIS));
                model.primary = true;
                model.promoted_at = model.now;
                for lease in model.leases.values_mut() {
                    let left = if lease.remaining > 0 {
                        lease.remaining
                    } else {
                        lease.ttl
                    };
                    lease.expiry = Some(model.now + EXTEND_MILLIS + left as u64 * 1000);
                    lease.retry_at = 0;
                }
            }
            Op::Demote => {
                lessor.demote();
                model.primary = false;
                model
                    .leases
                    .values_mut()
                    .for_each(|lease| lease.expiry = None);
            }
            Op::Restart => {
                lessor.recover_records(bucket.0.clone()).unwrap();
                for (key, id) in &model.keys {
                    lessor.attach(*id, Bytes::copy_from_slice(&[*key])).unwrap();
                }
                model.primary = false;
                model
                    .leases
                    .values_mut()
                    .for_each(|lease| lease.expiry = None);
            }
            Op::Wait(ms) => model.now += ms,
            Op::Expired(limit) => Self::expired(model, lessor, limit),
        }
    }

    fn renew(model: &mut Model, lessor: &mut Lessor, id: i64) {
        let got = lessor.renew(id, Duration::from_millis(model.now));
        if !model.primary {
            assert_eq!(got, Err(Error::NotPrimary));
            return;
        }
        let Some(lease) = model.leases.get_mut(&id) else {
            assert_eq!(got, Err(Error::NotFound));
            return;
        };
        if lease.expiry.unwrap() <= model.now {
            assert_eq!(got, Ok(Renewal::Expired));
            return;
        }
        let ttl = lease.ttl as u64 * 1000;
        let extended = lease
            .expiry
            .min(Some(model.promoted_at + EXTEND_MILLIS + ttl));
        lease.expiry = extended.max(Some(model.now + ttl));
        let clear_checkpoint = lease.remaining > 0;
        assert_eq!(
            got,
            Ok(Renewal::Renewed {
                ttl: lease.ttl,
                clear_checkpoint
            })
        );
    }

    /// Checks that only expired leases are reported, none twice within the retry interval, and none
    /// more than 100 ms late.
    fn expired(model: &mut Model, lessor: &mut Lessor, limit: usize) {
        let got = lessor.expired(Duration::from_millis(model.now), limit);
        assert!(!got.more && got.ids.len() <= limit);
        for id in &got.ids {
            let lease = model.leases.get_mut(id).unwrap();
            assert!(lease.expiry.is_some_and(|expiry| expiry <= model.now));
            assert!(lease.retry_at <= model.now);
            lease.retry_at = model.now + 7000;
        }
        if got.ids.len() < limit {
            for lease in model.leases.values() {
                let due = lease.expiry.map(|expiry| expiry.max(lease.retry_at) + 100);
                assert!(due.is_none_or(|due| due > model.now));
            }
        }
    }

    fn check(&self) {
        let now = self.now();
        assert_eq!(self.lessor.len(), self.model.leases.len());
        assert_eq!(self.bucket.0.len(), self.model.leases.len());
        for key in 0..5u8 {
            assert_eq!(
                self.lessor.lease_of(&[key]),
                self.model.keys.get(&key).copied()
            );
        }
        for (id, lease) in &self.model.leases {
            let mut keys = self.model.keys.iter().filter(|(_, at)| *at == id);
            let mut got: Vec<_> = self.lessor.keys(*id).unwrap().collect();
            got.sort();
            assert!(
                got.iter()
                    .all(|key| keys.next().is_some_and(|(want, _)| key[..] == [*want]))
            );
            assert_eq!(keys.next(), None);
            match (lease.expiry, self.lessor.time_to_live(*id, now)) {
                (None, got) => assert_eq!(got, Err(Error::NotPrimary)),
                (Some(expiry), got) => {
                    let left = (expiry as i64 - self.model.now as i64) / 1000;
                    assert_eq!(got.unwrap().ttl, left);
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn lessor_matches_model(ops in prop::collection::vec(op(), 1..120)) {
        let mut pair = Pair {
            model: Model::default(),
            lessor: Lessor::new(MIN_TTL_SECS),
            bucket: Bucket::default(),
        };
        for op in ops {
            pair.step(op);
            pair.check();
        }
    }
}
