//! `etcdctl console`.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;
use std::time::Duration;

use serde_json::json;
use testkit::ports::Port;
use testkit::{Cluster, Etcdctl, Server, own, third_party, wait, web};

use super::{Api, FLAGS, MutualTls, Process, names};
use crate::operations::enable_auth;

/// A running `etcdctl console`.
struct Proxy {
    _process: Process,
    address: String,
    token: String,
}

impl Proxy {
    fn start(etcdctl: &Etcdctl, args: &[&str]) -> Self {
        let mut process = Process::spawn(&mut etcdctl.command([&["console"], args].concat()));
        let mut url = String::new();
        let stdout = process.0.stdout.as_mut().unwrap();
        BufReader::new(stdout).read_line(&mut url).unwrap();
        let Some((origin, token)) = url.trim().split_once("/console/#token=") else {
            let errors = std::io::read_to_string(process.0.stderr.as_mut().unwrap());
            panic!("no URL in {url:?}: {errors:?}");
        };
        Self {
            _process: process,
            address: origin.strip_prefix("http://").unwrap().to_owned(),
            token: token.to_owned(),
        }
    }

    fn without_token(&self) -> Api {
        Api::at(format!("http://{}", self.address))
    }

    fn api(&self) -> Api {
        let header = format!("authorization: Bearer {}", self.token);
        self.without_token().with(&["-H", &header])
    }
}

/// Plays a member's console, and reports the head of each request that it gets.
fn mock_console() -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (heads, received) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).unwrap() > 0 {}
            if heads.send(head).is_err() {
                return;
            }
            let body = r#"{"is_signed_in":true,"allows_edits":true}"#;
            let headers = "content-security-policy: default-src 'none'\r\nset-cookie: a=b";
            let length = body.len();
            let response =
                format!("HTTP/1.1 200 OK\r\n{headers}\r\ncontent-length: {length}\r\n\r\n{body}");
            stream.get_mut().write_all(response.as_bytes()).unwrap();
            // Closing with an unread body would reset the connection.
            let _ = stream.read_to_end(&mut Vec::new());
        }
    });
    (address.to_string(), received)
}

#[test]
fn forwards_only_the_consoles_own_requests_and_never_its_token() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let (endpoint, received) = mock_console();
    let etcdctl = Etcdctl::new(own::etcdctl(), endpoint);
    let proxy = Proxy::start(&etcdctl, &[]);
    let other = Proxy::start(&etcdctl, &[]);
    assert!(proxy.token.len() >= 32 && proxy.token != other.token);
    let port = proxy.address.strip_prefix("127.0.0.1:").unwrap();
    assert!(TcpStream::connect(format!("127.0.0.2:{port}")).is_err());
    assert_eq!(received.try_iter().count(), 2);

    let bearer = format!("Bearer {}", proxy.token);
    let authorization = [("Authorization", &*bearer)];
    for path in [
        "/",
        "/metrics",
        "/v3/kv/range",
        "/consoles/",
        "//console/",
        "/console/../metrics",
        "/console/./api/put",
        "/console//api/put",
        "/console/%2e%2e/metrics",
        "/console/..%2fmetrics",
        "/console/..\\metrics",
        "/console/%61pi/put",
        "/console/api/../../v3/kv/put",
        "/console/api/value/../put",
        "/console/api/%70ut",
        "/console/api/put/",
        "/console/api/login",
        "/console/api/future",
    ] {
        let status = web::send(&proxy.address, "POST", path, &authorization).status;
        assert_eq!(status, 404, "{path}");
        let status = web::send(&proxy.address, "GET", path, &authorization).status;
        assert!([404, 405].contains(&status), "{path}: {status}");
    }
    for token in [
        "",
        &proxy.token[1..],
        &other.token,
        &format!("{}0", proxy.token),
    ] {
        let header = format!("authorization: Bearer {token}");
        for route in ["session", "quorum", "children", "put"] {
            let api = proxy.without_token().with(&["-H", &header]);
            assert_eq!(api.status(route, json!({})), 401, "{route}");
        }
    }
    let api = proxy.api();
    for (header, status) in [
        ("host: other.test", 421),
        ("host: localhost.other.test", 421),
        ("host: other.test@localhost", 421),
        ("origin: http://other.test", 403),
        ("origin: http://127.0.0.1:1", 403),
        ("origin: null", 403),
        ("sec-fetch-site: same-site", 403),
    ] {
        let found = api.with(&["-H", header]).status("children", json!({}));
        assert_eq!(found, status, "{header}");
    }
    for route in ["put", "delete", "put?edit"] {
        assert_eq!(api.status(route, json!({})), 403, "{route}");
    }
    assert_eq!(received.try_iter().collect::<Vec<_>>(), [""; 0]);

    let origin = format!("origin: http://{}", proxy.address);
    let browser = api.with(&["-H", &origin, "-H", "cookie: secret"]);
    assert_eq!(browser.ok("session", json!({}))["allows_edits"], false);
    browser.ok("children?secret", json!({}));
    let file = web::send(
        &proxy.address,
        "GET",
        "/console/views/top.js",
        &authorization,
    );
    assert_eq!((file.status, file.header("set-cookie")), (200, None));
    let heads: Vec<_> = received.try_iter().collect();
    let is_clean = |head: &String| !head.contains(&proxy.token) && !head.contains("secret");
    assert!(heads.len() == 3 && heads.iter().all(is_clean), "{heads:?}");
}

