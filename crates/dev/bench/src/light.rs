//! Light section: closed loops with the low-overhead load generator of [`crate::wire`], which
//! leaves most of the CPU to the server.

use std::time::Duration;

use api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest, WatchRequest, request_op::Request, watch_request::RequestUnion,
};
use prost::Message as _;

use crate::args::Args;
use crate::loops::{self, FanOut, Load};
use crate::pair::{Binaries, Pair, Side, order};
use crate::report::Table;
use crate::upstream::Summary;
use crate::{Error, process, throughput};

/// Number of requests in the calibration run.
const PROBE_REQUESTS: u64 = 2000;
/// Number of keys that are written.
const KEY_COUNT: u64 = 100_000;
const VALUE_BYTES: usize = 256;
/// The key that is read. It has the same length as the written keys.
const READ_KEY: &str = "key/00000001";
/// The only watched key.
const WATCHED_KEY: &str = "watched";
/// Number of leases that are renewed.
const LEASE_COUNT: u64 = 200;

const KV_METHODS: [&str; 3] = [
    "/etcdserverpb.KV/Put",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.KV/Range",
];

/// One kind of load.
pub struct Workload {
    /// The row name in the report.
    pub name: &'static str,
    kind: Kind,
    connections: usize,
    /// Number of concurrent calls per connection.
    calls: usize,
}

enum Kind {
    /// Requests to `method`. `message` encodes a request from its sequence number. With `streams`,
    /// requests are sent on long-lived streams instead of one call each.
    Requests {
        method: &'static str,
        message: fn(u64, &mut Vec<u8>),
        streams: bool,
    },
    /// Puts of a key that every call watches.
    FanOut,
}

/// The KV workloads. The first one writes the key that the others read.
pub const KV_WORKLOADS: [Workload; 5] = [
    Workload {
        name: "put, 1 client",
        kind: unary(KV_METHODS[0], put),
        connections: 1,
        calls: 1,
    },
    concurrent("put, 200 at a time", unary(KV_METHODS[0], put)),
    concurrent("txn-put, 200 at a time", unary(KV_METHODS[1], txn)),
    concurrent(
        "linearizable range, 200 at a time",
        unary(KV_METHODS[2], linearizable),
    ),
    concurrent(
        "serializable range, 200 at a time",
        unary(KV_METHODS[2], serializable),
    ),
];

const STREAM_WORKLOADS: [Workload; 2] = [
    concurrent(
        "lease keepalive, 200 streams",
        Kind::Requests {
            method: "/etcdserverpb.Lease/LeaseKeepAlive",
            message: renewal,
            streams: true,
        },
    ),
    concurrent("watch, each put to 200 streams (events)", Kind::FanOut),
];

const fn unary(method: &'static str, message: fn(u64, &mut Vec<u8>)) -> Kind {
    Kind::Requests {
        method,
        message,
        streams: false,
    }
}

const fn concurrent(name: &'static str, kind: Kind) -> Workload {
    Workload {
        name,
        kind,
        connections: 20,
        calls: 10,
    }
}

fn put_request(number: u64) -> PutRequest {
    let key = number.wrapping_mul(2_654_435_761) % KEY_COUNT;
    PutRequest {
        key: format!("key/{key:08}").into(),
        value: vec![b'a' + (number % 26) as u8; VALUE_BYTES].into(),
        ..PutRequest::default()
    }
}

fn put(number: u64, message: &mut Vec<u8>) {
    put_request(number).encode_raw(message);
}

fn txn(number: u64, message: &mut Vec<u8>) {
    let request = TxnRequest {
        success: vec![RequestOp {
            request: Some(Request::RequestPut(put_request(number))),
        }],
        ..TxnRequest::default()
    };
    request.encode_raw(message);
}

fn range(serializable: bool, message: &mut Vec<u8>) {
    let request = RangeRequest {
        key: READ_KEY.into(),
        serializable,
        ..RangeRequest::default()
    };
    request.encode_raw(message);
}

fn linearizable(_: u64, message: &mut Vec<u8>) {
    range(false, message);
}

fn serializable(_: u64, message: &mut Vec<u8>) {
    range(true, message);
}

fn renewal(number: u64, message: &mut Vec<u8>) {
    let id = (number % LEASE_COUNT) as i64 + 1;
    LeaseKeepAliveRequest { id }.encode_raw(message);
}

