//! Tests of the checker.

use super::*;
use crate::checked::history::{KeyState, LeaseHistory, Observation};

fn ms(number: u64) -> Duration {
    Duration::from_millis(number)
}

fn pair(value: &str, create: i64, modified: i64, version: i64) -> KeyState {
    KeyState {
        value: value.to_owned(),
        create_revision: create,
        mod_revision: modified,
        version,
        lease: 0,
    }
}

fn change(revision: i64, key: &str, now: Option<KeyState>, before: Option<KeyState>) -> Change {
    Change {
        revision,
        key: key.to_owned(),
        after: now,
        before,
    }
}

fn op(
    endpoint: usize,
    sent: u64,
    request: Request,
    response: Option<(u64, i64, ResponseBody)>,
) -> Op {
    Op {
        endpoint,
        sent: ms(sent),
        request,
        response: response.map(|(at, revision, body)| Response {
            at: ms(at),
            revision,
            body,
        }),
    }
}

fn put(key: &str, value: &str) -> Request {
    Request::Put {
        key: key.to_owned(),
        value: value.to_owned(),
        lease: 0,
    }
}

fn read(key: &str, serializable: bool) -> Request {
    Request::Read {
        from: key.to_owned(),
        end: String::new(),
        serializable,
        revision: 0,
    }
}

fn read_body(pairs: &[(&str, KeyState)]) -> ResponseBody {
    let pairs = pairs
        .iter()
        .map(|(key, pair)| ((*key).to_owned(), pair.clone()));
    ResponseBody::Read(pairs.collect())
}

/// Returns a valid history: puts of `a` and `b`, an unacknowledged put of `a`, a swap of both, and
/// reads.
fn valid_history() -> History {
    let a2 = pair("a-1", 2, 2, 1);
    let b3 = pair("b-1", 3, 3, 1);
    let a4 = pair("a-2", 2, 4, 2);
    let a5 = pair("a-3", 2, 5, 3);
    let b5 = pair("b-3", 3, 5, 2);
    let swap = Request::Swap {
        expects: vec![("a".to_owned(), 4), ("b".to_owned(), 3)],
        writes: vec![
            ("a".to_owned(), "a-3".to_owned()),
            ("b".to_owned(), "b-3".to_owned()),
        ],
    };
    let late = Request::Swap {
        expects: vec![("a".to_owned(), 2)],
        writes: vec![("a".to_owned(), "a-4".to_owned())],
    };
    let compare_failed = ResponseBody::CompareFailed([("a".to_owned(), a5.clone())].into());
    let delete = Request::Delete {
        key: "b".to_owned(),
    };
    let ops = vec![
        op(
            0,
            10,
            put("a", "a-1"),
            Some((20, 2, ResponseBody::Put(None))),
        ),
        op(
            1,
            21,
            put("b", "b-1"),
            Some((30, 3, ResponseBody::Put(None))),
        ),
        op(0, 31, put("a", "a-2"), None),
        op(1, 60, swap, Some((70, 5, ResponseBody::Swapped))),
        op(0, 71, late, Some((80, 5, compare_failed))),
        op(
            2,
            81,
            read("a", true),
            Some((90, 2, read_body(&[("a", a2.clone())]))),
        ),
        op(
            0,
            91,
            read("a", false),
            Some((100, 5, read_body(&[("a", a5.clone())]))),
        ),
        op(
            1,
            101,
            delete,
            Some((110, 6, ResponseBody::Deleted(Some(b5.clone())))),
        ),
    ];
    let changes = [
        change(2, "a", Some(a2.clone()), None),
        change(3, "b", Some(b3.clone()), None),
        change(4, "a", Some(a4.clone()), Some(a2)),
        change(5, "a", Some(a5), Some(a4)),
        change(5, "b", Some(b5.clone()), Some(b3)),
        change(6, "b", None, Some(b5)),
    ];
    let seen = |name: &str, from: &str, end: &str, keep: fn(&Change) -> bool| WatchLog {
        name: name.to_owned(),
        from: from.to_owned(),
        end: end.to_owned(),
        first: 2,
        last: 6,
        changes: changes
            .iter()
            .filter(|change| keep(change))
            .cloned()
            .collect(),
        observations: vec![],
    };
    History {
        base: 1,
        ops,
        watch_logs: vec![
            seen("reference", "a", "c", |_| true),
            seen("one key", "b", "", |change| change.key == "b"),
        ],
        leases: vec![],
        old_leaders_renew: false,
    }
}

