//! Handlers for the Raft paths: individual messages and streams.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use go_compat::{Hex, quote};
use http::{HeaderMap, Method, Request, StatusCode};
use http_body::Body as HttpBody;
use http_body_util::BodyExt as _;

use super::{PeerServer, Reply, reject_wrong_method, reply};
use crate::body::Body;
use crate::codec::{MAX_MESSAGE_BYTES, decode_message};
use crate::headers;
use crate::kind::StreamKind;
use crate::writer::StreamWriter;

/// Returns the next chunk of a request body, or `None` at its end.
pub(super) async fn next_data<B>(body: &mut B, timeout: Duration) -> Result<Option<Bytes>, String>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: std::fmt::Display,
{
    loop {
        return match tokio::time::timeout(timeout, body.frame()).await {
            Err(_) => Err("i/o timeout".to_owned()),
            Ok(None) => Ok(None),
            Ok(Some(Err(error))) => Err(error.to_string()),
            Ok(Some(Ok(frame))) => match frame.into_data() {
                Ok(data) => Ok(Some(data)),
                Err(_) => continue,
            },
        };
    }
}

impl PeerServer {
    /// Adds the cluster ID header to a response.
    pub(super) fn with_cluster_id(&self, mut reply: Reply) -> Reply {
        let id = self.members.shared().config.cluster_id_hex();
        reply
            .headers_mut()
            .insert(headers::CLUSTER_ID, headers::value(&id));
        reply
    }

    /// Returns an error response if the request's method, version or cluster ID is wrong.
    pub(super) fn reject_invalid<B>(&self, request: &Request<B>, method: &Method) -> Option<Reply> {
        reject_wrong_method(request, method).or_else(|| {
            let text = headers::check(&self.members.shared().config, request.headers()).err()?;
            Some(self.with_cluster_id(reply::error(StatusCode::PRECONDITION_FAILED, text)))
        })
    }

    /// Registers an unknown sender as a remote, so that responses can reach it.
    pub(super) fn register_sender(&self, sender: Option<u64>, headers: &HeaderMap) {
        let urls = headers::sender_urls(headers);
        if let Some(id) = sender
            && !urls.is_empty()
        {
            self.members.add_remote(id, &urls);
        }
    }

    /// `POST /raft`: one message.
    pub(super) async fn raft<B>(&self, request: Request<B>) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        if let Some(rejection) = self.reject_invalid(&request, &Method::POST) {
            return rejection;
        }
        self.register_sender(headers::sender(request.headers()), request.headers());
        let reply = self.raft_message(request.into_body()).await;
        self.with_cluster_id(reply)
    }

    async fn raft_message<B>(&self, mut body: B) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        let shared = self.members.shared();
        let local = shared.config.id_hex();
        let mut bytes = BytesMut::new();
        loop {
            let error = match next_data(&mut body, shared.config.read_timeout).await {
                Ok(None) => break,
                Ok(Some(data)) if (bytes.len() + data.len()) as u64 <= MAX_MESSAGE_BYTES => {
                    bytes.extend_from_slice(&data);
                    continue;
                }
                Ok(Some(_)) => "request body too large".to_owned(),
                Err(error) => error,
            };
            tracing::warn!("local-member-id" = %local, error, "failed to read Raft message");
            shared.observer.receive_failed(0);
            return reply::error(StatusCode::BAD_REQUEST, "error reading raft message");
        }
        let message = match decode_message(&bytes) {
            Ok(message) => message,
            Err(error) => {
                tracing::warn!("local-member-id" = %local, %error, "failed to unmarshal Raft message");
                shared.observer.receive_failed(0);
                return reply::error(StatusCode::BAD_REQUEST, "error unmarshalling raft message");
            }
        };
        shared.observer.received(message.from, bytes.len());
        let vetted = self.members.vet(message.from, message.r#type).await;
        if let Err(error) = vetted.and_then(|()| shared.process(message)) {
            tracing::warn!("local-member-id" = %local, %error, "failed to process Raft message");
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            return reply::error_and_abort(status, "error processing raft message");
        }
        reply::no_content()
    }

    /// `GET /raft/stream/<kind>/<id>`: streams this member's messages to the caller.
    pub(super) fn stream<B>(&self, request: &Request<B>) -> Reply {
        if let Some(rejection) = reject_wrong_method(request, &Method::GET) {
            return rejection;
        }
        let config = &self.members.shared().config;
        let reply = match headers::check(config, request.headers()) {
            Err(text) => reply::error(StatusCode::PRECONDITION_FAILED, text),
            Ok(()) => self.open_stream(request),
        };
        let mut reply = self.with_cluster_id(reply);
        reply
            .headers_mut()
            .insert(headers::SERVER_VERSION, headers::value(&config.version));
        reply
    }

    fn open_stream<B>(&self, request: &Request<B>) -> Reply {
        let shared = self.members.shared();
        let local = shared.config.id_hex();
        let path = request.uri().path().trim_end_matches('/');
        let path = path.strip_prefix("/raft/stream/").unwrap_or_default();
        // The last segment is the ID; everything before it is the kind.
        let (kind, id) = path.rsplit_once('/').unwrap_or((path, path));
        let Some(kind) = StreamKind::from_name(kind) else {
            tracing::debug!("local-member-id" = %local, path = request.uri().path(), "ignored unexpected streaming request path");
            return reply::error(StatusCode::NOT_FOUND, "invalid path");
        };
        let Some(from) = Hex::parse(id) else {
            tracing::warn!(
                "local-member-id" = %local,
                "remote-peer-id-stream-handler" = %local,
                path = id,
                error = %format_args!("strconv.ParseUint: parsing {}: invalid syntax", quote(id)),
                "failed to parse path into ID"
            );
            return reply::error(StatusCode::NOT_FOUND, "invalid from");
        };
        if shared.is_removed(from) {
            tracing::warn!(
                "local-member-id" = %local,
                "remote-peer-id-stream-handler" = %local,
                "remote-peer-id-from" = %Hex(from),
                "rejected stream from remote peer because it was removed"
            );
            return reply::error(StatusCode::GONE, "removed member");
        }
        let Some(peer) = self.members.peer(from) else {
            self.register_sender(Some(from), request.headers());
            tracing::warn!(
                "local-member-id" = %local,
                "remote-peer-id-stream-handler" = %local,
                "remote-peer-id-from" = %Hex(from),
                "cluster-id" = %shared.config.cluster_id_hex(),
                "failed to find remote peer in cluster"
            );
            return reply::error(StatusCode::NOT_FOUND, "error sender not found");
        };
        let to = headers::text(request.headers(), &headers::RAFT_TO);
        if to != local.to_string() {
            tracing::warn!(
                "local-member-id" = %local,
                "remote-peer-id-stream-handler" = %local,
                "remote-peer-id-header" = to,
                "remote-peer-id-from" = %Hex(from),
                "cluster-id" = %shared.config.cluster_id_hex(),
                "ignored streaming request; ID mismatch"
            );
            return reply::error(StatusCode::PRECONDITION_FAILED, "to field mismatch");
        }
        peer.note_early_election(request.headers());
        let is_etcd = headers::is_from_etcd(request.headers());
        peer.is_etcd
            .store(is_etcd, std::sync::atomic::Ordering::Relaxed);
        let mut reply = Reply::new(Body::stream(StreamWriter::attach(peer, kind)));
        if request.headers().contains_key(headers::EARLY_ELECTION) {
            headers::allow_early_election(reply.headers_mut());
        }
        reply
    }
}
