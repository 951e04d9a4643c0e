//! Cluster bootstrap through a discovery service and through DNS, compared with etcd.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Map, Value as Json};
use testkit::certs::Ca;
use testkit::interop::{self, Version};
use testkit::mocks::dns::{DnsServer, Zone};
use testkit::need;
use testkit::ports::Port;
use testkit::{Builder, Server, Skip, own, wait};

/// Log messages about discovery and bootstrap.
const DISCOVERY_MESSAGES: &[&str] = &[
    "Bootstrapping cluster using v3 discovery.",
    "bootstrap failed",
    "discovery URL",
    "discovery failed",
    "discovery joined",
    "discovery service",
    "discovery token",
    "failed to resolve during SRV discovery",
    "get cluster for",
    "got bootstrap from DNS",
    "register member itself",
    "register members itself",
    "starting an etcd server",
];

/// Log messages that follow a successful bootstrap.
const BOOTSTRAPPED_MESSAGES: &[&str] = &["starting local member", "restarting local member"];

/// The result of a start: the exit code if the server exited, and its log lines about discovery.
#[derive(Debug, PartialEq)]
struct Outcome {
    code: Option<i32>,
    lines: Vec<Json>,
}

/// A run of member `m1` that is killed once it has bootstrapped or has logged `until`.
struct Start<'a> {
    wrapper: &'a [String],
    client: &'a Port,
    peer: &'a Port,
    args: &'a [String],
    until: &'a str,
}

impl Start<'_> {
    fn run(&self, binary: &Path) -> Outcome {
        let (code, text) = self.execute(binary);
        Outcome {
            code,
            lines: text.lines().filter_map(relevant).collect(),
        }
    }

    /// Runs the member and returns its whole log.
    fn full_log(&self, binary: &Path) -> String {
        self.execute(binary).1
    }

    fn execute(&self, binary: &Path) -> (Option<i32>, String) {
        let home = tempfile::tempdir().unwrap();
        let log = home.path().join("log");
        let argv: Vec<String> = self
            .wrapper
            .iter()
            .cloned()
            .chain([binary.display().to_string()])
            .collect();
        let client = format!("http://127.0.0.1:{}", self.client.number());
        let mut child = Command::new(&argv[0])
            .args(&argv[1..])
            .args(["--name=m1", "--data-dir=data"])
            .arg(format!("--listen-client-urls={client}"))
            .arg(format!("--advertise-client-urls={client}"))
            .arg(format!(
                "--listen-peer-urls=http://127.0.0.1:{}",
                self.peer.number()
            ))
            .args(self.args)
            .current_dir(home.path())
            .stdout(Stdio::null())
            .stderr(std::fs::File::create(&log).unwrap())
            .spawn()
            .unwrap();
        let read_log = || std::fs::read_to_string(&log).unwrap_or_default();
        let is_done = |text: &String| {
            text.contains(self.until)
                || BOOTSTRAPPED_MESSAGES
                    .iter()
                    .any(|message| text.contains(message))
        };
        let status = wait::until(wait::TIMEOUT, || {
            let status = child.try_wait().unwrap();
            if status.is_some() {
                return Some(status);
            }
            is_done(&read_log()).then_some(None)
        });
        let _ = child.kill();
        let _ = child.wait();
        let status = status.unwrap_or_else(|| {
            panic!(
                "the member neither bootstrapped nor exited:\n{}",
                read_log()
            )
        });
        (status.and_then(|status| status.code()), read_log())
    }
}

/// Parses a log line about discovery and removes the fields that vary between runs.
fn relevant(line: &str) -> Option<Json> {
    let Ok(Json::Object(mut map)) = serde_json::from_str::<Json>(line) else {
        return None;
    };
    let message = map["msg"].as_str()?.to_owned();
    if !DISCOVERY_MESSAGES.iter().any(|part| message.contains(part)) {
        return None;
    }
    if message == "failed to connect to discovery service" {
        return None; // Go's gRPC logs this in its own unstructured line.
    }
    for key in ["ts", "caller", "stacktrace"] {
        map.remove(key);
    }
    if message == "starting an etcd server" {
        let keep = |key: &String| {
            key == "msg" || key.contains("initial-cluster") || key.contains("discovery")
        };
        map = map
            .into_iter()
            .filter(|(key, _)| keep(key))
            .collect::<Map<_, _>>();
    }
    Some(Json::Object(map))
}