/// Returns the checker's report on the valid history after `corrupt` has modified it.
fn violations_after(corrupt: impl FnOnce(&mut History)) -> String {
    let mut history = valid_history();
    corrupt(&mut history);
    check(&history).join("\n")
}

fn response_mut(history: &mut History, index: usize) -> &mut Response {
    history.ops[index].response.as_mut().unwrap()
}

#[test]
fn accepts_valid_history() {
    assert_eq!(violations_after(|_| {}), "");
}

#[test]
fn detects_stale_read() {
    let old = read_body(&[("a", pair("a-1", 2, 2, 1))]);
    let found = violations_after(|history| {
        response_mut(history, 6).revision = 3;
        response_mut(history, 6).body = old;
    });
    assert!(found.starts_with("stale: 5 was known"), "{found}");
}

#[test]
fn serializable_read_may_be_stale_but_not_from_the_future() {
    let found = violations_after(|history| response_mut(history, 5).at = ms(40));
    assert_eq!(found, "", "a serializable read may be stale");
    // The read returns revision 5, whose write was sent only later.
    let newer = read_body(&[("a", pair("a-3", 2, 5, 3))]);
    let violations = violations_after(|history| {
        history.ops[5].sent = ms(35);
        response_mut(history, 5).at = ms(40);
        response_mut(history, 5).revision = 5;
        response_mut(history, 5).body = newer;
    });
    assert!(
        violations.contains("changed revision 5 after 5 was known"),
        "{violations}"
    );
}

#[test]
fn detects_wrong_value() {
    let wrong = read_body(&[("a", pair("a-2", 2, 4, 2))]);
    let found = violations_after(|history| response_mut(history, 6).body = wrong);
    assert!(found.starts_with("returned a: "), "{found}");
    let found = violations_after(|history| response_mut(history, 6).body = read_body(&[]));
    assert!(found.starts_with("returned a: None"), "{found}");
}

#[test]
fn detects_lost_write() {
    let found = violations_after(|history| {
        for seen in &mut history.watch_logs {
            seen.changes.retain(|change| change.revision != 3);
            seen.changes.retain(|change| change.key != "b");
        }
    });
    assert!(
        found.contains("acknowledged, but its revision contains []"),
        "{found}"
    );
}

#[test]
fn detects_partial_transaction() {
    let found = violations_after(|history| {
        for seen in &mut history.watch_logs {
            let half = |change: &Change| change.revision == 5 && change.key == "b";
            seen.changes.retain(|change| !half(change));
        }
    });
    assert!(
        found.contains("revision 5 contains [(\"a\", \"a-3\")]"),
        "{found}"
    );
}

#[test]
fn detects_unrequested_and_duplicated_writes() {
    let found = violations_after(|history| drop(history.ops.remove(2)));
    assert!(found.contains("unrequested write: "), "{found}");
    let again = change(
        7,
        "a",
        Some(pair("a-2", 2, 7, 4)),
        Some(pair("a-3", 2, 5, 3)),
    );
    let found = violations_after(|history| {
        history.watch_logs[0].changes.push(again);
        history.watch_logs[0].last = 7;
    });
    assert!(found.contains("executed twice"), "{found}");
}

#[test]
fn detects_wrong_compare_result() {
    let found = violations_after(|history| {
        if let Request::Swap { expects, .. } = &mut history.ops[3].request {
            expects[0].1 = 2;
        }
    });
    assert!(found.contains("its conditions did not hold"), "{found}");
    let found = violations_after(|history| {
        if let Request::Swap { expects, .. } = &mut history.ops[4].request {
            expects[0].1 = 5;
        }
    });
    assert!(found.contains("its conditions held"), "{found}");
}

#[test]
fn detects_write_ordered_before_completed_operation() {
    // The unacknowledged write was sent after revision 5 had been observed.
    let found = violations_after(|history| history.ops[2].sent = ms(75));
    assert!(
        found.contains("changed revision 4 after 5 was known"),
        "{found}"
    );
}

