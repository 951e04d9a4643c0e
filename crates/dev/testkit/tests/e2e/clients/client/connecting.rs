//! Endpoints, failover, authentication and TLS.

use std::time::Duration;

use client::api::etcdserverpb as pb;
use client::{Client, Config, Error, Tls, get, put};
use testkit::certs::Ca;
use testkit::{Server, own};

use super::{TIMEOUT, client_of, cluster, kill_each, start};

#[tokio::test(flavor = "multi_thread")]
async fn calls_fail_over_when_a_member_is_killed() {
    let (mut cluster, client) = cluster().await;
    let client = client.with_timeout(TIMEOUT);
    client.put(put("a", "0")).await.unwrap();
    kill_each(&mut cluster, async || {
        for _ in 0..20 {
            // Reads are retried until a member responds.
            assert_eq!(client.range(get("a")).await.unwrap().count, 1);
        }
        // A write that may have been applied is not retried: the caller decides.
        while let Err(error) = client.put(put("a", "1")).await {
            assert_eq!(error.code(), client::Code::Unavailable, "{error}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_updates_endpoints_from_member_list() {
    let (mut cluster, _) = cluster().await;
    let first = cluster.servers[0].endpoint();
    let client = Client::new(Config::new([first])).await.unwrap();
    client.sync().await.unwrap();
    let mut known = client.endpoints();
    known.sort();
    let mut urls: Vec<String> = cluster.servers.iter().map(Server::url).collect();
    urls.sort();
    assert_eq!(known, urls);
    tokio::task::block_in_place(|| cluster.servers[0].kill());
    let client = client.with_timeout(TIMEOUT);
    client.range(get("a")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_expired_is_renewed() {
    let server = start(&["--auth-token-ttl=1"]);
    let client = client_of(&server).await;
    let root = || "root".to_owned();
    let user = pb::AuthUserAddRequest {
        name: root(),
        password: "pw".into(),
        ..Default::default()
    };
    client.user_add(user).await.unwrap();
    let user = root();
    let role = root();
    let grant = pb::AuthUserGrantRoleRequest { user, role };
    client.user_grant_role(grant).await.unwrap();
    client.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    let error = client.put(put("a", "1")).await.unwrap_err();
    assert_eq!(error.to_string(), "etcdserver: user name is empty");

    let mut config = Config::new([server.endpoint()]);
    config.user = root();
    config.password = "wrong".into();
    let error = Client::new(config.clone()).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "etcdserver: authentication failed, invalid user ID or password"
    );
    config.password = "pw".into();
    let client = Client::new(config).await.unwrap();
    client.put(put("a", "1")).await.unwrap();
    // On this server, simple tokens expire one second after their last use.
    tokio::time::sleep(Duration::from_millis(2500)).await;
    client.put(put("a", "2")).await.unwrap();
    tokio::time::sleep(Duration::from_millis(2500)).await;
    let request = pb::WatchCreateRequest {
        key: "a".into(),
        start_revision: 1,
        ..Default::default()
    };
    let mut watch = client.watch(request).await.unwrap();
    let events = watch.next().await.unwrap().unwrap().events;
    assert_eq!(events.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn connects_with_mutual_tls() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Ca::new("us");
    let ca_file = ca.write(dir.path(), "ca.crt");
    let [cert, key] = ca.issue(dir.path(), "server", "server").server_flags("");
    let pair = ca.issue(dir.path(), "client", "client");
    let args = [
        cert,
        key,
        format!("--trusted-ca-file={ca_file}"),
        "--client-cert-auth".into(),
    ];
    let mut builder = Server::builder(own::etcd()).secure_clients();
    for arg in &args {
        builder = builder.arg(arg);
    }
    let server = tokio::task::block_in_place(|| builder.start()).unwrap();

    let mut config = Config::new([server.url()]);
    let mut tls = Tls {
        ca_file,
        ..Tls::default()
    };
    config.tls = Some(tls.clone());
    let anonymous = Client::new(config.clone()).await.unwrap();
    let rejected = anonymous.with_timeout(Duration::from_millis(500));
    assert_eq!(
        rejected.put(put("a", "1")).await.unwrap_err(),
        Error::DeadlineExceeded
    );

    tls.cert_file = pair.cert.clone();
    config.tls = Some(tls.clone());
    let error = Client::new(config.clone()).await.unwrap_err();
    let text = format!(
        "KeyFile and CertFile must both be present[key: , cert: {}]",
        pair.cert
    );
    assert_eq!(error.to_string(), text);

    tls.key_file = pair.key.clone();
    config.tls = Some(tls);
    let client = Client::new(config).await.unwrap();
    client
        .with_timeout(TIMEOUT)
        .put(put("a", "1"))
        .await
        .unwrap();
}

#[tokio::test]
async fn debug_output_shows_no_password_or_token() {
    let mut config = Config::new(["http://ann:secret-1@127.0.0.1:1"]);
    config.token = "secret-2".into();
    // Without a user, the client does not connect.
    let client = Client::new(config.clone()).await.unwrap();
    let client = client.with_metadata("token".parse().unwrap(), "secret-3".parse().unwrap());
    config.password = "secret-4".into();
    let shown = format!("{config:?} {client:?}");
    assert!(
        shown.contains("127.0.0.1:1") && !shown.contains("secret"),
        "{shown}"
    );
}

#[test]
fn an_endpoint_without_a_host_needs_no_server_name_unless_that_is_verified() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Ca::new("ca");
    let trusted = format!("--cacert={}", ca.write(dir.path(), "ca.crt"));
    let [cert, key] = ca.issue(dir.path(), "server", "server").server_flags("");
    let builder = Server::builder(own::etcd()).secure_clients();
    let server = builder.arg(cert).arg(key).start().unwrap();
    let address = server.endpoint();
    let port = address.rsplit_once(':').unwrap().1;
    for endpoint in [format!(":{port}"), format!("https://:{port}")] {
        let etcdctl = testkit::Etcdctl::new(own::etcdctl(), endpoint);
        etcdctl.ok(&["--insecure-skip-tls-verify", &trusted, "put", "k", "v"]);
        let verified = etcdctl.run([&trusted, "--command-timeout=300ms", "get", "k"]);
        assert_ne!(verified.code, 0);
    }
}
