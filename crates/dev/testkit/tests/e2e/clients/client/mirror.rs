//! `make-mirror` when a write that it has given up on reaches the destination late, or another client writes there.

use std::sync::{Arc, Mutex};

use api::etcdserverpb::PutRequest;
use testkit::{Etcdctl, Server, own, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpStream};

use super::running::{Running, wait_for_line};
use super::{client_of, enable_auth, metric};

/// The value whose first write is held back.
const HELD: &str = "held-back";

/// The bytes that were held back, and the connection that they belong to.
type Held = Arc<Mutex<Option<(Vec<u8>, OwnedWriteHalf)>>>;

/// A mirror behind a proxy that acts like a member which stalls once.
struct Rig {
    _mirror: Running,
    from: Etcdctl,
    to: Etcdctl,
    held: Held,
    destination: Server,
    _source: Server,
}

impl Rig {
    async fn start(destination: Server, flags: &[&str]) -> Self {
        Self::between(Server::fresh(own::etcd()), destination, flags).await
    }

    async fn between(source: Server, destination: Server, flags: &[&str]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = listener.local_addr().unwrap().to_string();
        let held = Held::default();
        tokio::spawn(relay(listener, destination.endpoint(), Arc::clone(&held)));
        let from = source.etcdctl(own::etcdctl());
        let args = [&["make-mirror", "--dial-timeout=60s", &proxy], flags].concat();
        Self {
            _mirror: Running::start(&from, &args),
            from,
            to: destination.etcdctl(own::etcdctl()),
            held,
            destination,
            _source: source,
        }
    }

    /// Writes a key at the source, and waits until the destination has it.
    fn put(&self, key: &str, value: &str) {
        self.from.ok(&["put", key, value]);
        wait_for_line(&self.to, &[key], value);
    }

    /// Delivers the write that was held back, and waits until the destination has handled it.
    async fn release(&self) {
        let handled = || metric(&self.destination, "grpc_server_handled_total", "Txn");
        let before = handled();
        let (bytes, mut connection) = self.held.lock().unwrap().take().unwrap();
        connection.write_all(&bytes).await.unwrap();
        wait::until(wait::TIMEOUT, || (handled() > before).then_some(())).unwrap();
    }

    /// Delivers the write that was held back, and waits until it has changed `key`, and the mirror has
    /// brought back the `expected` output of `get`.
    async fn release_and_expect_repair(&self, expected: &str) {
        let status = self.to.ok(&["get", "key", "-w", "json"]);
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        let next = status["header"]["revision"].as_i64().unwrap() + 1;
        let mut watch = Running::start(&self.to, &["watch", "key", &format!("--rev={next}")]);
        let (bytes, mut connection) = self.held.lock().unwrap().take().unwrap();
        connection.write_all(&bytes).await.unwrap();
        watch.wait_for(HELD);
        let is_repaired = || (self.to.ok(&["get", "key"]) == expected).then_some(());
        wait::until(wait::TIMEOUT, is_repaired).unwrap();
    }
}

