//! Clients of `etcd gateway` and `etcd grpc-proxy`, which shall not notice them.

#![allow(clippy::disallowed_methods)]

mod histories;
mod isolation;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::certs::Authority;
use testkit::cluster::Cluster;
use testkit::diff::{self, Script, Side};
use testkit::dns::{DnsServer, Zone};
use testkit::grpc::{WatchStream, watch_key, watch_prefix};
use testkit::interop::{self, Version};
use testkit::links::Cut;
use testkit::ports::Port;
use testkit::proxy::{Kind, Proxy};
use testkit::scrape::scrape;
use testkit::server::Server;
use testkit::{need, own, wait};

/// What a command line prints and ends with, without log lines.
fn outcome(program: &Path, args: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(program);
    let output = command.args(args).stdin(Stdio::null()).output().unwrap();
    let text = |bytes: Vec<u8>| {
        let text = String::from_utf8(bytes).unwrap();
        let lines = text.lines().filter(|line| !line.starts_with('{'));
        lines.fold(String::new(), |all, line| all + line + "\n")
    };
    (
        output.status.code(),
        text(output.stdout),
        text(output.stderr),
    )
}

#[test]
fn help_and_refusals_are_those_of_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let lines: [&[&str]; 21] = [
        &["gateway"],
        &["gateway", "start", "--help"],
        &["gateway", "start", "--nonsense"],
        &["gateway", "start", "--retry-delay", "5"],
        &["gateway", "start", "--endpoints", "nonsense"],
        &["gateway", "start", "--listen-addr", "nonsense"],
        &["gateway", "start", "--listen-addr", "127.0.0.1:2379"],
        &["gateway", "start", "--listen-addr", "127.0.0.1:99999"],
        &["gateway", "nonsense"],
        &["grpc-proxy", "--help"],
        &["grpc-proxy", "start", "--help"],
        &["grpc-proxy", "start", "--listen-addr", "nonsense"],
        &["grpc-proxy", "start", "--listen-addr", "127.0.0.1:99999"],
        &["grpc-proxy", "start", "--listen-addr", "127.0.0.1:nonsense"],
        // A log line is all that is said.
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
}

#[test]
fn without_a_port_a_proxy_takes_any_free_one() {
    let real = need!(interop::etcd(Version::V37));
    let nobody = Port::reserve();
    let members = [format!("127.0.0.1:{}", nobody.number())];
    for program in [&own::etcd(), &real] {
        for (kind, place) in [
            (Kind::Grpc, "--listen-addr="),
            (Kind::Grpc, "--listen-addr=127.0.0.1:"),
            (Kind::Gateway, "--listen-addr=127.0.0.1:"),
        ] {
            // Comes back once the proxy serves.
            Proxy::start(program, kind, &members, &[place]);
        }
    }
}

#[test]
fn a_gateway_finds_the_members_that_are_there() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let mut gone = Server::fresh(own::etcd());
    let stays = Server::fresh(own::etcd());
    let endpoints = [format!("http://{}", gone.endpoint()), stays.endpoint()];
    gone.kill();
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
    gateway.log_with("deactivated endpoint");
    gone.restart().unwrap();
    gateway.log_with("\"activated\"");
    // Each member is its own cluster here, so both kinds of answers come.
    let empty = || client.ok(&["get", "a"]).is_empty().then_some(());
    wait::until(wait::PATIENCE, empty).expect("the member gets connections");
}

#[test]
fn members_are_found_by_their_records() {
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
    let dns = need!(DnsServer::for_programs(&zone));
    let args = [
        "--discovery-srv=a.test",
        "--discovery-srv-name=x",
        "--insecure-discovery",
    ];
    for kind in [Kind::Gateway, Kind::Grpc] {
        let nowhere = ["127.0.0.1:1".to_owned()];
        let proxy = Proxy::start_behind(&dns.wrapper(), &own::etcd(), kind, &nowhere, &args);
        proxy.etcdctl(&etcdctl).ok(&["put", "a", "1"]);
    }
}