#[test]
fn uses_the_certificate_and_the_user_of_etcdctl() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let tls = MutualTls::new();
    let builder = Server::builder(own::etcd()).secure_clients().args(&FLAGS);
    let mut server = builder.args(&tls.server_flags()).start().unwrap();
    let etcdctl = tls.etcdctl(&server.url());
    etcdctl.ok(&["put", "/private/key", "value"]);
    let by_certificate = Proxy::start(&etcdctl, &[]);
    let session = by_certificate.api().ok("session", json!({}));
    assert_eq!(session["certificate"], "ann");

    enable_auth(&etcdctl);
    assert_eq!(by_certificate.api().ok("session", json!({}))["user"], "ann");
    assert_eq!(by_certificate.api().status("top", json!({})), 403);
    let root = Proxy::start(&etcdctl, &["--user=root:secret", "--edit"]);
    let put = |key| json!({ "key": key, "value": "x".repeat(50_000), "mod_revision": 0 });
    root.api().ok("put", put("/app/first"));

    // Each restart invalidates the token.
    server.restart().unwrap();
    root.api().ok("put", put("/app/second"));
    server.restart().unwrap();
    let session = root.api().ok("session", json!({}));
    assert!(
        session["user"] == "root" && session["allows_edits"] == true,
        "{session}"
    );
    let tree = root.api().ok("children", json!({}));
    assert_eq!(names(&tree["children"], "name"), ["/app/", "/private/"]);

    let mut stream = TcpStream::connect(&root.address).unwrap();
    let host = &root.address;
    let token = &root.token;
    let length = (3 << 20) + 1;
    let head = format!(
        "POST /console/api/put HTTP/1.1\r\nhost: {host}\r\nauthorization: Bearer {token}\r\ncontent-length: {length}\r\n\r\n"
    );
    stream
        .write_all((head + &" ".repeat(length)).as_bytes())
        .unwrap();
    let mut status = String::new();
    BufReader::new(stream).read_line(&mut status).unwrap();
    assert!(status.contains("413"), "{status}");

    let denied = etcdctl.run(["console", "--user=root:wrong"]);
    assert!(
        denied.code != 0 && denied.err().contains("authentication failed"),
        "{denied:?}"
    );
}

#[test]
fn fails_over_to_a_member_with_a_console() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &FLAGS);
    let plain = Server::fresh(own::etcd());
    let endpoints: Vec<_> = [&plain]
        .into_iter()
        .chain(&cluster.servers)
        .map(Server::endpoint)
        .collect();
    let proxy = Proxy::start(&Etcdctl::new(own::etcdctl(), endpoints.join(",")), &[]);
    // On a busy machine, the proxy may also pass over a member that runs.
    let local_member = || {
        let overview = proxy.api().ok("overview", json!({}));
        let mut members = overview["members"].as_array().unwrap().iter();
        members.find(|member| member["is_local"] == true).unwrap()["name"].clone()
    };
    local_member();
    cluster.servers[0].kill();
    assert_ne!(local_member(), "m1");
    cluster.servers[1].pause();
    assert_eq!(local_member(), "m3");

    cluster.servers[1].kill();
    cluster.servers[2].kill();
    let (status, body) = proxy.api().call("overview", json!({}));
    assert!(
        status == 502 && body.to_string().contains("unreachable"),
        "{body}"
    );
    cluster.servers[..2].iter_mut().for_each(Server::respawn);
    let has_recovered = || {
        std::thread::sleep(Duration::from_millis(100));
        (proxy.api().status("quorum", json!({})) == 200).then_some(())
    };
    wait::until(wait::TIMEOUT, has_recovered).unwrap();
}

#[test]
fn an_edit_names_the_editing_member_that_is_away() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let mut editor = Cluster::start(&[own::etcd()], &FLAGS).servers.remove(0);
    let reader = Cluster::start(&[own::etcd()], &["--enable-console"]);
    let endpoints = [editor.endpoint(), reader.servers[0].endpoint()];
    let etcdctl = Etcdctl::new(own::etcdctl(), endpoints.join(","));
    let proxy = Proxy::start(&etcdctl, &["--edit"]);
    editor.kill();
    let put = json!({ "key": "key", "value": "", "mod_revision": 0 });
    let (status, body) = proxy.api().call("put", put);
    let cause = format!("endpoint {} is unreachable", endpoints[0]);
    assert!(status == 403 && body.to_string().contains(&cause), "{body}");
}

#[test]
fn says_why_it_finds_no_console() {
    let mut server = Server::fresh(own::etcd());
    let error_of = |etcdctl: &Etcdctl| {
        let output = etcdctl.run(["console"]);
        assert!(output.code == 2 && output.stdout.is_empty(), "{output:?}");
        output.err()
    };
    let grpc = server.etcdctl(own::etcdctl());
    assert!(error_of(&grpc).contains("--enable-console"));

    let port = Port::reserve();
    let url = format!("http://127.0.0.1:{}", port.number());
    server.set_args(&FLAGS);
    server.add_arg(&format!("--listen-client-http-urls={url}"));
    server.restart().unwrap();
    assert!(error_of(&grpc).contains("--listen-client-http-urls"));
    let http = Etcdctl::new(own::etcdctl(), url);
    // A login that is not needed does no harm.
    drop(Proxy::start(&http, &["--user=root:secret"]));

    enable_auth(&grpc);
    assert!(error_of(&http).contains("--user"));
    drop(Proxy::start(&http, &["--user=root:secret"]));
}
