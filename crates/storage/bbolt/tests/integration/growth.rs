//! The bounds on the file's growth, against real commits of seeded mixtures of record sizes.

use bbolt::{Additions, BucketMut, Db, Demand, Options, Room};
use primitives::Rng;

use crate::support::open;

const BUCKET: &[u8] = b"key";
const FILL_PERCENT: f64 = 0.9;

type Key = [u8; 16];

/// Draws the size of a value. Most are next to a size at which the packing of leaves changes.
fn draw_size(rng: &mut Rng, page: usize) -> usize {
    let near = match rng.below(7) {
        0 => return rng.below(40),
        1 => return rng.below(page),
        2 => return rng.below(40 * page),
        3 => page * 3 / 10,
        4 => page / 2,
        _ => page / 2 * (2 + rng.below(10_usize)),
    };
    near - 64 + rng.below(64_usize)
}

fn room(db: &Db) -> Room {
    let tx = db.read().unwrap();
    Room {
        page_size: db.page_size().into(),
        free: db.free_runs(),
        tail: tx.bucket(BUCKET).unwrap().unwrap().tail().unwrap(),
    }
}

/// Commits `change`, checks the growth against the bound, and returns the allocated pages.
fn commit(db: &Db, demand: Demand, change: impl FnOnce(&mut BucketMut<'_>)) -> u64 {
    let bound = db.size() + room(db).growth(demand);
    let mut tx = db.write().unwrap();
    let mut bucket = tx.bucket(BUCKET).unwrap().unwrap();
    bucket.set_fill_percent(FILL_PERCENT);
    change(&mut bucket);
    let stats = tx.commit().unwrap();
    assert!(
        db.size() <= bound,
        "{} exceeds {bound} for {demand:?}",
        db.size()
    );
    // The meta page needs no allocation.
    stats.pages.saturating_sub(1)
}

fn append(db: &Db, records: &[(Key, usize)]) {
    let addition = |(key, size): &(Key, usize)| Additions::record(key.len() + size);
    let demand = room(db).demand(records.iter().map(addition).sum());
    let pages = commit(db, demand, |bucket| {
        for (key, size) in records {
            bucket.put(key, &vec![0; *size]).unwrap();
        }
    });
    assert!(pages <= demand.pages, "{pages} exceed {demand:?}");
}

fn delete(db: &Db, keys: &[Key]) {
    let planned = db
        .read()
        .unwrap()
        .demand_of_deletions(BUCKET, keys, FILL_PERCENT);
    let demand = planned.unwrap();
    let pages = commit(db, demand, |bucket| {
        for key in keys {
            assert!(bucket.delete(key).unwrap());
        }
    });
    assert_eq!(pages, demand.pages);
}

fn run(seed: u64) {
    let mut rng = Rng::new(seed);
    let dir = tempfile::tempdir().unwrap();
    let options = Options {
        page_size: rng.pick(&[4096, 4096, 4096, 16384]),
        no_sync: true,
        no_freelist_sync: true,
        ..Options::default()
    };
    let db = open(&dir.path().join("db"), options);
    let mut tx = db.write().unwrap();
    tx.create_bucket(BUCKET).unwrap();
    tx.commit().unwrap();

    let mut new_keys = (0..).map(u128::to_be_bytes);
    let mut stored = Vec::new();
    let mut sizes = Vec::new();
    for _ in 0..12 {
        if sizes.is_empty() || rng.chance(40) {
            let page = db.page_size() as usize;
            sizes = (0..=rng.below(3))
                .map(|_| draw_size(&mut rng, page))
                .collect();
        }
        let most = (2_000_000 / (1 + sizes.iter().max().unwrap())).min(600);
        let mixture = sizes.iter().copied().cycle().take(1 + rng.below(most));
        let records: Vec<(Key, usize)> = new_keys.by_ref().zip(mixture).collect();
        append(&db, &records);
        stored.extend(records.iter().map(|(key, _)| *key));

        let percent = rng.pick(&[0, 10, 50, 90]);
        let overwritten: Vec<Key> = stored.extract_if(.., |_| rng.chance(percent)).collect();
        delete(&db, &overwritten);
    }
}

#[test]
fn commits_stay_within_their_bounds() {
    let is_long = std::env::var_os("STELE_LONG").is_some_and(|value| value == "1");
    for seed in 0..if is_long { 3000 } else { 60 } {
        println!("seed {seed}");
        run(seed);
    }
}
