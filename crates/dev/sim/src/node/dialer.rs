//! Peers as a starting member sees them. Bootstrap queries them over HTTP from a thread of its own
//! while simulated time is paused, so their responses are prepared in advance.

use std::collections::BTreeMap;
use std::io;

use peer_transport::{BoxFuture, BoxIo, Dialer, PeerUrl};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream};

use super::Process;

/// Capacity of an in-memory connection.
const CONNECTION_BYTES: usize = 16 << 10;

/// What one peer reports.
#[derive(Clone)]
struct Responses {
    cluster_id: u64,
    members: String,
    versions: String,
    has_cluster_version: bool,
}

/// The reachable peers, by URL. Connections to any other URL are refused.
#[derive(Default)]
pub struct StartupPeers(BTreeMap<String, Responses>);

impl StartupPeers {
    /// Adds a peer with its current state, unless it knows no members yet.
    pub(crate) fn add(&mut self, url: &str, process: &Process) {
        let api = process.member.peer_api();
        let members = api.members();
        if members.is_empty() {
            return;
        }
        let members: Vec<String> = members.iter().map(membership::Member::to_json).collect();
        let versions = api.versions();
        let responses = Responses {
            cluster_id: process.member.cluster_id,
            members: format!("[{}]", members.join(",")),
            versions: format!(
                r#"{{"etcdserver":"{}","etcdcluster":"{}"}}"#,
                versions.server,
                versions.cluster.as_deref().unwrap_or("not_decided")
            ),
            has_cluster_version: versions.cluster.is_some(),
        };
        self.0.insert(url.to_owned(), responses);
    }

    /// Returns whether no peer is reachable.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a reachable peer knows the cluster version. As in etcd, a member cannot join
    /// otherwise.
    pub(crate) fn has_cluster_version(&self) -> bool {
        self.0.values().any(|it| it.has_cluster_version)
    }
}

impl Dialer for StartupPeers {
    fn dial<'a>(&'a self, url: &'a PeerUrl) -> BoxFuture<'a, io::Result<BoxIo>> {
        Box::pin(async move {
            let responses = self.0.get(url.as_str());
            let responses = responses.ok_or(io::ErrorKind::ConnectionRefused)?;
            let (client, server) = tokio::io::duplex(CONNECTION_BYTES);
            tokio::spawn(respond(server, responses.clone()));
            Ok(Box::new(client) as BoxIo)
        })
    }
}

/// Serves one request, and closes the connection.
async fn respond(connection: DuplexStream, responses: Responses) -> io::Result<()> {
    let mut connection = BufReader::new(connection);
    let mut head = String::new();
    while connection.read_line(&mut head).await? > "\r\n".len() {}
    let (status, body) = match head.split(' ').nth(1) {
        Some("/members") => ("200 OK", responses.members),
        Some("/version") => ("200 OK", responses.versions),
        _ => ("404 Not Found", String::new()),
    };
    let response = format!(
        "HTTP/1.1 {status}\r\nX-Etcd-Cluster-ID: {:x}\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        responses.cluster_id,
        body.len()
    );
    connection.write_all(response.as_bytes()).await
}
