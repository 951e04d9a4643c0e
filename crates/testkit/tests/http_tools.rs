//! curl and nghttp as clients. A machine without them skips this even with `CI=true`; `just clients` insists on them.

#![allow(clippy::disallowed_methods)]

use std::process::Command;

use api::etcdserverpb as pb;
use prost::Message as _;
use testkit::foreign::{self, Setting};
use testkit::raw_call::message;
use testkit::{Server, own};

/// What a tool prints that asks for a path, with the certificates of the setting.
fn ask(setting: &Setting, tool: &[&str], more: &[&str], path: &str) -> Vec<u8> {
    let mut command = Command::new(tool[0]);
    command.args(&tool[1..]).args(more);
    for flag in &setting.flags {
        match flag.split_once('=').unwrap() {
            ("--ca", file) => command
                .env("CURL_CA_BUNDLE", file)
                .env("SSL_CERT_FILE", file),
            (flag, file) => command.args([flag, file]),
        };
    }
    command.arg(format!("{}{path}", setting.server.url()));
    command
        .env("no_proxy", "*")
        .current_dir(setting.server.home());
    foreign::prepare(&mut command).unwrap().stdout
}

/// Puts a value that is longer than the usual window twice by gRPC; the second answer has it. The tool sends the file `request`.
fn put_by_grpc(setting: &Setting, tool: &[&str]) {
    let put = pb::PutRequest {
        key: "k".into(),
        value: tool.concat().repeat(5000).into(),
        prev_kv: true,
        ..Default::default()
    };
    let file = setting.server.home().join("request");
    std::fs::write(file, message(0, &put.encode_to_vec())).unwrap();
    let headers = ["-H", "content-type: application/grpc", "-H", "te: trailers"];
    let [_, answer] = [(); 2].map(|()| ask(setting, tool, &headers, "/etcdserverpb.KV/Put"));
    assert!(answer.len() > put.value.len(), "{tool:?}: {answer:?}");
    let before = pb::PutResponse::decode(&answer[5..]).unwrap().prev_kv;
    assert!(before.unwrap().value_slice() == put.value, "{tool:?}");
}

fn settings() -> [Setting; 2] {
    [Setting::open, Setting::encrypted].map(|start| start(Server::builder(own::etcd())))
}

#[test]
fn curl_is_served_by_both_protocols_on_one_port() {
    if foreign::lacks(&["curl"]) {
        return;
    }
    let [open, encrypted] = settings();
    for (setting, version) in [(&open, "1.1"), (&encrypted, "1.1"), (&encrypted, "2")] {
        let curl = [
            "curl",
            "-sSf",
            &format!("--http{version}"),
            "-w",
            " %{http_version}",
        ];
        let text = |more, path| String::from_utf8(ask(setting, &curl, more, path)).unwrap();
        let healthy = format!(r#"{{"health":"true","reason":""}} {version}"#);
        assert_eq!(text(&[], "/health"), healthy);
        text(&["-d", r#"{"key":"YQ==","value":"Yg=="}"#], "/v3/kv/put");
        let range = text(&["-d", r#"{"key":"YQ=="}"#], "/v3/kv/range");
        assert!(range.contains(r#""Yg==""#), "{range}");
    }
    for (setting, how) in [(&open, "--http2-prior-knowledge"), (&encrypted, "--http2")] {
        put_by_grpc(setting, &["curl", "-sSf", how, "--data-binary", "@request"]);
    }
}

#[test]
fn nghttp_is_served_whatever_it_is_set_to() {
    if foreign::lacks(&["nghttp"]) {
        return;
    }
    for setting in settings() {
        for option in [
            "--no-content-length",
            "--header-table-size=0",
            "--header-table-size=2048",
            "--window-bits=10",
            "--padding=200",
            "--continuation",
        ] {
            put_by_grpc(&setting, &["nghttp", "--data=request", option]);
        }
    }
}
