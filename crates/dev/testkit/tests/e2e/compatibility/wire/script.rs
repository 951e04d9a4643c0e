//! The scenes that both servers play.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use json_gateway::ROUTES;
use member_api::method::{Kind, Method};

use super::scene::Scene;
use super::scene::Step::{End, HalfClose, Listen, Messages, Ping, Post, Send};
use super::transcript::Transport::{self, Grpc, Json2, Json10, Json11, WebSocket};

/// Reads the key `key`.
const RANGE: &str = r#"{"key":"a2V5"}"#;
const RENEWAL: &str = r#"{"ID":1}"#;
const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";

/// The calls that precede all scenes: a lease, two revisions of `key`, and their compaction.
pub const PREPARATION: [(&str, &str); 4] = [
    ("lease/grant", r#"{"ID":1,"TTL":9000}"#),
    ("kv/put", RANGE),
    ("kv/put", RANGE),
    ("kv/compaction", r#"{"revision":3}"#),
];
pub const ENABLE_AUTH: [(&str, &str); 3] = [
    (
        "auth/user/add",
        r#"{"name":"root","options":{"no_password":true}}"#,
    ),
    ("auth/user/grant", r#"{"user":"root","role":"root"}"#),
    ("auth/enable", "{}"),
];

/// Returns a key in Base64 that no other scene uses.
fn key(transport: Transport, name: impl std::fmt::Display) -> String {
    STANDARD.encode(format!("{transport:?}.{name}."))
}

fn watch(key: &str) -> String {
    format!(r#"{{"create_request":{{"key":"{key}"}}}}"#)
}

/// Returns a value of about `bytes` bytes in Base64.
fn value(bytes: usize) -> String {
    "AAAA".repeat(bytes / 3)
}

/// Calls every unary method. The requests are empty, so about half of them fail.
pub fn unary_calls(transport: Transport) -> Vec<Scene> {
    let is_unary = |method| Method::of(method).is_some_and(|it| it.info().kind == Kind::Unary);
    let mut methods: Vec<_> = ROUTES.iter().map(|route| route.method).collect();
    methods.dedup();
    methods.retain(|method| is_unary(method) && transport != WebSocket);
    let scene = |method: &str| {
        let name = method.rsplit('/').next().unwrap();
        let request = match name {
            "Lock" | "Campaign" => format!(r#"{{"name":"{}","lease":1}}"#, key(transport, name)),
            _ => "{}".to_owned(),
        };
        Scene::call(transport, name, "")
            .request(&request)
            .then([End])
    };
    methods.into_iter().map(scene).collect()
}

/// Sends messages of sizes around the limits of buffers, frames and transcoding.
pub fn sizes(transport: Transport) -> Vec<Scene> {
    let mut scenes = Vec::new();
    for size in [10, 3_000, 40_000, 1_100_000] {
        let key = key(transport, size);
        let variant = format!("of {size} bytes");
        let put = format!(r#"{{"key":"{key}","value":"{}"}}"#, value(size));
        let call = |method| Scene::call(transport, method, &variant);
        let steps = [Messages(1), Post("kv/put", put), Messages(2)];
        scenes.push(call("Watch").begin(&watch(&key)).then(steps));
        let range = format!(r#"{{"key":"{key}"}}"#);
        if transport != WebSocket {
            scenes.push(call("Range").request(&range).then([End]));
        }
        if transport == Grpc {
            scenes.push(call(RANGE_STREAM).request(&range).then([End]));
        }
    }
    scenes
}

/// Starts, feeds and ends each kind of stream.
pub fn streams(transport: Transport) -> Vec<Scene> {
    let call = |method, variant| Scene::call(transport, method, variant);
    let idle = watch(&key(transport, "idle"));
    let burst = key(transport, "burst");
    let compacted = r#"{"create_request":{"key":"a2V5","start_revision":1}}"#;
    let invalid = r#"{"create_request":{"key":"Yg==","range_end":"YQ=="}}"#;
    let put = Post("kv/put", format!(r#"{{"key":"{burst}"}}"#));
    let mut scenes = vec![
        call("Watch", "compacted")
            .begin(compacted)
            .then([Messages(2), Listen]),
        call("Watch", "refused")
            .begin(invalid)
            .then([Messages(1), Listen]),
        call("Watch", "half-closed")
            .request(&idle)
            .then([Messages(1), Listen]),
        call("Watch", "without a message").bytes(b"").then([Listen]),
        call("Watch", "burst")
            .begin(&[&*watch(&burst); 20].join("\n"))
            .then([Messages(20), put, Messages(40)]),
        call("LeaseKeepAlive", "unknown")
            .begin(r#"{"ID":99}"#)
            .then([Messages(1)]),
        observer(transport),
    ];
    let renewals = [RENEWAL; 20].join("\n");
    let renewal = call("LeaseKeepAlive", "burst");
    scenes.push(if transport.is_duplex() {
        // The second burst finds the stream idle, and takes another path than the first.
        let steps = [Messages(20), Listen, Send(renewals.clone()), Messages(40)];
        renewal.begin(&renewals).then(steps).then([HalfClose, End])
    } else {
        renewal.request(&renewals).then([End])
    });
    for (method, request) in [("Watch", &*idle), ("LeaseKeepAlive", RENEWAL)] {
        if transport != Json10 {
            let late = call(method, "with a late message").hanging_etcd(transport == Json11);
            scenes.push(late.then([Listen, Send(request.to_owned()), Messages(1)]));
        }
        let malformed = call(method, "malformed").bytes(b"\0\0\0\0\x01\xff");
        scenes.push(malformed.hanging_etcd(transport != Grpc).then([End]));
    }
    if transport.is_duplex() {
        let cancel = Send(r#"{"cancel_request":{}}"#.to_owned());
        let steps = [Messages(1), Ping, cancel, Messages(2), Listen];
        scenes.push(call("Watch", "canceled").begin(&idle).then(steps));
    }
    scenes
}

pub fn snapshots(transport: Transport) -> Vec<Scene> {
    let scene = Scene::call(transport, "Snapshot", "").hanging_etcd(transport == WebSocket);
    vec![scene.request("{}").then([End])]
}

/// Observes an election that has no leader yet, and then one with a large value.
fn observer(transport: Transport) -> Scene {
    let name = key(transport, "election");
    let campaign = format!(
        r#"{{"name":"{name}","lease":1,"value":"{}"}}"#,
        value(1_100_000)
    );
    let scene =
        Scene::call(transport, "Observe", "before a leader").hanging_etcd(transport == WebSocket);
    let steps = [Listen, Post("election/campaign", campaign), Messages(1)];
    scene
        .request(&format!(r#"{{"name":"{name}"}}"#))
        .then(steps)
}

/// Varies the headers and the form of requests.
pub fn unusual_requests(transport: Transport) -> Vec<Scene> {
    let call = |method, variant: &str| Scene::call(transport, method, variant);
    let with = |method, request, (name, value): (&'static str, &str)| {
        let scene = call(method, &format!("with {name}: {value}"));
        scene.header(name, value).request(request)
    };
    if transport == WebSocket {
        let handshake = |field| with("Watch", "", field);
        return vec![
            handshake(("Sec-WebSocket-Protocol", "Bearer, token")),
            handshake(("Sec-WebSocket-Protocol", "chat")),
            handshake(("Sec-WebSocket-Extensions", "permessage-deflate")),
            handshake(("Sec-WebSocket-Version", "8")).then([End]),
        ];
    }
    let fields: &[_] = match transport {
        Grpc => &[
            ("content-type", "application/grpc+proto"),
            ("content-type", "application/grpc;Other"),
            ("grpc-encoding", "identity"),
            ("grpc-encoding", "snappy"),
            ("grpc-accept-encoding", "gzip"),
            ("grpc-timeout", "x"),
        ],
        Json2 => &[("te", "trailers"), ("accept-encoding", "gzip")],
        _ => &[
            ("TE", "trailers"),
            ("Connection", "close"),
            ("Connection", "keep-alive"),
            ("Upgrade", "h2c"),
        ],
    };
    let mut scenes = vec![
        call("Range", "malformed").bytes(b"\0\0\0\0\x01\xff"),
        call("Range", "with GET").http_method("GET").bytes(b""),
        call(
            if transport == Grpc {
                "/etcdserverpb.KV/Unknown"
            } else {
                "/v3/unknown"
            },
            "",
        )
        .request(RANGE),
        call("LeaseKeepAlive", "without a message")
            .bytes(b"")
            .hanging_etcd(transport == Grpc),
    ];
    for field in fields {
        scenes.push(with("Range", RANGE, *field));
        scenes.push(with("LeaseKeepAlive", RENEWAL, *field));
    }
    scenes.extend(if transport == Grpc {
        vec![
            call("/grpc.health.v1.Health/Check", "").request("{}"),
            call(RANGE_STREAM, "compacted").request(r#"{"key":"a2V5","revision":1}"#),
            with(
                "Observe",
                r#"{"name":"bm9ib2R5"}"#,
                ("grpc-timeout", "200m"),
            ),
        ]
    } else {
        endpoints(transport)
    });
    scenes.into_iter().map(|scene| scene.then([End])).collect()
}

fn endpoints(transport: Transport) -> Vec<Scene> {
    let mut scenes = Vec::new();
    for path in ["/version", "/health", "/readyz", "/metrics", "/v2/keys"] {
        for method in ["GET", "HEAD", "OPTIONS"] {
            let scene = Scene::call(transport, path, &format!("with {method}"));
            scenes.push(scene.http_method(method).bytes(b""));
        }
    }
    scenes
}

/// Opens the streams that the stop of the server ends.
pub fn before_stop(transport: Transport) -> Vec<Scene> {
    let scene = Scene::call(transport, "Watch", "at a stop");
    vec![scene.begin(&watch("a2V5")).then([Messages(1)])]
}

/// Makes calls that a server with authentication rejects.
pub fn invalid_tokens(transport: Transport) -> Vec<Scene> {
    let call = |method| {
        let scene = Scene::call(transport, method, "with an invalid token");
        match transport {
            WebSocket => scene.header("Cookie", "token=invalid.1"),
            _ => scene.header("authorization", "invalid.1"),
        }
    };
    let mut scenes = vec![
        call("Watch")
            .begin(&watch("a2V5"))
            .then([Messages(1), Listen]),
        call("LeaseKeepAlive").begin(RENEWAL).then([End]),
    ];
    if transport != WebSocket {
        let requests = [
            ("Range", RANGE),
            ("Snapshot", "{}"),
            ("Observe", r#"{"name":"YQ=="}"#),
        ];
        scenes.extend(requests.map(|(method, request)| call(method).request(request).then([End])));
    }
    scenes
}
