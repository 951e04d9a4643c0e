//! Fixed request sequences.

use testkit::raw::http::Until;

use super::SILENCE;
use super::runner::{Step, posts};

/// Returns valid and invalid requests for every unary route.
pub fn services() -> Vec<Step> {
    let mut steps = posts(KV);
    steps.extend(posts(LEASES));
    steps.extend(posts(CLUSTER));
    steps.extend(posts(MAINTENANCE));
    steps.extend(posts(USERS));
    steps.extend(posts(RECIPES));
    steps
}

const KV: &[(&str, &str)] = &[
    ("kv/range", "{}"),
    ("kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#),
    ("kv/put", r#"{"key":"Zm9v","value":"YmF6","prev_kv":true}"#),
    ("kv/put", r#"{"key":"","value":"YmF6"}"#),
    (
        "kv/put",
        r#"{"key":"Zm9v","value":"YmF6","ignore_value":true}"#,
    ),
    ("kv/put", r#"{"key":"Zm9v","lease":"5"}"#),
    ("kv/put", r#"{"key":"Zm9v","lease":5,"ignoreLease":true}"#),
    ("kv/put", r#"{"key":"bm8=","ignore_value":true}"#),
    ("kv/put", r#"{"key":"Zm9w"}"#),
    ("kv/range", r#"{"key":"Zm9v"}"#),
    (
        "kv/range",
        r#"{"key":"AA==","range_end":"AA==","sort_order":"DESCEND","sort_target":"KEY"}"#,
    ),
    (
        "kv/range",
        r#"{"key":"AA==","range_end":"AA==","limit":"1"}"#,
    ),
    (
        "kv/range",
        r#"{"key":"AA==","range_end":"AA==","count_only":true}"#,
    ),
    (
        "kv/range",
        r#"{"key":"AA==","range_end":"AA==","keys_only":true}"#,
    ),
    ("kv/range", r#"{"key":"Zm9v","revision":"2"}"#),
    ("kv/range", r#"{"key":"Zm9v","revision":"99"}"#),
    ("kv/range", r#"{"key":"Zm9v","sort_order":9}"#),
    ("kv/range", r#"{"key":"Zm9v","sort_order":"NOPE"}"#),
    ("kv/range", r#"{"key":"Zm9v","serializable":true}"#),
    ("kv/txn", "{}"),
    (
        "kv/txn",
        r#"{"compare":[{"key":"Zm9v","target":"VERSION","result":"GREATER","version":"1"}],
        "success":[{"request_put":{"key":"YQ==","value":"MQ==","prev_kv":true}},{"request_range":{"key":"YQ=="}},
        {"request_delete_range":{"key":"Yg==","range_end":"Yw==","prev_kv":true}}]}"#,
    ),
    (
        "kv/txn",
        r#"{"compare":[{"key":"Zm9v","target":"VALUE","result":"NOT_EQUAL","value":"YmF6"}],
        "success":[{"request_put":{"key":"YQ=="}}],"failure":[{"request_txn":{"success":[{"request_put":{"key":"Yg=="}}]}}]}"#,
    ),
    (
        "kv/txn",
        r#"{"compare":[{"key":"Zm9v","target":"LEASE","lease":0}],"success":[{"requestDeleteRange":{"key":"YQ=="}}]}"#,
    ),
    ("kv/txn", r#"{"compare":[{"target":"MOD"}]}"#),
    ("kv/txn", r#"{"success":[{}]}"#),
    (
        "kv/txn",
        r#"{"success":[{"request_put":{"key":"YQ=="}},{"request_put":{"key":"YQ=="}}]}"#,
    ),
    (
        "kv/txn",
        r#"{"success":[{"request_range":{"key":"YQ==","revision":100}}]}"#,
    ),
    ("kv/deleterange", "{}"),
    ("kv/deleterange", r#"{"key":"Zm9w","prev_kv":true}"#),
    ("kv/deleterange", r#"{"key":"bm8=","prev_kv":true}"#),
    ("kv/compaction", r#"{"revision":"3"}"#),
    ("kv/compaction", r#"{"revision":3,"physical":true}"#),
    ("kv/compaction", r#"{"revision":"300"}"#),
    ("kv/range", r#"{"key":"Zm9v","revision":"2"}"#),
    ("kv/rangestream", "{}"),
];

const LEASES: &[(&str, &str)] = &[
    ("lease/grant", r#"{"TTL":600,"ID":77}"#),
    ("lease/grant", r#"{"TTL":"600","ID":"77"}"#),
    ("lease/grant", r#"{"TTL":"99999999999","ID":"78"}"#),
    ("lease/grant", r#"{"ID":-5}"#),
    ("lease/grant", r#"{"ttl":600,"id":7,"ID":"79"}"#),
    ("kv/put", r#"{"key":"bA==","value":"MQ==","lease":77}"#),
    ("kv/put", r#"{"key":"bQ==","lease":"77"}"#),
    ("lease/timetolive", r#"{"ID":7700,"keys":true}"#),
    ("kv/lease/timetolive", r#"{"ID":"7700"}"#),
    ("lease/timetolive", "{}"),
    ("lease/revoke", r#"{"ID":77}"#),
    ("kv/lease/revoke", r#"{"ID":77}"#),
    ("kv/lease/revoke", r#"{"ID":"79"}"#),
    ("lease/revoke", r#"{"ID":"-5"}"#),
    ("lease/leases", "{}"),
    ("kv/lease/leases", ""),
    ("kv/range", r#"{"key":"bA=="}"#),
];

const CLUSTER: &[(&str, &str)] = &[
    ("cluster/member/list", "{}"),
    ("cluster/member/list", r#"{"linearizable":true}"#),
    ("cluster/member/add", "{}"),
    ("cluster/member/add", r#"{"peerURLs":["x"]}"#),
    ("cluster/member/add", r#"{"peerURLs":[5]}"#),
    ("cluster/member/add", r#"{"peerURLs":"x"}"#),
    (
        "cluster/member/add",
        r#"{"peerURLs":["http://127.0.0.1:2380"],"isLearner":true}"#,
    ),
    (
        "cluster/member/add",
        r#"{"peerURLs":["http://127.0.0.1:1/path"]}"#,
    ),
    ("cluster/member/remove", "{}"),
    ("cluster/member/remove", r#"{"ID":"18446744073709551615"}"#),
    ("cluster/member/remove", r#"{"ID":18446744073709551616}"#),
    ("cluster/member/remove", r#"{"ID":-1}"#),
    ("cluster/member/remove", r#"{"ID":"13195394291058371180"}"#),
    (
        "cluster/member/update",
        r#"{"ID":5,"peerURLs":["http://127.0.0.1:7"]}"#,
    ),
    ("cluster/member/promote", r#"{"ID":5}"#),
    ("cluster/member/promote", r#"{"ID":"13195394291058371180"}"#),
];

const MAINTENANCE: &[(&str, &str)] = &[
    ("maintenance/status", ""),
    ("maintenance/alarm", "{}"),
    ("maintenance/alarm", r#"{"action":"GET","alarm":"NOSPACE"}"#),
    (
        "maintenance/alarm",
        r#"{"action":"ACTIVATE","memberID":"5","alarm":"CORRUPT"}"#,
    ),
    ("maintenance/alarm", r#"{"action":0}"#),
    ("kv/put", r#"{"key":"Zm9v"}"#),
    ("maintenance/status", "{}"),
    (
        "maintenance/alarm",
        r#"{"action":"DEACTIVATE","memberID":5,"alarm":2}"#,
    ),
    (
        "maintenance/alarm",
        r#"{"action":"DEACTIVATE","memberID":5,"alarm":2}"#,
    ),
    ("maintenance/hash", "{}"),
    ("maintenance/hashkv", "{}"),
    ("maintenance/hashkv", r#"{"revision":"1"}"#),
    ("maintenance/hashkv", r#"{"revision":10000}"#),
    ("maintenance/defragment", "{}"),
    ("maintenance/transfer-leadership", "{}"),
    (
        "maintenance/transfer-leadership",
        r#"{"targetID":"13195394291058371180"}"#,
    ),
];

/// Auth requests, sent while authentication is disabled.
const USERS: &[(&str, &str)] = &[
    ("auth/status", "{}"),
    ("auth/enable", "{}"),
    ("auth/disable", "{}"),
    ("auth/authenticate", r#"{"name":"x","password":"y"}"#),
    ("auth/user/add", r#"{"name":"alice","password":"p"}"#),
    ("auth/user/add", r#"{"name":"alice","password":"p"}"#),
    ("auth/user/add", r#"{"name":"","password":"p"}"#),
    (
        "auth/user/add",
        r#"{"name":"<&>\"\\\n\u0007\u007f\u2028é","options":{"no_password":true}}"#,
    ),
    ("auth/user/list", "{}"),
    ("auth/user/get", r#"{"name":"alice"}"#),
    ("auth/user/get", r#"{"name":"bob"}"#),
    ("auth/user/changepw", r#"{"name":"bob","password":"x"}"#),
    ("auth/user/changepw", r#"{"name":"alice","password":"x"}"#),
    ("auth/role/add", r#"{"name":"r"}"#),
    ("auth/role/add", r#"{"name":"r"}"#),
    ("auth/role/add", "{}"),
    ("auth/role/grant", r#"{"name":"r"}"#),
    (
        "auth/role/grant",
        r#"{"name":"r","perm":{"permType":"READWRITE","key":"YQ==","range_end":"AA=="}}"#,
    ),
    (
        "auth/role/grant",
        r#"{"name":"r","perm":{"perm_type":1,"key":"Yg=="}}"#,
    ),
    (
        "auth/role/grant",
        r#"{"name":"r","perm":{"permType":9,"key":"Yw=="}}"#,
    ),
    (
        "auth/role/grant",
        r#"{"name":"r","perm":{"permType":"WRITE","key":"Yw==","rangeEnd":"Yg=="}}"#,
    ),
    ("auth/role/get", r#"{"role":"r"}"#),
    ("auth/role/get", r#"{"name":"r"}"#),
    ("auth/role/list", "{}"),
    ("auth/role/revoke", r#"{"role":"r","key":"Yg=="}"#),
    ("auth/role/revoke", r#"{"role":"r","key":"Yg=="}"#),
    ("auth/user/grant", r#"{"user":"alice","role":"r"}"#),
    ("auth/user/grant", r#"{"user":"alice","role":"nope"}"#),
    ("auth/user/revoke", r#"{"name":"alice","role":"r"}"#),
    ("auth/user/revoke", r#"{"name":"alice","role":"r"}"#),
    ("auth/role/delete", r#"{"role":"r"}"#),
    ("auth/role/delete", r#"{"role":"r"}"#),
    ("auth/user/delete", r#"{"name":"alice"}"#),
    ("auth/user/delete", r#"{"name":"alice"}"#),
    ("auth/status", ""),
];

const RECIPES: &[(&str, &str)] = &[
    ("lease/grant", r#"{"TTL":600,"ID":500}"#),
    ("lock/lock", r#"{"name":"bG9jaw==","lease":"500"}"#),
    ("lock/lock", r#"{"name":"bG9jaw==","lease":"501"}"#),
    ("lock/unlock", r#"{"key":"bG9jay8xZjQ="}"#),
    ("lock/unlock", "{}"),
    ("election/leader", r#"{"name":"ZQ=="}"#),
    (
        "election/campaign",
        r#"{"name":"ZQ==","lease":500,"value":"djE="}"#,
    ),
    ("election/leader", r#"{"name":"ZQ=="}"#),
    (
        "election/proclaim",
        r#"{"leader":{"name":"ZQ==","key":"ZS8xZjQ=","rev":"1","lease":"500"},"value":"djI="}"#,
    ),
    ("election/proclaim", "{}"),
    ("election/resign", "{}"),
    (
        "election/resign",
        r#"{"leader":{"name":"ZQ==","key":"ZS8xZjQ=","rev":"1","lease":"500"}}"#,
    ),
];

/// Returns requests for the streaming routes: watch, keep-alive, snapshot and observe.
pub fn streams() -> Vec<Step> {
    let mut steps = posts(&[
        ("kv/put", r#"{"key":"Zm9v","value":"MQ=="}"#),
        ("kv/put", r#"{"key":"Zm9v","value":"Mg=="}"#),
        ("kv/deleterange", r#"{"key":"Zm9v"}"#),
        ("lease/grant", r#"{"TTL":600,"ID":500}"#),
        (
            "election/campaign",
            r#"{"name":"ZQ==","lease":500,"value":"djE="}"#,
        ),
    ]);
    let watches: [(&str, usize); 11] = [
        (r#"{"create_request":{"key":"Zm9v"}}"#, 1),
        (
            r#"{"createRequest":{"key":"Zm9v","startRevision":"2","prevKv":true}}"#,
            2,
        ),
        (
            r#"{"create_request":{"key":"Zm9v","start_revision":2,"filters":["NOPUT","XX",7]}}"#,
            2,
        ),
        (
            r#"{"create_request":{"key":"Zm9v","start_revision":2,"filters":["NODELETE"]}}"#,
            2,
        ),
        (
            r#"{"create_request":{"key":"Zm9v"}}{"create_request":{"key":"Zm9w"}}"#,
            2,
        ),
        (
            r#"{"create_request":{"key":"Zm9v","watch_id":"7"}}
            {"create_request":{"key":"Zm9v","watch_id":7}}{"cancel_request":{"watch_id":7}}"#,
            3,
        ),
        (r#"{"create_request":{"key":"Yg==","range_end":"YQ=="}}"#, 1),
        (r#"{"create_request":{"key":"Zm9v","watch_id":-3}}"#, 1),
        (r#"{"create_request":{}}"#, 1),
        (r#"{}{"create_request":{"key":"Zm9v"}}"#, 1),
        (r#"{"create_request":{"key":"Zm9v"}}xxx"#, 1),
    ];
    for (body, lines) in watches {
        steps.push(Step::post("watch", body).until(Until::Lines(lines)));
    }
    // Without a request, the stream sends nothing.
    steps.push(Step::post("watch", "").until(SILENCE));
    steps.push(Step::post("watch", "{}").until(SILENCE));
    steps.push(Step::post("watch", r#"{"create_request":{"key":"Zm9v"}}"#).until(SILENCE));
    steps.extend(posts(&[
        ("lease/keepalive", r#"{"ID":500}"#),
        ("lease/keepalive", r#"{"ID":500}{"ID":"500"}  {"ID":7}"#),
        ("lease/keepalive", r#"{"ID":500}{"ID":"x"}{"ID":7}"#),
        ("lease/keepalive", r#"{"ID":500}{"ID""#),
        ("lease/keepalive", "{}"),
        ("lease/keepalive", ""),
        ("maintenance/snapshot", ""),
        ("maintenance/snapshot", "{}"),
        ("maintenance/snapshot", "xx"),
        ("maintenance/snapshot", r#"{"a":"#),
        ("election/observe", r#"{"name":5}"#),
        ("election/observe", r#"{"name":"ZQ==""#),
    ]));
    steps.push(Step::post("election/observe", r#"{"name":"ZQ=="}"#).until(Until::Lines(1)));
    steps.push(Step::post("election/observe", r#"{"name":"bm8="}"#).until(SILENCE));
    steps.push(
        Step::post("watch", r#"{"create_request":{"key":"Zm9v"}}"#).with("Grpc-Timeout: 300m\r\n"),
    );
    steps.push(Step::post("watch", "").with("Grpc-Timeout: 300m\r\n"));
    steps.push(Step::post("lease/keepalive", "").with("Grpc-Timeout: 1n\r\n"));
    steps.push(Step::post("maintenance/snapshot", "").with("Grpc-Timeout: 1n\r\n"));
    steps.extend(posts(&[("kv/compaction", r#"{"revision":4}"#)]));
    let compacted = r#"{"create_request":{"key":"Zm9v","start_revision":2}}"#;
    steps.push(Step::post("watch", compacted).until(Until::Lines(2)));
    steps
}

/// Returns requests that enable authentication and then use valid and invalid tokens.
pub fn users() -> Vec<Step> {
    let mut steps = posts(&[
        ("auth/user/add", r#"{"name":"root","password":"r"}"#),
        ("auth/enable", ""),
        ("auth/role/add", r#"{"name":"root"}"#),
        ("auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("auth/user/add", r#"{"name":"alice","password":"a"}"#),
        ("auth/role/add", r#"{"name":"r"}"#),
        (
            "auth/role/grant",
            r#"{"name":"r","perm":{"permType":"READWRITE","key":"YQ==","range_end":"Yg=="}}"#,
        ),
        ("auth/user/grant", r#"{"user":"alice","role":"r"}"#),
        ("lease/grant", r#"{"TTL":600,"ID":500}"#),
        ("auth/enable", ""),
        ("auth/enable", ""),
        ("kv/range", r#"{"key":"YQ=="}"#),
        ("auth/status", ""),
        ("maintenance/snapshot", ""),
        ("lease/keepalive", r#"{"ID":500}"#),
        (
            "auth/authenticate",
            r#"{"name":"alice","password":"wrong"}"#,
        ),
        ("auth/authenticate", r#"{"name":"nobody","password":"a"}"#),
    ]);
    steps.push(Step::post("watch", r#"{"create_request":{"key":"YQ=="}}"#).until(Until::Lines(1)));
    for user in ["alice", "root"] {
        let login = format!(r#"{{"name":"{user}","password":"{}"}}"#, &user[..1]);
        steps.push(Step::post("auth/authenticate", login));
        let headers = [
            "Authorization: {TOKEN}\r\n",
            "Authorization: Bearer {TOKEN}\r\n",
            "Grpc-Metadata-Token: {TOKEN}\r\n",
        ];
        for header in headers {
            steps.extend(as_user(header));
        }
    }
    let bad = [
        "Authorization: bearer {TOKEN}\r\n",
        "Authorization: x\r\n",
        "Token: {TOKEN}\r\n",
        "Authorization:\r\n",
    ];
    for header in bad {
        steps.push(Step::post("kv/range", r#"{"key":"YQ=="}"#).with(header));
        steps.push(Step::post("maintenance/snapshot", "").with(header));
        steps.push(
            Step::post("watch", r#"{"create_request":{"key":"YQ=="}}"#)
                .with(header)
                .until(Until::Lines(1)),
        );
    }
    steps.push(Step::post("auth/disable", "").with("Authorization: {TOKEN}\r\n"));
    steps.push(Step::post("kv/range", r#"{"key":"eg=="}"#));
    steps
}

fn as_user(header: &str) -> Vec<Step> {
    let mut steps = posts(&[
        ("kv/put", r#"{"key":"YQ==","value":"MQ=="}"#),
        ("kv/put", r#"{"key":"eg=="}"#),
        ("kv/range", r#"{"key":"YQ==","range_end":"Yg=="}"#),
        ("kv/range", r#"{"key":"YQ==","range_end":"eg=="}"#),
        (
            "kv/txn",
            r#"{"success":[{"request_range":{"key":"eg=="}}]}"#,
        ),
        ("auth/user/list", ""),
        ("auth/user/get", r#"{"name":"alice"}"#),
        ("maintenance/hash", ""),
        ("maintenance/status", ""),
        ("kv/compaction", r#"{"revision":1000}"#),
        ("cluster/member/list", ""),
        ("lease/keepalive", r#"{"ID":500}"#),
        ("maintenance/snapshot", ""),
    ]);
    for key in ["YQ==", "eg=="] {
        let create = format!(r#"{{"create_request":{{"key":"{key}"}}}}"#);
        steps.push(Step::post("watch", create).until(Until::Lines(1)));
    }
    steps.into_iter().map(|step| step.with(header)).collect()
}

/// Returns requests that test routing and the effect of headers.
pub fn paths_and_headers() -> Vec<Step> {
    let key = r#"{"key":"Zm9v"}"#;
    let mut steps = Vec::new();
    let paths = [
        "/v3",
        "/v3/",
        "/v3?x=1",
        "/v3/nope",
        "/v3/kv",
        "/v3/kv/range/",
        "/v3/kv/range:x",
        "/v3/kv/range?key=Zm9v",
        "/v3/kv%2Frange",
        "/v3/kv/r%61nge",
        "/v3%2Fkv/range",
        "//v3/kv/range",
        "/v3//kv/range",
        "/v3/./kv/range",
        "/v3/kv/../kv/range",
        "/v3beta",
        "/v3beta/",
        "/v3beta/kv/range",
        "/v3beta/nope",
        "/v3beta//kv/range",
        "/v3betax",
        "/v3alpha/kv/range",
        "/v3alpha",
        "/",
        "//",
        "//health",
        "/health/",
        "/health//",
        "/./health?serializable=true",
        "/nope",
        "//nope?x=1&y=%3Cz%3E",
        "/a/../b",
        "/..",
        "/livez//x",
        "/version/",
        "//a%20b",
        "//%C3%A9'",
        "/swagger.json",
        "/v3/swagger.json",
        "/openapi.json",
        "/debug",
        "/v2/keys",
        "/v3/KV/range",
        "/v3/watch/",
        "/v3/kv/%72ange",
    ];
    for path in paths {
        for method in ["GET", "POST", "PUT", "OPTIONS"] {
            // HEAD is tested below: for a document it returns only the length.
            steps.push(Step::new(method, path, key));
        }
    }
    for path in ["/v3/kv/range", "/v3/watch", "/v3/nope", "//nope"] {
        for method in ["HEAD", "DELETE", "PATCH", "FOO"] {
            steps.push(Step::new(method, path, ""));
        }
    }
    let headers = [
        "Content-Type: text/plain\r\n",
        "Content-Type: text/event-stream\r\n",
        "Accept: text/event-stream\r\n",
        "Accept-Encoding: gzip\r\n",
        "Content-Encoding: gzip\r\n",
        "Expect: 100-continue\r\n",
        "Origin: http://x.y\r\n",
        "Grpc-Timeout: 5S\r\n",
        "Grpc-Timeout: 5x\r\n",
        "Grpc-Timeout: S\r\n",
        "Grpc-Timeout: 1n\r\n",
        "Grpc-Timeout: -5S\r\n",
        "Grpc-Timeout: 999999999S\r\n",
        "Grpc-Metadata-Foo: bar\r\n",
        "Grpc-Metadata-Foo-Bin: ***\r\n",
        "Grpc-Metadata-Foo-Bin: aGFsbG8\r\n",
        "Grpc-Metadata-Hasleader: true\r\n",
        "Grpc-Metadata-: x\r\n",
        "Grpc-Metadata-Client-Api-Version: \u{e9}\r\n",
        "Grpc-Metadata-Grpc-Timeout: 1n\r\n",
        "Grpc-Metadata-Content-Type: x\r\n",
        "Grpc-Metadata-Grpc-Encoding: x\r\n",
        "X-HTTP-Method-Override: GET\r\n",
        "X-HTTP-Method-Override: get\r\nContent-Type: application/x-www-form-urlencoded\r\n",
        "Authorization: Bearer x\r\n",
        "Token: x\r\n",
    ];
    for header in headers {
        steps.push(Step::post("kv/range", key).with(header));
    }
    steps.push(Step::new("GET", "/v3/kv/range", "").with("X-HTTP-Method-Override: POST\r\n"));
    steps
}
