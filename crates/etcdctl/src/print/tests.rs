//! Output format tests. The expected strings are what etcdctl 3.7.3 printed for these messages.

use api::RawKv;
use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::mvccpb::Event;

use super::*;

const HEADER: pb::ResponseHeader = pb::ResponseHeader {
    cluster_id: 324952591200643719,
    member_id: 3319814642761637952,
    revision: 4,
    raft_term: 2,
};
const JSON_HEADER: &str = r#"{"cluster_id":324952591200643719,"member_id":3319814642761637952,"revision":4,"raft_term":2}"#;
const FIELDS_HEADER: &str = r#""ClusterID" : 324952591200643719
"MemberID" : 3319814642761637952
"Revision" : 4
"RaftTerm" : 2
"#;

fn print(response: &dyn Printable, format: Format, hex: bool) -> String {
    let printed = Style { format, hex }.print(response);
    String::from_utf8(printed.unwrap()).unwrap()
}

fn pair() -> RawKv {
    RawKv::encode(b"lk", 4, 4, 1, b"v", 2324036104887129349)
}

#[test]
fn ranges() {
    let range = pb::RangeResponse {
        header: Some(HEADER),
        kvs: vec![pair()],
        more: false,
        count: 1,
    };
    assert_eq!(print(&range, Format::Simple, false), "lk\nv\n");
    assert_eq!(print(&range, Format::Simple, true), "\\x6c\\x6b\n\\x76\n");
    assert_eq!(print(&ValuesOnly(&range), Format::Simple, false), "v\n");
    let json = format!(
        "{{\"header\":{JSON_HEADER},\"kvs\":[{{\"key\":\"bGs=\",\"create_revision\":4,\"mod_revision\":4,\
         \"version\":1,\"value\":\"dg==\",\"lease\":2324036104887129349}}],\"count\":1}}\n"
    );
    assert_eq!(print(&range, Format::Json, false), json);
    assert_eq!(print(&range, Format::Json, true), json);
    let pair = r#""Key" : "lk"
"CreateRevision" : 4
"ModRevision" : 4
"Version" : 1
"Value" : "v"
"Lease" : 2324036104887129349
"More" : false
"Count" : 1
"#;
    assert_eq!(
        print(&range, Format::Fields, false),
        format!("{FIELDS_HEADER}{pair}")
    );
    let hex = print(&range, Format::Fields, true);
    assert!(hex.starts_with("\"ClusterID\" : 48276a8f75b6a87\n\"MemberID\" : 2e1259d415f2a040\n"));
    assert!(hex.contains("\"Value\" : \"v\"\n\"Lease\" : 2040a2862cfad505\n"));
    let error = Style {
        format: Format::Table,
        hex: false,
    }
    .print(&range);
    assert_eq!(
        error.unwrap_err().to_string(),
        "table not supported as output format"
    );
}

/// Returns a response of each kind that has a list of pairs, as itself and in its encoding.
fn large_responses() -> Vec<(Box<dyn Printable>, Vec<u8>)> {
    use pb::response_op::Response;

    fn both(response: impl Printable + prost::Message + 'static) -> (Box<dyn Printable>, Vec<u8>) {
        let encoded = response.encode_to_vec();
        (Box::new(response), encoded)
    }
    let header = Some(HEADER);
    let kvs = vec![RawKv::encode(b"key", 1, 2, 3, &[0xff; 1000], 4); 200];
    let events = kvs.iter().map(|kv| Event {
        kv: Some(kv.clone()),
        ..Default::default()
    });
    let watch = pb::WatchResponse {
        header,
        events: events.collect(),
        ..Default::default()
    };
    let range = pb::RangeResponse {
        header,
        kvs: kvs.clone(),
        more: true,
        count: 300,
    };
    let delete = pb::DeleteRangeResponse {
        header,
        deleted: 200,
        prev_kvs: kvs,
    };
    let responses = [
        Some(Response::ResponseRange(range.clone())),
        Some(Response::ResponsePut(pb::PutResponse::default())),
        Some(Response::ResponseDeleteRange(delete.clone())),
        Some(Response::ResponseTxn(pb::TxnResponse::default())),
        None,
    ];
    let responses = responses.map(|response| pb::ResponseOp { response }).into();
    let txn = pb::TxnResponse {
        header,
        succeeded: true,
        responses,
    };
    vec![both(range), both(delete), both(txn), both(watch)]
}

/// A destination that reports each write, and fails once the receiver is gone.
struct Writes(std::sync::mpsc::Sender<Vec<u8>>);

