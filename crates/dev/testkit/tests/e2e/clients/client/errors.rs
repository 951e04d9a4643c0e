//! Error messages. They match the Go client's, because applications print or compare them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use client::{Client, Config, Event, Observer, get};
use testkit::interop::{self, Version};
use testkit::{Server, need, own};

use super::start;

/// Records each failed attempt as peer, method, attempt number and error.
#[derive(Debug, Default)]
struct FailureLog(Mutex<Vec<String>>);

impl Observer for FailureLog {
    fn observe(&self, event: &Event<'_>) {
        if let Event::AttemptFailed {
            peer,
            method,
            attempt,
            error,
            ..
        } = event
        {
            let line = format!("{peer} {method} {attempt} {error}");
            self.0.lock().unwrap().push(line);
        }
    }
}

/// Returns the first failed attempt that etcd's `etcdctl get` logs, and its final error message.
fn theirs(etcdctl: &std::path::Path, endpoint: &str) -> (String, String) {
    let args = [
        "--command-timeout=500ms",
        "--max-recv-bytes=20",
        "--max-request-bytes=20",
    ];
    let args = args.iter().chain(&["get", "a"]);
    let output = std::process::Command::new(etcdctl)
        .arg(format!("--endpoints={endpoint}"))
        .args(args)
        .output()
        .unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    let (log, message) = text.split_once('\n').unwrap();
    let line: serde_json::Value = serde_json::from_str(log).unwrap();
    let field = |name: &str| line[name].as_str().unwrap().to_owned();
    let failure = format!(
        "{} {} {} {}",
        field("peer"),
        field("method"),
        line["attempt"],
        field("error")
    );
    (failure, message.trim().to_owned())
}

async fn ours(endpoint: &str) -> (String, String) {
    let failures = Arc::new(FailureLog::default());
    let mut config = Config::new([endpoint]);
    config.max_receive_bytes = 20;
    config.max_send_bytes = 20;
    config.observer = failures.clone();
    let client = Client::new(config).await.unwrap();
    let client = client.with_timeout(Duration::from_millis(500));
    let error = client.range(get("a")).await.unwrap_err();
    let failures = failures.0.lock().unwrap()[0].clone();
    (failures, format!("Error: {error}"))
}

/// Removes what varies between runs: the local port, and whether the server had read all input
/// before it closed the connection. If it had not, the kernel resets the connection instead of
/// closing it.
fn normalize(text: &str) -> String {
    let text = text.replace(
        "server preface: connection reset by peer",
        "server preface: EOF",
    );
    match text.split_once("LocalAddr: '127.0.0.1:") {
        Some((before, after)) => {
            format!(
                "{before}{}",
                after.trim_start_matches(|c: char| c.is_ascii_digit())
            )
        }
        None => text,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn error_messages_match_go_client() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let server = start(&[]);
    let secure = Server::builder(own::etcd())
        .secure_clients()
        .arg("--auto-tls");
    let secure = tokio::task::block_in_place(|| secure.start()).unwrap();
    let endpoints = [
        "127.0.0.1:1".to_owned(),
        "http://127.0.0.1:1/path".to_owned(),
        "127.0.0.1".to_owned(),
        "unix:///nowhere".to_owned(),
        "unix:nowhere".to_owned(),
        // The response exceeds the receive limit.
        server.endpoint(),
        // TLS client with a plaintext server, and the reverse.
        format!("https://{}", server.endpoint()),
        secure.endpoint(),
    ];
    for endpoint in endpoints {
        let theirs = tokio::task::block_in_place(|| theirs(&etcdctl, &endpoint));
        let ours = ours(&endpoint).await;
        assert_eq!(normalize(&ours.0), normalize(&theirs.0), "{endpoint}");
        assert_eq!(normalize(&ours.1), normalize(&theirs.1), "{endpoint}");
    }
}
