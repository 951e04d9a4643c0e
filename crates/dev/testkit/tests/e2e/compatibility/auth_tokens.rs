//! Token and password tests: token lifetime, token exchange between servers, and the cost of logins
//! for other clients.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use api::authpb::permission::Type;
use api::etcdserverpb as pb;
use testkit::grpc::{Clients, Credentials};
use testkit::interop::{self, Version};
use testkit::{Server, Skip, need, own, wait};
use tonic::{Code, Status, Streaming};

fn both_binaries() -> Result<[PathBuf; 2], Skip> {
    Ok([own::etcd(), interop::etcd(Version::V37)?])
}

fn start(binary: &Path, args: &[String]) -> Server {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let builder = Server::builder(binary).args(&args);
    tokio::task::block_in_place(|| builder.start()).unwrap_or_else(|error| panic!("{error}"))
}

async fn add_user(clients: &mut Clients, name: &str) {
    let request = pb::AuthUserAddRequest {
        name: name.into(),
        password: "pw".into(),
        ..Default::default()
    };
    clients.auth.user_add(request).await.unwrap();
}

async fn login(clients: &Clients, name: &str, password: &str) -> Result<String, Status> {
    let request = pb::AuthenticateRequest {
        name: name.into(),
        password: password.into(),
    };
    let response = clients.auth.clone().authenticate(request).await?;
    Ok(response.into_inner().token)
}

async fn grant_role(clients: &mut Clients, user: &str, role: &str) -> Result<(), Status> {
    let user = user.into();
    let role = role.into();
    let request = pb::AuthUserGrantRoleRequest { user, role };
    clients.auth.user_grant_role(request).await.map(drop)
}

/// Creates `root`, enables authentication and returns clients that are logged in as `root`.
async fn enable_auth(server: &Server) -> Clients {
    let mut clients = Clients::new(&server.url());
    add_user(&mut clients, "root").await;
    grant_role(&mut clients, "root", "root").await.unwrap();
    clients
        .auth
        .auth_enable(pb::AuthEnableRequest {})
        .await
        .unwrap();
    let token = login(&clients, "root", "pw").await.unwrap();
    clients.with(Credentials::token(&token))
}

fn outcome<T>(result: Result<T, Status>) -> String {
    match result {
        Ok(_) => "done".to_owned(),
        Err(status) => format!("{:?}: {}", status.code(), status.message()),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn use_extends_simple_tokens_but_not_jwts() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, b"secret").unwrap();
    let signed = format!("jwt,sign-method=HS256,priv-key={},ttl=2s", key.display());
    let binaries = need!(both_binaries());
    let mut cases = tokio::task::JoinSet::new();
    for (kind, used) in [("simple", "done"), (&signed, "Unauthenticated")] {
        for binary in &binaries {
            let args = [
                format!("--auth-token={kind}"),
                "--auth-token-ttl=2".to_owned(),
                "--bcrypt-cost=4".to_owned(),
            ];
            cases.spawn(use_token_then_idle(start(binary, &args), used));
        }
    }
    cases.join_all().await;
}

/// Uses a token for longer than its TTL, with short idle gaps, and expects the outcome `used` at the
/// end. Then lets the token expire.
async fn use_token_then_idle(server: Server, used: &str) {
    let mut root = enable_auth(&server).await;
    let mut last = String::new();
    for _ in 0..8 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        last = outcome(root.get("k", 0).await);
    }
    let binary = server.binary().display();
    assert!(last.starts_with(used), "{binary}: {last}, not {used}");
    tokio::time::sleep(Duration::from_secs(5)).await;
    let end = outcome(root.get("k", 0).await);
    assert_eq!(end, "Unauthenticated: etcdserver: invalid auth token");
}

