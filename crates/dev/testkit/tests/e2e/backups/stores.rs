//! S3 servers as they are found in the field: old, shared with other tools, self-signed or stuck.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use testkit::{Cluster, own, s3, wait};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

use super::unsafe_states::{status, writer};
use super::{Backup, back_up, ctl};

/// Number of entries in a page of a listing.
const PAGE_ENTRIES: usize = 3;
/// How often a busy store refuses a request. No other failure gets that many attempts.
const SLOW_DOWNS: usize = 7;
/// A response of STS.
const TEMPORARY_KEY: &str = "<Response><AssumeRoleWithWebIdentityResult><Credentials>\
    <AccessKeyId>id</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>\
    <SessionToken>session</SessionToken><Expiration>2099-01-01T00:00:00Z</Expiration>\
    </Credentials></AssumeRoleWithWebIdentityResult></Response>";

/// An endpoint with only the first version of the listing API.
#[derive(Default)]
struct Gateway {
    objects: Arc<Mutex<BTreeMap<String, Bytes>>>,
    /// The delay of each response, in seconds.
    delay: AtomicU64,
    ignores_marker: AtomicBool,
    /// The next request that begins like this, as in `GET /backups?`, makes the store busy.
    slows_at: Mutex<Option<&'static str>>,
    /// The target of that request, and how often it is still refused.
    slowed: Mutex<(String, usize)>,
    /// The queries that the gateway has received as STS.
    exchanges: Mutex<Vec<String>>,
}

impl Gateway {
    /// Serves on a free port until the runtime ends.
    async fn start(self, tls: Option<tls::ServerTls>) -> (Arc<Self>, u16) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let gateway = Arc::new(self);
        let port = listener.local_addr().unwrap().port();
        let this = Arc::clone(&gateway);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let this = Arc::clone(&this);
                let tls = tls.clone();
                tokio::spawn(async move {
                    let addrs = tls::ConnAddrs::of(&stream);
                    let Some(tls) = tls else {
                        return this.serve(stream).await;
                    };
                    if let Ok(accepted) = tls.accept(stream, &addrs).await {
                        this.serve(accepted.stream).await;
                    }
                });
            }
        });
        (gateway, port)
    }

    async fn serve(&self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let service = hyper::service::service_fn(|request| self.respond(request));
        let server = hyper::server::conn::http1::Builder::new();
        // Clients are killed at any time.
        let _ = server.serve_connection(TokioIo::new(stream), service).await;
    }

    async fn respond(&self, request: Request<Incoming>) -> hyper::Result<Response<Full<Bytes>>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        tokio::time::sleep(Duration::from_secs(self.delay.load(Ordering::SeqCst))).await;
        if self.is_busy(&format!("{} {}", head.method, head.uri)) {
            let (status, code) = match head.method {
                Method::POST => (400, "Throttling"),
                _ => (503, "SlowDown"),
            };
            let body = Full::from(format!("<Error><Code>{code}</Code></Error>"));
            return Ok(Response::builder().status(status).body(body).unwrap());
        }
        if head.method == Method::POST {
            let query = head.uri.query().unwrap().to_owned();
            self.exchanges.lock().unwrap().push(query);
            return Ok(Response::new(Full::from(TEMPORARY_KEY)));
        }
        let path = head.uri.path().strip_prefix("/backups").unwrap();
        let key = path.trim_start_matches('/').to_owned();
        let mut objects = self.objects.lock().unwrap();
        let content = match head.method {
            Method::PUT => objects.insert(key, body).map(|_| Bytes::new()),
            Method::DELETE => objects.remove(&key).map(|_| Bytes::new()),
            _ if key.is_empty() => Some(self.list(&objects, head.uri.query().unwrap()).into()),
            _ => objects.get(&key).cloned(),
        };
        let is_missing = content.is_none() && head.method == Method::GET;
        let response = Response::builder().status(if is_missing { 404 } else { 200 });
        let body = Full::new(content.unwrap_or_default());
        Ok(response.header("etag", "\"0\"").body(body).unwrap())
    }

    fn is_busy(&self, request: &str) -> bool {
        let mut slowed = self.slowed.lock().unwrap();
        let mut slows_at = self.slows_at.lock().unwrap();
        if slows_at
            .take_if(|start| request.starts_with(*start))
            .is_some()
        {
            *slowed = (request.to_owned(), SLOW_DOWNS);
        }
        let is_busy = slowed.0 == request && slowed.1 > 0;
        slowed.1 -= usize::from(is_busy);
        is_busy
    }

    fn list(&self, objects: &BTreeMap<String, Bytes>, query: &str) -> String {
        let query = query.replace("%2F", "/");
        let query: BTreeMap<_, _> = query.split('&').filter_map(|p| p.split_once('=')).collect();
        let marker = query.get("marker").copied().unwrap_or_default();
        let ignores_marker = self.ignores_marker.load(Ordering::SeqCst);
        let mut entries = BTreeMap::new();
        for (key, content) in objects {
            let Some(rest) = key.strip_prefix(query["prefix"]) else {
                continue;
            };
            if let Some(at) = rest.find('/')
                && query.contains_key("delimiter")
            {
                let dir = &key[..=key.len() - rest.len() + at];
                let entry = format!("<CommonPrefixes><Prefix>{dir}</Prefix></CommonPrefixes>");
                entries.insert(dir, entry);
            } else {
                let size = content.len();
                let entry = format!("<Contents><Key>{key}</Key><Size>{size}</Size></Contents>");
                entries.insert(key, entry);
            }
        }
        entries.retain(|key, _| ignores_marker || *key > marker);
        let mut page: String = entries.values().take(PAGE_ENTRIES).cloned().collect();
        let is_truncated = entries.len() > PAGE_ENTRIES;
        write!(page, "<IsTruncated>{is_truncated}</IsTruncated>").unwrap();
        format!("<ListBucketResult>{page}</ListBucketResult>")
    }
}

