//! Tests of the individual lessor rules.

use std::collections::BTreeMap;
use std::time::Duration;

use backend::Records;
use bytes::Bytes;
use lease::{Config, Error, Lessor, Renewal, TimeToLive};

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

impl Bucket {
    fn all(&self) -> Vec<(Bytes, Bytes)> {
        self.0
            .iter()
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }
}

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn key(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Collects all leases that are expired at `now`, over as many calls as needed.
fn drain(lessor: &mut Lessor, now: Duration) -> Vec<i64> {
    let mut ids = Vec::new();
    loop {
        let batch = lessor.expired(now, 500);
        let full = batch.ids.len() == 500;
        ids.extend(batch.ids);
        if !batch.more && !full {
            ids.sort_unstable();
            return ids;
        }
    }
}

#[test]
fn grant_validates_id_and_ttl_and_raises_short_ttl() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    assert_eq!(lessor.grant(&mut bucket, 0, 10, s(0)), Err(Error::NotFound));
    assert_eq!(
        lessor.grant(&mut bucket, 1, lease::MAX_TTL + 1, s(0)),
        Err(Error::TtlTooLarge)
    );
    assert_eq!(
        lessor.grant(&mut bucket, 1, lease::MAX_TTL, s(0)),
        Ok(lease::MAX_TTL)
    );
    assert_eq!(lessor.grant(&mut bucket, 1, 10, s(0)), Err(Error::Exists));
    // The TTL is checked before the duplicate ID.
    assert_eq!(
        lessor.grant(&mut bucket, 1, i64::MAX, s(0)),
        Err(Error::TtlTooLarge)
    );
    for (id, ttl) in [(2, 0), (3, -5), (-4, i64::MIN), (i64::MIN, 1)] {
        assert_eq!(lessor.grant(&mut bucket, id, ttl, s(0)), Ok(2));
    }
    assert_eq!(lessor.len(), 5);
    // The raised TTL is the one that is stored.
    assert_eq!(
        &bucket.0[&Bytes::copy_from_slice(&2i64.to_be_bytes())][..],
        [8, 2, 16, 2]
    );
}

#[test]
fn revoke_gives_the_keys_in_bytewise_order_and_removes_record_and_attachments() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    lessor.grant(&mut bucket, 7, 10, s(0)).unwrap();
    for text in ["b", "a/2", "a", "\u{7f}", "a/10"] {
        lessor.attach(7, key(text)).unwrap();
    }
    let keys = lessor.revoke(&mut bucket, 7).unwrap();
    assert_eq!(keys, ["a", "a/10", "a/2", "b", "\u{7f}"].map(key));
    lessor.detach_revoked(7, &keys);
    assert_eq!(lessor.lease_of(b"b"), None);
    assert!(bucket.0.is_empty() && lessor.is_empty());
    assert_eq!(lessor.revoke(&mut bucket, 7), Err(Error::NotFound));
}

#[test]
fn revoke_orders_long_keys_and_leaves_other_leases_alone() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    // Keys that differ only in trailing zeros, or only far beyond their common prefix.
    let mut keys: Vec<_> = (0..40)
        .map(|zeros| format!("prefix/{}", "\0".repeat(zeros)))
        .collect();
    keys.extend((0..400).map(|i| format!("prefix/{}{i}", "x".repeat(i % 30))));
    // The small lease removes its keys one by one, and the large one in a scan.
    for (id, keys) in [(1, &keys[..5]), (2, &keys[5..438]), (3, &keys[438..])] {
        lessor.grant(&mut bucket, id, 10, s(0)).unwrap();
        for key in keys {
            lessor.attach(id, key).unwrap();
        }
    }
    for (id, range) in [(1, 0..5), (2, 5..438)] {
        let mut expected = keys[range].to_vec();
        expected.sort();
        let revoked = lessor.revoke(&mut bucket, id).unwrap();
        assert_eq!(revoked, expected);
        lessor.detach_revoked(id, &revoked);
    }
    let attached: Vec<_> = keys
        .iter()
        .filter_map(|key| lessor.lease_of(key.as_bytes()))
        .collect();
    assert_eq!(attached, [3, 3]);
}

