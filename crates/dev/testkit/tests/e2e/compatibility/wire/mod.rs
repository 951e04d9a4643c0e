//! What clients see below the decoded message: headers, trailers, HTTP/2 settings, the boundaries of
//! chunks and frames, and how each stream ends. Stele and etcd play the same scenes over gRPC, JSON and
//! WebSockets, with and without TLS, and may differ only as the manual lists.

mod client;
mod listed;
mod parser;
mod scene;
mod script;
mod transcript;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use testkit::certs::Ca;
use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::proxy::{Kind, Proxy};
use testkit::{Builder, Server, need, own, wait};
use tokio::task::JoinSet;

use self::client::{Address, Client};
use self::listed::{Difference, Listed};
use self::scene::{Scene, Step, post};
use self::transcript::Aspects;
use self::transcript::Transport::{self, Grpc, Json2, Json10, Json11, WebSocket};

/// The aspects of each scene, by a name such as `Grpc+TLS Watch compacted`.
type Recording = BTreeMap<String, Aspects>;
type Script = fn(Transport) -> Vec<Scene>;

/// A server and what it has sent so far.
struct Stage {
    server: Server,
    address: Address,
    is_etcd: bool,
    recording: Recording,
    _certificates: tempfile::TempDir,
}

impl Stage {
    fn start(mut builder: Builder, is_etcd: bool, is_secure: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let issuer = Ca::new("authority");
        if is_secure {
            let [cert, key] = issuer.issue(dir.path(), "server", "").server_flags("");
            builder = builder.secure_clients().arg(cert).arg(key);
        }
        let server = builder.start().unwrap();
        let address = Address {
            endpoint: server.endpoint(),
            ca: is_secure.then(|| issuer.write(dir.path(), "ca.crt")),
        };
        Self {
            server,
            address,
            is_etcd,
            recording: Recording::new(),
            _certificates: dir,
        }
    }

    async fn post_all(&self, calls: &[(&str, &str)]) {
        for (path, json) in calls {
            post(&self.address, path, json).await;
        }
    }

    fn transports(&self) -> Vec<Transport> {
        let http2 = self.address.ca.as_ref().map(|_| Json2);
        [Grpc, Json10, Json11, WebSocket]
            .into_iter()
            .chain(http2)
            .collect()
    }

    /// Plays the scenes of each transport in order, and the transports concurrently.
    async fn play(&self, transports: &[Transport], script: Script) -> Vec<(String, Client)> {
        let tls = self.address.ca.as_ref().map_or("", |_| "+TLS");
        let mut running = JoinSet::new();
        for &transport in transports {
            let address = self.address.clone();
            let is_etcd = self.is_etcd;
            running.spawn(async move {
                let mut clients = Vec::new();
                for scene in script(transport) {
                    let name = format!("{transport:?}{tls} {}", scene.name);
                    clients.push((name, scene.play(&address, is_etcd).await));
                }
                clients
            });
        }
        running.join_all().await.into_iter().flatten().collect()
    }

    async fn record(&mut self, transports: &[Transport], script: Script) {
        for (name, client) in self.play(transports, script).await {
            self.recording.insert(name, client.transcript.aspects());
        }
    }
}

async fn record(binary: &Path, is_etcd: bool, is_secure: bool) -> Recording {
    let mut stage = Stage::start(Server::builder(binary), is_etcd, is_secure);
    stage.post_all(&script::PREPARATION).await;
    let all = stage.transports();
    // The snapshots come first, while the database is small.
    stage.record(&all, script::snapshots).await;
    for transport in &all {
        // etcd never responds to a membership change that arrives during another.
        stage.record(&[*transport], script::unary_calls).await;
    }
    stage.record(&all, script::sizes).await;
    stage.record(&all, script::streams).await;
    stage.record(&all, script::unusual_requests).await;
    let open = stage.play(&all, script::before_stop).await;
    stage.post_all(&script::ENABLE_AUTH).await;
    stage.record(&all, script::invalid_tokens).await;
    stage.server.signal(rustix::process::Signal::TERM);
    let finish = |(name, mut client): (String, Client)| async move {
        client.transcript.note("> stop");
        client.read_until(wait::TIMEOUT, |_| false).await;
        (name, client.transcript.aspects())
    };
    let ending: JoinSet<_> = open.into_iter().map(finish).collect();
    stage.recording.extend(ending.join_all().await);
    stage.recording
}

