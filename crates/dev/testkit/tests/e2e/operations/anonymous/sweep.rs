//! Calls every route of a client port without credentials.
//!
//! The routes come from the tables by which the server routes requests. A new route must therefore
//! refuse the call, or be added to [`OPEN`].

use std::time::Duration;

use api::{Error, etcdserverpb as pb, v3electionpb, v3lockpb};
use member_api::method::Method;
use prost::Message as _;
use serde_json::{Value, json};
use testkit::Server;
use testkit::raw::call::{RawCall, message};
use testkit::raw::http::{self, Until};
use tokio::task::JoinSet;

/// The start of a key and of a user name, also in base64. No response may contain them.
const SECRETS: [&str; 4] = ["payroll", "cGF5cm9s", "bookkeeper", "Ym9va2tl"];

/// The routes that may respond to anyone, besides the console's files. An entry that ends in a slash
/// stands for all paths below it.
const OPEN: &[&str] = &[
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Auth/AuthStatus",
    "/grpc.health.v1.Health/",
    "/v3/maintenance/status",
    "/v3/cluster/member/list",
    "/v3/auth/status",
    "/console/api/quorum",
    "/console/api/session",
    "/health",
    "/livez",
    "/livez/",
    "/readyz",
    "/readyz/",
    "/metrics",
    "/version",
    "/debug/vars",
    "/debug/requests",
    "/debug/pprof/",
];

/// The errors with which a member that knows the users denies an anonymous caller.
const DENIALS: [Error; 3] = [
    Error::UserEmpty,
    Error::AuthFailed,
    Error::NotSupportedForLearner,
];

/// What an election's observer gets in place of any error, as in etcd.
const OBSERVE_ERROR: &str = "election: observe closed early";

/// A valid URL for a new member, at which nothing listens.
const PEER_URL: &str = "http://127.0.0.1:1";

/// How long a call may wait. A member without a leader holds the calls that need one for much longer.
/// On a busy machine this can hide a fault, but it cannot fail the test.
const PATIENCE: Duration = Duration::from_millis(1500);

/// What a call has received.
struct Outcome {
    path: String,
    /// Whether it got no response, an error that clients retry, or a denial.
    is_refused: bool,
    text: String,
}

impl Outcome {
    fn is_acceptable(&self) -> bool {
        let covers =
            |open: &&str| *open == self.path || open.ends_with('/') && self.path.starts_with(open);
        let is_open = OPEN.iter().any(covers) || console::file_paths().any(|it| it == self.path);
        (self.is_refused || is_open) && !SECRETS.iter().any(|secret| self.text.contains(secret))
    }
}

fn is_denial(text: &str) -> bool {
    text.contains(OBSERVE_ERROR) || DENIALS.iter().any(|error| text.contains(error.text()))
}

/// Returns a request that passes validation, so that only authorization can reject it. A read asks
/// for all keys, and needs no quorum if the method allows that.
fn grpc_request(method: Method) -> Vec<u8> {
    let range = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        serializable: true,
        ..Default::default()
    };
    let key = range.key.clone();
    let leader = Some(v3electionpb::LeaderKey {
        key: key.clone(),
        ..Default::default()
    });
    match method {
        Method::Range | Method::RangeStream | Method::StoredRange => range.encode_to_vec(),
        // These messages have the key in the same field.
        Method::Put | Method::DeleteRange | Method::Unlock => {
            v3lockpb::UnlockRequest { key }.encode_to_vec()
        }
        Method::Proclaim | Method::Resign => v3electionpb::ResignRequest { leader }.encode_to_vec(),
        Method::UserGet => pb::AuthUserGetRequest {
            name: "root".into(),
        }
        .encode_to_vec(),
        Method::MemberAdd => {
            let add = pb::MemberAddRequest {
                peer_urls: vec![PEER_URL.into()],
                is_learner: true,
            };
            add.encode_to_vec()
        }
        Method::Txn => {
            let request = Some(pb::request_op::Request::RequestRange(range));
            let txn = pb::TxnRequest {
                success: vec![pb::RequestOp { request }],
                ..Default::default()
            };
            txn.encode_to_vec()
        }
        Method::Watch => {
            let create = pb::WatchCreateRequest {
                key: range.key,
                range_end: range.range_end,
                start_revision: 1,
                ..Default::default()
            };
            let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
            pb::WatchRequest { request_union }.encode_to_vec()
        }
        _ => Vec::new(),
    }
}