#[test]
fn a_put_moves_a_key_between_leases_and_lease_zero_detaches_it() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    lessor.grant(&mut bucket, 1, 10, s(0)).unwrap();
    lessor.grant(&mut bucket, 2, 10, s(0)).unwrap();
    lessor.reattach(key("k"), 0);
    assert_eq!(lessor.lease_of(b"k"), None);
    lessor.reattach(key("k"), 1);
    lessor.reattach(key("k"), 1);
    assert_eq!(lessor.lease_of(b"k"), Some(1));
    lessor.reattach(key("k"), 2);
    assert_eq!(lessor.keys(1).unwrap().count(), 0);
    assert!(lessor.keys(2).unwrap().eq([&key("k")]));
    lessor.reattach(key("k"), 0);
    assert_eq!(lessor.lease_of(b"k"), None);
    assert_eq!(lessor.keys(2).unwrap().count(), 0);
    assert_eq!(lessor.attach(3, key("k")), Err(Error::NotFound));
    assert_eq!(lessor.attach(0, key("k")), Err(Error::NotFound));
}

#[test]
fn timers_run_only_on_the_primary() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    lessor.grant(&mut bucket, 1, 10, s(0)).unwrap();
    assert!(!lessor.is_primary());
    assert_eq!(lessor.renew(1, s(1)), Err(Error::NotPrimary));
    assert_eq!(lessor.time_to_live(1, s(1)), Err(Error::NotPrimary));
    assert_eq!(drain(&mut lessor, s(1_000_000)), [0; 0]);
    lessor.promote(1, s(100), s(1));
    // The full TTL plus one election timeout.
    assert_eq!(
        lessor.time_to_live(1, s(100)),
        Ok(TimeToLive {
            ttl: 11,
            granted_ttl: 10
        })
    );
    assert_eq!(lessor.time_to_live(2, s(100)), Err(Error::NotFound));
    assert_eq!(drain(&mut lessor, s(110)), [0; 0]);
    lessor.demote();
    assert_eq!(drain(&mut lessor, s(200)), [0; 0]);
    lessor.promote(2, s(300), s(1));
    assert_eq!(drain(&mut lessor, s(310)), [0; 0]);
    assert_eq!(drain(&mut lessor, s(311)), [1]);
}

#[test]
fn remaining_ttl_is_rounded_towards_zero_and_negative_once_overdue() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    lessor.promote(1, s(0), s(1));
    lessor.grant(&mut bucket, 1, 10, s(0)).unwrap();
    let ttl = |lessor: &Lessor, ms| {
        lessor
            .time_to_live(1, Duration::from_millis(ms))
            .unwrap()
            .ttl
    };
    assert_eq!(ttl(&lessor, 0), 10);
    assert_eq!(ttl(&lessor, 1), 9);
    assert_eq!(ttl(&lessor, 9999), 0);
    assert_eq!(ttl(&lessor, 10_000), 0);
    assert_eq!(ttl(&lessor, 10_999), 0);
    assert_eq!(ttl(&lessor, 60_500), -50);
}

#[test]
fn renewal_restores_the_full_ttl() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    lessor.promote(1, s(0), s(1));
    lessor.grant(&mut bucket, 1, 10, s(0)).unwrap();
    for now in [5, 14, 23] {
        let renewed = Renewal::Renewed {
            ttl: 10,
            clear_checkpoint: false,
        };
        assert_eq!(lessor.renew(1, s(now)), Ok(renewed));
        assert_eq!(drain(&mut lessor, s(now + 9)), [0; 0]);
    }
    assert_eq!(drain(&mut lessor, s(33)), [1]);
    assert_eq!(lessor.renew(9, s(0)), Err(Error::NotFound));
}