fn strings(args: &[&str]) -> Vec<String> {
    args.iter().map(ToString::to_string).collect()
}

/// Starts etcd and then Stele, calling `prepare` before each. Returns a description of any
/// difference.
fn compare(
    etcd: &Path,
    label: &str,
    start: &Start<'_>,
    mut prepare: impl FnMut(),
) -> Option<String> {
    prepare();
    let want = start.run(etcd);
    prepare();
    let got = start.run(&own::etcd());
    let show = |outcome: &Outcome| {
        let lines: Vec<String> = outcome
            .lines
            .iter()
            .map(|line| format!("    {line}"))
            .collect();
        format!("  {:?}\n{}", outcome.code, lines.join("\n"))
    };
    (want != got).then(|| format!("{label}\n  etcd {}\n  ours {}", show(&want), show(&got)))
}

/// Keys and values under the token's prefix, extra arguments, and the log message to wait for.
type Case<'a> = (&'a [(&'a str, &'a str)], &'a [&'a str], &'a str);

/// Starts a server that acts as the discovery service.
fn service(binary: PathBuf) -> Server {
    Server::fresh(binary)
}

#[test]
fn discovery_service_use_matches_etcd() {
    let etcd = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let service = service(etcd.clone());
    let ctl = service.etcdctl(etcdctl);
    let client = Port::reserve();
    let peer = Port::reserve();
    let own_url = format!(
        "--initial-advertise-peer-urls=http://127.0.0.1:{}",
        peer.number()
    );
    let endpoints = format!("--discovery-endpoints={}", service.endpoint());
    let dup = format!("a=http://127.0.0.1:{}", peer.number());
    let waiting = "waiting for peers";
    let none: &[(&str, &str)] = &[];
    let cases: &[Case<'_>] = &[
        (none, &[], waiting),
        (&[("_config/size", "x")], &[], waiting),
        (&[("_config/size", "0")], &[], waiting),
        (&[("_config/size", "+2")], &[], waiting),
        (&[("_config/size", "1")], &[], waiting),
        (
            &[("_config/size", "1"), ("members/1", "a=http://127.0.0.1:1")],
            &[],
            waiting,
        ),
        (&[("_config/size", "2"), ("members/1", &dup)], &[], waiting),
        (&[("_config/size", "2"), ("members/1", "a")], &[], waiting),
        (&[("_config/size", "2"), ("members/1", "a=b")], &[], waiting),
        (
            &[
                ("_config/size", "2"),
                ("members/1", "a=http://127.0.0.1:1,http://127.0.0.1:2"),
            ],
            &[],
            waiting,
        ),
        (
            &[
                ("_config/size", "2"),
                ("members/1", "a=http://127.0.0.1:1,a=http://127.0.0.1:2,"),
            ],
            &[],
            waiting,
        ),
        (
            &[
                ("_config/size", "3"),
                ("members/2", "b=http://127.0.0.1:2"),
                ("members/1", "a=http://127.0.0.1:1"),
            ],
            &[],
            waiting,
        ),
        (
            &[("_config/size", "1")],
            &["--initial-cluster-state=existing"],
            waiting,
        ),
        (
            &[("_config/size", "1")],
            &["--initial-cluster-token=ignored"],
            waiting,
        ),
        (
            none,
            &["--discovery-user=u", "--discovery-password=p"],
            waiting,
        ),
        (
            none,
            &["--discovery-cert=/nope", "--discovery-key=/nope"],
            waiting,
        ),
        (
            none,
            &[
                "--discovery-insecure-transport=false",
                "--discovery-cacert=/nope",
            ],
            waiting,
        ),
        (
            none,
            &[
                "--discovery-insecure-transport=false",
                "--discovery-cert=/nope",
            ],
            waiting,
        ),
        (
            none,
            &[
                "--discovery-endpoints=127.0.0.1:1",
                "--discovery-request-timeout=300ms",
            ],
            "\"backoff\":\"4s\"",
        ),
        (
            none,
            &[
                "--discovery-endpoints=127.0.0.1:1",
                "--discovery-dial-timeout=300ms",
                "--discovery-user=u",
                "--discovery-password=p",
            ],
            waiting,
        ),
    ];
    let mut differences = Vec::new();
    for (keys, extra_args, until) in cases {
        let mut args = vec![
            own_url.clone(),
            endpoints.clone(),
            "--discovery-token=T".into(),
        ];
        args.extend(strings(extra_args));
        let start = Start {
            wrapper: &[],
            client: &client,
            peer: &peer,
            args: &args,
            until,
        };
        differences.extend(compare(
            &etcd,
            &format!("{keys:?} {extra_args:?}"),
            &start,
            || {
                ctl.run(["del", "--prefix", "/_etcd/registry"]).ok();
                for (key, value) in *keys {
                    ctl.run(["put", &format!("/_etcd/registry/T/{key}"), value])
                        .ok();
                }
            },
        ));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn discovery_service_with_auth_matches_etcd() {
    let etcd = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let service = service(etcd.clone());
    let mut ctl = service.etcdctl(etcdctl);
    for args in [
        &["user", "add", "root:pw"][..],
        &["user", "grant-role", "root", "root"],
        &["user", "add", "u:p"],
        &["role", "add", "r"],
        &[
            "role",
            "grant-permission",
            "r",
            "--prefix=true",
            "readwrite",
            "/_etcd/registry/T/",
        ],
        &[
            "role",
            "grant-permission",
            "r",
            "read",
            "/_etcd/registry/S/_config/size",
        ],
        &[
            "role",
            "grant-permission",
            "r",
            "--prefix=true",
            "read",
            "/_etcd/registry/R/",
        ],
        &["user", "grant-role", "u", "r"],
        &["auth", "enable"],
    ] {
        ctl.run(args.iter().copied()).ok();
    }
    ctl.env.push(("ETCDCTL_USER".into(), "root:pw".into()));
    for token in ["T", "S", "R"] {
        ctl.run(["put", &format!("/_etcd/registry/{token}/_config/size"), "1"])
            .ok();
    }
    let client = Port::reserve();
    let peer = Port::reserve();
    let base = [
        format!(
            "--initial-advertise-peer-urls=http://127.0.0.1:{}",
            peer.number()
        ),
        // The `http` scheme overrides the next flag.
        format!("--discovery-endpoints=http://{}", service.endpoint()),
        "--discovery-insecure-transport=false".to_owned(),
    ];
    let mut differences = Vec::new();
    for extra_args in [
        &[
            "--discovery-token=T",
            "--discovery-user=u",
            "--discovery-password=p",
        ][..],
        &[
            "--discovery-token=T",
            "--discovery-user=u",
            "--discovery-password=q",
        ],
        &["--discovery-token=T"],
        &[
            "--discovery-token=X",
            "--discovery-user=u",
            "--discovery-password=p",
        ],
        &[
            "--discovery-token=S",
            "--discovery-user=u",
            "--discovery-password=p",
        ],
        &[
            "--discovery-token=R",
            "--discovery-user=u",
            "--discovery-password=p",
        ],
    ] {
        let args: Vec<String> = base.iter().cloned().chain(strings(extra_args)).collect();
        let until = "\"backoff\":\"2s\"";
        let start = Start {
            wrapper: &[],
            client: &client,
            peer: &peer,
            args: &args,
            until,
        };
        differences.extend(compare(&etcd, &format!("{extra_args:?}"), &start, || {
            ctl.run(["del", "--prefix", "/_etcd/registry/T/members"])
                .ok();
        }));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Returns a builder for a member that registers with a discovery service.
fn discovering(binary: &Path, at: usize, service: &Server) -> Builder {
    Server::builder(binary)
        .uses_discovery()
        .arg(format!("--name=m{at}"))
        .arg("--discovery-token=T")
        .arg(format!("--discovery-endpoints={}", service.endpoint()))
}

fn spawn_at(builder: Builder) -> Server {
    let client = Port::reserve();
    let peer = Port::reserve();
    let urls = [&client, &peer].map(|port| format!("http://127.0.0.1:{}", port.number()));
    builder
        .arg(format!("--advertise-client-urls={}", urls[0]))
        .arg(format!("--initial-advertise-peer-urls={}", urls[1]))
        .spawn_at(client, peer)
}

/// Waits until all members serve, and asserts that they form one cluster.
fn assert_one_cluster(members: &mut [Server], etcdctl: &Path) {
    for member in &mut *members {
        member
            .wait_ready()
            .unwrap_or_else(|error| panic!("{error}"));
    }
    members[0].etcdctl(etcdctl).run(["put", "k", "v"]).ok();
    for member in &*members {
        let ctl = member.etcdctl(etcdctl);
        assert_eq!(ctl.run(["get", "k", "--print-value-only"]).ok(), "v\n");
        let list = ctl.run(["member", "list"]).ok();
        assert_eq!(list.lines().count(), members.len(), "{list}");
    }
}

#[test]
fn bootstraps_through_discovery_service() {
    let go = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let ours = own::etcd();
    for (service_binary, binaries) in [(&go, [&ours, &ours, &ours]), (&ours, [&go, &ours, &go])] {
        let service = service(service_binary.clone());
        service
            .etcdctl(&etcdctl)
            .run(["put", "/_etcd/registry/T/_config/size", "3"])
            .ok();
        let mut members: Vec<Server> = binaries
            .iter()
            .zip(1..)
            .map(|(binary, at)| spawn_at(discovering(binary, at, &service)))
            .collect();
        assert_one_cluster(&mut members, &etcdctl);

        let mut late = spawn_at(discovering(&ours, 4, &service));
        assert_eq!(
            late.wait_exit(wait::TIMEOUT)
                .and_then(|status| status.code()),
            Some(1)
        );
        assert!(
            late.log().contains("discovery: cluster is full"),
            "{}",
            late.log()
        );

        // The discovery service is not needed after bootstrap.
        drop(service);
        members[1]
            .restart()
            .unwrap_or_else(|error| panic!("{error}"));
        members[1].wait_for_log("discovery token is ignored since cluster already initialized");
    }
}

#[test]
fn waiting_member_survives_discovery_service_restart() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let ours = own::etcd();
    let mut service = service(ours.clone());
    let ctl = service.etcdctl(&etcdctl);
    ctl.run(["put", "/_etcd/registry/T/_config/size", "2"]).ok();
    let first = spawn_at(discovering(&ours, 1, &service).arg("--discovery-request-timeout=1s"));
    let waits = || first.log().contains("waiting for peers").then_some(());
    wait::until(wait::TIMEOUT, waits).expect("the first member waits for its peer");
    service.restart().unwrap_or_else(|error| panic!("{error}"));
    let second = spawn_at(discovering(&ours, 2, &service));
    assert_one_cluster(&mut [first, second], &etcdctl);
}

#[test]
fn rejects_duplicate_member_name() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let ours = own::etcd();
    let service = service(ours.clone());
    let ctl = service.etcdctl(&etcdctl);
    ctl.run(["put", "/_etcd/registry/T/_config/size", "2"]).ok();
    ctl.run([
        "put",
        "/_etcd/registry/T/members/1",
        "m1=http://127.0.0.1:1",
    ])
    .ok();
    let mut member = spawn_at(discovering(&ours, 1, &service));
    assert_eq!(
        member
            .wait_exit(wait::TIMEOUT)
            .and_then(|status| status.code()),
        Some(1)
    );
    assert!(
        member.log().contains("has two members named"),
        "{}",
        member.log()
    );
}

#[test]
fn dns_discovery_matches_etcd() {
    let etcd = need!(interop::etcd(Version::V37));
    let client = Port::reserve();
    let peer = Port::reserve();
    let zone = zone(&[("a.test", "m1", peer.number()), ("other.test", "m2", 1)])
        .service("_etcd-server._tcp.a.test", 1, "m2.a.test")
        .service("_etcd-server-ssl._tcp.tls.test", peer.number(), "m1.a.test")
        .service("_etcd-server._tcp.bad.test", 1, "nowhere.test")
        .service("_etcd-server._tcp.half.test", 1, "nowhere.test")
        .service("_etcd-server._tcp.half.test", peer.number(), "m1.a.test")
        .service("_etcd-server-x._tcp.a.test", peer.number(), "m1.a.test");
    let dns = need!(DnsServer::for_child_processes(&zone));
    let wrapper = dns.wrapper();
    let address = format!("http://127.0.0.1:{}", peer.number());
    let name = format!("http://m1.a.test:{}", peer.number());
    let mut differences = Vec::new();
    for (domain, url, extra_args) in [
        ("a.test", &address, &[][..]),
        ("a.test", &name, &[]),
        ("a.test", &address, &["--discovery-srv-name=x"]),
        ("none.test", &address, &[]),
        ("bad.test", &address, &[]),
        ("half.test", &address, &[]),
        ("other.test", &address, &[]),
        ("tls.test", &address, &[]),
        (
            "tls.test",
            &format!("https://127.0.0.1:{}", peer.number()),
            &[],
        ),
        ("a.test", &"http://nowhere.test:1".to_owned(), &[]),
        ("", &address, &["--discovery-srv-name=x"]),
        ("a.test", &address, &["--initial-cluster-state=existing"]),
    ] {
        let mut args = vec![format!("--initial-advertise-peer-urls={url}")];
        if !domain.is_empty() {
            args.push(format!("--discovery-srv={domain}"));
        }
        args.extend(strings(extra_args));
        let start = Start {
            wrapper: &wrapper,
            client: &client,
            peer: &peer,
            args: &args,
            until: "ready to serve",
        };
        differences.extend(compare(&etcd, &format!("{args:?}"), &start, || ()));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Returns a zone with SRV and address records for members given as domain, name and peer port.
fn zone(members: &[(&str, &str, u16)]) -> Zone {
    let mut zone = Zone::default();
    for (domain, member, port) in members {
        let host = format!("{member}.{domain}");
        zone = zone.host(&host, "127.0.0.1".parse().unwrap()).service(
            &format!("_etcd-server._tcp.{domain}"),
            *port,
            &host,
        );
    }
    zone
}

#[test]
fn bootstraps_through_dns() {
    let go = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let ours = own::etcd();
    let ports: Vec<(Port, Port)> = (0..3).map(|_| (Port::reserve(), Port::reserve())).collect();
    let names = ["m1", "m2", "m3"];
    let members: Vec<(&str, &str, u16)> = names
        .iter()
        .zip(&ports)
        .map(|(name, (_, peer))| ("cluster.test", *name, peer.number()))
        .collect();
    let mut zone = zone(&members[..2]);
    // One member's address is only in the hosts file.
    let (domain, name, port) = members[2];
    let host = format!("{name}.{domain}");
    zone = zone
        .host_in_file(&host, "127.0.0.1".parse().unwrap())
        .service(&format!("_etcd-server._tcp.{domain}"), port, &host);
    let dns = need!(DnsServer::for_child_processes(&zone));
    let wrapper = dns.wrapper();
    let wrapper_args: Vec<&str> = wrapper.iter().map(String::as_str).collect();
    let mut servers: Vec<Server> = [&ours, &ours, &go]
        .into_iter()
        .zip(names)
        .zip(ports)
        .map(|((binary, name), (client, peer))| {
            Server::builder(binary)
                .uses_discovery()
                .wrapper(&wrapper_args)
                .arg(format!("--name={name}"))
                .arg("--discovery-srv=cluster.test")
                .arg(format!(
                    "--initial-advertise-peer-urls=http://{name}.cluster.test:{}",
                    peer.number()
                ))
                .arg(format!(
                    "--advertise-client-urls=http://127.0.0.1:{}",
                    client.number()
                ))
                .spawn_at(client, peer)
        })
        .collect();
    assert_one_cluster(&mut servers, &etcdctl);
    // Running members publish their own names, which replace those derived from DNS.
    let list = servers[0].etcdctl(&etcdctl).run(["member", "list"]).ok();
    assert!(
        names
            .iter()
            .all(|name| list.contains(&format!(", {name}, "))),
        "{list}"
    );
}

/// The discovery service and the member both require certificates.
#[test]
fn discovery_service_with_tls_matches_etcd() {
    let etcd = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let dir = tempfile::tempdir().unwrap();
    let issuer = Ca::new("authority");
    let ca = issuer.write(dir.path(), "ca.crt");
    let other = Ca::new("other").write(dir.path(), "other.crt");
    let server = issuer.issue(dir.path(), "server", "server");
    let client = issuer.issue(dir.path(), "client", "");
    let service = Server::builder(&etcd)
        .secure_clients()
        .args(&server.server_flags("").each_ref().map(String::as_str))
        .args(&[&format!("--trusted-ca-file={ca}"), "--client-cert-auth"])
        .start()
        .unwrap_or_else(|error| panic!("{error}"));
    let ctl = service.etcdctl(etcdctl);
    let mut put: Vec<String> = client.client_flags().to_vec();
    put.push(format!("--cacert={ca}"));
    let key = "/_etcd/registry/T/_config/size".to_owned();
    put.extend(["put".to_owned(), key, "1".to_owned()]);
    ctl.run(put).ok();

    let port = Port::reserve();
    let peer = Port::reserve();
    let pair = [
        format!("--discovery-cert={}", client.cert),
        format!("--discovery-key={}", client.key),
    ];
    let trusted = format!("--discovery-cacert={ca}");
    let untrusted = format!("--discovery-cacert={other}");
    let skip_verify = "--discovery-insecure-skip-tls-verify".to_owned();
    let secure = "--discovery-insecure-transport=false".to_owned();
    let mut differences = Vec::new();
    for (scheme, extra_args) in [
        (
            "",
            vec![
                secure.clone(),
                trusted.clone(),
                pair[0].clone(),
                pair[1].clone(),
            ],
        ),
        (
            "https://",
            vec![trusted.clone(), pair[0].clone(), pair[1].clone()],
        ),
        ("", vec![skip_verify, pair[0].clone(), pair[1].clone()]),
        ("", vec![untrusted, pair[0].clone(), pair[1].clone()]),
        ("", vec![trusted.clone()]),
        ("", vec![]),
    ] {
        let mut args = vec![
            format!(
                "--initial-advertise-peer-urls=http://127.0.0.1:{}",
                peer.number()
            ),
            format!("--discovery-endpoints={scheme}{}", service.endpoint()),
            "--discovery-token=T".to_owned(),
            "--discovery-request-timeout=1s".to_owned(),
        ];
        args.extend(extra_args.iter().cloned());
        let start = Start {
            wrapper: &[],
            client: &port,
            peer: &peer,
            args: &args,
            until: "\"backoff\":\"2s\"",
        };
        let want = start.run(&etcd).lines.last().cloned();
        let got = start.run(&own::etcd()).lines.last().cloned();
        if want != got {
            differences.push(format!(
                "{scheme} {extra_args:?}\n  etcd {want:?}\n  ours {got:?}"
            ));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn initial_cluster_parsing_matches_etcd() {
    let etcd = need!(interop::etcd(Version::V37));
    let client = Port::reserve();
    let peer = Port::reserve();
    let own_url = format!("http://127.0.0.1:{}", peer.number());
    let mut differences = Vec::new();
    for cluster in [
        "m1=x",
        "m1",
        ",",
        "m2=http://127.0.0.1:1",
        "m1=http://127.0.0.1:1",
        "m1=OWN,m1=http://127.0.0.1:1",
        "m1=OWN,m2=OWN",
        "z=http://127.0.0.1:2,m1=OWN,a=http://127.0.0.1:1",
    ] {
        let cluster = cluster.replace("OWN", &own_url);
        let args = [
            format!("--initial-advertise-peer-urls={own_url}"),
            format!("--initial-cluster={cluster}"),
        ];
        let start = Start {
            wrapper: &[],
            client: &client,
            peer: &peer,
            args: &args,
            until: "ready to serve",
        };
        differences.extend(compare(&etcd, &cluster, &start, || ()));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Checks that a process can be started in its own network namespace.
fn require_network_namespace() -> Result<(), Skip> {
    testkit::root::require()?;
    let status = Command::new("unshare").args(["--net", "true"]).status();
    match status {
        Ok(status) if status.success() => Ok(()),
        _ => Err(Skip::new("cannot create a network namespace")),
    }
}

/// Log lines that depend on the host: the file descriptor limit and default host detection.
#[test]
fn host_checks_match_etcd() {
    let etcd = need!(interop::etcd(Version::V37));
    need!(require_network_namespace());
    let client = Port::reserve();
    let peer = Port::reserve();
    for (wrapper, args, until) in [
        (&["prlimit", "--nofile=150"][..], vec![], "too low"),
        (
            &[],
            vec![format!(
                "--listen-peer-urls=http://0.0.0.0:{}",
                peer.number()
            )],
            "detected",
        ),
        (&["unshare", "--net"], vec![], "failed to detect"),
    ] {
        let wrapper = strings(wrapper);
        let start = Start {
            wrapper: &wrapper,
            client: &client,
            peer: &peer,
            args: &args,
            until,
        };
        let log_line = |binary: &Path| {
            let text = start.full_log(binary);
            let line = text.lines().find(|line| line.contains(until))?.to_owned();
            let mut map: Map<String, Json> = serde_json::from_str(&line).ok()?;
            for key in ["ts", "caller", "stacktrace"] {
                map.remove(key);
            }
            Some(map)
        };
        let want = log_line(&etcd);
        assert!(want.is_some(), "{wrapper:?}");
        assert_eq!(log_line(&own::etcd()), want, "{wrapper:?}");
    }
}
