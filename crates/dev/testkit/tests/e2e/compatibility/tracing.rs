//! Distributed tracing. Stele sends the same spans to a collector as etcd 3.7.3, and continues a
//! caller's trace.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;

use api::etcdserverpb as pb;
use otlp::message::{Span, Value};
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::mocks::collector::Collector;
use testkit::{Server, need, own, wait};

fn server(binary: &Path, collector: &Collector, rate: &str) -> Server {
    Server::builder(binary)
        .arg("--enable-distributed-tracing")
        .arg(format!(
            "--distributed-tracing-address={}",
            collector.address()
        ))
        .arg(format!("--distributed-tracing-sampling-rate={rate}"))
        .arg("--distributed-tracing-instance-id=one")
        .arg("--distributed-tracing-service-name=test")
        .start()
        .unwrap()
}

/// Describes a span without its times and IDs.
fn shape(span: &Span, all: &[Span]) -> String {
    let parent = all
        .iter()
        .find(|other| other.span_id == span.parent_span_id);
    let parent = parent.map_or("-", |parent| &parent.name);
    let attributes = span.attributes.iter().map(|attribute| {
        let value = attribute.value.as_ref().and_then(|any| any.value.as_ref());
        let value = match value {
            // Mask ports and random lease IDs.
            Some(Value::Number(number)) if *number > 1000 => "*".to_owned(),
            other => format!("{other:?}"),
        };
        format!("{}={value}", attribute.key)
    });
    let attributes: BTreeSet<String> = attributes.collect();
    let events: Vec<&str> = span.events.iter().map(|event| &*event.name).collect();
    assert!(span.start > 0 && span.end >= span.start && span.trace_id.len() == 16);
    format!(
        "{} kind {} flags {:x} in {parent} {attributes:?} {events:?} {:?}",
        span.name, span.kind, span.flags, span.status
    )
}

fn collect_span_shapes(binary: &Path, etcdctl: &Path) -> BTreeSet<String> {
    let collector = Collector::start();
    let mut server = server(binary, &collector, "1000000");
    let ctl = server.etcdctl(etcdctl);
    for line in [
        "put a 1",
        "get a",
        "get a b --limit=3",
        "del a",
        "compaction 2",
        "lease grant 100",
        "put a 2 --lease=77",
        "member list",
    ] {
        ctl.run(line.split(' '));
    }
    for txn in [
        "mod(\"a\") > \"0\"\n\nput b 3\nget a\n\n\n",
        "\nget b\nget a\n\n\n",
    ] {
        ctl.run_with_input(["txn"], txn.as_bytes());
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        // A call that fails with a status that gRPC counts as a server error.
        let mut clients = Clients::new(&server.url());
        let nothing = api::v3electionpb::ResignRequest::default();
        clients.elections.resign(nothing).await.unwrap_err();
    });
    let events = server.home().join("events");
    let mut watch = ctl.command(["watch", "a", "--rev=3"]);
    let mut watch = watch
        .stdout(File::create(&events).unwrap())
        .spawn()
        .unwrap();
    let received = wait::until(wait::TIMEOUT, || std::fs::read(&events).unwrap().pop());
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert!(received.is_some(), "the watch has no event");
    // Let the last spans end, so that they are flushed on shutdown.
    std::thread::sleep(std::time::Duration::from_millis(500));
    server.stop();
    assert_eq!(
        collector.resource(),
        ["service.instance.id=one", "service.name=test"]
    );
    let spans = collector.spans();
    let shapes = spans.iter().map(|span| shape(span, &spans));
    // Ignore the harness's readiness probe, which closes its connection and retries after a timeout.
    let is_probe = |shape: &String| {
        let is_abandoned = shape.contains("CANCELLED") || shape.contains("UNAVAILABLE");
        shape.contains("\\0") || (shape.contains("KV/Range") && is_abandoned)
    };
    shapes.filter(|shape| !is_probe(shape)).collect()
}

#[test]
fn spans_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let ours = collect_span_shapes(&own::etcd(), &etcdctl);
    let real = collect_span_shapes(&real, &etcdctl);
    let only_ours: Vec<_> = ours.difference(&real).collect();
    let only_real: Vec<_> = real.difference(&ours).collect();
    assert!(
        only_ours.is_empty() && only_real.is_empty(),
        "only ours: {only_ours:#?}\nonly real: {only_real:#?}"
    );
}

fn put(traceparent: Option<&str>) -> tonic::Request<pb::PutRequest> {
    let mut request = tonic::Request::new(pb::PutRequest {
        key: "k".into(),
        value: "v".into(),
        ..Default::default()
    });
    if let Some(header) = traceparent {
        let header = header.parse().unwrap();
        request.metadata_mut().insert("traceparent", header);
    }
    request
}

