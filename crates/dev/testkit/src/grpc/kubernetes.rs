//! Generator of Kubernetes API server traffic: optimistic transactions, paginated lists at a fixed
//! revision, watches from the revision of a list, leases for events, and compaction.

use std::collections::BTreeMap;

use api::etcdserverpb as pb;
use api::etcdserverpb::compare::TargetUnion;
use api::etcdserverpb::request_op::Request as Op;
use bytes::Bytes;

use super::request::Request;
use primitives::Rng;

/// Returns the first `count` requests for `seed`.
pub fn kubernetes(seed: u64, count: usize) -> Vec<Request> {
    let mut api_server = ApiServer {
        rng: Rng::new(seed),
        revision: 1,
        compacted: 0,
        compactions: 0,
        lease: 0,
        objects: BTreeMap::new(),
        requests: Vec::new(),
    };
    while api_server.requests.len() < count {
        api_server.step();
    }
    api_server.requests.truncate(count);
    api_server.requests
}

const PREFIX: &str = "/registry/";
const KINDS: [&str; 3] = ["pods/default/", "pods/kube-system/", "leases/"];
/// The key through which API servers coordinate compaction.
const COMPACT_KEY: &str = "compact_rev_key";

/// A model of an API server, which tracks the store's revision exactly.
struct ApiServer {
    rng: Rng,
    revision: i64,
    compacted: i64,
    compactions: i64,
    lease: i64,
    /// The mod revision of each existing object.
    objects: BTreeMap<String, i64>,
    requests: Vec<Request>,
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Returns the range end for `prefix`, whose last byte must not be 0xff.
fn prefix_end(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: bytes(key),
        ..Default::default()
    }
}

/// Returns a transaction that runs `then` if the key's mod revision is `revision`, and reads the
/// key otherwise.
fn if_unchanged(key: &str, revision: i64, then: Op) -> Request {
    Request::Txn(pb::TxnRequest {
        compare: vec![pb::Compare {
            target: pb::compare::CompareTarget::Mod as i32,
            key: bytes(key),
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..Default::default()
        }],
        success: vec![pb::RequestOp {
            request: Some(then),
        }],
        failure: vec![pb::RequestOp {
            request: Some(Op::RequestRange(get(key))),
        }],
    })
}

impl ApiServer {
    fn step(&mut self) {
        match self.rng.below(100) {
            0..45 => self.write(),
            45..52 => self.delete(),
            52..62 => self.event(),
            62..70 => {
                let key = self.key();
                self.requests.push(Request::Range(get(&key)));
            }
            70..82 => self.list(),
            82..86 => self.count(),
            86..91 => self.watch(),
            91..96 => self.requests.push(Request::WatchProgress),
            _ => self.compact(),
        }
    }

    fn key(&mut self) -> String {
        let kind = self.rng.pick(&KINDS);
        format!("{PREFIX}{kind}object-{}", self.rng.below(12))
    }

    /// Creates or updates an object, sometimes with a stale revision.
    fn write(&mut self) {
        let key = self.key();
        let present = self.objects.get(&key).copied().unwrap_or(0);
        let stale = self.rng.chance(15);
        let known = if stale { present + 1 } else { present };
        let put = pb::PutRequest {
            key: bytes(&key),
            value: vec![b'o'; 100 + self.rng.below(2000)].into(),
            ..Default::default()
        };
        self.requests
            .push(if_unchanged(&key, known, Op::RequestPut(put)));
        if !stale {
            self.revision += 1;
            self.objects.insert(key, self.revision);
        }
    }

    fn delete(&mut self) {
        let key = self.key();
        let present = self.objects.get(&key).copied().unwrap_or(0);
        let delete = pb::DeleteRangeRequest {
            key: bytes(&key),
            ..Default::default()
        };
        self.requests
            .push(if_unchanged(&key, present, Op::RequestDeleteRange(delete)));
        if self.objects.remove(&key).is_some() {
            self.revision += 1;
        }
    }