fn grant(number: u64, message: &mut Vec<u8>) {
    let id = (number % LEASE_COUNT) as i64 + 1;
    LeaseGrantRequest { id, ttl: 3600 }.encode_raw(message);
}

fn watch(message: &mut Vec<u8>) {
    let create = WatchCreateRequest {
        key: WATCHED_KEY.into(),
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    request.encode_raw(message);
}

fn put_watched(message: &mut Vec<u8>) {
    let request = PutRequest {
        key: WATCHED_KEY.into(),
        ..put_request(0)
    };
    request.encode_raw(message);
}

/// Runs all workloads on both servers in turn.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let note = "Load: a minimal single-threaded HTTP/2 client that leaves the CPU to the server. One member, values of \
        256 bytes. Each row of a watch is an event delivered; its latency is that of a put until all watchers have it.";
    let mut table = Table::new("Light load", note.to_owned(), throughput::columns());
    let pair = binaries.start_both()?;
    for side in order(0) {
        // Create the key that the range workloads read.
        execute(
            &endpoint(&pair, side),
            &KV_WORKLOADS[0],
            PROBE_REQUESTS / 10,
        )?;
        let leases = Workload {
            name: "grant",
            kind: unary("/etcdserverpb.Lease/LeaseGrant", grant),
            connections: 1,
            calls: 1,
        };
        execute(&endpoint(&pair, side), &leases, LEASE_COUNT)?;
    }
    let all = KV_WORKLOADS.iter().chain(&STREAM_WORKLOADS);
    for workload in all.filter(|w| args.matches_filter(w.name)) {
        // Both get the same work, sized by the slower one.
        let mut total = u64::MAX;
        for side in order(0) {
            total = total.min(workload.calibrate(&endpoint(&pair, side), args.run_time())?);
        }
        for repetition in 0..args.rounds() {
            for side in order(repetition) {
                let result = measure(&pair, side, workload, total.max(PROBE_REQUESTS));
                table.add(workload.name, side.label(), repetition, result);
            }
        }
    }
    Ok(vec![table])
}

fn endpoint(pair: &Pair, side: Side) -> [String; 1] {
    [pair.get(side).endpoint()]
}

impl Workload {
    /// Returns how many requests keep the members busy for `time`. This also warms them up.
    pub fn calibrate(&self, endpoints: &[String], time: Duration) -> Result<u64, Error> {
        let probe = if self.calls == 1 {
            PROBE_REQUESTS / 10
        } else {
            PROBE_REQUESTS
        };
        let rate = execute(endpoints, self, probe)?.rate;
        Ok((rate * time.as_secs_f64()) as u64)
    }
}

/// Sends `total` requests, spread over all endpoints.
pub fn execute(endpoints: &[String], workload: &Workload, total: u64) -> Result<Summary, Error> {
    let connections = workload.connections;
    let calls = workload.calls;
    let (method, message, streams) = match workload.kind {
        Kind::Requests {
            method,
            message,
            streams,
        } => (method, message, streams),
        Kind::FanOut => {
            let mut audience = FanOut {
                connections,
                watchers: calls,
                create: &mut watch,
                put: &mut put_watched,
            };
            return loops::fan_out(endpoints, &mut audience, total);
        }
    };
    let mut number = 0;
    let mut load = Load {
        method,
        message: &mut |bytes| {
            number += 1;
            message(number, bytes);
        },
        connections,
        calls,
        streams,
    };
    loops::run(endpoints, &mut load, total)
}

/// Runs a workload and returns the values for [`throughput::columns`].
fn measure(
    pair: &Pair,
    side: Side,
    workload: &Workload,
    total: u64,
) -> Result<Vec<Option<f64>>, Error> {
    let pid = pair.get(side).pid();
    let before = process::sample(pid)?;
    let summary = execute(&endpoint(pair, side), workload, total)?;
    let after = process::sample(pid)?;
    let millis = |time: Option<Duration>| time.map(|time| time.as_secs_f64() * 1000.0);
    Ok(vec![
        Some(summary.rate),
        millis(summary.p50),
        millis(summary.p99),
        millis(summary.p999),
        Some(after.cpu_since(&before).as_secs_f64() * 1e6 / total as f64),
        Some(after.rss as f64 / f64::from(1 << 20)),
        Some((after.written - before.written) as f64 / 1024.0 / total as f64),
    ])
}
