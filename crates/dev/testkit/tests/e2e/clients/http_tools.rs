//! curl and nghttp as clients. If they are missing, these tests are skipped even with `CI=true`;
//! `just clients` requires them.

use std::process::Command;

use api::etcdserverpb as pb;
use prost::Message as _;
use testkit::raw::call::message;
use testkit::third_party::{self, Fixture};
use testkit::{Server, own};

/// Requests `path` with a tool, using the setting's certificates, and returns the tool's stdout.
fn run_tool(setting: &Fixture, tool: &[&str], extra_args: &[&str], path: &str) -> Vec<u8> {
    let mut command = Command::new(tool[0]);
    command.args(&tool[1..]).args(extra_args);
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
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    output.stdout
}

/// Sends the same gRPC put twice, with a value larger than the default flow-control window, and
/// checks `prev_kv` in the second response. `tool` must send the file `request`.
fn put_by_grpc(setting: &Fixture, tool: &[&str]) {
    let put = pb::PutRequest {
        key: "k".into(),
        value: tool.concat().repeat(5000).into(),
        prev_kv: true,
        ..Default::default()
    };
    let file = setting.server.home().join("request");
    std::fs::write(file, message(0, &put.encode_to_vec())).unwrap();
    let headers = ["-H", "content-type: application/grpc", "-H", "te: trailers"];
    let [_, response] = [(); 2].map(|()| run_tool(setting, tool, &headers, "/etcdserverpb.KV/Put"));
    assert!(response.len() > put.value.len(), "{tool:?}: {response:?}");
    let before = pb::PutResponse::decode(&response[5..]).unwrap().prev_kv;
    assert!(before.unwrap().value_slice() == put.value, "{tool:?}");
}

fn settings() -> [Fixture; 2] {
    [Fixture::plaintext, Fixture::mutual_tls].map(|start| start(Server::builder(own::etcd())))
}

#[test]
fn curl_uses_http1_and_http2_on_one_port() {
    if third_party::skip_if_missing(&["curl"]) {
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
        let text = |extra_args, path| {
            String::from_utf8(run_tool(setting, &curl, extra_args, path)).unwrap()
        };
        let healthy = format!(r#"{{"health":"true","reason":""}} {version}"#);
        assert_eq!(text(&[], "/health"), healthy);
        text(&["-d", r#"{"key":"YQ==","value":"Yg=="}"#], "/v3/kv/put");
        let range = text(&["-d", r#"{"key":"YQ=="}"#], "/v3/kv/range");
        assert!(range.contains(r#""Yg==""#), "{range}");
    }
    for (setting, protocol_flag) in [(&open, "--http2-prior-knowledge"), (&encrypted, "--http2")] {
        put_by_grpc(
            setting,
            &["curl", "-sSf", protocol_flag, "--data-binary", "@request"],
        );
    }
}

#[test]
fn nghttp_works_with_unusual_options() {
    if third_party::skip_if_missing(&["nghttp"]) {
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
