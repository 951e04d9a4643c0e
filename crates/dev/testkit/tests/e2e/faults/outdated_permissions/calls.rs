//! Calls of all routes that change nothing, which stay open while a test continues.
//!
//! The routes come from the tables by which the server routes requests, so a new one is included.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::{etcdserverpb as pb, stelepb, v3electionpb};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use member_api::method::Method;
use primitives::Mutex;
use prost::Message as _;
use serde_json::json;
use testkit::raw::{call::message, http as raw_http};
use testkit::{Server, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The word that the secret key, its value and its writer's name contain.
pub const SECRET: &str = "payroll";
/// The secret key. It leads an election, and the length of its prefix aligns [`SECRET`] for base64.
pub const KEY: &str = "votes/payroll";
/// The lease of the secret key.
pub const LEASE: i64 = 7;
const PREFIX: &str = "votes/";
const ELECTION: &str = "votes";

/// Parts of the paths that are left out, because they change something or never end.
const SKIPPED: &str = "put delete compact grant revoke keepalive auth login lock campaign proclaim \
    resign defrag member leadership moveleader downgrade backup health";

/// Ends of the paths whose responses reveal data about the keys without naming them.
const SUMMARIES: [&str; 5] = ["/hash", "/hashkv", "/leases", "/leaseleases", "/history"];

/// How long calls get to reveal something. On a busy machine this can hide a fault, but it cannot
/// fail a test.
const PATIENCE: Duration = Duration::from_millis(700);

/// Returns the paths of all routes that are called.
pub fn paths() -> Vec<String> {
    let grpc = Method::ALL.iter().map(|it| format!("/{}", it.full_name()));
    let json = json_gateway::ROUTES
        .iter()
        .map(|route| format!("/v3/{}", route.path));
    let is_called = |path: &String| {
        let path = path.to_lowercase();
        !SKIPPED.split(' ').any(|part| path.contains(part))
    };
    let all = grpc.chain(json).chain(console::api_paths());
    all.filter(is_called).collect()
}

fn grpc_request(method: Method) -> Vec<u8> {
    let range = pb::RangeRequest {
        key: PREFIX.into(),
        range_end: "\0".into(),
        serializable: true,
        ..Default::default()
    };
    match method {
        Method::Range | Method::RangeStream | Method::StoredRange => range.encode_to_vec(),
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
        Method::LeaseTimeToLive => {
            let id = LEASE;
            let keys = true;
            pb::LeaseTimeToLiveRequest { id, keys }.encode_to_vec()
        }
        Method::Leader | Method::Observe => {
            let name = ELECTION.into();
            v3electionpb::LeaderRequest { name }.encode_to_vec()
        }
        Method::Usage => {
            let usage = stelepb::UsageRequest {
                prefix: PREFIX.into(),
                ..Default::default()
            };
            usage.encode_to_vec()
        }
        _ => Vec::new(),
    }
}

/// Encodes a request for any JSON route, each of which ignores the fields of the others.
fn json_request(path: &str, token: Option<&str>) -> Vec<u8> {
    let [key, prefix, name, text] =
        [KEY, PREFIX, ELECTION, "roll"].map(|it| BASE64_STANDARD.encode(it));
    // The top lists repeat the keys of slow requests, but not those of the console's.
    let is_console = path.starts_with("/console/");
    let key = if is_console { &key } else { &prefix };
    let end = "AA==";
    let range = json!({ "key": key, "range_end": end, "serializable": true });
    let mut body = json!({
        "key": key, "range_end": end, "serializable": true, "success": [{ "request_range": range }],
        "create_request": { "key": key, "range_end": end, "start_revision": 1 },
        "ID": LEASE, "keys": true, "name": name, "prefix": prefix, "text": text,
    });
    if path.ends_with("/changes") {
        body["from"] = 1.into();
    }
    if path == "/console/api/lease" {
        body["id"] = format!("{LEASE:x}").into();
    }
    let login = token.map(|token| format!("Authorization: {token}\r\n"));
    let headers = login.unwrap_or_default() + "Content-Type: application/json\r\n";
    raw_http::request("POST", path, &headers, body.to_string().as_bytes())
}

/// One call, and what it has received so far.
struct Call {
    endpoint: String,
    path: String,
    token: Option<String>,
    received: Mutex<Vec<u8>>,
}

impl Call {
    /// Receives the response's messages. Returns `None` after an error.
    async fn grpc(&self, method: Method) -> Option<()> {
        let io = TcpStream::connect(&self.endpoint).await.unwrap();
        let (client, connection) = h2::client::handshake(io).await.ok()?;
        tokio::spawn(connection);
        let mut request = http::Request::post(format!("http://{}{}", self.endpoint, self.path))
            .header("content-type", "application/grpc");
        if let Some(token) = &self.token {
            request = request.header("token", token);
        }
        let mut client = client.ready().await.ok()?;
        let (response, mut stream) = client.send_request(request.body(()).unwrap(), false).ok()?;
        let body = message(0, &grpc_request(method));
        stream.send_data(body.into(), true).ok()?;
        let mut body = response.await.ok()?.into_body();
        loop {
            let data = body.data().await?.ok()?;
            self.received.lock().extend_from_slice(&data);
            body.flow_control().release_capacity(data.len()).ok()?;
        }
    }

    /// Receives the raw response. The last byte of the request waits for `last_byte`.
    async fn json(&self, last_byte: &Semaphore) -> Option<()> {
        let mut io = TcpStream::connect(&self.endpoint).await.unwrap();
        let request = json_request(&self.path, self.token.as_deref());
        let (start, end) = request.split_at(request.len() - 1);
        io.write_all(start).await.ok()?;
        // Closing the semaphore ends the wait.
        drop(last_byte.acquire().await);
        io.write_all(end).await.ok()?;
        let mut data = Vec::new();
        while io.read_buf(&mut data).await.ok()? > 0 {
            self.received.lock().append(&mut data);
        }
        Some(())
    }

    fn has_secret(&self) -> bool {
        let encoded = BASE64_STANDARD.encode(&SECRET[..6]);
        let received = self.received.lock();
        let has = |word: &str| received.windows(word.len()).any(|it| it == word.as_bytes());
        has(SECRET) || has(&encoded)
    }

    fn has_summary(&self) -> bool {
        let path = self.path.to_lowercase();
        let received = self.received.lock();
        // A gRPC message begins with its compression flag.
        let is_served = received.starts_with(b"\0") || received.starts_with(b"HTTP/1.1 200");
        // The console's list has the names of the keys, and is empty for a user who may read none.
        let is_summary = SUMMARIES.iter().any(|end| path.ends_with(end));
        is_served && is_summary && path != "/console/api/leases"
    }
}

/// Calls that are in progress. Dropping them closes their connections.
pub struct Calls {
    started: Vec<Arc<Call>>,
    tasks: JoinSet<Option<()>>,
    last_byte: Arc<Semaphore>,
}

impl Calls {
    /// Sends a request to each path.
    pub fn start(server: &Server, token: Option<&str>, paths: Vec<String>) -> Self {
        let calls = Self::start_slowly(server, token, paths);
        calls.finish_requests();
        calls
    }

    /// Like [`Calls::start`], but JSON requests lack their last byte until [`Calls::finish_requests`].
    pub fn start_slowly(server: &Server, token: Option<&str>, paths: Vec<String>) -> Self {
        let mut this = Self {
            started: Vec::new(),
            tasks: JoinSet::new(),
            last_byte: Arc::new(Semaphore::new(0)),
        };
        for path in paths {
            let call = Arc::new(Call {
                endpoint: server.endpoint(),
                path,
                token: token.map(str::to_owned),
                received: Mutex::default(),
            });
            this.started.push(Arc::clone(&call));
            let last_byte = Arc::clone(&this.last_byte);
            this.tasks.spawn(async move {
                match Method::of(&call.path) {
                    Some(method) => call.grpc(method).await,
                    None => call.json(&last_byte).await,
                }
            });
        }
        this
    }

    pub fn finish_requests(&self) {
        self.last_byte.close();
    }

    /// Waits until all calls have ended, or have had the time to reveal something.
    pub async fn give_time(&mut self) {
        let all = async { while self.tasks.join_next().await.is_some() {} };
        // Calls that wait for the member, and streams, do not end.
        let _ = tokio::time::timeout(PATIENCE, all).await;
    }

    /// Returns the paths that have revealed the secret, and with `counts_summaries` also those that
    /// have revealed the keys in another way.
    pub fn revealing(&self, counts_summaries: bool) -> BTreeSet<String> {
        let reveals =
            |call: &&Arc<Call>| call.has_secret() || counts_summaries && call.has_summary();
        let calls = self.started.iter().filter(reveals);
        calls.map(|call| call.path.clone()).collect()
    }

    /// Waits until all of `paths` have revealed something.
    pub fn assert_revealing(&self, paths: &[&str]) {
        let silent = || {
            let revealing = self.revealing(true);
            let silent = paths.iter().filter(|path| !revealing.contains(**path));
            silent.collect::<Vec<_>>()
        };
        let found = wait::until(wait::TIMEOUT, || silent().is_empty().then_some(()));
        assert!(found.is_some(), "these show nothing: {:?}", silent());
    }
}
