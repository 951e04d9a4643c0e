//! `etcd gateway` and `etcd grpc-proxy` must be transparent to clients.

mod histories;
mod isolation;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::certs::Ca;
use testkit::cluster::Cluster;
use testkit::diff::{self, Script, Side};
use testkit::grpc::{WatchStream, watch_key, watch_prefix};
use testkit::inject::links::Cut;
use testkit::interop::{self, Version};
use testkit::mocks::dns::{DnsServer, Zone};
use testkit::ports::Port;
use testkit::proxy::{Kind, Proxy};
use testkit::raw::call::{RawCall, message};
use testkit::scrape::scrape;
use testkit::server::Server;
use testkit::{need, own, wait};

/// Returns the exit code, stdout and stderr of a command, without log lines and the prose of help.
fn outcome(binary: &Path, args: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(binary);
    let output = command.args(args).stdin(Stdio::null()).output().unwrap();
    let text = |bytes: Vec<u8>| {
        let text = String::from_utf8(bytes).unwrap();
        let lines = text.lines().filter(|line| !line.starts_with('{'));
        // etcd does not have this flag.
        let lines = lines.filter(|line| !line.contains("--max-cores"));
        diff::help_structure(&lines.fold(String::new(), |all, line| all + line + "\n"))
    };
    (
        output.status.code(),
        text(output.stdout),
        text(output.stderr),
    )
}

#[test]
fn help_and_errors_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let lines: [&[&str]; 20] = [
        &["gateway"],
        &["gateway", "start", "--help"],
        &["gateway", "start", "--nonsense"],
        &["gateway", "start", "--retry-delay", "5"],
        &["gateway", "start", "--endpoints", "nonsense"],
        &["gateway", "start", "--listen-addr", "nonsense"],
        &["gateway", "start", "--listen-addr", "127.0.0.1:2379"],
        &["gateway", "start", "--listen-addr", "127.0.0.1:99999"],
        &["grpc-proxy", "--help"],
        &["grpc-proxy", "start", "--help"],
        &["grpc-proxy", "start", "--listen-addr", "nonsense"],
        &["grpc-proxy", "start", "--listen-addr", "127.0.0.1:99999"],
        &["grpc-proxy", "start", "--listen-addr", "127.0.0.1:nonsense"],
        // This one prints only a log line.
        &[
            "grpc-proxy",
            "start",
            "--trusted-ca-file=missing",
            "--listen-addr=127.0.0.1:0",
        ],
        &["grpc-proxy", "start", "--resolver-prefix", "p"],
        &["grpc-proxy", "start", "--resolver-ttl", "5"],
        &[
            "grpc-proxy",
            "start",
            "--auto-tls",
            "--self-signed-cert-validity",
            "0",
        ],
        &["grpc-proxy", "start", "--tls-min-version", "TLS1.9"],
        &[
            "grpc-proxy",
            "start",
            "--tls-min-version",
            "TLS1.3",
            "--tls-max-version",
            "TLS1.2",
        ],
        &["grpc-proxy", "start", "--max-concurrent-streams", "-1"],
    ];
    for line in lines {
        assert_eq!(
            outcome(&own::etcd(), line),
            outcome(&real, line),
            "{line:?}"
        );
    }
    // etcd prints the help and exits with 0, which a supervisor would take for a clean stop.
    let (code, _, error) = outcome(&own::etcd(), &["gateway", "nonsense"]);
    assert_eq!(code, Some(1));
    assert!(error.contains("unknown command \"nonsense\""), "{error}");
}

#[test]
fn proxy_without_port_binds_a_free_one() {
    let real = need!(interop::etcd(Version::V37));
    let unused_port = Port::reserve();
    let members = [format!("127.0.0.1:{}", unused_port.number())];
    for binary in [&own::etcd(), &real] {
        for (kind, listen_flag) in [
            (Kind::Grpc, "--listen-addr="),
            (Kind::Grpc, "--listen-addr=127.0.0.1:"),
            (Kind::Gateway, "--listen-addr=127.0.0.1:"),
        ] {
            // Returns once the proxy is serving.
            Proxy::start(binary, kind, &members, &[listen_flag]);
        }
    }
}

