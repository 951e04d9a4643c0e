//! The hash of a learner. It rejects `HashKV` on its client URL, but reports the same hash on its
//! peer URL, where a leader's corruption check asks for it.

use std::time::Duration;

use api::etcdserverpb::{HashKvResponse, ResponseHeader};
use client::{Code, Endpoint, Error, Status, Tls};

use super::access::unexpected;
use super::survey::{MAX_URLS_PER_MEMBER, Target};
use crate::commands::check::http::{Response, client_tls};

const PATH: &str = "/members/hashkv";
const MAX_RESPONSE_BYTES: usize = 4096;

/// Requests hashes from peer URLs, with the client certificate of this command.
pub struct PeerHasher {
    tls: Tls,
    connect_timeout: Duration,
}

impl PeerHasher {
    /// Trusts `peer_ca`, or the CA file of `tls` if it is empty.
    pub fn new(tls: &Tls, peer_ca: &str, connect_timeout: Duration) -> Self {
        let mut tls = tls.clone();
        if !peer_ca.is_empty() {
            peer_ca.clone_into(&mut tls.ca_file);
        }
        Self {
            tls,
            connect_timeout,
        }
    }

    /// Returns the hash at `revision` from the first peer URL that reports it.
    pub async fn hash(&self, target: &Target<'_>, revision: i64) -> Result<HashKvResponse, Error> {
        let (cluster_id, member_id) = target.connection.ids();
        let mut problems = Vec::new();
        for url in target.peer_urls.iter().take(MAX_URLS_PER_MEMBER) {
            let problem = match self.request(url, cluster_id, revision).await {
                Ok(response) if response.body.contains("has been compacted") => {
                    return Err(api::Error::Compacted.into());
                }
                Ok(response) => match parse(&response, member_id) {
                    Some(hash) => return Ok(hash),
                    None => unexpected(PATH, &response),
                },
                Err(error) => error,
            };
            problems.push(format!("{url}: {problem}"));
        }
        let message = format!("no hash from its peer URL ({})", problems.join("; "));
        Err(Error::Rpc(Status {
            code: Code::Unavailable,
            message,
        }))
    }

    async fn request(&self, url: &str, cluster_id: u64, revision: i64) -> Result<Response, String> {
        let endpoint = Endpoint::parse(url);
        let is_secure = endpoint.wants_tls() == Some(true);
        let tls = is_secure.then(|| client_tls(&self.tls)).transpose()?;
        let stream =
            tokio::time::timeout(self.connect_timeout, endpoint.connect(tls.as_ref())).await;
        let stream = stream.map_err(|_| "the connection timed out")??;
        // The header makes a member of another cluster refuse.
        let request =
            http::Request::get(PATH).header("X-Etcd-Cluster-ID", format!("{cluster_id:x}"));
        let host = endpoint.server_name();
        let body = format!(r#"{{"revision":{revision}}}"#);
        http_get::send(stream, &host, request, body, MAX_RESPONSE_BYTES).await
    }
}

/// Reads a response, which omits zeros and does not name its member.
fn parse(response: &Response, member_id: u64) -> Option<HashKvResponse> {
    let json: serde_json::Value = serde_json::from_str(&response.body).ok()?;
    let number = |name: &str| json[name].as_i64().unwrap_or(0);
    let header = ResponseHeader {
        member_id,
        revision: json["header"]["revision"].as_i64()?,
        ..Default::default()
    };
    (response.status == 200).then_some(HashKvResponse {
        header: Some(header),
        hash: u32::try_from(number("hash")).ok()?,
        compact_revision: number("compact_revision"),
        hash_revision: number("hash_revision"),
    })
}
