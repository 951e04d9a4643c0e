//! Passwords, such as the userinfo of a URL, reach neither the server's output nor its pages.

use testkit::ports::Port;
use testkit::{Etcdctl, Server, own, wait, web};

use super::retry;

const LOGIN: &str = "courier:swordfish";

#[track_caller]
fn assert_hides_the_login(log: &str) {
    for line in log.lines() {
        assert!(
            !line.contains("courier") && !line.contains("sword"),
            "{line}"
        );
    }
    assert!(log.contains("://[redacted]@127.0.0.1"), "{log}");
}

#[test]
fn passwords_in_own_and_peer_urls_are_not_logged() {
    for format in ["json", "console"] {
        let client = Port::reserve();
        let peer = Port::reserve();
        let absent = Port::reserve();
        let [client_url, peer_url, absent_url] = [&client, &peer, &absent]
            .map(|port| format!("http://{LOGIN}@127.0.0.1:{}", port.number()));
        let mut server = Server::builder(own::etcd())
            .args(&["--log-level=debug", &format!("--log-format={format}")])
            .arg(format!("--listen-peer-urls={peer_url}"))
            .arg(format!("--initial-advertise-peer-urls={peer_url}"))
            .arg(format!("--advertise-client-urls={client_url}"))
            .uses_discovery()
            .env("ETCD_INITIAL_CLUSTER", &format!("m1={peer_url}"))
            .spawn_at(client, peer);
        server.wait_ready().unwrap();
        let etcdctl = server.etcdctl(own::etcdctl());
        let urls = format!("--peer-urls={absent_url}");
        retry(&etcdctl, &["member", "add", "m2", "--learner", &urls]);
        server.stop();
        assert_hides_the_login(&server.log());

        // Now the URLs come from the stored member list.
        server.restart().unwrap();
        server.stop();
        assert_hides_the_login(&server.log());
    }
}

#[test]
fn no_page_shows_a_password_of_the_command_line() {
    let client = Port::reserve();
    let url = format!("http://{LOGIN}@127.0.0.1:{}", client.number());
    let mut server = Server::builder(own::etcd())
        .args(&["--log-level=debug", "--enable-console"])
        .args(&[
            "--discovery-password",
            "swordfish",
            "--discovery-user=u:swordfish",
        ])
        .arg(format!("--advertise-client-urls={url}"))
        .spawn_at(client, Port::reserve());
    server.wait_ready().unwrap();
    for path in ["/debug/vars", "/debug/pprof/cmdline"] {
        let page = web::get(&server.endpoint(), path).text();
        assert_hides_the_login(&page.replace("--discovery-password", ""));
        assert!(page.contains("--discovery-user=u:[redacted]"), "{page}");
    }
    let origin = server.url();
    let request = format!(
        "-fsS --noproxy * -H Origin:{origin} -H Content-Type:application/json -d {{}} {origin}/console/api/overview"
    );
    assert_hides_the_login(&Etcdctl::offline("curl").run(request.split(' ')).ok());
}

#[test]
fn passwords_in_rejected_urls_are_not_printed() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("etcd.yaml");
    let data_dir = dir.path().join("data");
    let port = Port::reserve();
    for login in [
        LOGIN,
        "courier:sword/fish",
        "courier:sword#fish",
        "courier:sword,fish",
    ] {
        let url = format!("http://{login}@127.0.0.1:{}/path", port.number());
        let settings = format!(
            "data-dir: {}\nlisten-peer-urls: '{url}'\n",
            data_dir.display()
        );
        std::fs::write(&file, settings).unwrap();
        let builder = || Server::builder(own::etcd());
        for builder in [
            builder().arg(format!("--listen-peer-urls={url}")),
            builder().arg(format!("--initial-cluster=m1={url}")),
            builder().env("ETCD_LISTEN_METRICS_URLS", &url),
            builder().arg(format!("--config-file={}", file.display())),
        ] {
            let mut server = builder.spawn();
            assert!(!server.wait_exit(wait::TIMEOUT).unwrap().success());
            assert!(!server.log().contains("sword"), "{}", server.log());
        }
    }
}