#[test]
fn gateway_routes_to_live_members() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let mut failing = Server::fresh(own::etcd());
    let healthy = Server::fresh(own::etcd());
    let endpoints = [format!("http://{}", failing.endpoint()), healthy.endpoint()];
    failing.kill();
    let gateway = Proxy::start(
        &own::etcd(),
        Kind::Gateway,
        &endpoints,
        &["--retry-delay", "200ms"],
    );
    let client = gateway.etcdctl(&etcdctl);
    for _ in 0..3 {
        client.ok(&["put", "a", "1"]);
    }
    gateway.wait_for_log("deactivated endpoint");
    failing.restart().unwrap();
    gateway.wait_for_log("\"activated\"");
    // The two servers are separate clusters, so an empty result shows that the restarted one was
    // used.
    let empty = || client.ok(&["get", "a"]).is_empty().then_some(());
    wait::until(wait::TIMEOUT, empty).expect("the member gets connections");
}

#[test]
fn members_are_discovered_by_srv_records() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let server = Server::fresh(own::etcd());
    let endpoint = server.endpoint();
    let (_, port) = endpoint.rsplit_once(':').unwrap();
    let zone = Zone::default()
        .host("m1.a.test", std::net::Ipv4Addr::LOCALHOST)
        .service(
            "_etcd-client-x._tcp.a.test",
            port.parse().unwrap(),
            "m1.a.test",
        );
    let dns = need!(DnsServer::for_child_processes(&zone));
    let args = [
        "--discovery-srv=a.test",
        "--discovery-srv-name=x",
        "--insecure-discovery",
    ];
    for kind in [Kind::Gateway, Kind::Grpc] {
        let unreachable = ["127.0.0.1:1".to_owned()];
        let proxy = Proxy::start_wrapped(&dns.wrapper(), &own::etcd(), kind, &unreachable, &args);
        proxy.etcdctl(&etcdctl).ok(&["put", "a", "1"]);
    }
}

#[test]
fn proxy_supports_tls_on_both_sides() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let dir = tempfile::tempdir().unwrap();
    let issuer = Ca::new("authority");
    let ca = issuer.write(dir.path(), "ca.crt");
    let [cert, key] = issuer
        .issue(dir.path(), "server", "server")
        .server_flags("");
    let trusted = format!("--trusted-ca-file={ca}");
    let server = Server::builder(own::etcd())
        .secure_clients()
        .args(&[&cert, &key, &trusted, "--client-cert-auth"])
        .start()
        .unwrap();
    // The proxy's certificate has no common name, because members would treat every client as that
    // user.
    let nameless = issuer.issue(dir.path(), "proxy", "").client_flags();
    let cacert = format!("--cacert={ca}");
    let args = [&cert, &key, &trusted, &nameless[0], &nameless[1], &cacert];
    let args = args.map(String::as_str);
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.url()], &args);
    let mut client = proxy.etcdctl(&etcdctl);
    client.endpoint = Some(format!("https://{}", proxy.endpoint()));
    let pair = issuer.issue(dir.path(), "client", "client").client_flags();
    client.ok(&[&pair[0], &pair[1], &cacert, "put", "a", "1"]);
    let got = client.ok(&[&pair[0], &pair[1], &cacert, "get", "a"]);
    assert_eq!(got, "a\n1\n");
    let anonymous = client.run([cacert.as_str(), "--command-timeout=1s", "get", "a"]);
    assert_ne!(anonymous.code, 0);
}

fn assert_same_through_proxy(name: &str) {
    let side = need!(Side::real());
    let path = testkit::cache::workspace()
        .join("crates/dev/testkit/scripts")
        .join(format!("{name}.txt"));
    let text = std::fs::read_to_string(&path).unwrap();
    let script = Script::parse(name, &text).unwrap();
    let differences = diff::run_proxied(&script, &side, |server| {
        // Without an address to advertise, clients see the members.
        let args = ["--advertise-client-url", ""];
        let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server], &args);
        let endpoint = proxy.endpoint();
        (proxy, endpoint)
    });
    assert!(differences.is_empty(), "{}", diff::report(&differences));
}

#[test]
fn keys_are_the_same_through_a_proxy() {
    assert_same_through_proxy("kv");
}

#[test]
fn transactions_are_the_same_through_a_proxy() {
    assert_same_through_proxy("txn");
}

#[test]
fn watchers_are_the_same_through_a_proxy() {
    assert_same_through_proxy("watch");
}

#[test]
fn leases_are_the_same_through_a_proxy() {
    assert_same_through_proxy("lease");
}

