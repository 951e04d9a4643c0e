//! Request ID collisions. Two members can generate the same ID, so a member must apply the entry in
//! the log, not its own pending request with that ID.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::etcdserverpb::{InternalRaftRequest, PutRequest};
use api::raftpb::{Entry, Message, MessageType};
use prost::Message as _;
use testkit::grpc::Clients;
use testkit::ports::Port;
use testkit::raw::http::{self as raw_http, Until};
use testkit::{Server, own};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// The leader's term. The bootstrap entries have term 1.
const TERM: u64 = 5;
/// Index of the last bootstrap entry. Each member writes one entry per initial member.
const BOOTSTRAP_INDEX: u64 = 2;

/// The fake leader's Raft log state.
#[derive(Debug)]
struct Log {
    /// The entries after the bootstrap entries.
    entries: Vec<Entry>,
    matched: u64,
    commit: u64,
}

impl Log {
    fn append(&mut self, data: Vec<u8>) {
        let index = BOOTSTRAP_INDEX + self.entries.len() as u64 + 1;
        self.entries.push(Entry {
            term: TERM,
            index,
            data: data.into(),
            ..Entry::default()
        });
    }

    /// Appends a proposal. A put of `mine` is preceded by a put of `foreign` with the same request
    /// ID, as if from another member.
    fn propose(&mut self, data: Vec<u8>) {
        let mut request = InternalRaftRequest::decode(&*data).expect("a request");
        if request
            .put
            .as_ref()
            .is_some_and(|put| put.key == b"mine"[..])
        {
            request.put = Some(PutRequest {
                key: b"foreign".to_vec().into(),
                value: b"2".to_vec().into(),
                ..PutRequest::default()
            });
            self.append(request.encode_to_vec());
        }
        self.append(data);
    }
}

/// A fake leader for a two-member cluster, with just enough of the peer protocol for a follower.
struct Leader {
    url: String,
    id: u64,
    follower: u64,
    cluster: u64,
    /// `host:port` of the follower.
    to: String,
    log: Mutex<Log>,
}