/// After a restore, clients have such tokens. They log in again only if they get the error before their deadline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_from_a_lost_login_is_rejected_before_the_request_timeout() {
    // The request timeout is then 105 s, which is longer than the test waits.
    let args = ["--election-timeout=50000", "--bcrypt-cost=4"];
    let server = start(&own::etcd(), &args.map(str::to_owned));
    let mut old = enable_auth(&server)
        .await
        .with(Credentials::token("lost.1000000"));
    let response = tokio::time::timeout(wait::TIMEOUT, old.get("k", 0)).await;
    let end = outcome(response.unwrap());
    assert_eq!(end, "Unauthenticated: etcdserver: invalid auth token");
}

/// Servers that share a signing key accept each other's tokens.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn jwts_are_accepted_by_the_other_implementation() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    std::fs::write(path("hmac"), b"any bytes \xff").unwrap();
    let mut methods = vec![format!("HS384,priv-key={}", path("hmac"))];
    for (method, algorithm) in [
        ("ES256", &rcgen::PKCS_ECDSA_P256_SHA256),
        ("EdDSA", &rcgen::PKCS_ED25519),
    ] {
        let pair = rcgen::KeyPair::generate_for(algorithm).unwrap();
        std::fs::write(path(method), pair.serialize_pem()).unwrap();
        methods.push(format!("{method},priv-key={}", path(method)));
    }
    for method in methods {
        let args = [
            format!("--auth-token=jwt,sign-method={method}"),
            "--bcrypt-cost=4".to_owned(),
        ];
        let servers = need!(both_binaries()).map(|binary| start(&binary, &args));
        enable_auth(&servers[0]).await;
        enable_auth(&servers[1]).await;
        for (from, to) in [(0, 1), (1, 0)] {
            let token = login(&Clients::new(&servers[from].url()), "root", "pw")
                .await
                .unwrap();
            let clients = Clients::new(&servers[to].url());
            let mut root = clients.with(Credentials::token(&token));
            root.put("k", "v").await.unwrap();
            let mut bytes = token.into_bytes();
            // Corrupt one byte of the claims.
            let at = bytes.iter().position(|byte| *byte == b'.').unwrap() + 9;
            bytes[at] = if bytes[at] == b'x' { b'y' } else { b'x' };
            let forged = String::from_utf8(bytes).unwrap();
            let mut forger = clients.with(Credentials::token(&forged));
            assert_eq!(
                outcome(forger.put("k", "v").await),
                "Unauthenticated: etcdserver: invalid auth token",
                "{method}"
            );
        }
    }
}