#[test]
fn users_are_the_same_through_a_proxy() {
    assert_same_through_proxy("auth");
}

#[test]
fn locks_and_elections_are_the_same_through_a_proxy() {
    assert_same_through_proxy("concurrency");
}

fn watchers(server: &Server) -> f64 {
    let families = scrape(&server.endpoint());
    let key = (
        "etcd_debugging_mvcc_watcher_total".to_owned(),
        BTreeMap::new(),
    );
    families[&key.0].samples[&key]
}

#[tokio::test(flavor = "multi_thread")]
async fn thousand_equal_watchers_are_coalesced_into_one() {
    let real = need!(interop::etcd(Version::V37));
    for binary in [own::etcd(), real] {
        let server = Server::fresh(binary);
        let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], &[]);
        let mut direct = server_clients(&server);
        let revision = direct.put("k", "0").await.unwrap();
        let mut streams = Vec::new();
        for at in 0..10 {
            // Half start at the current revision, half at a past one.
            let create = watch_key("k", if at % 2 == 0 { 0 } else { revision });
            let stream = WatchStream::open(&proxy.clients(), create.clone()).await;
            let stream = stream.unwrap();
            for _ in 1..100 {
                stream.create(create.clone()).await;
            }
            streams.push((stream, at % 2));
        }
        for (stream, history) in &mut streams {
            let mut seen = (0, 0);
            while seen != (100, 100 * *history) {
                let response = stream.expect().await;
                assert!(!response.canceled);
                seen.0 += i32::from(response.created);
                seen.1 += response.events.len();
            }
        }
        let changed = direct.put("k", "1").await.unwrap();
        for (stream, _) in &mut streams {
            let mut ids = std::collections::BTreeSet::new();
            while ids.len() < 100 {
                let response = stream.expect().await;
                assert_eq!(response.events.len(), 1);
                let kv = response.events[0].kv.clone().unwrap();
                assert_eq!((kv.mod_revision(), kv.value_slice()), (changed, &b"1"[..]));
                assert!(ids.insert(response.watch_id), "duplicate event");
            }
        }
        let is_coalesced = || ((watchers(&server) - 1.0).abs() < 0.5).then_some(());
        tokio::task::block_in_place(|| wait::until(wait::TIMEOUT, is_coalesced))
            .unwrap_or_else(|| panic!("{} watchers are left", watchers(&server)));
    }
}