    /// Creates a Kubernetes event. Several events share a lease.
    fn event(&mut self) {
        if self.lease == 0 || self.rng.chance(30) {
            self.lease += 1;
            self.requests.push(Request::Grant(pb::LeaseGrantRequest {
                id: 1000 + self.lease,
                ttl: 3600,
            }));
        }
        let key = format!("{PREFIX}events/{}", self.revision);
        let put = pb::PutRequest {
            key: bytes(&key),
            value: vec![b'e'; 300].into(),
            lease: 1000 + self.lease,
            ..Default::default()
        };
        self.requests
            .push(if_unchanged(&key, 0, Op::RequestPut(put)));
        self.revision += 1;
        self.objects.insert(key, self.revision);
    }

    /// Lists objects in pages, all at the revision of the first page. A write may come in between.
    fn list(&mut self) {
        let prefix = self.prefix();
        let limit = self.rng.pick(&[1, 3, 10, 500]);
        let revision = self.revision;
        let keys: Vec<String> = self
            .objects
            .range(prefix.clone()..)
            .map(|(key, _)| key.clone())
            .take_while(|key| key.starts_with(&prefix))
            .collect();
        let mut start = bytes(&prefix);
        for (number, page) in keys.chunks(limit as usize).enumerate() {
            self.requests.push(Request::Range(pb::RangeRequest {
                key: start,
                range_end: prefix_end(&prefix),
                limit,
                revision: if number == 0 { 0 } else { revision },
                ..Default::default()
            }));
            start = format!("{}\0", page[page.len() - 1]).into();
            if number == 0 && self.rng.chance(50) {
                self.write();
            }
        }
    }

    fn prefix(&mut self) -> String {
        let kind = self
            .rng
            .pick(&["", "pods/", "pods/default/", "leases/", "events/", "none/"]);
        format!("{PREFIX}{kind}")
    }

    fn count(&mut self) {
        let prefix = self.prefix();
        self.requests.push(Request::Range(pb::RangeRequest {
            key: bytes(&prefix),
            range_end: prefix_end(&prefix),
            count_only: true,
            ..Default::default()
        }));
    }

    fn watch(&mut self) {
        let prefix = self.prefix();
        let start_revision = match self.rng.below(4) {
            0 => 0,
            // Resume from an earlier list.
            1 => self.rng.between(self.compacted.max(1), self.revision) + 1,
            // Start at a revision that is probably compacted.
            2 => self.rng.between(1, self.compacted.max(1)),
            _ => self.revision + 1,
        };
        self.requests
            .push(Request::WatchCreate(pb::WatchCreateRequest {
                key: bytes(&prefix),
                range_end: prefix_end(&prefix),
                start_revision,
                progress_notify: true,
                prev_kv: true,
                ..Default::default()
            }));
    }

    /// Compacts as an API server does: it first wins a compare-and-swap on [`COMPACT_KEY`].
    fn compact(&mut self) {
        let compare = pb::Compare {
            target: pb::compare::CompareTarget::Version as i32,
            key: bytes(COMPACT_KEY),
            target_union: Some(TargetUnion::Version(self.compactions)),
            ..Default::default()
        };
        let put = pb::PutRequest {
            key: bytes(COMPACT_KEY),
            value: self.revision.to_string().into(),
            ..Default::default()
        };
        self.requests.push(Request::Txn(pb::TxnRequest {
            compare: vec![compare],
            success: vec![pb::RequestOp {
                request: Some(Op::RequestPut(put)),
            }],
            failure: vec![pb::RequestOp {
                request: Some(Op::RequestRange(get(COMPACT_KEY))),
            }],
        }));
        self.compactions += 1;
        self.revision += 1;
        let revision = self.revision - self.rng.between(1, 20).min(self.revision - 1);
        if revision > self.compacted {
            self.compacted = revision;
            self.requests.push(Request::Compact(pb::CompactionRequest {
                revision,
                physical: false,
            }));
        }
    }
}