fn set(backup: &mut Backup, name: &str, value: &str) {
    backup.env.push((name.to_owned(), value.to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn old_listings_are_continued_or_fail_and_foreign_keys_are_ignored() {
    let (gateway, port) = Gateway::default().start(None).await;
    let mut backup = Backup::bucket(s3::environment(port));
    // An IP address has no subdomain for the bucket, which must not get lost.
    set(&mut backup, "AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true");
    let mut server = backup.member().start().unwrap();
    for _ in 0..5 {
        back_up(&server, &[]);
        ctl(&server).ok(&["put", "k", "v"]);
    }
    back_up(&server, &[]);
    server.stop();
    {
        let mut objects = gateway.objects.lock().unwrap();
        let dirs = objects.keys().map(|key| key.rsplit_once('/').unwrap());
        let foreign = dirs.flat_map(|(dir, file)| {
            ["/", "//", "/../", "/._"].map(|part| match part {
                "/" => format!("{dir}/"),
                _ => format!("{dir}{part}{file}"),
            })
        });
        let mut foreign: Vec<String> = foreign.collect();
        foreign.push("some/prefix//snapshot.db".to_owned());
        objects.extend(foreign.into_iter().map(|key| (key, Bytes::from("x"))));
    }
    assert_eq!(backup.json("restore", &["--output=out.db"])["revision"], 6);
    backup.run("verify", &[]).ok();
    gateway.ignores_marker.store(true, Ordering::SeqCst);
    backup.fails("restore", &["--output=out.db"], "truncated");
    backup.fails("verify", &[], "truncated");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_request_outlasts_a_busy_store() {
    let outlasts = async |request: &'static str| {
        let (gateway, port) = Gateway::default().start(None).await;
        tokio::task::spawn_blocking(move || {
            let backup = Backup::bucket(s3::environment(port));
            let slow_down = || *gateway.slows_at.lock().unwrap() = Some(request);
            let mut server = backup.member().start().unwrap();
            back_up(&server, &[]);
            if request.starts_with("PUT") {
                slow_down();
                ctl(&server).ok(&["put", "k", "v"]);
                back_up(&server, &[]);
                assert!(!server.log().contains("SlowDown"), "{}", server.log());
            } else {
                server.stop();
                slow_down();
                backup.run("restore", &["--output=out.db"]).ok();
            }
            assert_eq!(*gateway.slows_at.lock().unwrap(), None, "{request}");
        })
        .await
        .unwrap();
    };
    let requests = ["GET /backups?", "GET /backups/", "PUT /backups/"];
    futures_util::future::join_all(requests.map(outlasts)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sts_is_asked_at_its_own_endpoint_or_else_at_the_common_one() {
    let (common, port) = Gateway::default().start(None).await;
    let (sts, sts_port) = Gateway::default().start(None).await;
    let mut backup = Backup::bucket(s3::environment(port));
    back_up(&backup.member().start().unwrap(), &[]);
    std::fs::write(backup.path("token"), "identity").unwrap();
    for (name, value) in [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_SECRET_ACCESS_KEY", ""),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "token"),
        ("AWS_ROLE_ARN", "role"),
        // A request for AWS's own endpoint would end at the gateway too.
        ("HTTPS_PROXY", &format!("http://127.0.0.1:{port}")),
        ("NO_PROXY", "127.0.0.1"),
    ] {
        set(&mut backup, name, value);
    }
    let was_asked = |gateway: &Gateway| {
        let queries = std::mem::take(&mut *gateway.exchanges.lock().unwrap());
        queries.concat().contains("WebIdentityToken=identity")
    };
    *common.slows_at.lock().unwrap() = Some("POST");
    backup.run("list", &[]).ok();
    assert!(was_asked(&common));
    let url = format!("http://127.0.0.1:{sts_port}");
    set(&mut backup, "AWS_ENDPOINT_URL_STS", &url);
    backup.run("list", &[]).ok();
    assert!(was_asked(&sts) && !was_asked(&common));

    let secure = format!("https://127.0.0.1:{port}");
    set(&mut backup, "AWS_ENDPOINT_URL_S3", &secure);
    set(&mut backup, "AWS_ALLOW_HTTP", "");
    backup.fails("list", &[], "the STS endpoint does not use TLS");
    assert!(!was_asked(&sts));
}

/// Starts an HTTP proxy that tunnels one kind of request: a `CONNECT` to the loopback `port`.
async fn proxy_to(port: u16, was_used: Arc<AtomicBool>) -> u16 {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own_port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(client.read_u8().await.unwrap());
            }
            assert!(head.starts_with(format!("CONNECT 127.0.0.1:{port} ").as_bytes()));
            was_used.store(true, Ordering::SeqCst);
            let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    own_port
}

#[tokio::test(flavor = "multi_thread")]
async fn a_self_signed_certificate_in_the_bundle_is_trusted_also_through_a_proxy() {
    let home = tempfile::tempdir().unwrap();
    let write = |name: &str, pem: String| {
        testkit::certs::write_atomically(&home.path().join(name), pem.as_bytes())
    };
    // As from `openssl req -x509`, the server's own certificate is a CA.
    let self_signed = |name: &str| {
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate().unwrap();
        tls::TlsFiles {
            cert: write(name, params.self_signed(&key).unwrap().pem()),
            key: write(&format!("{name}.key"), key.serialize_pem()),
            ..tls::TlsFiles::default()
        }
    };
    let files = self_signed("s3");
    let other = self_signed("other");
    let options = tls::ServerOptions::client();
    let server_tls = tls::ServerTls::new(&files, &tls::Protocol::default(), options).unwrap();
    let (_, port) = Gateway::default().start(Some(server_tls)).await;
    let mut backup = Backup::bucket(s3::environment(port));
    set(
        &mut backup,
        "AWS_ENDPOINT_URL",
        &format!("https://127.0.0.1:{port}"),
    );
    set(&mut backup, "AWS_CA_BUNDLE", &files.cert);
    back_up(&backup.member().start().unwrap(), &[]);

    let was_used = Arc::new(AtomicBool::new(false));
    let proxy = format!(
        "http://127.0.0.1:{}",
        proxy_to(port, Arc::clone(&was_used)).await
    );
    set(&mut backup, "HTTPS_PROXY", &proxy);
    set(&mut backup, "NO_PROXY", "");
    backup.run("verify", &[]).ok();
    assert!(was_used.load(Ordering::SeqCst));
    set(&mut backup, "NO_PROXY", "*");
    set(&mut backup, "AWS_CA_BUNDLE", &other.cert);
    backup.fails("list", &[], "failed to verify certificate");
    // The bundle adds to the CAs of the system.
    set(&mut backup, "SSL_CERT_FILE", &files.cert);
    backup.run("list", &[]).ok();
}

/// Delays each response to the writer by `seconds`, and waits until another member has taken over.
async fn is_left_to_another_member(seconds: u64) {
    let objects = Arc::default();
    let mut gateways = Vec::new();
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    for server in &mut cluster.servers {
        let gateway = Gateway {
            objects: Arc::clone(&objects),
            ..Gateway::default()
        };
        let (gateway, port) = gateway.start(None).await;
        gateways.push(gateway);
        let backup = Backup::bucket(s3::environment(port));
        backup
            .env
            .iter()
            .for_each(|(name, value)| server.set_env(name, value));
        backup.flags().iter().for_each(|flag| server.add_arg(flag));
        server.restart().unwrap();
    }
    back_up(&cluster.servers[0], &[]);
    let stuck = writer(&cluster);
    gateways[stuck].delay.store(seconds, Ordering::SeqCst);
    let server = &cluster.servers[stuck];
    ctl(server).ok(&["put", "k", "v", "--command-timeout=30s"]);
    let has_moved = || (writer(&cluster) != stuck).then_some(());
    wait::until(wait::TIMEOUT, has_moved).unwrap();
    let is_saved = || status(server).filter(|status| status["revision"] == 2);
    wait::until(wait::TIMEOUT, is_saved).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_hangs_for_the_writer_is_left_to_another_member() {
    is_left_to_another_member(3600).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_trickles_for_the_writer_is_left_to_another_member() {
    is_left_to_another_member(7).await;
}