#[test]
fn detects_unrequested_delete_and_wrong_prev_kv() {
    let found = violations_after(|history| drop(history.ops.pop()));
    assert!(found.contains("unrequested delete"), "{found}");
    let found =
        violations_after(|history| response_mut(history, 7).body = ResponseBody::Deleted(None));
    assert!(found.contains("unrequested delete"), "{found}");
    let found = violations_after(|history| {
        response_mut(history, 1).body = ResponseBody::Put(Some(pair("x", 1, 1, 1)));
    });
    assert!(found.contains("the previous pair"), "{found}");
}

#[test]
fn detects_missing_duplicated_reordered_and_wrong_events() {
    let gap = violations_after(|history| drop(history.watch_logs[1].changes.remove(1)));
    assert!(gap.contains("one key: change 1 of 3"), "{gap}");
    let twice = violations_after(|history| {
        let again = history.watch_logs[1].changes[0].clone();
        history.watch_logs[1].changes.insert(0, again);
    });
    assert!(twice.contains("one key: change 1 of 3"), "{twice}");
    let order = violations_after(|history| history.watch_logs[1].changes.swap(0, 1));
    assert!(order.contains("one key: change 0 of 3"), "{order}");
    let wrong = violations_after(|history| history.watch_logs[1].changes[1].before = None);
    assert!(wrong.contains("one key: change 1 of 3"), "{wrong}");
    let wrong = violations_after(|history| {
        for seen in &mut history.watch_logs {
            for change in &mut seen.changes {
                if change.revision == 4 {
                    change.before = None;
                }
            }
        }
    });
    assert!(wrong.contains("previous pair"), "{wrong}");
}

#[test]
fn detects_wrong_key_metadata() {
    let found = violations_after(|history| {
        for change in &mut history.watch_logs[0].changes {
            if let Some(now) = &mut change.after
                && change.revision == 4
            {
                now.version = 9;
            }
        }
    });
    assert!(found.contains("wrong metadata in"), "{found}");
}

#[test]
fn detects_member_going_back_in_revision() {
    let found = violations_after(|history| {
        // The serializable read of revision 2 comes from the member that had already responded with
        // revision 5.
        history.ops[5].endpoint = 1;
    });
    assert!(found.contains("member 1 went back from 5"), "{found}");
}

#[test]
fn watch_events_count_as_observed() {
    let found = violations_after(|history| {
        history.watch_logs[1].observations.push(Observation {
            endpoint: 0,
            at: ms(15),
            revision: 3,
        });
    });
    assert!(
        found.contains("changed revision 3 after 3 was known"),
        "{found}"
    );
}

#[test]
fn detects_early_lease_expiry() {
    let lease = |renewed: u64, revoked: Option<u64>| LeaseHistory {
        id: 9,
        key: "l".to_owned(),
        ttl: ms(1000),
        renewed: vec![ms(0), ms(renewed)],
        revoked: revoked.map(ms),
    };
    let with = |lease: LeaseHistory| {
        violations_after(|history| {
            let stored = KeyState {
                lease: 9,
                ..pair("l-1", 7, 7, 1)
            };
            let request = Request::Put {
                key: "l".to_owned(),
                value: "l-1".to_owned(),
                lease: 9,
            };
            history
                .ops
                .push(op(0, 120, request, Some((130, 7, ResponseBody::Put(None)))));
            let reference = &mut history.watch_logs[0];
            reference.end = "z".to_owned();
            reference.last = 8;
            reference
                .changes
                .push(change(7, "l", Some(stored.clone()), None));
            reference.changes.push(change(8, "l", None, Some(stored)));
            reference.observations.push(Observation {
                endpoint: 0,
                at: ms(1500),
                revision: 8,
            });
            history.leases.push(lease);
        })
    };
    assert_eq!(with(lease(400, None)), "");
    assert_eq!(with(lease(600, Some(1400))), "");
    assert!(with(lease(600, None)).contains("lease expired at 1.5s, due Some(1.6s)"));
    assert!(with(lease(600, Some(1550))).contains("lease expired"));
}