/// The former leader may acknowledge a later renewal, but only of a lease that it knows.
#[test]
fn renewal_keeps_the_extension_of_an_inherited_lease() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    lessor.grant(&mut bucket, 1, 10, s(0)).unwrap();
    lessor.promote(1, s(0), s(2));
    lessor.grant(&mut bucket, 2, 10, s(0)).unwrap();
    for id in [1, 2] {
        lessor.renew(id, s(1)).unwrap();
    }
    assert_eq!(drain(&mut lessor, s(10)), [0; 0]);
    assert_eq!(drain(&mut lessor, s(11)), [2]);
    assert_eq!(drain(&mut lessor, s(12)), [1]);
}

#[test]
fn an_expired_lease_cannot_be_renewed() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    lessor.promote(1, s(0), s(1));
    for id in [1, 2] {
        lessor.grant(&mut bucket, id, 10, s(0)).unwrap();
    }
    assert_eq!(lessor.renew(1, s(10)), Ok(Renewal::Expired));
    assert_eq!(drain(&mut lessor, s(10)), [1, 2]);
    assert_eq!(lessor.renew(1, s(11)), Ok(Renewal::Expired));
    lessor.revoke(&mut bucket, 1).unwrap();
    assert_eq!(lessor.renew(1, s(11)), Err(Error::NotFound));
}

/// A renewal uses the arrival time of its request, which may precede the last scan for expired
/// leases.
#[test]
fn stale_renewal_does_not_revive_expired_lease() {
    let mut lessor = Lessor::new(1);
    let mut records = Bucket::default();
    lessor.promote(1, s(0), s(0));
    lessor.grant(&mut records, 1, 10, s(0)).unwrap();
    lessor.grant(&mut records, 2, 20, s(0)).unwrap();
    assert_eq!(drain(&mut lessor, s(11)), [1]);
    assert_eq!(lessor.renew(1, s(9)), Ok(Renewal::Expired));
    assert!(matches!(lessor.renew(2, s(9)), Ok(Renewal::Renewed { .. })));
}

#[test]
fn stale_renewal_does_not_shorten_lease() {
    let mut lessor = Lessor::new(1);
    let mut records = Bucket::default();
    lessor.promote(1, s(0), s(0));
    lessor.grant(&mut records, 1, 10, s(0)).unwrap();
    lessor.renew(1, s(8)).unwrap();
    lessor.renew(1, s(2)).unwrap();
    assert!(drain(&mut lessor, s(17)).is_empty());
    assert_eq!(drain(&mut lessor, s(19)), [1]);
}

#[test]
fn unrevoked_expired_leases_are_reported_again_after_the_retry_interval() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    lessor.promote(1, s(0), s(1));
    lessor.grant(&mut bucket, 1, 10, s(0)).unwrap();
    assert_eq!(drain(&mut lessor, s(10)), [1]);
    assert_eq!(drain(&mut lessor, s(16)), [0; 0]);
    assert_eq!(drain(&mut lessor, s(17)), [1]);
    // A requeued lease is reported again immediately, and only once.
    lessor.requeue_expired(&[1, 99], s(17));
    assert_eq!(drain(&mut lessor, s(17)), [1]);
    assert_eq!(drain(&mut lessor, s(23)), [0; 0]);
    assert_eq!(drain(&mut lessor, s(24)), [1]);
    lessor.revoke(&mut bucket, 1).unwrap();
    assert_eq!(drain(&mut lessor, s(100)), [0; 0]);
}

#[test]
fn scan_respects_limit_and_next_scan_continues() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    lessor.promote(1, s(0), s(1));
    for id in 1..=1200 {
        lessor.grant(&mut bucket, id, 10, s(0)).unwrap();
    }
    let mut sizes = Vec::new();
    for _ in 0..4 {
        sizes.push(lessor.expired(s(10), 500).ids.len());
    }
    assert_eq!(sizes, [500, 500, 200, 0]);
}