fn server_clients(server: &Server) -> testkit::grpc::Clients {
    testkit::grpc::Clients::new(&server.url())
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_hides_member_failures() {
    let binary = own::etcd();
    let mut cluster =
        tokio::task::block_in_place(|| Cluster::start(&[&binary, &binary, &binary], &[]));
    let endpoints: Vec<String> = cluster.servers.iter().map(Server::endpoint).collect();
    let proxy = Proxy::start(&binary, Kind::Grpc, &endpoints, &[]);
    let mut clients = proxy.clients();
    let mut watcher = WatchStream::open(&clients, watch_prefix("k", 0))
        .await
        .unwrap();
    assert!(watcher.expect().await.created);
    clients.grant(7, 60).await.unwrap();
    let mut written = Vec::new();
    let mut number = 0;
    for server in &mut cluster.servers {
        server.kill();
        for _ in 0..10 {
            number += 1;
            let value = number.to_string();
            // The outcome of a write is unknown if its member dies, so retry with the same value.
            while clients.put(&format!("k{value}"), &value).await.is_err() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            written.push(value);
        }
        tokio::task::block_in_place(|| server.restart()).unwrap();
    }
    let mut seen = Vec::new();
    let mut last = 0;
    while seen.len() < written.len() {
        for event in watcher.expect().await.events {
            let kv = event.kv.unwrap();
            assert!(kv.mod_revision() > last, "events are in order, each once");
            last = kv.mod_revision();
            let value = String::from_utf8(kv.value().to_vec()).unwrap();
            if seen.last() != Some(&value) {
                seen.push(value);
            }
        }
    }
    assert_eq!(seen, written);
    let (sender, requests) = tokio::sync::mpsc::channel(1);
    sender
        .send(pb::LeaseKeepAliveRequest { id: 7 })
        .await
        .unwrap();
    let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
    let renewed = clients.lease.lease_keep_alive(requests).await.unwrap();
    let renewed = renewed.into_inner().message().await.unwrap().unwrap();
    assert_eq!((renewed.id, renewed.ttl), (7, 60));
}

#[tokio::test(flavor = "multi_thread")]
async fn namespace_looks_like_a_whole_store() {
    let server = Server::fresh(own::etcd());
    let args = ["--namespace", "app/"];
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], &args);
    let mut inside = proxy.clients();
    let mut outside = server_clients(&server);
    let everything = pb::WatchCreateRequest {
        range_end: vec![0].into(),
        ..Default::default()
    };
    let mut watcher = WatchStream::open(&inside, everything).await.unwrap();
    assert!(watcher.expect().await.created);
    outside.put("other", "1").await.unwrap();
    inside.put("k", "2").await.unwrap();
    let event = watcher.expect().await.events.remove(0);
    assert_eq!(event.kv.unwrap().key_slice(), b"k");
    let all = pb::RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..Default::default()
    };
    let keys = |found: tonic::Response<pb::RangeResponse>| {
        let kvs = found.into_inner().kvs;
        let keys = kvs
            .iter()
            .map(|kv| String::from_utf8(kv.key().to_vec()).unwrap());
        keys.collect::<Vec<_>>()
    };
    assert_eq!(keys(inside.kv.range(all.clone()).await.unwrap()), ["k"]);
    assert_eq!(
        keys(outside.kv.range(all).await.unwrap()),
        ["app/k", "other"]
    );
    let nothing = inside.kv.range(pb::RangeRequest::default()).await;
    assert_eq!(
        nothing.unwrap_err().message(),
        "etcdserver: key is not provided"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn deep_transactions_succeed_with_every_option() {
    use pb::request_op::Request;
    let op = |request| pb::RequestOp {
        request: Some(request),
    };
    let txn = |request| pb::TxnRequest {
        success: vec![op(request)],
        ..Default::default()
    };
    let server = Server::fresh(own::etcd());
    let options: [&[&str]; 3] = [
        &["--namespace", "app/"],
        &["--experimental-leasing-prefix", "owners/"],
        &["--namespace", "ns/", "--experimental-serializable-ordering"],
    ];
    for args in options {
        let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], args);
        let mut clients = proxy.clients();
        clients.put("key", "previous-value").await.unwrap();
        let put = txn(Request::RequestPut(pb::PutRequest {
            key: "key".into(),
            prev_kv: true,
            ..Default::default()
        }));
        let deep = (1..120).fold(put, |inner, _| txn(Request::RequestTxn(inner)));
        // The generated client cannot decode such a response either.
        let request = message(0, &prost::Message::encode_to_vec(&deep));
        let call = RawCall::new("/etcdserverpb.KV/Txn", request);
        let response = call.send(&proxy.endpoint()).await;
        assert!(response.contains("status 0:"), "{args:?}: {response}");
        let key = pb::RangeRequest {
            key: "key".into(),
            ..Default::default()
        };
        let found = clients.kv.range(key).await.unwrap().into_inner();
        assert_eq!(found.kvs[0].version(), 2);
    }
}

