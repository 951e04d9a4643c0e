//! The differences between two moments.

use std::collections::BTreeMap;

use backend::Bucket;
use backup::Target;
use backup::store::Memory;
use mvcc::Revision;
use primitives::Rng;
use prost::Message as _;

use crate::rig::{Content, Rig};

const PREFIX: &[u8] = b"key/1";

/// Returns the value and the mod revision of each live key that has the prefix.
fn live(content: &Content) -> BTreeMap<Vec<u8>, (Vec<u8>, i64)> {
    let mut live = BTreeMap::new();
    for ((_, position), record) in content.iter().filter(|((it, _), _)| *it == Bucket::Key) {
        let (revision, is_tombstone) = Revision::parse(position).unwrap();
        let kv = api::mvccpb::KeyValue::decode(&record[..]).unwrap();
        if is_tombstone {
            live.remove(&kv.key[..]);
        } else if kv.key.starts_with(PREFIX) {
            live.insert(kv.key.to_vec(), (kv.value.to_vec(), revision.main));
        }
    }
    live
}

/// Some pairs of moments share their full copy, and others do not.
#[test]
fn differences_match_the_model_in_both_directions() {
    let mut rig = Rig::on(&Memory::default(), "a");
    let mut rng = Rng::new(1);
    rig.save();
    for round in 0..12 {
        for _ in 0..12 {
            rig.churn(&mut rng);
        }
        rig.back_up(round == 6).unwrap();
    }
    let reader = rig.reader();
    let line = rig.history().line();
    assert!(line.full_copies().count() > 1);
    let open = |revision| {
        let plan = line.plan(Target::Revision(revision)).unwrap();
        let moment = reader.open(&plan, &|_| Ok(())).unwrap();
        (moment, live(rig.last_at(revision)))
    };
    let moments: Vec<_> = (1..=rig.revision()).step_by(7).map(open).collect();
    for (from, before) in &moments {
        for (to, after) in &moments {
            let mut expected = BTreeMap::new();
            for key in before.keys().chain(after.keys()) {
                let old = before.get(key).map(|(value, _)| value.clone());
                let new = after.get(key);
                if old.as_ref() != new.map(|(value, _)| value) {
                    expected.insert(key.clone(), (old, new.map_or(0, |(_, at)| *at)));
                }
            }
            let found = reader.differences(from, to, PREFIX, true, &|_| Ok(()));
            let found = found.unwrap().into_iter().map(|it| {
                let old = it.before.map(|kv| kv.value.to_vec());
                (it.key, (old, it.revision_after))
            });
            assert_eq!(
                Vec::from_iter(found),
                Vec::from_iter(expected),
                "from {} to {}",
                from.revision,
                to.revision
            );
        }
    }
}
