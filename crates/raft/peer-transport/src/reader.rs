//! Stream reader: receives a peer's messages on a connection that this member opened.

use std::sync::Arc;

use bytes::Bytes;
use go_compat::Hex;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use membership::Version;
use tokio::time::{Instant, sleep_until};

use crate::client::{self, SendError, error_text};
use crate::codec::{CodecError, Frame, StreamDecoder};
use crate::kind::StreamKind;
use crate::peer::Peer;
use crate::shared::{Rejected, kind_name};
use crate::vetting::{self, Admission};
use crate::{PeerUrl, headers, pipeline};

/// Maximum size of an error response's body.
const MAX_ERROR_BODY_BYTES: usize = 64 << 10;
/// The first release that supports both streams.
const FIRST_WITH_STREAMS: Version = Version::new(2, 1, 0);

/// How many times sooner than usual a stream that has ended is redialled at first. A dying process
/// closes its sockets one by one, so the first attempt may not be refused yet.
const FIRST_REDIAL_SPEEDUP: u32 = 8;

/// How a stream ended.
#[derive(Debug)]
enum StreamEnd {
    /// The peer closed the stream cleanly.
    Eof,
    Broken(String),
    Codec(CodecError),
}

/// Keeps a stream from the peer open, redialling until its link is closed.
pub(crate) async fn run(peer: Arc<Peer>, kind: StreamKind) {
    let link = &peer.link;
    let local = link.shared.config.id_hex();
    let remote = Hex(link.id);
    tracing::info!(
        "stream-reader-type" = %kind,
        "local-member-id" = %local,
        "remote-peer-id" = %remote,
        "started stream reader with remote peer"
    );
    let redial = link.shared.config.redial;
    let mut interval = redial;
    loop {
        let began = Instant::now();
        let next = began + interval;
        let was_open = tokio::select! {
            was_open = attempt(&peer, kind) => was_open,
            () = link.stop.cancelled() => break,
        };
        interval = if was_open && began.elapsed() >= redial {
            redial / FIRST_REDIAL_SPEEDUP
        } else {
            redial.min(2 * interval)
        };
        tokio::select! {
            () = sleep_until(next) => {}
            () = link.stop.cancelled() => break,
        }
    }
    tracing::info!(
        "stream-reader-type" = %kind,
        "local-member-id" = %local,
        "remote-peer-id" = %remote,
        "stopped stream reader with remote peer"
    );
}

/// Opens the stream and reads it to its end. Returns whether it could be opened.
async fn attempt(peer: &Peer, kind: StreamKind) -> bool {
    if peer.is_paused() {
        return false;
    }
    let link = &peer.link;
    let result = match link.picker.pick() {
        None => Err(SendError::NoUrl),
        Some(url) => {
            let result = stream(peer, kind, &url).await;
            if result.is_err() {
                link.picker.unreachable(&url);
            }
            if matches!(&result, Err(SendError::Io(error)) if error.is_refused())
                && link.activity.refused(url.as_str(), link.picker.count())
            {
                peer.report_down();
            }
            result
        }
    };
    let Err(error) = result else { return true };
    link.activity
        .deactivate("dial", &kind.to_string(), &error.to_string());
    if error == SendError::Removed {
        link.shared.removed();
    }
    false
}

/// Runs one connection. Returns an error only if the stream could not be opened.
async fn stream(peer: &Peer, kind: StreamKind, url: &PeerUrl) -> Result<(), SendError> {
    let shared = &peer.link.shared;
    let http = &shared.http;
    let config = &shared.config;
    let limits = (Some(config.read_timeout), Some(config.write_timeout));
    let dialer = http.dialer.as_ref();
    let opened = client::open(dialer, url, http.dial_timeout, limits.0, limits.1).await;
    let (mut sender, driver) = opened.map_err(SendError::Io)?;
    let mut request = Request::new(client::full(Bytes::new()));
    request.headers_mut().clone_from(&shared.headers);
    request
        .headers_mut()
        .insert(headers::RAFT_TO, headers::value(&Hex(peer.link.id)));
    headers::allow_early_election(request.headers_mut());
    let path = format!("/raft/stream/{}/{}", kind.name(), shared.config.id_hex());
    client::set_target(&mut request, url, &path).map_err(SendError::Io)?;

    // The connection makes progress only while this task polls it.
    let mut driver = std::pin::pin!(driver);
    let mut driver_done = false;
    let work = async {
        let response = sender
            .send_request(request)
            .await
            .map_err(|error| SendError::Io(client::ClientError::Io(error_text(&error))))?;
        let body = accept(peer, response).await?;
        read(peer, kind, body).await;
        Ok(())
    };
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            // The connection comes first, so that the same poll handles what it has read. Its errors
            // also surface through the request or the body.
            biased;
            _ = &mut driver, if !driver_done => driver_done = true,
            result = &mut work => return result,
        }
    }
}