/// Returns one body for all JSON routes, each of which ignores the fields of the others.
fn json_request() -> Value {
    json!({
        "key": "AA==",
        "range_end": "AA==",
        "serializable": true,
        "success": [{ "request_range": { "key": "AA==", "range_end": "AA==", "serializable": true } }],
        "create_request": { "key": "AA==", "range_end": "AA==", "start_revision": 1 },
        "leader": { "key": "AA==" },
        "peerURLs": [PEER_URL],
        "value": "",
        "mod_revision": 0,
        "name": "root",
        "password": "wrong",
    })
}

/// Calls a gRPC method. A member treats the clients that send their version, as Go's does, differently.
async fn call_grpc(endpoint: String, method: Method, sends_version: bool) -> Outcome {
    let path = format!("/{}", method.full_name());
    let mut call = RawCall::new(&path, message(0, &grpc_request(method)))
        .header("grpc-timeout", format!("{}m", PATIENCE.as_millis()));
    if sends_version {
        call = call.header("client-api-version", "3.7");
    }
    let (summary, body) = call.send_for_body(&endpoint).await;
    let body = String::from_utf8_lossy(&body);
    // Status 4 is DeadlineExceeded, and 14 is Unavailable.
    let is_refused = match summary.strip_prefix("200 OK, 0 bytes, status ") {
        Some(status) => status.starts_with("4:") || status.starts_with("14:") || is_denial(status),
        // A watch has its denial in a message.
        None => summary == "no answer" || summary.starts_with("broken off") || is_denial(&body),
    };
    Outcome {
        path,
        is_refused,
        text: format!("{summary} {body}"),
    }
}

/// Sends `body` with a POST, or a GET without one.
fn call_http(endpoint: &str, path: String, body: Option<&Value>) -> Outcome {
    let request = match body {
        Some(body) => post(&path, body),
        // The parameter shortens the CPU profile.
        None => http::request("GET", &format!("{path}?seconds=1"), "", b""),
    };
    let response = http::exchange(endpoint, &request, Until::Quiet(PATIENCE));
    let text = format!("{} {}", response.status, response.text());
    // Nothing has been revealed if the patience ends before the body.
    let is_held = !response.is_complete && response.body.is_empty();
    let is_refused = is_held || response.status == 503 || is_denial(&text);
    Outcome {
        path,
        is_refused,
        text,
    }
}

/// Encodes a POST with a JSON body.
pub fn post(path: &str, body: &Value) -> Vec<u8> {
    let headers = "Content-Type: application/json\r\n";
    http::request("POST", path, headers, body.to_string().as_bytes())
}

/// Calls all routes at once, and asserts that only the open ones respond, and without secrets.
pub async fn assert_reveals_nothing(server: &Server) {
    let mut calls = JoinSet::new();
    for &method in Method::ALL {
        for sends_version in [false, true] {
            calls.spawn(call_grpc(server.endpoint(), method, sends_version));
        }
    }
    let gateway = json_gateway::ROUTES.iter();
    let gateway = gateway.map(|route| format!("/v3/{}", route.path));
    let posts = gateway.chain(console::api_paths());
    let gets = frontend::http::paths().into_iter();
    let gets = gets.chain(console::file_paths());
    let posts = posts.map(|path| (path, Some(json_request())));
    for (path, body) in posts.chain(gets.map(|path| (path, None))) {
        let endpoint = server.endpoint();
        calls.spawn_blocking(move || call_http(&endpoint, path, body.as_ref()));
    }
    let outcomes = calls.join_all().await;
    let faults = outcomes.iter().filter(|outcome| !outcome.is_acceptable());
    let mut faults: Vec<String> = faults
        .map(|fault| format!("{}: {:.150}", fault.path, fault.text))
        .collect();
    faults.sort();
    faults.dedup();
    assert!(faults.is_empty(), "not refused:\n{}", faults.join("\n"));
}
