//! The console behind tunnels and reverse proxies.

use std::net::TcpStream;
use std::process::Command;

use serde_json::json;
use testkit::ports::Port;
use testkit::{Server, Skip, cache, need, own, third_party, wait, web};

use super::{Api, FLAGS, MutualTls, Process};
use crate::operations::enable_auth;

#[test]
fn a_proxy_may_add_or_remove_tls_but_gains_no_foreign_origin() {
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let tls = MutualTls::new();
    let builder = Server::builder(own::etcd()).secure_clients().args(&FLAGS);
    let builder = builder.arg("--host-whitelist=proxy.test");
    let server = builder.args(&tls.server_flags()).start().unwrap();
    let api = tls.api(&server).with(&["--http1.1"]);
    for (host, origin, site, status) in [
        (
            "localhost:8080",
            "http://localhost:8080",
            "same-origin",
            200,
        ),
        ("[::1]:8080", "http://[::1]:8080", "same-origin", 200),
        ("proxy.test", "http://proxy.test", "", 200),
        ("other.test:443", "https://other.test", "", 200),
        ("other.test", "https://other.test:8443", "same-origin", 200),
        ("other.test", "https://other.test:8443", "", 403),
        (
            "other.test:8080",
            "http://other.test:8080",
            "same-origin",
            403,
        ),
        (
            "localhost:8080",
            "http://localhost:8081",
            "same-origin",
            403,
        ),
        ("localhost:8080", "http://other.test:8080", "", 403),
    ] {
        // curl omits a header without a value.
        let headers = [("host", host), ("origin", origin), ("sec-fetch-site", site)];
        let [a, b, c] = headers.map(|(name, value)| format!("{name}: {value}"));
        let api = api.with(&["-H", &a, "-H", &b, "-H", c.trim()]);
        assert_eq!(api.status("session", json!({})), status, "{host} {origin}");
    }
    enable_auth(&tls.etcdctl(&server.url()));
    let with_password = api.with(&["--user", "visitor:password"]);
    assert_eq!(with_password.ok("session", json!({}))["user"], "ann");
}

fn require_nginx() -> Result<(), Skip> {
    let version = Command::new("nginx").arg("-v").output();
    version.map(drop).map_err(|_| Skip::new("needs nginx"))
}

/// Starts nginx with the manual's `location` block.
fn start_nginx(server: &Server, port: &Port) -> Process {
    let manual = cache::workspace().join("docs/operating/console.md");
    let manual = std::fs::read_to_string(manual).unwrap();
    let (_, block) = manual.split_once("```nginx").unwrap();
    let (location, _) = block.split_once("```").unwrap();
    let location = location.replace("127.0.0.1:2379", &server.endpoint());
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = kinds.map(|kind| format!("{kind}_temp_path .;")).concat();
    let address = format!("127.0.0.1:{}", port.number());
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
        http {{ access_log off; {temporary} server {{ listen {address}; {location} }} }}"
    );
    std::fs::write(server.home().join("nginx.conf"), config).unwrap();
    let mut nginx = Command::new("nginx");
    nginx
        .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
        .arg(server.home());
    let process = Process::spawn(&mut nginx);
    wait::until(wait::TIMEOUT, || TcpStream::connect(&address).ok()).expect("nginx listens");
    process
}

#[test]
fn the_manuals_nginx_configuration_works_under_a_prefix() {
    need!(require_nginx());
    if third_party::skip_if_missing(&["curl"]) {
        return;
    }
    let server = Server::builder(own::etcd()).args(&FLAGS).start().unwrap();
    let port = Port::reserve();
    let _nginx = start_nginx(&server, &port);
    let address = format!("127.0.0.1:{}", port.number());
    let redirect = web::get(&address, "/etcd/console");
    let location = redirect.header("location").unwrap();
    assert!(
        location == "console/" || location.ends_with("/etcd/console/"),
        "{location}"
    );
    for file in ["", "main.js", "views/top.js"] {
        assert_eq!(
            web::get(&address, &format!("/etcd/console/{file}")).status,
            200
        );
    }
    assert_eq!(web::get(&address, "/etcd/console/../metrics").status, 404);

    enable_auth(&server.etcdctl(own::etcdctl()));
    let origin = format!("origin: http://{address}");
    let api = Api::at(format!("http://{address}/etcd")).with(&["-H", &origin]);
    let put = json!({ "key": "/app/key", "value": "x".repeat(50_000), "mod_revision": 0 });
    api.signed_in("ann").ok("put", put);
}

#[test]
fn the_redirect_and_the_page_use_only_relative_urls() {
    let server = Server::builder(own::etcd()).args(&FLAGS).start().unwrap();
    let redirect = web::get(&server.endpoint(), "/console");
    assert_eq!(redirect.header("location"), Some("console/"));
    assert!(
        !web::get(&server.endpoint(), "/console/")
            .text()
            .contains("=\"/")
    );
}