/// The sampling rate is zero, so only the caller decides what is traced.
#[tokio::test]
async fn continues_callers_trace() {
    let collector = Collector::start();
    let server = server(&own::etcd(), &collector, "0");
    let mut clients = Clients::new(&server.url());
    clients.kv.put(put(None)).await.unwrap();
    let unsampled = "00-4bf92f3577b34da6a3ce929d0e0e4737-00f067aa0ba902b7-00";
    clients.kv.put(put(Some(unsampled))).await.unwrap();
    let sampled = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    clients.kv.put(put(Some(sampled))).await.unwrap();
    let spans = tokio::task::spawn_blocking(move || {
        wait::until(wait::TIMEOUT, || {
            let spans = collector.spans();
            (spans.len() >= 2).then_some(spans)
        })
        .expect("spans are sent")
    })
    .await
    .unwrap();
    assert_eq!(spans.len(), 2);
    for span in &spans {
        assert_eq!(span.trace_id[..3], [0x4b, 0xf9, 0x2f]);
        assert_eq!(span.trace_id[15], 0x36);
    }
    let call = spans.iter().find(|span| span.kind == 2).unwrap();
    assert_eq!(
        call.parent_span_id,
        [0x00, 0xf0, 0x67, 0xaa, 0x0b, 0xa9, 0x02, 0xb7]
    );
}

#[tokio::test]
async fn unreachable_collector_does_not_affect_requests() {
    let server = {
        let gone = Collector::start();
        server(&own::etcd(), &gone, "1000000")
    };
    let mut clients = Clients::new(&server.url());
    for _ in 0..5000 {
        clients.kv.put(put(None)).await.unwrap();
    }
}

/// Returns a member that traces every call, and exports the spans soon.
fn eager(binary: &Path, address: &str) -> testkit::Builder {
    Server::builder(binary)
        .arg("--enable-distributed-tracing")
        .arg(format!("--distributed-tracing-address={address}"))
        .arg("--distributed-tracing-sampling-rate=1000000")
        .env("OTEL_BSP_SCHEDULE_DELAY", "20")
}

/// Writes a key, and returns the span of that write which has the key.
fn traced_put(server: &Server, collector: &Collector) -> Span {
    server.etcdctl(own::etcdctl()).ok(&["put", "long-key", "v"]);
    let find = || collector.spans().into_iter().find(|it| it.name == "put");
    wait::until(wait::TIMEOUT, find).expect("the span arrives")
}

#[test]
fn variables_have_the_effect_that_they_have_in_etcd() {
    let effects = [own::etcd(), need!(interop::etcd(Version::V37))].map(|binary| {
        let collector = Collector::start();
        let server = eager(&binary, &format!("dns:///{}", collector.address()))
            .env("OTEL_EXPORTER_OTLP_HEADERS", "general=1")
            .env(
                "OTEL_EXPORTER_OTLP_TRACES_HEADERS",
                "bad, Authorization=Bearer%20t,a b=c",
            )
            .env(
                "OTEL_RESOURCE_ATTRIBUTES",
                "zone = a%2Cb,service.name=lost,service.instance.id=1",
            )
            .env("OTEL_SERVICE_NAME", "lost")
            .env("OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT", "4")
            .env("OTEL_BSP_MAX_QUEUE_SIZE", "many")
            .start()
            .unwrap();
        let span = traced_put(&server, &collector);
        let headers = ["authorization", "general"].map(|name| collector.header(name));
        assert_eq!(headers[0].as_ref().unwrap(), "Bearer t");
        (headers, collector.resource(), shape(&span, &[]))
    });
    assert_eq!(effects[0], effects[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_reach_a_unix_socket() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("otel").display().to_string();
    for (target, socket) in [
        (format!("unix://{path}"), path.clone()),
        (format!("unix-abstract:{path}"), format!("\0{path}")),
    ] {
        let collector = Collector::start();
        let listener = tokio::net::UnixListener::bind(socket).unwrap();
        let address = collector.address();
        tokio::spawn(async move {
            let mut member = listener.accept().await?.0;
            let mut collector = tokio::net::TcpStream::connect(address).await?;
            tokio::io::copy_bidirectional(&mut member, &mut collector).await
        });
        traced_put(&eager(&own::etcd(), &target).start().unwrap(), &collector);
    }
}

#[test]
fn a_mistake_in_the_settings_only_loses_the_spans() {
    let collector = Collector::start();
    let address = collector.address();
    for (target, message) in [
        (format!("http://{address}"), "not a gRPC target"),
        (String::new(), "not a gRPC target"),
        // The missing CA must not make the member fall back to plain text.
        (address, "failed to export spans"),
    ] {
        let builder = eager(&own::etcd(), &target);
        let builder = builder.env("OTEL_EXPORTER_OTLP_CERTIFICATE", "/nowhere/ca.crt");
        let server = builder.start().unwrap();
        server.etcdctl(own::etcdctl()).ok(&["put", "k", "v"]);
        server.wait_for_log(message);
    }
    assert!(collector.spans().is_empty());
}
