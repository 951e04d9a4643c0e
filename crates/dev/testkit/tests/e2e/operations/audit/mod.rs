//! The audit log: what it records, and how it behaves when its output fails.

mod output;
mod records;

use std::path::PathBuf;

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use serde_json::Value;
use testkit::{Server, own, scrape, wait};

/// An audit log in a temporary directory.
struct Log {
    dir: tempfile::TempDir,
    path: PathBuf,
}

impl Log {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        Self { dir, path }
    }

    fn server(&self, args: &[&str]) -> testkit::server::Builder {
        Server::builder(own::etcd())
            .arg(format!("--audit-log={}", self.path.display()))
            .arg("--bcrypt-cost=4")
            .args(args)
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.path).unwrap()).into_owned()
    }

    /// Returns the records that have all fields of `pattern`, in which null means absent.
    fn matching(&self, pattern: &Value) -> Vec<Value> {
        let fields = pattern.as_object().unwrap();
        let mut records = parse(&self.text());
        records.retain(|record| fields.iter().all(|(name, value)| record[name] == *value));
        records
    }

    /// Waits for a record.
    #[track_caller]
    fn expect(&self, pattern: &Value) -> Value {
        let found = wait::until(wait::TIMEOUT, || self.matching(pattern).pop());
        found.unwrap_or_else(|| panic!("no record has {pattern}:\n{}", self.text()))
    }
}

/// Parses the complete lines.
fn parse(text: &str) -> Vec<Value> {
    let lines = text
        .split_inclusive('\n')
        .filter(|line| line.ends_with('\n'));
    lines
        .map(|line| serde_json::from_str(line).expect(line))
        .collect()
}

fn metric(server: &Server, name: &str) -> u64 {
    scrape::scrape(&server.endpoint())[name]
        .samples
        .values()
        .sum::<f64>() as u64
}

fn put(key: impl Into<bytes::Bytes>) -> RequestOp {
    let request = Some(Request::RequestPut(PutRequest {
        key: key.into(),
        value: "secret".into(),
        ..PutRequest::default()
    }));
    RequestOp { request }
}

fn txn(success: impl IntoIterator<Item = RequestOp>) -> TxnRequest {
    TxnRequest {
        success: success.into_iter().collect(),
        ..Default::default()
    }
}
