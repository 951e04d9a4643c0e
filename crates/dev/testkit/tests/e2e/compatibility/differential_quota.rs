//! Differential test of the space quota over gRPC: which requests Stele and etcd 3.7 reject, and
//! with which errors, at each stage from filling the database to recovery. `scripts/quota.txt`
//! covers the same with `etcdctl`.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request as Op;
use bytes::Bytes;
use testkit::grpc::{Action, Admin, Clients, Request, Step, run_steps};
use testkit::interop::{self, Version};
use testkit::{Server, need, own, wait};

/// Member ID of a single-member test server.
const MEMBER_ID: u64 = 13_195_394_291_058_371_180;

fn put(key: &str, length: usize) -> pb::PutRequest {
    pb::PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: vec![b'v'; length].into(),
        ..Default::default()
    }
}

fn delete(key: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..Default::default()
    }
}

fn range(key: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        keys_only: true,
        ..Default::default()
    }
}

fn txn(success: Vec<Op>, failure: Vec<Op>) -> Request {
    let ops = |ops: Vec<Op>| {
        ops.into_iter()
            .map(|op| pb::RequestOp { request: Some(op) })
            .collect()
    };
    Request::Txn(pb::TxnRequest {
        compare: Vec::new(),
        success: ops(success),
        failure: ops(failure),
    })
}

/// Returns one request of each kind. None of them frees space.
fn all_request_kinds(stage: i64) -> Vec<Request> {
    let nested = pb::TxnRequest {
        success: vec![pb::RequestOp {
            request: Some(Op::RequestPut(put("n", 1))),
        }],
        ..Default::default()
    };
    let mut bad = put("", 1);
    bad.ignore_value = true;
    vec![
        Request::Put(put("small", 1)),
        Request::Put(bad),
        Request::Range(range("small")),
        Request::RangeStream(range("small")),
        Request::Delete(delete("small")),
        Request::Delete(delete("missing")),
        txn(vec![], vec![]),
        txn(vec![Op::RequestRange(range("a"))], vec![]),
        txn(vec![Op::RequestPut(put("t", 1))], vec![]),
        txn(vec![], vec![Op::RequestPut(put("t", 1))]),
        txn(vec![Op::RequestTxn(nested)], vec![]),
        txn(vec![Op::RequestDeleteRange(delete("t"))], vec![]),
        Request::Grant(pb::LeaseGrantRequest {
            id: 10 + stage,
            ttl: 1000,
        }),
        Request::TimeToLive(pb::LeaseTimeToLiveRequest {
            id: 10 + stage,
            keys: true,
        }),
        Request::KeepAlive(vec![10 + stage]),
        Request::Revoke(pb::LeaseRevokeRequest { id: 10 + stage }),
        Request::Leases,
        Request::HashKv(0),
        Request::Status,
        Request::Alarms(0),
        Request::Alarms(1),
        Request::Members(true),
        Request::Admin(Admin::AuthStatus),
        Request::Admin(Admin::RoleAdd("r1")),
        Request::Admin(Admin::Snapshot),
        Request::WatchOnce(pb::WatchCreateRequest {
            key: "small".into(),
            ..Default::default()
        }),
    ]
}

fn assert_same(args: &[&str], steps: &[Step]) {
    let theirs = need!(interop::etcd(Version::V37));
    let args: Vec<String> = args.iter().map(ToString::to_string).collect();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let found = runtime.block_on(run_steps(&own::etcd(), &theirs, &args, steps));
    if let Some(mismatch) = found {
        panic!("{args:?} (left: Stele, right: etcd): {mismatch}");
    }
}

/// Returns steps that commit earlier writes to the file and wait for any alarm that they raise.
fn settle() -> [Step; 2] {
    [
        Step::send(Request::Admin(Admin::Snapshot)),
        Step::act(Action::Pause(Duration::from_secs(1))),
    ]
}

fn disarm(member: u64) -> Step {
    Step::send(Request::Admin(Admin::Disarm(member, 1)))
}

#[test]
fn quota_lifecycle_matches_etcd() {
    let mut steps = Vec::new();
    let mut stage = 0;
    let mut probe = |steps: &mut Vec<Step>| {
        stage += 1;
        steps.extend(all_request_kinds(stage).into_iter().map(Step::send));
    };
    probe(&mut steps);
    // Two values fit; the third exceeds the quota.
    for key in ["a", "b", "c"] {
        steps.push(Step::send(Request::Put(put(key, 1_000_000))));
        steps.extend(settle());
    }
    probe(&mut steps);
    steps.push(Step::act(Action::Restart));
    probe(&mut steps);
    // Disarm for another member, then for this one. The database is still full.
    steps.push(disarm(5));
    steps.push(disarm(MEMBER_ID));
    steps.push(Step::send(Request::Put(put("d", 1_000_000))));
    steps.extend(settle());
    probe(&mut steps);
    // Free space; the file keeps its size until it is defragmented. The compaction must remove both
    // keys and their history. If either remained, each commit could rewrite a megabyte, and etcd's
    // commit timing would decide when it is full again.
    for key in ["a", "b"] {
        steps.push(Step::send(Request::Delete(delete(key))));
    }
    steps.push(Step::send(Request::Compact(pb::CompactionRequest {
        revision: 10,
        physical: true,
    })));
    steps.extend(settle());
    probe(&mut steps);
    steps.push(Step::send(Request::Admin(Admin::Defragment)));
    probe(&mut steps);
    steps.push(disarm(MEMBER_ID));
    steps.push(disarm(MEMBER_ID));
    probe(&mut steps);
    steps.push(Step::send(Request::Put(put("again", 1_000_000))));
    assert_same(&["--quota-backend-bytes=2500000"], &steps);
}