/// Relays one connection after the other. At the first [`HELD`], it disconnects only the client.
async fn relay(listener: TcpListener, target: String, held: Held) -> std::io::Result<()> {
    let (mut from_client, mut to_client) = listener.accept().await?.0.into_split();
    let (mut from_server, mut to_server) = TcpStream::connect(&target).await?.into_split();
    let mut buffer = vec![0; 1 << 16];
    let bytes = {
        let requests = async {
            loop {
                let length = from_client.read(&mut buffer).await?;
                let bytes = &buffer[..length];
                if length == 0 || String::from_utf8_lossy(bytes).contains(HELD) {
                    return std::io::Result::Ok(bytes.to_vec());
                }
                to_server.write_all(bytes).await?;
            }
        };
        tokio::select! {
            bytes = requests => bytes?,
            copied = tokio::io::copy(&mut from_server, &mut to_client) => return copied.map(drop),
        }
    };
    *held.lock().unwrap() = Some((bytes, to_server));
    drop((from_client, to_client));
    loop {
        let mut client = listener.accept().await?.0;
        let mut server = TcpStream::connect(&target).await?;
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_write_does_not_recreate_a_deleted_key() {
    let rig = Rig::start(Server::fresh(own::etcd()), &[]).await;
    rig.put("a", "first");
    rig.put("key", HELD);
    rig.from.ok(&["del", "key"]);
    rig.put("z", "last");
    rig.release().await;
    assert_eq!(rig.to.ok(&["get", "", "--prefix"]), "a\nfirst\nz\nlast\n");

    // Other clients of the destination do not stop the mirror.
    rig.to.ok(&["put", "a", "foreign"]);
    rig.put("z", "changed");
    rig.to.ok(&["del", "", "--prefix"]);
    rig.put("z", "again");
}

/// Relays one connection. Once the key `a` exists, it writes that key before each request.
async fn relay_behind_a_writer(
    listener: TcpListener,
    target: String,
    writer: client::Client,
) -> std::io::Result<()> {
    let (mut from_client, mut to_client) = listener.accept().await?.0.into_split();
    let (mut from_server, mut to_server) = TcpStream::connect(&target).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
    let mut buffer = vec![0; 1 << 16];
    while let length @ 1.. = from_client.read(&mut buffer).await? {
        let touch = PutRequest {
            ignore_value: true,
            ..client::put("a", "")
        };
        // This fails while the key does not exist.
        let _ = writer.put(touch).await;
        to_server.write_all(&buffer[..length]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_keeps_writing_one_key_does_not_stop_the_others() {
    let [source, destination] = [(); 2].map(|()| Server::fresh(own::etcd()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = listener.local_addr().unwrap().to_string();
    let writer = client_of(&destination).await;
    tokio::spawn(relay_behind_a_writer(
        listener,
        destination.endpoint(),
        writer,
    ));
    let [from, to] = [&source, &destination].map(|it| it.etcdctl(own::etcdctl()));
    let _mirror = Running::start(&from, &["make-mirror", "--dial-timeout=60s", &proxy]);
    for key in ["a", "z"] {
        from.ok(&["put", key, "value"]);
        wait_for_line(&to, &[key], "value");
    }
}

/// Starts a mirror of the keys `k000` to `k099`, of which `k050` has `value`, and waits for the copy.
async fn copy_many_keys(value: &str) -> Rig {
    let source = Server::fresh(own::etcd());
    let puts = (0..100).map(|at| format!("put k{at:03} {}\n", if at == 50 { value } else { "v" }));
    let txn = format!("\n{}\n\n", puts.collect::<String>());
    let from = source.etcdctl(own::etcdctl());
    from.run_with_input(["txn"], txn.as_bytes()).ok();
    let rig = Rig::between(source, Server::fresh(own::etcd()), &[]).await;
    wait_for_line(&rig.to, &["k099"], "v");
    rig
}

#[tokio::test(flavor = "multi_thread")]
async fn copied_keys_get_a_revision_each_in_order() {
    let rig = copy_many_keys("v").await;
    let fields = rig.to.ok(&["get", "k", "--prefix", "-w", "fields"]);
    let lines = fields.lines();
    let revisions = lines.filter_map(|line| line.strip_prefix("\"ModRevision\" : ")?.parse().ok());
    assert_eq!(revisions.collect::<Vec<i64>>(), Vec::from_iter(2..102));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_write_of_the_initial_copy_recreates_no_key() {
    let rig = copy_many_keys(HELD).await;
    rig.from.ok(&["del", "k050"]);
    rig.put("z", "last");
    rig.release().await;
    let all = ["get", "", "--prefix"];
    assert_eq!(rig.to.ok(&all), rig.from.ok(&all));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_the_very_first_write_recreates_is_deleted_again() {
    let rig = Rig::start(Server::fresh(own::etcd()), &[]).await;
    rig.put("key", HELD);
    rig.put("key", "newer");
    rig.from.ok(&["del", "key"]);
    rig.put("z", "last");
    assert_eq!(rig.to.ok(&["get", "key"]), "");
    rig.release_and_expect_repair("").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_that_may_not_read_repeats_a_change_that_was_undone() {
    let destination = Server::builder(own::etcd()).arg("--bcrypt-cost=4");
    let destination = destination.start().unwrap();
    for line in [
        "user add mirror:pw",
        "role add writer",
        "role grant-permission writer write a z",
        "user grant-role mirror writer",
    ] {
        destination
            .etcdctl(own::etcdctl())
            .run(line.split(' '))
            .ok();
    }
    enable_auth(&destination);
    let mut rig = Rig::start(destination, &["--dest-user=mirror:pw"]).await;
    let root = ("ETCDCTL_USER".to_owned(), "root:pw".to_owned());
    rig.to.env.push(root);
    rig.put("a", "first");
    rig.put("key", HELD);
    rig.put("key", "newer");
    rig.release_and_expect_repair("key\nnewer\n").await;
}
