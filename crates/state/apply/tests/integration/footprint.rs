//! The footprints of encoded requests, against what applying them adds.

use api::etcdserverpb as pb;
use apply::{Footprint, Op};

use crate::support::{Host, delete, delete_op, put, put_op, request_of, success, txn_op};

fn footprint(host: &Host, op: Op) -> Footprint {
    Footprint::of(&apply::encode(&request_of(1, "user", 1, op)), &host.store)
}

#[test]
fn footprint_covers_the_records_of_any_write() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    // The changes of a closed backend stay uncommitted.
    host.backend.close().unwrap();
    let large = "x".repeat(5000);
    let puts = || success(vec![put_op("a", &large), put_op("b", "")]);
    let nested = |depth| (0..depth).fold(puts(), |txn, _| success(vec![txn_op(txn)]));
    let keeping = pb::PutRequest {
        ignore_value: true,
        ..put("a", "")
    };
    let writes: [&dyn Fn() -> Op; 5] = [
        &|| Op::Put(put("a", &large)),
        &|| Op::Put(keeping.clone()),
        &|| Op::Txn(puts()),
        &|| Op::Txn(nested(2)),
        &|| Op::Txn(nested(30)),
    ];
    for write in writes {
        let bound = footprint(&host, write()).additions.bytes();
        let before = host.backend.usage().uncommitted.bytes();
        host.run(write()).unwrap();
        let added = host.backend.usage().uncommitted.bytes() - before;
        assert!((5000..=bound).contains(&added), "{added} of {bound}");
    }
}

#[test]
fn only_puts_and_grants_have_additions() {
    let dir = tempfile::tempdir().unwrap();
    let host = Host::open(dir.path(), -1);
    let adds = |op| !footprint(&host, op).additions.is_empty();
    let put_on_failure = pb::TxnRequest {
        failure: vec![put_op("a", "")],
        ..Default::default()
    };
    assert!(adds(Op::Txn(put_on_failure)));
    assert!(adds(Op::LeaseGrant(pb::LeaseGrantRequest::default())));
    assert!(!adds(Op::DeleteRange(delete("a", "z"))));
    assert!(!adds(Op::Txn(success(vec![delete_op("a", "")]))));
    assert!(!adds(Op::LeaseRevoke(pb::LeaseRevokeRequest { id: 1 })));
    assert!(footprint(&host, Op::Compaction(pb::CompactionRequest::default())).is_compaction);
    assert_eq!(
        Footprint::of(b"\x22\xff\xff\x7f", &host.store),
        Footprint::default()
    );
}
