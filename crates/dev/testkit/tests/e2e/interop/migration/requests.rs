//! Requests to a Stele member must have the same effect on the old members of its cluster.

use api::etcdserverpb as pb;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as RequestOp;
use testkit::grpc::{Clients, Request, WatchLog, generate};
use testkit::interop::Version;
use testkit::{Cluster, need};

use super::{Migration, STABLE_LEADER, is_long, releases, writable};

fn op(request: RequestOp) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

fn put(key: &'static str) -> pb::RequestOp {
    op(RequestOp::RequestPut(pb::PutRequest {
        key: key.into(),
        value: "v".into(),
        ..Default::default()
    }))
}

fn get(key: &'static str, revision: i64) -> pb::RequestOp {
    op(RequestOp::RequestRange(pb::RangeRequest {
        key: key.into(),
        revision,
        ..Default::default()
    }))
}

fn txn(compare: Vec<pb::Compare>, success: Vec<pb::RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest {
        compare,
        success,
        failure: vec![put("failure")],
    }
}

/// Starts a mixed cluster in which Stele, member 0, acts as the old release.
async fn start(migration: &Migration) -> (Cluster, Clients) {
    let mut cluster = migration.start(&[STABLE_LEADER]);
    cluster.servers[0].stop();
    migration.to_stele(&mut cluster.servers[0]);
    let clients = writable(&cluster.servers[0]).await;
    (cluster, clients)
}

fn assert_not_capable<T: std::fmt::Debug>(result: Result<T, tonic::Status>) {
    assert_eq!(result.unwrap_err().message(), "etcdserver: not capable");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_3_2_would_misapply_are_rejected() {
    let (cluster, mut stele) = start(&need!(Migration::from(Version::V32))).await;
    let compare = pb::Compare {
        key: "a".into(),
        target_union: Some(TargetUnion::Version(0)),
        ..Default::default()
    };
    let range_compare = pb::Compare {
        range_end: "z".into(),
        ..compare.clone()
    };
    let lease_compare = pb::Compare {
        target: CompareTarget::Lease as i32,
        target_union: Some(TargetUnion::Lease(1)),
        ..compare
    };
    let nested = op(RequestOp::RequestTxn(txn(vec![], vec![put("nested")])));
    for request in [
        txn(vec![range_compare], vec![put("a")]),
        txn(vec![lease_compare], vec![put("a")]),
        txn(vec![], vec![nested]),
    ] {
        assert_not_capable(stele.kv.txn(request).await);
    }
    let learner = pb::MemberAddRequest {
        peer_urls: vec!["http://127.0.0.1:1".to_owned()],
        is_learner: true,
    };
    assert_not_capable(stele.cluster.member_add(learner).await);
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate as i32,
        member_id: 1,
        alarm: pb::AlarmType::Corrupt as i32,
    };
    assert_not_capable(stele.maintenance.alarm(alarm).await);
    let user = pb::AuthUserAddRequest {
        name: "certificate-only".to_owned(),
        options: Some(api::authpb::UserAddOptions { no_password: true }),
        ..Default::default()
    };
    assert_not_capable(stele.auth.user_add(user).await);
    assert_not_capable(stele.grant(-1, 60).await);
    cluster.servers[0].wait_for_log("\"feature\":\"nested transaction\"");

    // 3.2 finds a missing operand equal to anything, where later releases compare with 0.
    stele.put("a", "v").await.unwrap();
    for (result, holds) in [
        (CompareResult::Equal, true),
        (CompareResult::Greater, false),
    ] {
        let without_operand = pb::Compare {
            key: "a".into(),
            result: result as i32,
            ..Default::default()
        };
        let request = txn(vec![without_operand], vec![put("success")]);
        let response = stele.kv.txn(request).await.unwrap().into_inner();
        assert_eq!(response.succeeded, holds);
    }
    cluster.assert_same_keys().await;
}

/// Old members apply the writes of a transaction even if one of its ranges fails on the proposer.
#[tokio::test(flavor = "multi_thread")]
async fn a_failing_range_stops_its_transaction_on_old_members_too() {
    let (cluster, mut stele) = start(&need!(Migration::from(Version::V35))).await;
    let compacted = stele.put("key", "1").await.unwrap();
    let kept = stele.put("key", "2").await.unwrap();
    stele.put("key", "3").await.unwrap();
    stele.compact(kept, false).await.unwrap();
    for (revision, error) in [(compacted, "compacted"), (kept + 1000, "future")] {
        let request = txn(vec![], vec![put("lost"), get("key", revision)]);
        let status = stele.kv.txn(request).await.unwrap_err();
        assert!(status.message().contains(error), "{status}");
    }
    let request = pb::TxnRequest {
        compare: vec![],
        success: vec![get("key", kept), put("key"), get("key", 0)],
        failure: vec![get("key", compacted)],
    };
    let responses = stele.kv.txn(request).await.unwrap().into_inner().responses;
    let values = responses.iter().map(|op| match &op.response {
        Some(pb::response_op::Response::ResponseRange(range)) => range.kvs[0].value(),
        _ => "put".into(),
    });
    assert_eq!(values.collect::<Vec<_>>(), ["2", "put", "v"]);
    assert_eq!(stele.get("lost", 0).await.unwrap().0, None);
    cluster.assert_same_keys().await;
}

/// Sends random writes to Stele. The old members must survive them and end up with the same keys.
async fn random_writes(version: Version, count: usize) {
    let (cluster, mut stele) = start(&need!(Migration::from(version))).await;
    let mut watch = WatchLog::open(&stele);
    let seed = if is_long() { std::process::id() } else { 1 };
    println!("seed {seed}");
    for (number, request) in generate(seed.into(), count).iter().enumerate() {
        if let Request::Put(_)
        | Request::Delete(_)
        | Request::Txn(_)
        | Request::Compact(_)
        | Request::Grant(_)
        | Request::Revoke(_) = request
        {
            request.send(&mut stele, &mut watch).await;
        }
        if number % 50 == 0 {
            cluster.assert_same_keys().await;
        }
    }
    assert!(stele.revision().await.unwrap() > count as i64 / 20);
    cluster.assert_same_keys().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn random_writes_have_the_same_effect_on_old_members() {
    for version in releases(&[Version::V32], Version::V32) {
        random_writes(version, if is_long() { 4000 } else { 600 }).await;
    }
}

/// 3.5 allows one learner, whatever `--max-learners` says on the Stele members.
#[tokio::test(flavor = "multi_thread")]
async fn a_second_learner_is_rejected_as_in_3_5() {
    let migration = need!(Migration::from(Version::V35));
    let mut cluster = migration.start(&["--strict-reconfig-check=false", STABLE_LEADER]);
    cluster.servers[0].stop();
    cluster.servers[0].add_arg("--max-learners=2");
    migration.to_stele(&mut cluster.servers[0]);
    let mut stele = writable(&cluster.servers[0]).await;
    let ports = [(); 2].map(|()| testkit::ports::Port::reserve());
    let mut results = Vec::new();
    for port in &ports {
        let request = pb::MemberAddRequest {
            peer_urls: vec![format!("http://127.0.0.1:{}", port.number())],
            is_learner: true,
        };
        results.push(stele.cluster.member_add(request).await.is_ok());
    }
    assert_eq!(results, [true, false]);
}