#[test]
fn both_sides_of_a_proxy_can_speak_tls() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new("authority");
    let ca = authority.write(dir.path(), "ca.crt");
    let [cert, key] = authority
        .issue(dir.path(), "server", "server")
        .as_server("");
    let trusted = format!("--trusted-ca-file={ca}");
    let server = Server::builder(own::etcd())
        .secure_clients()
        .args(&[&cert, &key, &trusted, "--client-cert-auth"])
        .start()
        .unwrap();
    // Members would take every client for whom the certificate names.
    let nameless = authority.issue(dir.path(), "proxy", "").as_client();
    let authorities = format!("--cacert={ca}");
    let args = [
        &cert,
        &key,
        &trusted,
        &nameless[0],
        &nameless[1],
        &authorities,
    ];
    let args = args.map(String::as_str);
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.url()], &args);
    let mut client = proxy.etcdctl(&etcdctl);
    client.endpoint = Some(format!("https://{}", proxy.endpoint()));
    let pair = authority.issue(dir.path(), "client", "client").as_client();
    client.ok(&[&pair[0], &pair[1], &authorities, "put", "a", "1"]);
    let got = client.ok(&[&pair[0], &pair[1], &authorities, "get", "a"]);
    assert_eq!(got, "a\n1\n");
    let stranger = client.run([authorities.as_str(), "--command-timeout=1s", "get", "a"]);
    assert_ne!(stranger.code, 0);
}

fn same_through_proxy(name: &str) {
    let side = need!(Side::real());
    let path = testkit::cache::workspace()
        .join("crates/testkit/scripts")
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
    same_through_proxy("kv");
}

#[test]
fn transactions_are_the_same_through_a_proxy() {
    same_through_proxy("txn");
}

#[test]
fn watchers_are_the_same_through_a_proxy() {
    same_through_proxy("watch");
}

#[test]
fn leases_are_the_same_through_a_proxy() {
    same_through_proxy("lease");
}

#[test]
fn users_are_the_same_through_a_proxy() {
    same_through_proxy("auth");
}

#[test]
fn locks_and_elections_are_the_same_through_a_proxy() {
    same_through_proxy("concurrency");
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
async fn a_thousand_equal_watchers_cost_a_member_one() {
    let real = need!(interop::etcd(Version::V37));
    for program in [own::etcd(), real] {
        let server = Server::fresh(program);
        let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], &[]);
        let mut direct = server_clients(&server);
        let revision = direct.put("k", "0").await.unwrap();
        let mut streams = Vec::new();
        for at in 0..10 {
            // Some from now on, some from a revision that is past.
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
                let answer = stream.expect().await;
                assert!(!answer.canceled);
                seen.0 += i32::from(answer.created);
                seen.1 += answer.events.len();
            }
        }
        let changed = direct.put("k", "1").await.unwrap();
        for (stream, _) in &mut streams {
            let mut ids = std::collections::BTreeSet::new();
            while ids.len() < 100 {
                let answer = stream.expect().await;
                assert_eq!(answer.events.len(), 1);
                let kv = answer.events[0].kv.clone().unwrap();
                assert_eq!((kv.mod_revision(), kv.value_slice()), (changed, &b"1"[..]));
                assert!(ids.insert(answer.watch_id), "an event came twice");
            }
        }
        let one = || ((watchers(&server) - 1.0).abs() < 0.5).then_some(());
        tokio::task::block_in_place(|| wait::until(wait::PATIENCE, one))
            .unwrap_or_else(|| panic!("{} watchers are left", watchers(&server)));
    }
}