/// Describes the differences that the manual does not list, each with the scenes that show it.
fn unlisted_differences(stele: &Recording, etcd: &Recording) -> Vec<String> {
    let listed = Listed::read();
    let mut found = BTreeMap::<_, Vec<&str>>::new();
    for (scene, ours) in stele {
        let theirs = &etcd[scene];
        let plain = etcd.get(&scene.replace("Json2", "Json11").replace("+TLS", ""));
        for aspect in ours.keys().chain(theirs.keys()).collect::<BTreeSet<_>>() {
            let [stele, etcd, etcd_without_tls] = [ours, theirs, plain.unwrap_or(theirs)]
                .map(|aspects| aspects.get(aspect).map_or("-", String::as_str));
            let difference = Difference {
                scene,
                aspect,
                etcd,
                stele,
                etcd_without_tls,
            };
            if stele != etcd && !listed.contains(&difference) {
                found.entry([aspect, etcd, stele]).or_default().push(scene);
            }
        }
    }
    let describe = |(values, scenes): ([&str; 3], Vec<&str>)| {
        let count = scenes.len();
        let examples = scenes[..scenes.len().min(4)].join(" ; ");
        format!("{}\n    in {count} scenes: {examples}", values.join(" | "))
    };
    found.into_iter().map(describe).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_wire_differs_from_etcd_only_as_the_manual_lists() {
    let own = own::etcd();
    let real = need!(interop::etcd(Version::V37));
    let (mut stele, stele_tls, mut etcd, etcd_tls) = tokio::join!(
        record(&own, false, false),
        record(&own, false, true),
        record(&real, true, false),
        record(&real, true, true),
    );
    stele.extend(stele_tls);
    etcd.extend(etcd_tls);
    let found = unlisted_differences(&stele, &etcd);
    assert!(
        found.is_empty(),
        "aspect | etcd | Stele\n{}",
        found.join("\n")
    );
}

/// Python's httpx runs one call at a time on a connection that has announced no limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_limit_on_streams_is_announced_as_by_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let port = Port::reserve();
    let grpc_only = format!(
        "--listen-client-http-urls=http://127.0.0.1:{}",
        port.number()
    );
    for flag in ["--max-concurrent-streams=7", &grpc_only] {
        let mut limits = Vec::new();
        for binary in [own::etcd(), real.clone()] {
            let stage = Stage::start(Server::builder(binary).arg(flag), false, true);
            let scene = Scene::call(Grpc, "Status", "")
                .request("{}")
                .then([Step::End]);
            let client = scene.play(&stage.address, false).await;
            limits.push(client.transcript.aspects().remove("setting 3"));
        }
        assert_eq!(limits[0], limits[1], "{flag}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_headers_of_a_stream_wait_for_its_first_message() {
    let server = Server::fresh(own::etcd());
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], &[]);
    for endpoint in [server.endpoint(), proxy.endpoint()] {
        let address = Address { endpoint, ca: None };
        for (method, request) in [
            ("Watch", r#"{"create_request":{}}"#),
            ("LeaseKeepAlive", "{}"),
        ] {
            let steps = [
                Step::Listen,
                Step::Send(request.to_owned()),
                Step::Messages(1),
            ];
            let scene = Scene::call(Grpc, method, "").then(steps);
            let aspects = scene.play(&address, false).await.transcript.aspects();
            assert_eq!(aspects["events"], "> send, headers, body", "{method}");
        }
    }
}

/// The old format ends its error without a newline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_in_the_old_format_is_one_web_socket_frame() {
    let stage = Stage::start(
        Server::builder(own::etcd()).arg("--legacy-gateway-prefixes"),
        false,
        false,
    );
    let scene = Scene::call(WebSocket, "/v3beta/watch", "")
        .bytes(b"!")
        .then([Step::End]);
    let aspects = scene.play(&stage.address, false).await.transcript.aspects();
    assert_eq!(aspects["events"], "headers, body, Close [], closed");
    assert_eq!(aspects.get("newline apart"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limit_of_zero_streams_does_not_block_json_calls() {
    let builder = Server::builder(own::etcd()).arg("--max-concurrent-streams=0");
    Stage::start(builder, false, false)
        .post_all(&script::PREPARATION)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_ends_a_web_socket_that_has_sent_no_request() {
    let stage = Stage::start(Server::builder(own::etcd()), false, false);
    let mut client = Scene::call(WebSocket, "Observe", "")
        .play(&stage.address, false)
        .await;
    stage.server.signal(rustix::process::Signal::TERM);
    client.read_until(wait::TIMEOUT, |_| false).await;
    let aspects = client.transcript.aspects();
    assert_eq!(aspects["events"], "headers, body, Close [], closed");
    assert_eq!(aspects["last line"], "{code 14 and a newline");
}