#[test]
fn election_with_many_leases_spreads_expiries() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    for id in 1..=20_000 {
        lessor.grant(&mut bucket, id, 60, s(0)).unwrap();
    }
    lessor.promote(1, s(100), s(1));
    let mut seen = 0;
    for second in 100..200 {
        let ids = drain(&mut lessor, Duration::from_millis(second * 1000 + 999));
        assert!(ids.len() <= 750, "{} in second {second}", ids.len());
        assert!(second >= 161 || ids.is_empty());
        for id in ids {
            lessor.revoke(&mut bucket, id).unwrap();
            seen += 1;
        }
    }
    assert_eq!(seen, 20_000);
}

/// Below the threshold, expiries are not spread: 999 leases may expire together.
#[test]
fn an_election_with_few_leases_moves_nothing() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    for id in 1..=999 {
        lessor.grant(&mut bucket, id, 60, s(0)).unwrap();
    }
    lessor.promote(1, s(0), s(1));
    assert_eq!(drain(&mut lessor, s(60)).len(), 0);
    assert_eq!(drain(&mut lessor, s(61)).len(), 999);
}

/// `expired` sets the timers of existing leases lazily after a promotion. A lease without a timer
/// must behave as if it had one.
#[test]
fn leases_without_a_timer_can_be_renewed_queried_and_listed() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    for id in 1..=3 {
        lessor.grant(&mut bucket, id, 10 * id, s(0)).unwrap();
    }
    lessor.promote(1, s(100), s(1));
    assert_eq!(lessor.time_to_live(2, s(100)).unwrap().ttl, 21);
    assert_eq!(lessor.renew(1, s(115)), Ok(Renewal::Expired));
    lessor.renew(3, s(115)).unwrap();
    lessor.grant(&mut bucket, 4, 2, s(115)).unwrap();
    assert_eq!(lessor.leases().sorted(), [1, 4, 2, 3]);
    assert_eq!(drain(&mut lessor, s(145)), [1, 2, 3, 4]);
}

#[test]
fn leases_are_sorted_by_remaining_time_on_the_primary_and_by_id_elsewhere() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    for (id, ttl) in [(5, 10), (1, 30), (3, 20)] {
        lessor.grant(&mut bucket, id, ttl, s(0)).unwrap();
    }
    assert_eq!(lessor.leases().sorted(), [1, 3, 5]);
    lessor.promote(1, s(0), s(1));
    assert_eq!(lessor.leases().sorted(), [5, 3, 1]);
}

#[test]
fn recovery_loads_records_and_raises_short_ttl_in_memory_only() {
    let mut old = Lessor::new(2);
    let mut bucket = Bucket::default();
    old.grant(&mut bucket, 1, 3, s(0)).unwrap();
    old.grant(&mut bucket, -2, 100, s(0)).unwrap();
    old.checkpoint(&mut bucket, -2, 40, true, s(0));
    let before = bucket.all();

    let mut lessor = Lessor::new(5);
    lessor.promote(1, s(0), s(0));
    lessor.recover_records(bucket.all()).unwrap();
    assert!(!lessor.is_primary());
    assert_eq!(lessor.granted_ttl(1), Ok(5));
    lessor.attach(-2, key("c")).unwrap();
    assert_eq!(lessor.attach(9, key("b")), Err(Error::NotFound));
    assert_eq!(lessor.lease_of(b"c"), Some(-2));
    assert_eq!(bucket.all(), before);

    lessor.promote(2, s(0), s(1));
    assert_eq!(drain(&mut lessor, s(6)), [1]);
    assert_eq!(drain(&mut lessor, s(12)), [0; 0]);
    assert_eq!(drain(&mut lessor, s(13)), [1]);
    // The checkpoint applies: 40 + 1 seconds, not 100 + 1.
    assert_eq!(drain(&mut lessor, s(40)), [1]);
    assert_eq!(drain(&mut lessor, s(41)), [-2]);
}

