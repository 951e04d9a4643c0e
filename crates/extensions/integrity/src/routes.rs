//! The peer routes for data integrity, with both of their sides. etcd has none of them.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use go_compat::Hex;
use http::{HeaderName, HeaderValue, StatusCode};
use member::extension::{Condition, Fingerprint, Peer};
use peer_transport::ClientError;
use peer_transport::routes::{self, Route, RouteRequest, RouteResponse};

use crate::Integrity;

/// The digests of recent log spans, and the member's condition.
const DIGESTS: Route = Route {
    needs_cluster_id: false,
    ..Route::get("/members/digests")
};
/// `<position>/<checksum>`: one record, for a member that repairs its own copy.
pub const RECORDS: Route = Route {
    // Far above any `--max-request-bytes` that etcd recommends.
    max_response_bytes: 256 << 20,
    ..Route::get("/members/records/")
};
/// The sender is shutting down because its data is corrupt.
const NOTICE: Route = Route::post("/members/given-up");
pub(crate) const ALL: [Route; 3] = [DIGESTS, RECORDS, NOTICE];

const CONDITION_HEADER: HeaderName = HeaderName::from_static("x-stele-integrity");
/// `[index,term,revision,keys]`. Some builds of Stele 0.1.0 would reject another field in the body.
const FINGERPRINT_HEADER: HeaderName = HeaderName::from_static("x-stele-fingerprint");
/// A list of such fingerprints. Releases up to 0.1.2 do not send it.
const EARLIER_HEADER: HeaderName = HeaderName::from_static("x-stele-earlier-fingerprints");
/// Length to which a shutdown reason is truncated.
const MAX_REASON_CHARS: usize = 1024;

/// A member's response to `GET /members/digests`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IntegrityReport {
    /// For each recent span of the log: the index of its last entry, and the checksum of what it changed.
    pub digests: Vec<(u64, u32)>,
    /// `None` from etcd, and from a Stele release that neither reports a condition nor serves records.
    pub condition: Option<Condition>,
    /// The state of the keys after the last applied entry; `None` from etcd and some builds of
    /// Stele 0.1.0.
    pub fingerprint: Option<Fingerprint>,
    /// Some fingerprints before that one, newest first.
    pub earlier: Vec<Fingerprint>,
}

/// A fingerprint in a header: index, term, revision and keys.
type Encoded = (u64, u64, i64, u64);

impl Integrity {
    pub(crate) async fn respond(&self, request: RouteRequest) -> RouteResponse {
        match request.route {
            DIGESTS => self.serve_report(),
            RECORDS => self.serve_record(&request.suffix).await,
            NOTICE => self.serve_notice(&request.body),
            _ => routes::not_found(),
        }
    }

    fn serve_report(&self) -> RouteResponse {
        let report = self.integrity_report();
        let body = (Hex(self.member.id).to_string(), report.digests);
        // Numbers always serialize.
        let mut response = routes::json(serde_json::to_string(&body).unwrap_or_default());
        if let Some(condition) = report.condition {
            let name = HeaderValue::from_static(condition.name());
            response.headers_mut().insert(CONDITION_HEADER, name);
        }
        let latest = report.fingerprint.as_ref().map(format_fingerprint);
        if let Some(Ok(value)) = latest.map(|text| text.parse()) {
            response.headers_mut().insert(FINGERPRINT_HEADER, value);
        }
        let earlier: Vec<String> = report.earlier.iter().map(format_fingerprint).collect();
        if let Ok(value) = format!("[{}]", earlier.join(",")).parse() {
            response.headers_mut().insert(EARLIER_HEADER, value);
        }
        response
    }

    /// Fetches a peer's digests and condition. An etcd member yields an empty report.
    pub(crate) async fn fetch_report(&self, peer: &Peer) -> Result<IntegrityReport, ClientError> {
        let parse = |url: &str, response| {
            let Some(response) = routes::found(response)? else {
                return Ok(IntegrityReport::default());
            };
            let (from, digests): (String, _) = serde_json::from_slice(response.body())
                .map_err(|error| ClientError::InvalidResponse(error.to_string()))?;
            if from != Hex(peer.id).to_string() {
                return Err(ClientError::InvalidResponse(format!(
                    "{url} is member {from}"
                )));
            }
            let condition = response.headers().get(CONDITION_HEADER);
            let condition = condition.map(|name| Condition::parse(name.as_bytes()));
            let fingerprint = response.headers().get(FINGERPRINT_HEADER);
            let earlier = response.headers().get(EARLIER_HEADER);
            Ok(IntegrityReport {
                digests,
                condition,
                fingerprint: fingerprint.and_then(parse_fingerprint),
                earlier: earlier.map_or_default(parse_fingerprints),
            })
        };
        let request = DIGESTS.request("");
        let timeout = self.member.intervals.peer_request;
        self.peers
            .request(&peer.urls, request, timeout, parse)
            .await
    }