impl Leader {
    fn new(own: &Port, follower: &Port) -> Self {
        let url = |port: &Port| format!("http://127.0.0.1:{}", port.number());
        let id = |port: &Port| membership::member_id(&[url(port)], "etcd-cluster", None);
        Self {
            url: url(own),
            id: id(own),
            follower: id(follower),
            cluster: membership::cluster_id(&[id(own), id(follower)]),
            to: format!("127.0.0.1:{}", follower.number()),
            log: Mutex::new(Log {
                entries: vec![Entry {
                    term: TERM,
                    index: BOOTSTRAP_INDEX + 1,
                    ..Entry::default()
                }],
                matched: 0,
                commit: BOOTSTRAP_INDEX,
            }),
        }
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a message. If it is lost, the next heartbeat resends it.
    fn send(&self, kind: MessageType, message: Message) {
        let message = Message {
            r#type: kind as i32,
            to: self.follower,
            from: self.id,
            term: TERM,
            ..message
        };
        let headers = format!(
            "X-Etcd-Cluster-ID: {:x}\r\nX-Server-From: {:x}\r\nX-Server-Version: {}\r\n\
             X-Min-Cluster-Version: 3.0.0\r\nX-PeerURLs: {}\r\nContent-Type: application/protobuf\r\n",
            self.cluster,
            self.id,
            api::RELEASE,
            self.url
        );
        let request = raw_http::request("POST", "/raft", &headers, &message.encode_to_vec());
        if std::net::TcpStream::connect(&self.to).is_ok() {
            raw_http::exchange(&self.to, &request, Until::End);
        }
    }

    /// Sends all entries that the follower is not known to have.
    fn replicate(&self) {
        let message = {
            let log = self.log();
            let known = log.matched.max(BOOTSTRAP_INDEX);
            Message {
                index: known,
                log_term: if known == BOOTSTRAP_INDEX { 1 } else { TERM },
                entries: log.entries[(known - BOOTSTRAP_INDEX) as usize..].to_vec(),
                commit: log.commit,
                ..Message::default()
            }
        };
        self.send(MessageType::MsgApp, message);
    }

    fn receive(&self, message: Message) {
        match MessageType::try_from(message.r#type) {
            Ok(MessageType::MsgProp) => {
                for entry in message.entries {
                    self.log().propose(entry.data.to_vec());
                }
                self.replicate();
            }
            Ok(MessageType::MsgAppResp) if !message.reject => {
                let mut log = self.log();
                log.matched = log.matched.max(message.index);
                log.commit = log.commit.max(log.matched);
            }
            Ok(MessageType::MsgReadIndex) => {
                let index = self.log().commit;
                let response = Message {
                    index,
                    entries: message.entries,
                    ..Message::default()
                };
                self.send(MessageType::MsgReadIndexResp, response);
            }
            _ => {}
        }
    }

    /// Serves one connection from the follower until it closes.
    async fn serve_connection(self: Arc<Self>, stream: TcpStream) -> std::io::Result<()> {
        let mut stream = BufReader::new(stream);
        loop {
            let mut path = String::new();
            let mut length = 0;
            let mut line = String::new();
            while stream.read_line(&mut line).await? > 2 {
                if path.is_empty() {
                    path = line.split(' ').nth(1).unwrap_or_default().to_owned();
                }
                let lower = line.to_ascii_lowercase();
                if let Some(value) = lower.strip_prefix("content-length:") {
                    length = value.trim().parse().unwrap_or(0);
                }
                line.clear();
            }
            if path.is_empty() {
                return Ok(());
            }
            let mut body = vec![0; length];
            stream.read_exact(&mut body).await?;
            let (status, text) = match &*path {
                "/raft" => ("204 No Content", ""),
                "/version" => (
                    "200 OK",
                    r#"{"etcdserver":"3.7.0","etcdcluster":"3.7.0","storage":"3.7.0"}"#,
                ),
                // Without streams, the follower sends every message by POST.
                _ => ("404 Not Found", "error sender not found\n"),
            };
            let response = format!(
                "HTTP/1.1 {status}\r\nX-Etcd-Cluster-ID: {:x}\r\nX-Server-Version: {}\r\nContent-Length: {}\r\n\r\n{text}",
                self.cluster,
                api::RELEASE,
                text.len()
            );
            stream.write_all(response.as_bytes()).await?;
            if path == "/raft" {
                let leader = Arc::clone(&self);
                let message = Message::decode(&*body).expect("a Raft message");
                tokio::task::spawn_blocking(move || leader.receive(message));
            }
        }
    }

    async fn serve(self: Arc<Self>, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(Arc::clone(&self).serve_connection(stream));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn entry_with_colliding_request_id_is_applied_as_logged() {
    let client = Port::reserve();
    let peer = Port::reserve();
    let other = Port::reserve();
    let leader = Arc::new(Leader::new(&other, &peer));
    let listener = TcpListener::bind(("127.0.0.1", other.number()))
        .await
        .unwrap();
    tokio::spawn(Arc::clone(&leader).serve(listener));
    let members = format!(
        "--initial-cluster=m1=http://{},m2={}",
        leader.to, leader.url
    );
    let mut server = Server::builder(own::etcd())
        .arg(members)
        .arg(format!(
            "--initial-advertise-peer-urls=http://{}",
            leader.to
        ))
        .spawn_at(client, peer);
    let heartbeat_sender = Arc::clone(&leader);
    tokio::spawn(async move {
        loop {
            let leader = Arc::clone(&heartbeat_sender);
            let beat = tokio::task::spawn_blocking(move || leader.replicate());
            beat.await.expect("the follower is reachable");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    tokio::task::block_in_place(|| server.wait_ready()).unwrap();
    let mut clients = Clients::new(&server.url());
    let put = clients.put("mine", "1").await;
    let mut found = Vec::new();
    for key in ["foreign", "mine"] {
        let kv = clients.get(key, 0).await.unwrap().0;
        found.push(kv.map(|kv| (kv.value.to_vec(), kv.version)));
    }
    put.unwrap();
    assert_eq!(found, [Some((b"2".to_vec(), 1)), Some((b"1".to_vec(), 1))]);
}
