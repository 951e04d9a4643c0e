//! All kinds of listeners, tested with etcd's `etcdctl`.

use std::process::Command;

use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::{Etcdctl, Server, need, own, third_party, wait};

use super::{Pki, lines, text};

fn run(etcdctl: &Etcdctl, flags: &[String], command: &str) -> testkit::Output {
    let args = flags.iter().map(String::as_str).chain(command.split(' '));
    etcdctl.run(args)
}

/// Returns what each client listener logs: its address, its traffic type and whether it uses TLS.
fn served(server: &Server) -> Vec<(String, String, bool)> {
    let lines = lines(&server.log());
    let mut served: Vec<_> = lines
        .iter()
        .filter(|line| text(line, "msg").starts_with("serving client traffic"))
        .map(|line| {
            (
                text(line, "address").to_owned(),
                text(line, "traffic").to_owned(),
                text(line, "msg") == "serving client traffic securely",
            )
        })
        .collect();
    served.sort();
    served
}

#[test]
fn etcdctl_works_over_tls() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let pki = Pki::new();
    let alice = pki.issue("alice");
    let server = pki.strict(&own::etcd()).start().unwrap();
    let etcdctl = server.etcdctl(etcdctl);
    let flags = pki.flags(Some(&alice));
    run(&etcdctl, &flags, "put a 1").ok();
    assert_eq!(run(&etcdctl, &flags, "get a").ok(), "a\n1\n");
    run(&etcdctl, &flags, "endpoint health").ok();
    assert!(
        run(&etcdctl, &flags, "member list")
            .ok()
            .contains("started")
    );
    let db = server.home().join("copy.db");
    run(&etcdctl, &flags, &format!("snapshot save {}", db.display())).ok();
    assert!(db.metadata().unwrap().len() > 0);
    let rejected = run(
        &etcdctl,
        &pki.flags(None),
        "--command-timeout=1s --dial-timeout=1s get a",
    );
    assert_ne!(rejected.code, 0);
}

/// `http` and `https` on one port, and Unix sockets with and without TLS.
#[test]
fn listeners_use_the_protocol_of_their_url() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let real = need!(interop::etcd(Version::V37));
    let pki = Pki::new();
    for binary in [own::etcd(), real] {
        let port = Port::reserve();
        let both = format!("127.0.0.1:{}", port.number());
        let urls = format!("http://{both},https://{both},unix://a.sock,unixs://localhost");
        let server = pki
            .open(&binary)
            .arg(format!("--listen-client-urls={urls}"))
            .start()
            .unwrap();
        let expected = [
            (both.as_str(), false),
            (&both, true),
            ("a.sock", false),
            ("localhost", true),
        ];
        let mut expected: Vec<_> = expected
            .into_iter()
            .map(|(address, secure)| (address.to_owned(), "grpc+http".to_owned(), secure))
            .collect();
        expected.sort();
        // The listeners start one after another.
        wait::until(wait::TIMEOUT, || (served(&server).len() == 4).then_some(()));
        assert_eq!(served(&server), expected);
        let mut etcdctl = server.etcdctl(&etcdctl);
        for url in urls.split(',') {
            etcdctl.endpoint = Some(url.to_owned());
            // With a CA file, `etcdctl` uses TLS for every Unix socket.
            let flags = if url.starts_with("unix:") {
                Vec::new()
            } else {
                pki.flags(None)
            };
            run(&etcdctl, &flags, &format!("put {url} 1")).ok();
        }
        let keys = run(&etcdctl, &pki.flags(None), "get --keys-only --from-key a");
        let keys = keys.ok();
        for url in urls.split(',') {
            assert!(keys.contains(url), "{keys}");
        }
    }
}

#[test]
fn sockets_are_removed_with_the_server_and_replaced_after_a_crash() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let mut server = Server::builder(own::etcd())
        .arg("--listen-client-urls=unix://a.sock")
        .arg("--listen-metrics-urls=unix://m.sock")
        .start()
        .unwrap();
    let socket = server.home().join("a.sock");
    let scrape = server.home().join("m.sock");
    assert!(socket.exists() && scrape.exists());
    server.kill();
    assert!(socket.exists());
    server.restart().unwrap();
    let mut client = server.etcdctl(etcdctl);
    client.endpoint = Some("unix://a.sock".to_owned());
    client.ok(&["put", "a", "1"]);
    server.stop();
    assert!(!socket.exists() && !scrape.exists());
}