    /// Serves records even while quarantined, because the checksum proves that the record is intact.
    async fn serve_record(&self, suffix: &str) -> RouteResponse {
        let Some((position, checksum)) = parse_record_path(suffix) else {
            return routes::respond(
                StatusCode::BAD_REQUEST,
                "invalid record position or checksum",
            );
        };
        let store = Arc::clone(&self.storage.store);
        let read = move || store.corruption().intact_record(&position, checksum);
        match self.member.runtime.blocking("record", read).await {
            Ok(Some(record)) => routes::protobuf(record),
            _ => routes::respond(StatusCode::NOT_FOUND, "no record with this checksum"),
        }
    }

    /// Fetches a peer's record at `position` of bucket `key`. Returns `None` if it has no record with
    /// this checksum there. The caller must verify the bytes.
    pub(crate) async fn fetch_record(
        &self,
        peer: &Peer,
        position: &[u8],
        checksum: u32,
    ) -> Result<Option<Bytes>, ClientError> {
        let request = RouteRequest {
            suffix: format!("{}/{checksum}", URL_SAFE_NO_PAD.encode(position)),
            ..RECORDS.request("")
        };
        let parse = |_: &str, response| Ok(routes::found(response)?.map(RouteResponse::into_body));
        let timeout = self.member.intervals.peer_request;
        self.peers
            .request(&peer.urls, request, timeout, parse)
            .await
    }

    fn serve_notice(&self, body: &[u8]) -> RouteResponse {
        let notice = serde_json::from_slice::<(String, String)>(body).ok();
        let Some((id, reason)) = notice.and_then(|(id, text)| Some((Hex::parse(&id)?, text)))
        else {
            return routes::respond(StatusCode::BAD_REQUEST, "error unmarshalling request");
        };
        self.on_shutdown_notice(id, reason.chars().take(MAX_REASON_CHARS).collect());
        routes::respond(StatusCode::NO_CONTENT, "")
    }

    /// Notifies a peer that this member is shutting down because its data is corrupt.
    pub(crate) async fn send_notice(&self, peer: &Peer, reason: &str) -> Result<(), ClientError> {
        // Strings always serialize.
        let body = serde_json::to_string(&(Hex(self.member.id).to_string(), reason));
        let request = NOTICE.request(body.unwrap_or_default());
        let parse = |_: &str, response: RouteResponse| match response.status() {
            StatusCode::NO_CONTENT => Ok(()),
            _ => Err(routes::unexpected(&response)),
        };
        let timeout = self.member.intervals.peer_request;
        self.peers
            .request(&peer.urls, request, timeout, parse)
            .await
    }
}

fn format_fingerprint(it: &Fingerprint) -> String {
    format!("[{},{},{},{}]", it.index, it.term, it.revision, it.keys)
}

const fn decode_fingerprint((index, term, revision, keys): Encoded) -> Fingerprint {
    Fingerprint {
        index,
        term,
        revision,
        keys,
    }
}

fn parse_fingerprint(header: &HeaderValue) -> Option<Fingerprint> {
    let encoded = serde_json::from_slice(header.as_bytes()).ok()?;
    Some(decode_fingerprint(encoded))
}

fn parse_fingerprints(header: &HeaderValue) -> Vec<Fingerprint> {
    let encoded: Vec<Encoded> = serde_json::from_slice(header.as_bytes()).unwrap_or_default();
    encoded.into_iter().map(decode_fingerprint).collect()
}

fn parse_record_path(suffix: &str) -> Option<(Vec<u8>, u32)> {
    let (position, checksum) = suffix.split_once('/')?;
    Some((
        URL_SAFE_NO_PAD.decode(position).ok()?,
        checksum.parse().ok()?,
    ))
}