/// While permissions keep changing, each write either succeeds or fails with a stale auth revision,
/// and no acknowledged write is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_survive_concurrent_permission_changes() {
    for binary in need!(both_binaries()) {
        let server = start(&binary, &["--bcrypt-cost=4".to_owned()]);
        let mut root = enable_auth(&server).await;
        add_user(&mut root, "alice").await;
        let request = pb::AuthRoleAddRequest { name: "r".into() };
        root.auth.role_add(request).await.unwrap();
        let request = pb::AuthRoleGrantPermissionRequest {
            name: "r".into(),
            perm: Some(api::authpb::Permission {
                perm_type: Type::Readwrite as i32,
                key: "a".into(),
                range_end: "b".into(),
            }),
        };
        root.auth
            .role_grant_permission(request.clone())
            .await
            .unwrap();
        grant_role(&mut root, "alice", "r").await.unwrap();
        let token = login(&root, "alice", "pw").await.unwrap();
        let mut writers = tokio::task::JoinSet::new();
        for number in 0..8 {
            let mut alice = root.with(Credentials::token(&token));
            writers.spawn(async move {
                let mut done = 0;
                for _ in 0..150 {
                    match outcome(alice.put(&format!("a{number}"), "v").await).as_str() {
                        "done" => done += 1,
                        "InvalidArgument: etcdserver: revision of auth store is old" => {}
                        other => panic!("{other}"),
                    }
                }
                (number, done)
            });
        }
        let mut changer = root.clone();
        let stop = Arc::new(AtomicBool::new(false));
        let should_stop = Arc::clone(&stop);
        let changes = tokio::spawn(async move {
            while !should_stop.load(Ordering::Relaxed) {
                changer
                    .auth
                    .role_grant_permission(request.clone())
                    .await
                    .unwrap();
            }
        });
        let done = writers.join_all().await;
        stop.store(true, Ordering::Relaxed);
        // A permission change still in flight would make the reads below fail.
        changes.await.unwrap();
        let mut versions = 0;
        for (number, done) in done {
            let (kv, _) = root.get(&format!("a{number}"), 0).await.unwrap();
            let version = kv.map_or(0, |kv| kv.version);
            assert_eq!(version, done, "{binary:?}");
            versions += version;
        }
        assert!(versions > 0, "{binary:?}: no write succeeded");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passwords_use_configured_bcrypt_cost() {
    for binary in need!(both_binaries()) {
        let mut server = start(&binary, &["--bcrypt-cost=5".to_owned()]);
        add_user(&mut Clients::new(&server.url()), "u").await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        server.kill();
        let file = std::fs::read(server.data_dir().join("member/snap/db")).unwrap();
        let hash = b"$2a$05$";
        assert!(
            file.windows(hash.len()).any(|window| window == hash),
            "{binary:?}"
        );
    }
}

/// At this cost, each password check takes about 250 ms of CPU. Writes must continue meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logins_do_not_block_writes() {
    let server = start(&own::etcd(), &["--bcrypt-cost=12".to_owned()]);
    let mut root = enable_auth(&server).await;
    let pending = Arc::new(AtomicUsize::new(0));
    let mut logins = tokio::task::JoinSet::new();
    for number in 0..24 {
        let clients = root.clone();
        let pending = Arc::clone(&pending);
        pending.fetch_add(1, Ordering::Relaxed);
        logins.spawn(async move {
            // Distinct passwords, so that no two checks are identical.
            let result = outcome(login(&clients, "root", &format!("guess {number}")).await);
            pending.fetch_sub(1, Ordering::Relaxed);
            result
        });
    }
    let mut written = 0;
    while pending.load(Ordering::Relaxed) > 0 {
        root.put("k", "v").await.unwrap();
        written += usize::from(pending.load(Ordering::Relaxed) > 0);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for result in logins.join_all().await {
        assert_eq!(
            result,
            "InvalidArgument: etcdserver: authentication failed, invalid user ID or password"
        );
    }
    assert!(
        written >= 24,
        "{written} writes while 24 logins were checked"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_ttl_of_zero_means_the_default() {
    let args = ["--auth-token-ttl=0", "--bcrypt-cost=4"].map(str::to_owned);
    let server = start(&own::etcd(), &args);
    let mut root = enable_auth(&server).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    root.put("k", "v").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_login_of_a_burst_is_checked() {
    let server = start(&own::etcd(), &["--bcrypt-cost=5".to_owned()]);
    let root = enable_auth(&server).await;
    let mut logins = tokio::task::JoinSet::new();
    for number in 0..800 {
        let clients = root.clone();
        // Distinct passwords take one check each, as distinct users would.
        logins.spawn(async move { outcome(login(&clients, "root", &number.to_string()).await) });
    }
    for result in logins.join_all().await {
        assert!(result.ends_with("invalid user ID or password"), "{result}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_logins_are_logged_as_in_etcd() {
    for binary in need!(both_binaries()) {
        let server = start(&binary, &["--bcrypt-cost=4".to_owned()]);
        let root = enable_auth(&server).await;
        for user in ["root", "unknown"] {
            login(&root, user, "mistyped").await.unwrap_err();
            let error = "auth: authentication failed, invalid user ID or password";
            server.wait_for_log(&format!(
                r#""invalid authentication was requested","user":"{user}","error":"{error}""#
            ));
        }
        server.wait_for_log(r#""invalid password","user-name":"root""#);
        assert!(!server.log().contains("mistyped"));
    }
}

/// Logs in and reads the first chunk of a stream of all keys. Flow control holds back the rest.
async fn begin_stream(server: &Server, user: &str) -> (String, Streaming<pb::RangeStreamResponse>) {
    let clients = Clients::with_window(&server.url(), 1 << 16);
    loop {
        let token = login(&clients, user, "pw").await.unwrap();
        let mut kv = clients.with(Credentials::token(&token)).kv;
        let begun = async {
            let mut stream = kv.range_stream(client::get_prefix("k")).await?.into_inner();
            stream.message().await.map(|_| stream)
        };
        match begun.await {
            Ok(stream) => return (token, stream),
            // On a busy machine, the token can expire before its first use.
            Err(status) => assert_eq!(status.code(), Code::Unauthenticated),
        }
    }
}

/// Starts a server with more data than the buffers of a stream hold.
async fn start_filled(binary: &Path, tokens: &str) -> Server {
    let args = [format!("--auth-token={tokens}"), "--bcrypt-cost=4".into()];
    let server = start(binary, &args);
    let mut clients = Clients::new(&server.url());
    let value = "v".repeat(100_000);
    for number in 0..80 {
        clients.put(&format!("k{number}"), &value).await.unwrap();
    }
    server
}

async fn drain(mut stream: Streaming<pb::RangeStreamResponse>) -> Result<(), Status> {
    while stream.message().await?.is_some() {}
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn range_stream_outlives_its_token() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, b"secret").unwrap();
    let path = key.path().display();
    let tokens = format!("jwt,sign-method=HS256,priv-key={path},ttl=1s");
    for binary in need!(both_binaries()) {
        let server = start_filled(&binary, &tokens).await;
        let root = enable_auth(&server).await;
        let scenario = async {
            let (token, stream) = begin_stream(&server, "root").await;
            let mut probe = root.with(Credentials::token(&token));
            while probe.get("k", 0).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            drain(stream).await
        };
        let result = tokio::time::timeout(wait::TIMEOUT, scenario).await.unwrap();
        assert_eq!(outcome(result), "done", "{binary:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn range_stream_ends_when_its_permission_is_revoked() {
    let server = start_filled(&own::etcd(), "simple").await;
    let mut root = enable_auth(&server).await;
    add_user(&mut root, "alice").await;
    grant_role(&mut root, "alice", "root").await.unwrap();
    let (_, stream) = begin_stream(&server, "alice").await;
    let name = "alice".into();
    let role = "root".into();
    let request = pb::AuthUserRevokeRoleRequest { name, role };
    root.auth.user_revoke_role(request).await.unwrap();
    let result = outcome(drain(stream).await);
    // The second error is that of a read that overlaps with the change.
    let errors = ["permission denied", "revision of auth store is old"];
    assert!(errors.iter().any(|it| result.ends_with(it)), "{result}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_passwords_of_one_client_do_not_delay_another() {
    let server = start(&own::etcd(), &["--max-cores=2".to_owned()]);
    let mut root = enable_auth(&server).await;
    add_user(&mut root, "ann").await;
    let mut guesses = tokio::task::JoinSet::new();
    for number in 0..300 {
        let clients = root.clone();
        guesses.spawn(async move { login(&clients, "ann", &number.to_string()).await });
    }
    for _ in 0..3 {
        guesses.join_next().await;
    }
    login(&Clients::new(&server.url()), "ann", "pw")
        .await
        .unwrap();
    while guesses.try_join_next().is_some() {}
    assert!(guesses.len() > 100, "{} were overtaken", guesses.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_whose_login_is_never_applied_is_rejected() {
    let args = ["--heartbeat-interval=10", "--election-timeout=100"];
    let server = start(&own::etcd(), &args.map(str::to_owned));
    let root = enable_auth(&server).await;
    let mut stale = root.with(Credentials::token("abcdefghijklmnop.1000000"));
    let read = tokio::time::timeout(wait::TIMEOUT, stale.get("k", 0)).await;
    assert_eq!(
        outcome(read.unwrap()),
        "Unauthenticated: etcdserver: invalid auth token"
    );
}