fn server_clients(server: &Server) -> testkit::grpc::Clients {
    testkit::grpc::Clients::new(&server.url())
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_die_behind_a_proxy_are_not_noticed() {
    let program = own::etcd();
    let mut cluster =
        tokio::task::block_in_place(|| Cluster::start(&[&program, &program, &program], &[]));
    let endpoints: Vec<String> = cluster.servers.iter().map(Server::endpoint).collect();
    let proxy = Proxy::start(&program, Kind::Grpc, &endpoints, &[]);
    let mut clients = proxy.clients();
    let mut watcher = WatchStream::open(&clients, watch_prefix("k", 0))
        .await
        .unwrap();
    assert!(watcher.expect().await.created);
    clients.grant(7, 60).await.unwrap();
    let (mut written, mut number) = (Vec::new(), 0);
    for at in 0..3 {
        cluster.servers[at].kill();
        for _ in 0..10 {
            number += 1;
            let value = number.to_string();
            // The outcome of a write whose member dies is open, so it is made again with the same value.
            while clients.put(&format!("k{value}"), &value).await.is_err() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            written.push(value);
        }
        tokio::task::block_in_place(|| cluster.servers[at].restart()).unwrap();
    }
    let (mut seen, mut last) = (Vec::new(), 0);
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
async fn a_namespace_is_a_whole_store_to_its_clients() {
    let server = Server::fresh(own::etcd());
    let args = ["--namespace", "app/"];
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], &args);
    let (mut inside, mut outside) = (proxy.clients(), server_clients(&server));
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

/// Proxies of both kinds own keys under the same prefix and give them back to each other.
#[tokio::test(flavor = "multi_thread")]
async fn owned_keys_are_read_without_a_member_and_never_old() {
    let real = need!(interop::etcd(Version::V37));
    let server = Server::fresh(real.clone());
    let args = ["--experimental-leasing-prefix", "owners/"];
    let start = |program: &Path| Proxy::start(program, Kind::Grpc, &[server.endpoint()], &args);
    let (ours, theirs, second) = (start(&own::etcd()), start(&real), start(&own::etcd()));
    let mut clients = [ours.clients(), theirs.clients(), second.clients()];
    let key = || pb::RangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    for round in 0..6 {
        let value = round.to_string();
        clients[round % 3].put("k", &value).await.unwrap();
        for reader in &mut clients {
            for _ in 0..2 {
                let found = reader.kv.range(key()).await.unwrap().into_inner();
                assert_eq!(found.kvs[0].value_slice(), value.as_bytes());
            }
        }
    }
    drop(theirs);
    // Who owns a key can answer while the member stands still.
    let of = |key: &str| pb::RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    };
    let (reader, mut direct) = (&mut clients[0], server_clients(&server));
    let owned = async {
        loop {
            reader.kv.range(of("free")).await.unwrap();
            let owner = direct.kv.range(of("owners/free")).await.unwrap();
            if owner.into_inner().count == 1 {
                break;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(wait::PATIENCE, owned).await.unwrap();
    server.pause();
    let answer = tokio::time::timeout(Duration::from_secs(10), reader.kv.range(of("free"))).await;
    server.resume();
    assert_eq!(answer.unwrap().unwrap().into_inner().count, 0);
}

#[test]
fn proxies_tell_of_each_other() {
    let real = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let server = Server::fresh(own::etcd());
    let args = ["--resolver-prefix", "proxies", "--resolver-ttl", "10"];
    let start = |program: &Path| Proxy::start(program, Kind::Grpc, &[server.endpoint()], &args);
    let (ours, theirs) = (start(&own::etcd()), start(&real));
    for proxy in [&ours, &theirs] {
        let client = proxy.etcdctl(&etcdctl);
        let both = || {
            let listed = client.ok(&["member", "list"]);
            let knows = |proxy: &Proxy| listed.contains(&proxy.endpoint());
            (knows(&ours) && knows(&theirs)).then_some(())
        };
        wait::until(wait::PATIENCE, both).expect("both proxies are listed");
    }
}

#[test]
fn health_and_metrics_are_told_as_by_etcd() {
    let real = need!(interop::etcd(Version::V37));
    let server = Server::fresh(real.clone());
    let [ours, theirs] = [own::etcd(), real].map(|program| {
        Proxy::start(
            &program,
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
        let answer = testkit::web::get(&proxy.endpoint(), path);
        let names = testkit::scrape::parse(&answer.text()).into_keys();
        let names = names.filter(|name| name.starts_with("etcd_") || name.starts_with("grpc_"));
        names.collect::<Vec<_>>()
    };
    assert_eq!(families(&ours, "/metrics"), families(&theirs, "/metrics"));
    let (own, all) = (
        families(&ours, "/proxy/metrics"),
        families(&theirs, "/proxy/metrics"),
    );
    let missing: Vec<_> = all.iter().filter(|name| !own.contains(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

/// Calls to a member go through the HTTP proxy that the environment names, the question for its metrics does not.
#[test]
fn metrics_are_read_without_the_proxy_of_the_environment() {
    let real = need!(interop::etcd(Version::V37));
    let server = Server::fresh(own::etcd());
    let endpoint = server.endpoint();
    let (_, port) = endpoint.rsplit_once(':').unwrap();
    // What is called by a name of loopback would not go through a proxy.
    let zone = Zone::default().host_in_file("m1.a.test", std::net::Ipv4Addr::LOCALHOST);
    let dns = need!(DnsServer::for_programs(&zone));
    let nowhere = ["env", "HTTPS_PROXY=http://127.0.0.1:1"].map(str::to_owned);
    let wrapper = [&nowhere[..], &dns.wrapper()].concat();
    let member = [format!("m1.a.test:{port}")];
    for program in [own::etcd(), real] {
        let proxy = Proxy::start_behind(&wrapper, &program, Kind::Grpc, &member, &[]);
        let status = |path| testkit::web::get(&proxy.endpoint(), path).status;
        assert_eq!((status("/metrics"), status("/health")), (200, 503));
    }
}

/// A member that is cut off answers serializable reads with what it has. Through a proxy that keeps the order nobody sees
/// less than before.
#[tokio::test(flavor = "multi_thread")]
async fn ordered_reads_never_go_back() {
    let program = own::etcd();
    let cluster = Cluster::start_linked(&[&program, &program, &program], &[]).await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    let mut writer = server_clients(&cluster.servers[leader]);
    let old = writer.put("k", "old").await.unwrap();
    cluster.hashes().await;
    let endpoints = [leader, behind].map(|at| cluster.servers[at].endpoint());
    let start = |args: &[&str]| Proxy::start(&program, Kind::Grpc, &endpoints, args);
    let (ordered, plain) = tokio::task::block_in_place(|| {
        (start(&["--experimental-serializable-ordering"]), start(&[]))
    });
    let id = cluster.member_id(behind).await;
    cluster.links().isolate(behind, id, Cut::Loud);
    let newest = writer.put("k", "new").await.unwrap();
    let read = async |proxy: &Proxy, question: i64| {
        let request = pb::RangeRequest {
            key: "k".into(),
            // Each read is another question, so that none is answered from memory.
            limit: question,
            serializable: true,
            ..Default::default()
        };
        let found = proxy.clients().kv.range(request).await.unwrap();
        found.into_inner().kvs[0].mod_revision()
    };
    let (mut seen_plain, mut newest_seen) = (Vec::new(), 0);
    for question in 1..=20 {
        seen_plain.push(read(&plain, question).await);
        let seen = read(&ordered, question).await;
        assert!(seen >= newest_seen, "{seen} after {newest_seen}");
        newest_seen = seen;
    }
    assert_eq!(newest_seen, newest);
    assert!(seen_plain.contains(&old) && seen_plain.contains(&newest));
}

/// All flags that can stand beside each other, each with a value of its own.
#[test]
fn every_flag_is_taken() {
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
    let trusting = "--insecure-skip-tls-verify";
    client.ok(&[trusting, "put", "a", "1"]);
    assert_eq!(client.ok(&[trusting, "get", "a"]), "a\n1\n");
    let long = "x".repeat(1_000_001);
    let refused = client.run_with_input([trusting, "put", "long"], long.as_bytes());
    assert!(
        refused.err().contains("larger than max"),
        "{}",
        refused.err()
    );
    let direct = server.etcdctl(&etcdctl);
    assert_eq!(direct.ok(&["get", "app/a"]), "app/a\n1\n");
    let health = testkit::web::get(&format!("127.0.0.1:{}", port.number()), "/health");
    assert_eq!(health.status, 200);
    proxy.log_with("finished unary call");
}

#[test]
fn suites_matter_only_to_clients_that_speak_tls() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let server = Server::fresh(own::etcd());
    let args = ["--listen-cipher-suites=nonsense"];
    let proxy = Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], &args);
    proxy.etcdctl(&etcdctl).ok(&["put", "a", "1"]);
}

/// A proxy that knows one member finds the others, and goes on when the first one is gone.
#[test]
fn endpoints_follow_the_members_and_are_logged() {
    let program = own::etcd();
    let mut cluster = Cluster::start(&[&program, &program, &program], &[]);
    let args = ["--endpoints-auto-sync-interval", "200ms"];
    let first = [cluster.servers[0].endpoint()];
    let proxy = Proxy::start(&program, Kind::Grpc, &first, &args);
    let client = proxy.etcdctl(&own::etcdctl());
    client.ok(&["put", "a", "1"]);
    for server in &cluster.servers[1..] {
        proxy.log_with(&server.endpoint());
    }
    cluster.servers[0].kill();
    let written = || (client.run(["put", "a", "2"]).code == 0).then_some(());
    wait::until(wait::PATIENCE, written).expect("another member takes the write");
}