#[test]
fn grpc_and_http_can_use_separate_tls_ports() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let pki = Pki::new();
    let http = Port::reserve();
    let server = pki
        .open(&own::etcd())
        .arg(format!(
            "--listen-client-http-urls=https://127.0.0.1:{}",
            http.number()
        ))
        .start()
        .unwrap();
    let mut client = server.etcdctl(etcdctl);
    run(&client, &pki.flags(None), "put a 1").ok();
    let at_http = format!("https://127.0.0.1:{}", http.number());
    client.endpoint = Some(at_http);
    let flags = "--command-timeout=1s --dial-timeout=1s get a";
    assert_ne!(run(&client, &pki.flags(None), flags).code, 0);
    let traffic: Vec<_> = served(&server).into_iter().map(|s| (s.1, s.2)).collect();
    assert_eq!(traffic.len(), 2);
    assert!(traffic.contains(&("grpc".to_owned(), true)));
    assert!(traffic.contains(&("http".to_owned(), true)));
}

#[test]
fn grpc_and_metrics_ports_need_no_aes_128_suite() {
    let real = need!(interop::etcd(Version::V37));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let pki = Pki::new();
    for binary in [own::etcd(), real] {
        let ports = [Port::reserve(), Port::reserve()];
        let [http, metrics] = ports
            .each_ref()
            .map(|port| format!("127.0.0.1:{}", port.number()));
        let server = pki
            .open(&binary)
            .arg("--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384")
            .arg("--tls-max-version=TLS1.2")
            .arg(format!("--listen-client-http-urls=http://{http}"))
            .arg(format!("--listen-metrics-urls=https://{metrics}"))
            .start()
            .unwrap();
        run(&server.etcdctl(&etcdctl), &pki.flags(None), "put a 1").ok();
        let mut connect = Command::new("openssl");
        connect.args(["s_client", "-cipher", "AES256", "-connect", &metrics]);
        let output = connect.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

#[test]
fn a_private_key_may_have_the_label_of_any_encoding() {
    let real = need!(interop::etcd(Version::V37));
    let pki = Pki::new();
    // The keys are in SEC 1, PKCS #1 and PKCS #8 format.
    let script = r"
        openssl ecparam -name prime256v1 -genkey -noout -out 1.key
        openssl genrsa 2048 | openssl rsa -traditional -out 2.key
        openssl genpkey -algorithm ed25519 -out 3.key
        for n in 1 2 3; do openssl req -x509 -key $n.key -subj /CN=a -out $n.crt; done
        sed -i 's/EC PRIVATE/PRIVATE/' 1.key
        sed -i 's/RSA PRIVATE/EC PRIVATE/' 2.key
        sed -i 's/PRIVATE/ED25519 PRIVATE/' 3.key";
    let mut generate = Command::new("sh");
    need!(third_party::prepare(
        generate.args(["-ec", script]).current_dir(pki.path())
    ));
    for binary in [own::etcd(), real] {
        let mut builder = Server::builder(binary).secure_clients().secure_peers();
        for (number, prefix) in [(1, ""), (2, "peer-"), (3, "peer-client-")] {
            let stem = format!("{}/{number}", pki.path().display());
            builder = builder
                .arg(format!("--{prefix}cert-file={stem}.crt"))
                .arg(format!("--{prefix}key-file={stem}.key"));
        }
        builder.start().unwrap();
    }
}

#[test]
fn auto_tls_generates_and_reuses_certificates() {
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let mut server = Server::builder(own::etcd())
        .secure_clients()
        .secure_peers()
        .args(&["--auto-tls", "--peer-auto-tls"])
        .start()
        .unwrap();
    let client = server.etcdctl(etcdctl);
    let flags = ["--insecure-skip-tls-verify".to_owned()];
    run(&client, &flags, "--insecure-transport=false put a 1").ok();
    let cert = server.data_dir().join("fixtures/client/cert.pem");
    let first = std::fs::read(&cert).unwrap();
    server.restart().unwrap();
    assert_eq!(std::fs::read(&cert).unwrap(), first);
    run(&client, &flags, "--insecure-transport=false get a").ok();
}

#[test]
fn processes_can_share_a_port() {
    let first = Server::builder(own::etcd())
        .args(&["--socket-reuse-port", "--socket-reuse-address"])
        .start()
        .unwrap();
    let line = lines(&first.wait_for_log("configuring socket options"))
        .into_iter()
        .find(|line| text(line, "msg") == "configuring socket options")
        .expect("the line is logged");
    assert_eq!(
        (&line["reuse-address"], &line["reuse-port"]),
        (&true.into(), &true.into())
    );
    let mut second = Server::builder(own::etcd())
        .args(&["--socket-reuse-port"])
        .arg(format!("--listen-client-urls=http://{}", first.endpoint()))
        .spawn();
    second.wait_ready().unwrap();
}