/// Validates the response to a stream request and returns the stream body.
async fn accept(peer: &Peer, response: Response<Incoming>) -> Result<Incoming, SendError> {
    let link = &peer.link;
    let (head, body) = response.into_parts();
    let version = headers::version(&head.headers, &headers::SERVER_VERSION).cluster();
    if version < link.shared.config.version.cluster() && version < FIRST_WITH_STREAMS {
        return Err(SendError::UnsupportedStream);
    }
    match head.status {
        StatusCode::OK => {
            peer.note_early_election(&head.headers);
            return Ok(body);
        }
        StatusCode::GONE => return Err(SendError::Removed),
        StatusCode::NOT_FOUND => {
            return Err(SendError::UnknownToPeer(format!(
                "peer {} failed to find local node {}",
                Hex(link.id),
                link.shared.config.id_hex()
            )));
        }
        StatusCode::PRECONDITION_FAILED => {}
        other => return Err(SendError::StreamStatus(other)),
    }
    let body = client::collect(body, MAX_ERROR_BODY_BYTES)
        .await
        .map_err(SendError::Io)?;
    let body = String::from_utf8_lossy(&body);
    match body.strip_suffix('\n').unwrap_or(&body) {
        headers::INCOMPATIBLE_VERSION => {
            pipeline::log_incompatible(link);
            Err(SendError::Incompatible)
        }
        headers::CLUSTER_MISMATCH => {
            let remote_cluster = headers::text(&head.headers, &headers::CLUSTER_ID);
            pipeline::log_cluster_mismatch(link, remote_cluster);
            Err(SendError::ClusterMismatch)
        }
        other => Err(SendError::Precondition(other.to_owned())),
    }
}

/// Reads a stream until it ends.
async fn read(peer: &Peer, kind: StreamKind, body: Incoming) {
    let link = &peer.link;
    let local = link.shared.config.id_hex();
    let remote = Hex(link.id);
    link.activity.stream_opened(Instant::now().into_std());
    tracing::info!(
        "stream-reader-type" = %kind,
        "local-member-id" = %local,
        "remote-peer-id" = %remote,
        "established TCP streaming connection with remote peer"
    );
    let end = read_frames(peer, kind, body).await;
    link.activity.stream_closed();
    vetting::stream_closed(link);
    let error = match &end {
        StreamEnd::Eof => "EOF".to_owned(),
        StreamEnd::Broken(error) => error.clone(),
        StreamEnd::Codec(error) => error.to_string(),
    };
    tracing::warn!(
        "stream-reader-type" = %kind,
        "local-member-id" = %local,
        "remote-peer-id" = %remote,
        error,
        "lost TCP streaming connection with remote peer"
    );
    if !matches!(end, StreamEnd::Eof) {
        link.activity.deactivate("read", &kind.to_string(), &error);
    }
}

async fn read_frames(peer: &Peer, kind: StreamKind, mut body: Incoming) -> StreamEnd {
    let config = &peer.link.shared.config;
    let mut decoder = StreamDecoder::new(kind, peer.link.id, config.id);
    let mut is_trusted = Box::pin(vetting::stream_opened(&peer.link)).await;
    loop {
        let data = match body.frame().await {
            None if decoder.is_between_frames() => return StreamEnd::Eof,
            None => return StreamEnd::Broken("unexpected EOF".to_owned()),
            Some(Err(error)) => return StreamEnd::Broken(error_text(&error)),
            Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
        };
        decoder.push(&data);
        let end = if is_trusted {
            deliver_frames(peer, &mut decoder)
        } else {
            Box::pin(vet_frames(peer, &mut decoder, &mut is_trusted)).await
        };
        peer.link.shared.flush();
        if let Err(error) = end {
            return StreamEnd::Codec(error);
        }
    }
}

/// Delivers all complete frames.
fn deliver_frames(peer: &Peer, decoder: &mut StreamDecoder) -> Result<(), CodecError> {
    while let Some(frame) = decoder.decode()? {
        deliver_frame(peer, frame);
    }
    Ok(())
}

/// Delivers the complete frames that pass the vetting, which may make the stream trusted.
async fn vet_frames(
    peer: &Peer,
    decoder: &mut StreamDecoder,
    is_trusted: &mut bool,
) -> Result<(), CodecError> {
    while !*is_trusted && let Some(frame) = decoder.decode()? {
        let admission = match frame.message.as_ref().map(|it| it.r#type) {
            Some(kind) => vetting::admit(&peer.link, kind).await,
            None => Admission::Passed,
        };
        *is_trusted = admission == Admission::Trusted;
        if admission != Admission::Rejected {
            deliver_frame(peer, frame);
            // The next message may have to wait for a request.
            peer.link.shared.flush();
        }
    }
    deliver_frames(peer, decoder)
}

/// Delivers one frame to the sink.
fn deliver_frame(peer: &Peer, frame: Frame) {
    let link = &peer.link;
    let observer = &link.shared.observer;
    let Some(message) = frame.message else {
        // A link heartbeat. Raft's own heartbeats are ordinary messages.
        if failpoint::on!(raftDropHeartbeat) {
            return;
        }
        observer.received(0, frame.bytes);
        return;
    };
    observer.received(message.from, frame.bytes);
    if peer.is_paused() {
        return;
    }
    let kind = message.r#type;
    let from = message.from;
    match link.shared.enqueue(message) {
        Ok(()) => {}
        Err(Rejected::Raft(consensus::StepError::Full)) => {
            if link.activity.may_log_drop() {
                tracing::warn!(
                    "message-type" = kind_name(kind),
                    "local-member-id" = %link.shared.config.id_hex(),
                    from = %Hex(from),
                    "remote-peer-active" = link.activity.since().is_some(),
                    "dropped internal Raft message since receiving buffer is full (overloaded network)"
                );
            }
            observer.receive_failed(from);
        }
        Err(error) => tracing::warn!(%error, "failed to process Raft message"),
    }
}