#[test]
fn recovery_of_broken_records_is_an_error_and_changes_nothing() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    lessor.grant(&mut bucket, 1, 3, s(0)).unwrap();
    let broken = [(Bytes::from_static(b"12345678"), Bytes::from_static(&[0xff]))];
    let error = lessor.recover_records(broken).unwrap_err();
    assert_eq!(error.to_string(), "corrupt lease record b\"12345678\"");
    assert!(lessor.exists(1));
}

fn with_checkpoints() -> Lessor {
    let mut config = Config::new(2);
    config.checkpoint_interval = Some(s(300));
    Lessor::with_config(config)
}

#[test]
fn checkpoints_come_every_interval_for_leases_that_outlive_it() {
    let mut lessor = with_checkpoints();
    let mut bucket = Bucket::default();
    lessor.promote(1, s(0), s(1));
    lessor.grant(&mut bucket, 1, 1000, s(0)).unwrap();
    lessor.grant(&mut bucket, 2, 300, s(0)).unwrap();
    assert_eq!(lessor.due_checkpoints(s(299), 1000), []);
    assert_eq!(lessor.due_checkpoints(s(300), 1000), [(1, 700)]);
    lessor.checkpoint(&mut bucket, 1, 700, false, s(300));
    assert_eq!(lessor.due_checkpoints(s(599), 1000), []);
    assert_eq!(lessor.due_checkpoints(s(600), 1000), [(1, 400)]);
    // The next checkpoint is due even if the previous proposal was lost.
    assert_eq!(lessor.due_checkpoints(s(900), 1000), [(1, 100)]);
    assert_eq!(lessor.due_checkpoints(s(5000), 1000), []);
}

#[test]
fn checkpoint_is_skipped_right_after_renewal() {
    let mut lessor = with_checkpoints();
    let mut bucket = Bucket::default();
    lessor.promote(1, s(0), s(1));
    lessor.grant(&mut bucket, 1, 1000, s(0)).unwrap();
    lessor.renew(1, s(300)).unwrap();
    assert_eq!(lessor.due_checkpoints(s(300), 1000), []);
    assert_eq!(lessor.due_checkpoints(s(600), 1000), [(1, 700)]);
}

#[test]
fn renewal_after_checkpoint_requires_clearing_it() {
    let mut lessor = with_checkpoints();
    let mut bucket = Bucket::default();
    lessor.promote(1, s(0), s(1));
    lessor.grant(&mut bucket, 1, 1000, s(0)).unwrap();
    lessor.checkpoint(&mut bucket, 1, 700, true, s(300));
    lessor.checkpoint(&mut bucket, 99, 700, true, s(300));
    let stored = [8, 1, 16, 0xe8, 7, 24, 0xbc, 5];
    assert_eq!(
        bucket.all(),
        [(key("\0\0\0\0\0\0\0\u{1}"), Bytes::copy_from_slice(&stored))]
    );
    let clear = |clear_checkpoint| {
        Ok(Renewal::Renewed {
            ttl: 1000,
            clear_checkpoint,
        })
    };
    lessor.end_checkpoints(&[(1, 700)]);
    assert_eq!(lessor.renew(1, s(301)), clear(true));
    // The running timer already has the full TTL.
    assert_eq!(lessor.time_to_live(1, s(301)).unwrap().ttl, 1000);
    lessor.checkpoint(&mut bucket, 1, 0, true, s(301));
    assert_eq!(lessor.renew(1, s(302)), clear(false));
    assert_eq!(&bucket.all()[0].1[..], [8, 1, 16, 0xe8, 7]);
}

#[test]
fn new_leader_resumes_from_the_checkpoint() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    lessor.grant(&mut bucket, 1, 1000, s(0)).unwrap();
    lessor.checkpoint(&mut bucket, 1, 50, false, s(0));
    lessor.promote(1, s(0), s(1));
    assert_eq!(
        lessor.time_to_live(1, s(0)).unwrap(),
        TimeToLive {
            ttl: 51,
            granted_ttl: 1000
        }
    );
    lessor.renew(1, s(1)).unwrap();
    assert_eq!(lessor.time_to_live(1, s(1)).unwrap().ttl, 1000);
}