impl std::io::Write for Writes {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.send(bytes.to_vec()).map_err(std::io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn large_responses_are_written_in_pieces() {
    for (response, encoded) in large_responses() {
        for (format, hex) in [
            (Format::Simple, false),
            (Format::Simple, true),
            (Format::Fields, false),
            (Format::Json, false),
            (Format::Protobuf, false),
        ] {
            let style = Style { format, hex };
            let (sender, receiver) = std::sync::mpsc::channel();
            let mut out = Buffer::new(Writes(sender));
            style.write(&*response, &mut out).unwrap();
            out.flush().unwrap();
            let pieces: Vec<_> = receiver.try_iter().collect();
            assert!(pieces.iter().all(|piece| piece.len() < 70_000), "{format}");
            assert!(pieces.concat() == style.print(&*response).unwrap());
            assert!(format != Format::Protobuf || pieces.concat() == encoded);

            drop(receiver);
            style.write(&*response, &mut out).unwrap();
            out.flush().unwrap_err();
        }
    }
}

#[test]
fn transactions() {
    let operation = |response| pb::ResponseOp {
        response: Some(response),
    };
    let revision = |revision| {
        Some(pb::ResponseHeader {
            revision,
            ..Default::default()
        })
    };
    let txn = pb::TxnResponse {
        header: Some(HEADER),
        succeeded: true,
        responses: vec![
            operation(pb::response_op::Response::ResponsePut(pb::PutResponse {
                header: revision(4),
                prev_kv: None,
            })),
            operation(pb::response_op::Response::ResponseRange(
                pb::RangeResponse {
                    header: revision(4),
                    kvs: vec![pair()],
                    more: false,
                    count: 1,
                },
            )),
            operation(pb::response_op::Response::ResponseDeleteRange(
                pb::DeleteRangeResponse {
                    header: revision(4),
                    deleted: 0,
                    prev_kvs: Vec::new(),
                },
            )),
        ],
    };
    assert_eq!(
        print(&txn, Format::Simple, false),
        "SUCCESS\n\nOK\n\nlk\nv\n\n0\n"
    );
    let json = print(&txn, Format::Json, false);
    assert!(
        json.contains(
            r#""succeeded":true,"responses":[{"Response":{"response_put":{"header":{"revision":4}}}},"#
        ),
        "{json}"
    );
    assert!(
        json.ends_with(
            "{\"Response\":{\"response_delete_range\":{\"header\":{\"revision\":4}}}}]}\n"
        ),
        "{json}"
    );
    let fields = print(&txn, Format::Fields, false);
    let put = "\"Succeeded\" : true\n\"ClusterID\" : 0\n\"MemberID\" : 0\n\"Revision\" : 4\n\"RaftTerm\" : 0\n";
    assert!(fields.contains(put), "{fields}");
}

#[test]
fn watches() {
    let mut response = pb::WatchResponse {
        header: Some(HEADER),
        watch_id: 7,
        ..Default::default()
    };
    let top = r#""CompactRevision":0,"Canceled":false,"Created":false,"CancelReason":""}"#;
    assert_eq!(
        print(&response, Format::Json, false),
        format!("{{\"Header\":{JSON_HEADER},\"Events\":null,{top}\n")
    );
    response.events = vec![
        Event {
            r#type: 0,
            kv: Some(pair()),
            prev_kv: Some(RawKv::encode(b"lk", 4, 4, 1, b"old", 0)),
        },
        Event {
            r#type: 1,
            kv: Some(RawKv::encode(b"lk", 0, 5, 0, b"", 0)),
            prev_kv: None,
        },
    ];
    assert_eq!(
        print(&response, Format::Simple, false),
        "PUT\nlk\nold\nlk\nv\nDELETE\nlk\n\n"
    );
    let json = print(&response, Format::Json, false);
    let delete = r#"{"type":1,"kv":{"key":"bGs=","mod_revision":5}}],"#;
    assert!(json.contains(delete), "{json}");
    let bytes = Style {
        format: Format::Protobuf,
        hex: false,
    }
    .print(&response)
    .unwrap();
    let printed = <pb::WatchResponse as prost::Message>::decode(&*bytes).unwrap();
    assert_eq!((printed.watch_id, printed.events.len()), (0, 2));
}

#[test]
fn leases() {
    let mut response = pb::LeaseTimeToLiveResponse {
        header: Some(HEADER),
        id: 0x2040a2862cfad505,
        ttl: 999,
        granted_ttl: 1000,
        keys: vec!["a".into(), "b".into()],
    };
    let with_keys = LeaseTimeToLive {
        response: &response,
        keys: true,
    };
    assert_eq!(
        print(&with_keys, Format::Simple, true),
        "lease 2040a2862cfad505 granted with TTL(1000s), remaining(999s), attached keys([a b])\n"
    );
    let head = JSON_HEADER.trim_end_matches('}');
    assert_eq!(
        print(&with_keys, Format::Json, false),
        format!(
            "{head},\"id\":2324036104887129349,\"ttl\":999,\"granted-ttl\":1000,\"keys\":[\"YQ==\",\"Yg==\"]}}\n"
        )
    );
    let protobuf = Style {
        format: Format::Protobuf,
        hex: false,
    };
    let encoded = protobuf.print(&with_keys).unwrap();
    let printed = <pb::ResponseHeader as prost::Message>::decode(&*encoded).unwrap();
    assert_eq!(printed, HEADER);

    response.id = 0x123;
    response.ttl = -1;
    response.granted_ttl = 0;
    response.keys.clear();
    let expired = LeaseTimeToLive {
        response: &response,
        keys: false,
    };
    assert_eq!(
        print(&expired, Format::Simple, false),
        "lease 0000000000000123 already expired\n"
    );
    assert!(
        print(&expired, Format::Json, false)
            .ends_with("\"id\":291,\"ttl\":-1,\"granted-ttl\":0,\"keys\":null}\n")
    );
    let none = pb::LeaseLeasesResponse {
        header: Some(HEADER),
        leases: Vec::new(),
    };
    assert_eq!(print(&none, Format::Simple, false), "found 0 leases\n");
    assert_eq!(
        print(&none, Format::Json, false),
        format!("{head},\"leases\":[]}}\n")
    );
}

#[test]
fn members() {
    let header = pb::ResponseHeader {
        revision: 0,
        ..HEADER
    };
    let member = pb::Member {
        id: 3319814642761637952,
        name: "n1".to_owned(),
        peer_urls: vec!["http://127.0.0.1:23800".to_owned()],
        client_urls: vec!["http://127.0.0.1:23790".to_owned()],
        is_learner: false,
    };
    let list = pb::MemberListResponse {
        header: Some(header),
        members: vec![member.clone()],
    };
    assert_eq!(
        print(&list, Format::Simple, false),
        "2e1259d415f2a040, started, n1, http://127.0.0.1:23800, http://127.0.0.1:23790, false\n"
    );
    let rest = r#""name":"n1","peerURLs":["http://127.0.0.1:23800"],"clientURLs":["http://127.0.0.1:23790"]}]}"#;
    assert_eq!(
        print(&list, Format::Json, false),
        format!(
            "{{\"header\":{{\"cluster_id\":324952591200643719,\"member_id\":3319814642761637952,\"raft_term\":2}},\
             \"members\":[{{\"ID\":3319814642761637952,{rest}\n"
        )
    );
    assert_eq!(
        print(&list, Format::Json, true),
        format!(
            "{{\"header\":{{\"cluster_id\":\"48276a8f75b6a87\",\"member_id\":\"2e1259d415f2a040\",\"raft_term\":2}},\
             \"members\":[{{\"ID\":\"2e1259d415f2a040\",{rest}\n"
        )
    );
    let table = "\
┌──────────────────┬─────────┬──────┬────────────────────────┬────────────────────────┬────────────┐
│        ID        │ STATUS  │ NAME │       PEER ADDRS       │      CLIENT ADDRS      │ IS LEARNER │
├──────────────────┼─────────┼──────┼────────────────────────┼────────────────────────┼────────────┤
│ 2e1259d415f2a040 │ started │   n1 │ http://127.0.0.1:23800 │ http://127.0.0.1:23790 │      false │
└──────────────────┴─────────┴──────┴────────────────────────┴────────────────────────┴────────────┘
";
    assert_eq!(print(&list, Format::Table, false), table);

    let removed = MemberChanged::removed(
        0xabc,
        pb::MemberRemoveResponse {
            header: Some(header),
            members: vec![member],
        },
    );
    assert_eq!(
        print(&removed, Format::Simple, false),
        "Member              abc removed from cluster  48276a8f75b6a87\n"
    );
    assert_eq!(
        print(&removed, Format::Json, true),
        print(&list, Format::Json, true)
    );
}

#[test]
fn endpoints() {
    let status = vec![EndpointStatus {
        endpoint: "127.0.0.1:23790".to_owned(),
        status: pb::StatusResponse {
            header: Some(HEADER),
            version: "3.7.3".to_owned(),
            db_size: 20480,
            leader: 3319814642761637952,
            raft_index: 28,
            raft_term: 2,
            raft_applied_index: 28,
            db_size_in_use: 16384,
            storage_version: "3.7.0".to_owned(),
            db_size_quota: 2147483648,
            downgrade_info: Some(pb::DowngradeInfo::default()),
            ..Default::default()
        },
    }];
    assert_eq!(
        print(&status, Format::Simple, false),
        "127.0.0.1:23790, 2e1259d415f2a040, 3.7.3, 3.7.0, 20 kB, 16 kB, 20%, 2.1 GB, true, false, 2, 28, 28, , , false\n"
    );
    assert_eq!(
        print(&status, Format::Json, false),
        format!(
            "[{{\"Endpoint\":\"127.0.0.1:23790\",\"Status\":{{\"header\":{JSON_HEADER},\"version\":\"3.7.3\",\
             \"dbSize\":20480,\"leader\":3319814642761637952,\"raftIndex\":28,\"raftTerm\":2,\"raftAppliedIndex\":28,\
             \"dbSizeInUse\":16384,\"storageVersion\":\"3.7.0\",\"dbSizeQuota\":2147483648,\"downgradeInfo\":{{}}}}}}]\n"
        )
    );
    let none: Vec<EndpointStatus> = Vec::new();
    assert_eq!(print(&none, Format::Json, false), "null\n");
    let health = vec![EndpointHealth {
        endpoint: "a:1".to_owned(),
        health: true,
        took: "4.01868ms".to_owned(),
        error: String::new(),
    }];
    assert_eq!(
        print(&health, Format::Fields, false),
        "\"Endpoint\" : \"a:1\"\n\"Health\" : true\n\"Took\" : 4.01868ms\n\"Error\" : \n\n"
    );
    assert_eq!(
        print(&health, Format::Json, false),
        "[{\"endpoint\":\"a:1\",\"health\":true,\"took\":\"4.01868ms\"}]\n"
    );
}

#[test]
fn alarms_and_changes() {
    let alarms = pb::AlarmResponse {
        header: None,
        alarms: vec![pb::AlarmMember {
            member_id: 9,
            alarm: 1,
        }],
    };
    assert_eq!(
        print(&alarms, Format::Simple, false),
        "memberID:9 alarm:NOSPACE\n"
    );
    assert_eq!(
        print(&alarms, Format::Json, false),
        "{\"alarms\":[{\"memberID\":9,\"alarm\":1}]}\n"
    );
    let moved = LeaderMoved {
        from: 10,
        to: 11,
        response: pb::MoveLeaderResponse { header: None },
    };
    assert_eq!(
        print(&moved, Format::Simple, false),
        "Leadership transferred from a to b\n"
    );
    assert_eq!(print(&moved, Format::Json, false), "{}\n");
    let done = Acknowledged::new("User u created", Some(HEADER));
    assert_eq!(print(&done, Format::Simple, false), "User u created\n");
    assert_eq!(print(&done, Format::Fields, false), FIELDS_HEADER);
}

#[test]
fn roles() {
    let permission = |perm_type, key: &'static str, range_end: &'static str| Permission {
        perm_type,
        key: key.into(),
        range_end: range_end.into(),
    };
    let response = pb::AuthRoleGetResponse {
        header: Some(HEADER),
        perm: vec![
            permission(0, "a", "b"),
            permission(2, "foo", ""),
            permission(1, "p", "x"),
            permission(0, "z", "\0"),
        ],
    };
    let role = RoleInfo {
        name: "r1",
        response: &response,
    };
    assert_eq!(
        print(&role, Format::Simple, false),
        "Role r1\nKV Read:\n\t[a, b) (prefix a)\n\tfoo\n\t[z, <open ended>\nKV Write:\n\tfoo\n\t[p, x)\n"
    );
    assert!(print(&role, Format::Fields, false).contains(
        "\"PermType\" :  READ\n\"Key\" : \"a\"\n\"RangeEnd\" : \"b\"\n\"PermType\" :  READWRITE\n"
    ));
    let root = RoleInfo {
        name: "root",
        response: &pb::AuthRoleGetResponse::default(),
    };
    assert_eq!(
        print(&root, Format::Simple, false),
        "Role root\nKV Read:\n\t[, <open ended>\nKV Write:\n\t[, <open ended>\n"
    );
    for (range_end, range) in [
        (&b""[..], "key foo"),
        (b"g", "range [foo, g)"),
        (b"\0", "range [foo, <open ended>"),
    ] {
        let text = permission_revoked("r1", b"foo", range_end);
        assert_eq!(
            String::from_utf8(text).unwrap(),
            format!("Permission of {range} is revoked from role r1")
        );
    }
}
