//! `Client::builder`. Like an application, these tests import client types only from `client`.

use std::ffi::OsStr;
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::time::Duration;

use client::api::etcdserverpb as pb;
use client::reexports::tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use client::{Client, ConfigError, Endpoint, Error, Event, Observer, Tls, get, put};
use testkit::certs::{self, Ca};
use testkit::{Server, own};
use tokio::sync::mpsc;

use super::{TIMEOUT, start};

/// The only name in the server's certificate.
const SERVER_NAME: &str = "member.test";

/// Starts a server that requires client certificates, and returns the settings that it accepts.
fn start_with_mutual_tls(dir: &std::path::Path) -> (Server, Tls) {
    let ca = Ca::new("us");
    let ca_file = ca.write(dir, "ca.crt");
    let server_pair = ca.issue_with(dir, "server", "server", |params| {
        params.subject_alt_names = vec![certs::dns(SERVER_NAME)];
    });
    let [cert, key] = server_pair.server_flags("");
    let builder = Server::builder(own::etcd()).secure_clients();
    let builder = builder.args(&[&cert, &key, &format!("--trusted-ca-file={ca_file}")]);
    let server = tokio::task::block_in_place(|| builder.start()).unwrap();
    let pair = ca.issue(dir, "client", "client");
    let tls = Tls {
        ca_file,
        cert_file: pair.cert,
        key_file: pair.key,
        server_name: SERVER_NAME.to_owned(),
        insecure_skip_verify: false,
    };
    (server, tls)
}

/// Creates the user `root` with the password `pw` and enables authentication.
async fn enable_auth(client: &Client) {
    let user = pb::AuthUserAddRequest {
        name: "root".into(),
        password: "pw".into(),
        ..Default::default()
    };
    client.user_add(user).await.unwrap();
    let user = "root".into();
    let role = "root".into();
    let grant = pb::AuthUserGrantRoleRequest { user, role };
    client.user_grant_role(grant).await.unwrap();
    client.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
}

#[derive(Debug)]
struct ConnectErrors(mpsc::Sender<String>);

impl Observer for ConnectErrors {
    fn observe(&self, event: &Event<'_>) {
        if let Event::ConnectFailed { error, .. } = event {
            let _ = self.0.try_send((*error).to_owned());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connects_with_tls_and_a_password() {
    let dir = tempfile::tempdir().unwrap();
    let (server, tls) = start_with_mutual_tls(dir.path());
    let builder = Client::builder([server.endpoint()])
        .ca_file(&tls.ca_file)
        .client_certificate(&tls.cert_file, &tls.key_file)
        .server_name(SERVER_NAME)
        .timeout(TIMEOUT);
    let without_password = builder.clone().build().await.unwrap();
    enable_auth(&without_password).await;
    let error = without_password.put(put("a", "1")).await.unwrap_err();
    assert_eq!(error.to_string(), "etcdserver: user name is empty");

    let wrong = builder.clone().credentials("root", "wrong");
    assert!(!format!("{wrong:?}").contains("wrong"));
    assert_eq!(
        wrong.build().await.unwrap_err().to_string(),
        "etcdserver: authentication failed, invalid user ID or password"
    );
    let client = builder
        .clone()
        .credentials("root", "pw")
        .build()
        .await
        .unwrap();
    client.put(put("a", "1")).await.unwrap();

    let name = "root".into();
    let password = "pw".into();
    let login = client.authenticate(pb::AuthenticateRequest { name, password });
    let client = builder
        .token(login.await.unwrap().token)
        .build()
        .await
        .unwrap();
    assert_eq!(client.range(get("a")).await.unwrap().kvs[0].value(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn verifies_the_server_name_unless_told_not_to() {
    let dir = tempfile::tempdir().unwrap();
    let (server, tls) = start_with_mutual_tls(dir.path());
    let (sender, mut errors) = mpsc::channel(1);
    let builder = Client::builder([server.url()])
        .tls(tls)
        .server_name("other.test")
        .observer(Arc::new(ConnectErrors(sender)))
        .timeout(TIMEOUT);
    let client = builder.clone().build().await.unwrap();
    let error = tokio::select! {
        result = client.range(get("a")) => panic!("{result:?}"),
        error = errors.recv() => error.unwrap(),
    };
    assert!(
        error.contains("valid for member.test, not other.test"),
        "{error}"
    );

    let client = builder.insecure_skip_verify(true).build().await.unwrap();
    assert_eq!(client.range(get("a")).await.unwrap().count, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_makes_https_requests() {
    let dir = tempfile::tempdir().unwrap();
    let (server, tls) = start_with_mutual_tls(dir.path());
    let connector: client::connector::ClientTls = tls.connector().unwrap();
    let endpoint = Endpoint::parse(&server.url());
    let mut stream = endpoint.connect(Some(&connector)).await.unwrap();
    stream
        .write_all(b"GET /version HTTP/1.0\r\n\r\n")
        .await
        .unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert!(status.ends_with(b" 200"), "{}", status.escape_ascii());
}

#[tokio::test]
async fn the_timeout_limits_calls_and_the_login() {
    // This listener never responds.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    let builder = Client::builder([endpoint]).timeout(Duration::from_millis(50));
    let client = builder.clone().build().await.unwrap();
    assert_eq!(client.range(get("a")).await, Err(Error::DeadlineExceeded));
    let login = builder.credentials("root", "pw").build().await;
    assert_eq!(login.unwrap_err(), Error::DeadlineExceeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_settings_are_rejected() {
    let server = start(&[]);
    let builder = || Client::builder([server.endpoint()]).timeout(TIMEOUT);
    let tls_error = |message: &str| ConfigError::Tls(message.to_owned());
    let missing = server.home().join("missing.crt");
    for (builder, expected) in [
        (Client::builder([""; 0]), ConfigError::NoEndpoints),
        (
            builder().credentials("a", "b").token("c"),
            ConfigError::TokenAndUser,
        ),
        (
            builder().ca_file(&missing),
            tls_error(&format!(
                "open {}: no such file or directory",
                missing.display()
            )),
        ),
        (
            builder().ca_file(OsStr::from_bytes(b"\xff")),
            tls_error("the path \u{fffd} is not valid UTF-8"),
        ),
    ] {
        assert_eq!(builder.build().await.unwrap_err(), expected.into());
    }
    let client = builder().max_send_bytes(8).build().await.unwrap();
    let error = client.put(put("a", "a long value")).await.unwrap_err();
    assert_eq!(error.code(), client::Code::ResourceExhausted);
}