#[test]
fn maximum_ttl_does_not_overflow() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    bucket.put(
        backend::Bucket::Lease,
        &1i64.to_be_bytes(),
        // TTL and remaining TTL of i64::MAX, as a corrupt or malicious file might contain.
        Bytes::from_static(&[
            8, 1, 16, 255, 255, 255, 255, 255, 255, 255, 255, 127, 24, 255, 255, 255, 255, 255,
            255, 255, 255, 127,
        ]),
    );
    lessor.recover_records(bucket.all()).unwrap();
    lessor.promote(1, Duration::MAX, Duration::MAX);
    assert_eq!(drain(&mut lessor, s(1)), [0; 0]);
    assert!(lessor.time_to_live(1, s(0)).unwrap().ttl > 0);
    lessor.promote(2, s(5), s(1));
    lessor.renew(1, s(5)).unwrap();
    assert_eq!(drain(&mut lessor, s(10_000_000_000)), [0; 0]);
}

/// With a million leases, each call does a bounded amount of work. The test counts calls, not time.
#[test]
fn a_million_leases_need_a_bounded_number_of_calls() {
    struct DiscardRecords;
    impl Records for DiscardRecords {
        fn put(&mut self, _: backend::Bucket, _: &[u8], _: Bytes) {}
        fn delete(&mut self, _: backend::Bucket, _: &[u8]) {}
    }
    let mut lessor = Lessor::new(2);
    for id in 1..=1_000_000 {
        lessor.grant(&mut DiscardRecords, id, 5000, s(0)).unwrap();
    }
    lessor.promote(1, s(0), s(1));
    let mut calls = 0;
    while lessor.expired(s(1), 500).more {
        calls += 1;
    }
    assert!(calls <= 1_000_000 / (4 * 1024) + 1, "{calls}");
    for id in 1..=1_000_000 {
        lessor.renew(id, s(1)).unwrap();
    }
    assert_eq!(drain(&mut lessor, s(5000)), [0; 0]);
    assert_eq!(lessor.expired(s(5001), 500).ids.len(), 500);
}

#[test]
fn checkpoint_is_in_flight_until_its_proposer_says_otherwise() {
    let mut lessor = with_checkpoints();
    let mut bucket = Bucket::default();
    lessor.promote(1, s(0), s(1));
    lessor.grant(&mut bucket, 1, 310, s(0)).unwrap();
    let due = lessor.due_checkpoints(s(300), 1000);
    assert_eq!(due, [(1, 10)]);
    // An earlier clearing is applied late, and then the checkpoint itself.
    for remaining in [0, 10] {
        lessor.checkpoint(&mut bucket, 1, remaining, true, s(300));
        assert_eq!(lessor.renew(1, s(300)), Ok(Renewal::Checkpointing));
    }
    lessor.end_checkpoints(&due);
    let renewed = Renewal::Renewed {
        ttl: 310,
        clear_checkpoint: true,
    };
    assert_eq!(lessor.renew(1, s(300)), Ok(renewed));
}

#[test]
fn expiry_holds_for_its_whole_term_and_no_longer() {
    let mut lessor = Lessor::new(2);
    let mut bucket = Bucket::default();
    lessor.promote(4, s(0), s(1));
    lessor.grant(&mut bucket, 1, 5, s(0)).unwrap();
    assert_eq!(drain(&mut lessor, s(6)), [1]);
    lessor.promote(4, s(6), s(1));
    assert_eq!(lessor.renew(1, s(6)), Ok(Renewal::Expired));
    assert_eq!(lessor.expired_in_term(1), Some(4));
    lessor.promote(5, s(6), s(1));
    assert_eq!(lessor.expired_in_term(1), None);
}