/// A NOSPACE or CORRUPT alarm raised through the API acts like one that the member raised itself.
#[test]
fn manually_raised_alarms_match_etcd() {
    let mut steps: Vec<Step> = Vec::new();
    for (stage, alarm) in [(1, 1), (2, 2)] {
        steps.push(Step::send(Request::Admin(Admin::Alarm(1, alarm))));
        steps.push(Step::send(Request::Admin(Admin::Alarm(1, alarm))));
        steps.extend(all_request_kinds(stage).into_iter().map(Step::send));
        steps.push(Step::act(Action::Restart));
        steps.extend(all_request_kinds(stage).into_iter().map(Step::send));
        steps.push(Step::send(Request::Admin(Admin::Alarm(2, alarm))));
        steps.extend(all_request_kinds(stage).into_iter().map(Step::send));
    }
    assert_same(&[], &steps);
}

#[test]
fn negative_zero_and_huge_quotas_match_etcd() {
    for quota in ["-1", "0", "100000000000"] {
        let mut steps = vec![Step::send(Request::Status)];
        steps.push(Step::send(Request::Put(put("a", 1_000_000))));
        steps.extend(all_request_kinds(1).into_iter().map(Step::send));
        assert_same(&[&format!("--quota-backend-bytes={quota}")], &steps);
    }
}

/// etcd needs a defragmentation before it accepts writes again; Stele does not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compacted_space_is_reusable_without_defragmentation() {
    let server = Server::builder(own::etcd())
        .arg("--quota-backend-bytes=8000000")
        .start()
        .unwrap();
    let mut clients = Clients::new(&server.url());
    let value = "v".repeat(500_000);
    let fill = async |clients: &mut Clients| {
        let mut written = 0;
        let rejected = loop {
            match clients.put("k", &value).await {
                Ok(_) => written += 1,
                Err(error) => break error,
            }
            assert!(written < 100, "the quota is never reached");
            // Saving a snapshot commits the write to the file.
            clients.flush_to_disk().await.unwrap();
        };
        assert!(rejected.message().contains("database space exceeded"));
        written
    };
    let first = fill(&mut clients).await;
    let disarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Deactivate as i32,
        member_id: MEMBER_ID,
        alarm: pb::AlarmType::Nospace as i32,
    };
    // Without free pages, disarming has no effect.
    clients.maintenance.alarm(disarm).await.unwrap();
    assert!(clients.put("k", &value).await.is_err());
    let compaction = pb::CompactionRequest {
        revision: first + 1,
        physical: true,
    };
    clients.kv.compact(compaction).await.unwrap();
    let start = std::time::Instant::now();
    loop {
        clients.maintenance.alarm(disarm).await.unwrap();
        if clients.put("k", &value).await.is_ok() {
            break;
        }
        assert!(start.elapsed() < wait::TIMEOUT, "writes are still rejected");
    }
    let status = clients.maintenance.status(pb::StatusRequest {});
    let before = status.await.unwrap().into_inner().db_size;
    // Most of the file is reused, so it grows little before it is full again.
    let second = fill(&mut clients).await;
    assert!(second * 2 > first, "{second} after {first}");
    let status = clients.maintenance.status(pb::StatusRequest {});
    let after = status.await.unwrap().into_inner().db_size;
    assert!(after < before + 2_000_000, "{before} {after}");
}

/// Three records fill a page, and the compaction leaves one of them. etcd merges such pages too.
#[tokio::test]
async fn compaction_frees_pages_where_live_and_old_records_alternate() {
    let server = Server::fresh(own::etcd());
    let mut clients = Clients::new(&server.url());
    let value = "x".repeat(1100);
    let mut revision = 0;
    for number in 0..150 {
        for key in [&number.to_string(), "busy", "busy"] {
            revision = clients.put(key, &value).await.unwrap();
        }
    }
    clients.compact(revision, true).await.unwrap();
    let start = std::time::Instant::now();
    // The scrubber may pin the old pages until a later commit.
    loop {
        let status = clients.maintenance.status(pb::StatusRequest {}).await;
        let pages = status.unwrap().into_inner().db_size_in_use / 4096;
        if pages < 100 {
            break;
        }
        assert!(start.elapsed() < wait::TIMEOUT, "{pages} pages");
        clients.put("small", "").await.unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