/// Stele's and etcd's proxies share one leasing prefix and release keys to each other.
#[tokio::test(flavor = "multi_thread")]
async fn leased_keys_are_served_locally_and_never_stale() {
    let real = need!(interop::etcd(Version::V37));
    let server = Server::fresh(real.clone());
    let args = ["--experimental-leasing-prefix", "owners/"];
    let start = |binary: &Path| Proxy::start(binary, Kind::Grpc, &[server.endpoint()], &args);
    let ours = start(&own::etcd());
    let theirs = start(&real);
    let second = start(&own::etcd());
    let mut clients = [ours.clients(), theirs.clients(), second.clients()];
    let key = || pb::RangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    for iteration in 0..6 {
        let value = iteration.to_string();
        clients[iteration % 3].put("k", &value).await.unwrap();
        for reader in &mut clients {
            for _ in 0..2 {
                let found = reader.kv.range(key()).await.unwrap().into_inner();
                assert_eq!(found.kvs[0].value_slice(), value.as_bytes());
            }
        }
    }
    drop(theirs);
    // The proxy that owns a key can serve it while the member is paused.
    let range_of = |key: &str| pb::RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    };
    let reader = &mut clients[0];
    let mut direct = server_clients(&server);
    let owned = async {
        loop {
            reader.kv.range(range_of("free")).await.unwrap();
            let owner = direct.kv.range(range_of("owners/free")).await.unwrap();
            if owner.into_inner().count == 1 {
                break;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(wait::TIMEOUT, owned).await.unwrap();
    server.pause();
    let response =
        tokio::time::timeout(Duration::from_secs(10), reader.kv.range(range_of("free"))).await;
    server.resume();
    assert_eq!(response.unwrap().unwrap().into_inner().count, 0);
}

#[test]
fn registered_proxies_list_each_other() {
    let real = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let server = Server::fresh(own::etcd());
    let args = ["--resolver-prefix", "proxies", "--resolver-ttl", "10"];
    let start = |binary: &Path| Proxy::start(binary, Kind::Grpc, &[server.endpoint()], &args);
    let ours = start(&own::etcd());
    let theirs = start(&real);
    for proxy in [&ours, &theirs] {
        let client = proxy.etcdctl(&etcdctl);
        let both = || {
            let listed = client.ok(&["member", "list"]);
            let knows = |proxy: &Proxy| listed.contains(&proxy.endpoint());
            (knows(&ours) && knows(&theirs)).then_some(())
        };
        wait::until(wait::TIMEOUT, both).expect("both proxies are listed");
    }
}

#[test]
fn health_and_metrics_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let server = Server::fresh(real.clone());
    let [ours, theirs] = [own::etcd(), real].map(|binary| {
        Proxy::start(
            &binary,
            Kind::Grpc,
            &[server.endpoint()],
            &["--enable-pprof"],
        )
    });
    for path in [
        "/health",
        "/proxy/health",
        "/version",
        "/v3/kv/range",
        "/debug/pprof",
    ] {
        let [a, b] = [&ours, &theirs].map(|proxy| testkit::web::get(&proxy.endpoint(), path));
        assert_eq!((a.status, a.text()), (b.status, b.text()), "{path}");
    }
    let families = |proxy: &Proxy, path| {
        let response = testkit::web::get(&proxy.endpoint(), path);
        let names = testkit::scrape::parse(&response.text()).into_keys();
        let names = names.filter(|name| name.starts_with("etcd_") || name.starts_with("grpc_"));
        names.collect::<Vec<_>>()
    };
    assert_eq!(families(&ours, "/metrics"), families(&theirs, "/metrics"));
    let own = families(&ours, "/proxy/metrics");
    let all = families(&theirs, "/proxy/metrics");
    let missing: Vec<_> = all.iter().filter(|name| !own.contains(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// gRPC calls to a member use the HTTP proxy from the environment, but metrics requests do not.
#[test]
fn metrics_requests_bypass_http_proxy() {
    let real = need!(interop::etcd(Version::V37));
    let server = Server::fresh(own::etcd());
    let endpoint = server.endpoint();
    let (_, port) = endpoint.rsplit_once(':').unwrap();
    // Use a host name, because loopback names bypass the HTTP proxy.
    let zone = Zone::default().host_in_file("m1.a.test", std::net::Ipv4Addr::LOCALHOST);
    let dns = need!(DnsServer::for_child_processes(&zone));
    let unreachable = ["env", "HTTPS_PROXY=http://127.0.0.1:1"].map(str::to_owned);
    let wrapper = [&unreachable[..], &dns.wrapper()].concat();
    let member = [format!("m1.a.test:{port}")];
    for binary in [own::etcd(), real] {
        let proxy = Proxy::start_wrapped(&wrapper, &binary, Kind::Grpc, &member, &[]);
        let status = |path| testkit::web::get(&proxy.endpoint(), path).status;
        assert_eq!((status("/metrics"), status("/health")), (200, 503));
    }
}

/// A partitioned member serves stale serializable reads. With ordering enabled, the proxy never
/// returns an older revision than before.
#[tokio::test(flavor = "multi_thread")]
async fn ordered_reads_never_go_back() {
    let binary = own::etcd();
    let cluster = Cluster::start_linked(&[&binary, &binary, &binary], &[]).await;
    let leader = cluster.leader().await;
    let lagging = (leader + 1) % 3;
    let mut writer = server_clients(&cluster.servers[leader]);
    let old = writer.put("k", "old").await.unwrap();
    cluster.hashes().await;
    let endpoints = [leader, lagging].map(|at| cluster.servers[at].endpoint());
    let start = |args: &[&str]| Proxy::start(&binary, Kind::Grpc, &endpoints, args);
    let (ordered, plain) = tokio::task::block_in_place(|| {
        (start(&["--experimental-serializable-ordering"]), start(&[]))
    });
    let id = cluster.member_id(lagging).await;
    cluster.links().isolate(lagging, id, Cut::Reset);
    let newest = writer.put("k", "new").await.unwrap();
    let read = async |proxy: &Proxy, nonce: i64| {
        let request = pb::RangeRequest {
            key: "k".into(),
            // Make each request distinct, so that none is served from the cache.
            limit: nonce,
            serializable: true,
            ..Default::default()
        };
        let found = proxy.clients().kv.range(request).await.unwrap();
        found.into_inner().kvs[0].mod_revision()
    };
    let mut seen_plain = Vec::new();
    let mut newest_seen = 0;
    for nonce in 1..=20 {
        seen_plain.push(read(&plain, nonce).await);
        let seen = read(&ordered, nonce).await;
        assert!(seen >= newest_seen, "{seen} after {newest_seen}");
        newest_seen = seen;
    }
    assert_eq!(newest_seen, newest);
    assert!(seen_plain.contains(&old) && seen_plain.contains(&newest));
}

/// Passes all flags that can be combined, each with a non-default value.
#[test]
fn accepts_every_flag() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let server = Server::fresh(own::etcd());
    let port = Port::reserve();
    let metrics = format!("http://127.0.0.1:{}", port.number());
    let args = [
        "--endpoints-auto-sync-interval=10s",
        "--dial-keepalive-time=20s",
        "--dial-keepalive-timeout=5s",
        "--permit-without-stream",
        "--resolver-prefix=proxies",
        "--resolver-ttl=10",
        "--namespace=app/",
        "--enable-pprof",
        "--data-dir=proxy-data",
        "--max-send-bytes=1000000",
        "--max-recv-bytes=2000000",
        "--grpc-keepalive-min-time=2s",
        "--grpc-keepalive-interval=1h",
        "--grpc-keepalive-timeout=10s",
        "--auto-tls",
        "--self-signed-cert-validity=2",
        "--tls-min-version=TLS1.2",
        "--tls-max-version=TLS1.3",
        "--listen-cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        "--experimental-serializable-ordering",
        "--experimental-leasing-prefix=owners/",
        "--experimental-enable-grpc-logging",
        "--debug",
        "--max-concurrent-streams=100",
        &format!("--metrics-addr={metrics}"),
    ];
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], &args);
    let mut client = proxy.etcdctl(&etcdctl);
    client.endpoint = Some(format!("https://{}", proxy.endpoint()));
    let skip_verify = "--insecure-skip-tls-verify";
    client.ok(&[skip_verify, "put", "a", "1"]);
    assert_eq!(client.ok(&[skip_verify, "get", "a"]), "a\n1\n");
    let long = "x".repeat(1_000_001);
    let rejected = client.run_with_input([skip_verify, "put", "long"], long.as_bytes());
    assert!(
        rejected.err().contains("larger than max"),
        "{}",
        rejected.err()
    );
    let direct = server.etcdctl(&etcdctl);
    assert_eq!(direct.ok(&["get", "app/a"]), "app/a\n1\n");
    let health = testkit::web::get(&format!("127.0.0.1:{}", port.number()), "/health");
    assert_eq!(health.status, 200);
    proxy.wait_for_log("finished unary call");
}

#[test]
fn cipher_suites_are_ignored_without_tls() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let server = Server::fresh(own::etcd());
    let args = ["--listen-cipher-suites=nonsense"];
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], &args);
    proxy.etcdctl(&etcdctl).ok(&["put", "a", "1"]);
}

/// A proxy that is given one member discovers the others, and keeps working when the first one is
/// killed.
#[test]
fn auto_sync_updates_and_logs_endpoints() {
    let binary = own::etcd();
    let mut cluster = Cluster::start(&[&binary, &binary, &binary], &[]);
    let args = ["--endpoints-auto-sync-interval", "200ms"];
    let first = [cluster.servers[0].endpoint()];
    let proxy = Proxy::start(&binary, Kind::Grpc, &first, &args);
    let client = proxy.etcdctl(&own::etcdctl());
    client.ok(&["put", "a", "1"]);
    for server in &cluster.servers[1..] {
        proxy.wait_for_log(&server.endpoint());
    }
    cluster.servers[0].kill();
    let written = || (client.run(["put", "a", "2"]).code == 0).then_some(());
    wait::until(wait::TIMEOUT, written).expect("another member accepts the write");
}
