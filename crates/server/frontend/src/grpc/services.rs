//! gRPC method dispatch, and the checks common to all methods.

use std::error::Error as _;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{Error, Headers};
use bytes::Bytes;
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method as HttpMethod, Request, Response, StatusCode, header};
use member_api::method::{self, Method};
use member_api::{
    ActivityRecorder, AuditEntry, AuditedCall, Auditor, Backup, Connection, Frontend,
};
use metrics::{Metrics, slowlog};
use net::{Incoming, Prepared, VARYING_HEADER};
use prost::Message;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::ResponseFuture;
use super::admission::Admission;
use super::auth::retry_login;
use super::body::ResponseBody;
use super::call::{self, Call, CallHead};
use super::content_type::{self, ResponseType};
use super::frame::{self, Encoding, LocalMessages, Messages};
use super::outbox::Outbox;
use super::stream::OpenStream;
use super::tally::Tally;
use super::upload::{SMALL_BYTES, Upload};
use super::{cost, decoded_size, status, trace};
use crate::offload::{self, Detour};

/// Configuration of the gRPC services.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `--max-request-bytes`.
    pub max_request_bytes: usize,
    /// `--max-txn-ops`.
    pub max_txn_ops: usize,
    /// The election timeout. Streams that require a leader check for one at this interval.
    pub election_timeout: Duration,
    /// `--watch-progress-notify-interval`.
    pub watch_progress_interval: Duration,
    /// `--warning-unary-request-duration`: a call that takes longer is logged.
    pub warning_unary_duration: Duration,
    /// The tracer for calls (`--enable-distributed-tracing`).
    pub tracer: Option<Arc<otlp::Tracer>>,
    /// The extension that records calls and serves Top.
    pub activity: Option<Arc<dyn ActivityRecorder>>,
    /// The audit log (`--audit-log`).
    pub audit: Option<Arc<dyn Auditor>>,
    /// The extension that serves the Backup service.
    pub backup: Option<Arc<dyn Backup>>,
}

impl Settings {
    /// Returns the maximum size of a request message: the largest proposal plus gRPC overhead.
    pub const fn max_receive_bytes(&self) -> usize {
        self.max_request_bytes + 512 * 1024
    }
}

/// All gRPC services of a member.
#[derive(Debug)]
pub struct Services<F> {
    pub(super) member: Arc<F>,
    pub(super) settings: Settings,
    pub(super) metrics: Arc<Metrics>,
    /// Canceled at shutdown, which terminates all streams.
    pub(super) stop: CancellationToken,
    pub(super) admission: Admission,
    /// Encoder for response headers.
    pub(super) headers: Headers,
}

impl<F: Frontend> Services<F> {
    /// Creates the services for `member`. Streams terminate when `stop` is canceled.
    pub fn new(
        member: Arc<F>,
        settings: Settings,
        metrics: Arc<Metrics>,
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            headers: Headers::new(&member.header()),
            member,
            settings,
            metrics,
            stop,
            admission: Admission::default(),
        })
    }

    /// Handles a request.
    pub fn call(
        self: Arc<Self>,
        request: Request<Incoming>,
        remote: Option<SocketAddr>,
    ) -> ResponseFuture {
        let response_type = ResponseType::of(request.headers());
        response_type.apply(match open(request, self.settings.max_receive_bytes()) {
            Ok(mut call) => {
                call.set_remote(remote);
                Box::pin(self.dispatch(call))
            }
            Err(rejection) => Box::pin(std::future::ready(*rejection)),
        })
    }

    /// Parses request headers once for all calls that repeat them. Returns the headers as `Err` if
    /// they are not a valid gRPC call.
    pub fn prepare(
        self: Arc<Self>,
        headers: Request<()>,
        remote: Option<SocketAddr>,
    ) -> Result<Arc<dyn Prepared<ResponseBody>>, Box<Request<()>>> {
        let (parts, ()) = headers.into_parts();
        let Ok((method, encoding)) = identify_method(&parts) else {
            return Err(Box::new(Request::from_parts(parts, ())));
        };
        Ok(Arc::new(PreparedCalls {
            response_type: ResponseType::of(&parts.headers),
            head: Arc::new(CallHead::new(method, encoding, parts)),
            services: self,
            remote,
        }))
    }

    /// Handles an in-process call with the same checks, limits and metrics as a gRPC call.
    /// `headers` is the metadata, and `upload` the memory that the first message has reserved.
    pub(crate) async fn call_local(
        self: Arc<Self>,
        method: Method,
        headers: HeaderMap,
        timeout: Option<Duration>,
        messages: LocalMessages,
        upload: Upload,
        remote: Connection,
    ) -> Response<ResponseBody> {
        let mut messages = Messages::local(messages, self.settings.max_receive_bytes());
        messages.upload = upload;
        let mut call = Call::local(method, headers, timeout, messages, remote.certificate);
        call.set_remote(remote.address);
        self.dispatch(Box::new(call)).await
    }

    /// Returns the member.
    pub(crate) fn member(&self) -> &F {
        &self.member
    }

    /// Waits until the member begins to stop.
    pub(crate) fn stopping(&self) -> impl Future<Output = ()> {
        self.stop.cancelled()
    }

    /// Returns the maximum size of a request message.
    pub(crate) fn max_receive_bytes(&self) -> usize {
        self.settings.max_receive_bytes()
    }

    async fn dispatch(self: Arc<Self>, mut call: Box<Call>) -> Response<ResponseBody> {
        if call.may_be_costly() {
            return erase(self.dispatch_movable(call)).await;
        }
        // Only the hot methods are inlined into this future. The others are boxed to keep it small.
        match call.method {
            Method::Range => self.range(call).await,
            Method::Put => {
                self.unary(call, async |call, tally| self.put(call, tally).await)
                    .await
            }
            Method::Txn => self.txn(call).await,
            Method::Watch => self.watch_stream(call),
            Method::LeaseKeepAlive => self.keep_alive_stream(call),
            _ => Box::pin(self.dispatch_cold(call)).await,
        }
    }

    /// Runs a unary call that moves to the `offload` threads if its request turns out to be costly.
    async fn dispatch_movable(self: Arc<Self>, mut call: Box<Call>) -> Response<ResponseBody> {
        let detour = Detour::default();
        call.detour = Some(detour.clone());
        let client = call.remote;
        let response = offload::movable(client, detour, erase(self.dispatch_cold(call))).await;
        response.unwrap_or_else(|status| *status_response(&status, StatusCode::OK))
    }

    async fn dispatch_cold(self: Arc<Self>, call: Box<Call>) -> Response<ResponseBody> {
        macro_rules! unary {
            ($method:ident) => {
                self.unary(call, async |call, tally| {
                    erase(self.$method(call, tally)).await
                })
                .await
            };
        }
        match call.method {
            Method::Range => self.range(call).await,
            Method::Put => unary!(put),
            Method::Txn => self.txn(call).await,
            Method::DeleteRange => self.delete_range(call).await,
            Method::Compact => unary!(compact),
            Method::LeaseGrant => unary!(lease_grant),
            Method::LeaseRevoke => unary!(lease_revoke),
            Method::LeaseTimeToLive => unary!(lease_time_to_live),
            Method::LeaseLeases => unary!(lease_leases),
            Method::MemberAdd => unary!(member_add),
            Method::MemberRemove => unary!(member_remove),
            Method::MemberUpdate => unary!(member_update),
            Method::MemberPromote => unary!(member_promote),
            Method::MemberList => unary!(member_list),
            Method::Alarm => unary!(alarm),
            Method::Status => unary!(status),
            Method::Defragment => unary!(defragment),
            Method::Hash => unary!(hash),
            Method::HashKv => unary!(hash_kv),
            Method::MoveLeader => unary!(move_leader),
            Method::Downgrade => unary!(downgrade),
            Method::Authenticate => unary!(authenticate),
            Method::AuthEnable => unary!(auth_enable),
            Method::AuthDisable => unary!(auth_disable),
            Method::AuthStatus => unary!(auth_status),
            Method::UserAdd => unary!(user_add),
            Method::UserGet => unary!(user_get),
            Method::UserList => unary!(user_list),
            Method::UserDelete => unary!(user_delete),
            Method::UserChangePassword => unary!(user_change_password),
            Method::UserGrantRole => unary!(user_grant_role),
            Method::UserRevokeRole => unary!(user_revoke_role),
            Method::RoleAdd => unary!(role_add),
            Method::RoleGet => unary!(role_get),
            Method::RoleList => unary!(role_list),
            Method::RoleDelete => unary!(role_delete),
            Method::RoleGrantPermission => unary!(role_grant_permission),
            Method::RoleRevokePermission => unary!(role_revoke_permission),
            Method::Lock => unary!(lock),
            Method::Unlock => unary!(unlock),
            Method::Campaign => unary!(campaign),
            Method::Proclaim => unary!(proclaim),
            Method::Leader => unary!(leader),
            Method::Resign => unary!(resign),
            Method::Top => unary!(top),
            Method::Usage => unary!(usage),
            Method::StoredRange => erase(self.stored_range(call)).await,
            Method::BackupStatus => unary!(backup_status),
            Method::BackupNow => unary!(backup_now),
            Method::HealthCheck => unary!(health_check),
            Method::HealthList => unary!(health_list),
            Method::RangeStream => self.streaming(call, Self::range_stream),
            Method::Watch => self.watch_stream(call),
            Method::LeaseKeepAlive => self.keep_alive_stream(call),
            Method::Snapshot => self.streaming(call, Self::snapshot),
            Method::Observe => self.streaming(call, Self::observe),
            Method::HealthWatch => self.streaming(call, Self::health_watch),
        }
    }

    /// Runs a unary method under the client's timeout, records its metrics and encodes its response
    /// in one buffer.
    pub(super) async fn unary<M: Message + 'static>(
        &self,
        call: Box<Call>,
        work: impl AsyncFnOnce(&mut Call, &Tally) -> Result<M, Status>,
    ) -> Response<ResponseBody> {
        let encode = async |call: &mut Call, tally: &Tally| {
            let message = work(call, tally).await?;
            tally.audit(|entry| entry.response(&message));
            frame::check_sendable(message.encoded_len())?;
            let encoded = frame::encode(&message);
            tally.sent(encoded.len() - frame::HEADER_BYTES);
            Ok(ResponseBody::message(encoded))
        };
        self.unary_body(call, encode).await
    }

    /// Like [`Self::unary`], for a method whose response may be sent in chunks.
    pub(super) async fn unary_body(
        &self,
        mut call: Box<Call>,
        work: impl AsyncFnOnce(&mut Call, &Tally) -> Result<ResponseBody, Status>,
    ) -> Response<ResponseBody> {
        let tally = self.begin(&call);
        let result = match call.timeout {
            None => work(&mut call, &tally).await,
            timeout => Box::pin(with_timeout(timeout, work(&mut call, &tally))).await,
        };
        self.log_if_slow(&call, &tally, Instant::now());
        let response = finish(result, &tally);
        if let Some(written) = tally.audit_entry.as_deref().and_then(AuditEntry::written) {
            written.await;
        }
        response
    }

    /// Starts an audit entry, if the audit log is on.
    #[inline]
    pub(crate) fn audit(&self, call: impl FnOnce() -> AuditedCall) -> Option<Box<dyn AuditEntry>> {
        Some(self.settings.audit.clone()?.begin(call()))
    }

    /// Records the start of a call, and traces it if tracing is enabled.
    fn begin(&self, call: &Call) -> Tally {
        let mut tally = Tally::start(Arc::clone(&self.metrics), call.method);
        tally.audit_entry = self.audit(|| call.audited());
        match &self.settings.tracer {
            Some(tracer) => tally.traced(trace::call(tracer, call)),
            None => tally,
        }
    }

    /// Records a unary call in the activity, and logs it if it is slow. At debug level, logs every
    /// unary call.
    fn log_if_slow(&self, call: &Call, tally: &Tally, finished: Instant) {
        let took = finished.duration_since(tally.started());
        self.record_call(call, tally, finished, took);
        let slow = took > self.settings.warning_unary_duration;
        let level = if slow {
            logging::Level::Warn
        } else if logging::level() <= logging::Level::Debug {
            logging::Level::Debug
        } else {
            return;
        };
        let call = slowlog::UnaryCall {
            method: call.method,
            started: tally.started(),
            finished,
            remote: call.remote,
            request: &call.request,
            response: tally.response_stats(),
        };
        slowlog::request_stats(&self.metrics, &call, level);
    }

    /// Starts a streaming method. Its work runs inside the response body.
    fn streaming<W>(
        self: Arc<Self>,
        call: Box<Call>,
        work: impl FnOnce(Arc<Self>, Call, ResponseSender) -> W,
    ) -> Response<ResponseBody>
    where
        W: Future<Output = Result<(), Status>> + Send + 'static,
    {
        match self.open_stream(&call) {
            Ok(opened) => Response::new(opened.body(*call, work)),
            Err(rejection) => *rejection,
        }
    }

    /// Records the start of a streaming call and runs the checks that need no request message.
    pub(super) fn open_stream(
        self: Arc<Self>,
        call: &Call,
    ) -> Result<OpenStream<F>, Box<Response<ResponseBody>>> {
        let tally = Arc::new(self.begin(call));
        let needs = Needs::of_stream(call.method);
        match self.check_member_state(call, needs, "stream") {
            Ok(()) => Ok(OpenStream::new(self, call, needs, tally)),
            Err(status) => Err(Box::new(finish(Err(status), &tally))),
        }
    }

    /// Reads the request of a unary or server-streaming call and runs the common checks.
    pub(super) async fn receive<M: Message + Default + 'static>(
        &self,
        call: &mut Call,
        tally: &Tally,
    ) -> Result<M, Status> {
        self.receive_with(call, tally, |_| Needs::Cluster).await
    }

    /// Like [`Self::receive`], but `needs` derives the requirements from the request.
    pub(super) fn receive_with<M: Message + Default + 'static>(
        &self,
        call: &mut Call,
        tally: &Tally,
        needs: impl FnOnce(&M) -> Needs,
    ) -> impl Future<Output = Result<M, Status>> {
        let is_local = matches!(
            call.method,
            Method::LeaseLeases | Method::MoveLeader | Method::BackupNow
        );
        self.receive_or_refuse(call, tally, needs, move |_| is_local)
    }

    /// Like [`Self::receive_with`]. `is_local` exempts a request from the early refusal if the member
    /// responds to it without a quorum, for example because it is invalid.
    pub(super) async fn receive_or_refuse<M: Message + Default + 'static>(
        &self,
        call: &mut Call,
        tally: &Tally,
        needs: impl FnOnce(&M) -> Needs,
        is_local: impl FnOnce(&M) -> bool,
    ) -> Result<M, Status> {
        read_single(call, tally).await?;
        if let Some(detour) = call.detour.take()
            && cost::is_high(call.method, &call.request)
        {
            detour.take(call.request.len()).await;
        }
        // Taken, so that the slow-request log does not decode what is too expensive to decode twice.
        let bytes = std::mem::take(&mut call.request);
        let length = bytes.len();
        let overhead = decoded_size::overhead(call.method, &bytes, self.settings.max_txn_ops)?;
        let request: M = if overhead > 0 {
            call.messages.reserve_decoded(length, overhead).await?;
            frame::decode(&bytes)?
        } else {
            call.request = bytes;
            frame::decode(&call.request)?
        };
        tally.audit(|entry| entry.request(&request));
        let needs = needs(&request);
        self.check_member_state(call, needs, "unary")?;
        if needs == Needs::Cluster
            && !self.member.can_serve()
            && let Some(entrant) = call.entrant(tally.started(), call.method.proposes(&request))
            && !is_local(&request)
        {
            let held = erase(self.member.hold_or_refuse(entrant)).await;
            held.map_err(|error| match call.method {
                Method::Authenticate => retry_login(),
                _ => error.into(),
            })?;
        }
        self.check_quarantine(call)?;
        // A request above the limit never reaches the log, so it must not hold up those that do.
        let may_be_logged = length <= self.settings.max_request_bytes;
        if matches!(call.method, Method::Put | Method::Txn) && may_be_logged {
            call.turn = self.admission.wait_for_turn(length + overhead).await;
        }
        Ok(request)
    }

    /// Applies the learner, client version and leader checks that are common to all methods.
    fn check_member_state(
        &self,
        call: &Call,
        needs: Needs,
        kind: &'static str,
    ) -> Result<(), Status> {
        if matches!(needs, Needs::Voter | Needs::Cluster) && self.member.is_learner() {
            return Err(Error::NotSupportedForLearner.into());
        }
        self.metrics
            .server
            .count_client(kind, call.client_api_version()?);
        // The proxy finds a stuck member with this probe. To other calls, `no leader` is often final.
        let is_probe = call.method == Method::HealthCheck;
        if call.requires_leader()
            && (!self.member.has_or_expects_leader() || is_probe && self.member.is_stuck())
        {
            return Err(Error::NoLeader.into());
        }
        Ok(())
    }
}

/// Starts the calls that share one set of parsed headers.
struct PreparedCalls<F> {
    services: Arc<Services<F>>,
    head: Arc<CallHead>,
    response_type: ResponseType,
    remote: Option<SocketAddr>,
}

impl<F: Frontend> Prepared<ResponseBody> for PreparedCalls<F> {
    fn call(&self, timeout: Option<HeaderValue>, body: Incoming) -> ResponseFuture {
        let head = Arc::clone(&self.head);
        let max = self.services.max_receive_bytes();
        let call = begin(head, timeout.as_ref(), body, max);
        self.response_type.apply(match call {
            Ok(mut call) => {
                call.set_remote(self.remote);
                Box::pin(Arc::clone(&self.services).dispatch(call))
            }
            Err(rejection) => Box::pin(std::future::ready(*rejection)),
        })
    }

    /// An applied write and its events leave these calls only a response to encode. A read-only
    /// transaction waits for a read index instead, which never wakes it inline.
    fn may_run_inline(&self) -> bool {
        matches!(
            self.head.method(),
            Method::Put | Method::Txn | Method::Watch
        )
    }

    fn is_urgent(&self) -> bool {
        matches!(
            self.head.method(),
            Method::LeaseKeepAlive | Method::HealthCheck
        )
    }
}

/// What a request requires of the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs {
    /// Any member can respond, even if its data is corrupt.
    Nothing,
    /// The member's local data, however stale.
    LocalData,
    /// The local data of a voting member. Learners reject the request, as in etcd.
    Voter,
    /// A voting member that is participating in its cluster.
    Cluster,
}

impl Needs {
    pub(super) const fn of_range(range: &api::etcdserverpb::RangeRequest) -> Self {
        if range.serializable {
            Self::LocalData
        } else {
            Self::Cluster
        }
    }

    const fn of_stream(method: Method) -> Self {
        match method {
            Method::HealthWatch => Self::Nothing,
            Method::Snapshot => Self::LocalData,
            _ => Self::Cluster,
        }
    }
}

/// The sink for the responses of a streaming method.
#[derive(Debug)]
pub(super) struct ResponseSender {
    pub(super) outbox: Outbox,
    pub(super) tally: Arc<Tally>,
}

impl ResponseSender {
    /// Sends a message and returns its length. Waits while the client applies backpressure.
    pub async fn send(&self, message: &impl Message) -> usize {
        self.send_encoded(frame::encode(message)).await
    }

    /// Like [`Self::send`], for a message that is already framed.
    pub async fn send_encoded(&self, encoded: Bytes) -> usize {
        let length = encoded.len() - frame::HEADER_BYTES;
        self.outbox.send(encoded).await;
        self.tally.sent(length);
        length
    }
}

/// Reads the single request message of a unary or server-streaming call.
pub(super) async fn single_message<M: Message + Default + 'static>(
    call: &mut Call,
    tally: &Tally,
) -> Result<M, Status> {
    read_single(call, tally).await?;
    let request: M = if call.request.len() <= SMALL_BYTES {
        frame::decode(&call.request)?
    } else {
        let bytes = call.request.clone();
        offload::run(call.remote, bytes.len(), move || frame::decode(&bytes)).await??
    };
    tally.audit(|entry| entry.request(&request));
    Ok(request)
}

/// Reads the single request message into [`Call::request`].
async fn read_single(call: &mut Call, tally: &Tally) -> Result<(), Status> {
    let Some((bytes, length)) = call.messages.next_encoded().await? else {
        return Err(Status::new(Code::Internal, "unexpected EOF"));
    };
    call.request = bytes;
    tally.received(length);
    Ok(())
}

/// Parses the request headers. Rejects anything that is not a call of a known method.
pub(super) fn open(
    request: Request<Incoming>,
    max: usize,
) -> Result<Box<Call>, Box<Response<ResponseBody>>> {
    let (parts, body) = request.into_parts();
    let (method, encoding) = identify_method(&parts)?;
    let timeout = parts.headers.get(VARYING_HEADER).cloned();
    let head = Arc::new(CallHead::new(method, encoding, parts));
    begin(head, timeout.as_ref(), body, max)
}

/// Starts a call whose headers have been parsed.
fn begin(
    head: Arc<CallHead>,
    timeout: Option<&HeaderValue>,
    body: Incoming,
    max: usize,
) -> Result<Box<Call>, Box<Response<ResponseBody>>> {
    let call = Call::new(head, timeout, body, max);
    call.map(Box::new).map_err(|status| reject_headers(&status))
}

/// Determines the method and the compression of a call.
fn identify_method(parts: &Parts) -> Result<(Method, Encoding), Box<Response<ResponseBody>>> {
    let content_type = parts
        .headers
        .get(header::CONTENT_TYPE)
        .map_or(&b""[..], HeaderValue::as_bytes);
    if content_type::subtype(content_type).is_none() {
        let name = go_compat::quote(&String::from_utf8_lossy(content_type));
        let status = Status::new(
            Code::InvalidArgument,
            format!("invalid gRPC request content-type {name}"),
        );
        return Err(status_response(&status, StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    if parts.method != HttpMethod::POST {
        let text = format!(
            "Received a HEADERS frame with :method {} which should be POST",
            go_compat::quote(parts.method.as_str())
        );
        return Err(status_response(
            &Status::new(Code::Internal, text),
            StatusCode::METHOD_NOT_ALLOWED,
        ));
    }
    // A query string is part of the method name: gRPC does not split it off.
    let path = match parts.extensions.get::<http2::Target>() {
        Some(target) => String::from_utf8_lossy(&target.0),
        None => parts
            .uri
            .path_and_query()
            .map_or("", PathAndQuery::as_str)
            .into(),
    };
    let Some(method) = Method::of(&path) else {
        let status = Status::new(Code::Unimplemented, method::unknown(&path));
        return Err(status_response(&status, StatusCode::OK));
    };
    let encoding = call::encoding(&parts.headers).map_err(|status| reject_headers(&status))?;
    Ok((method, encoding))
}

/// Builds the rejection of malformed headers. As in grpc-go, some also get an HTTP error status.
#[expect(
    clippy::unnecessary_box_returns,
    reason = "it is the error of a small result"
)]
fn reject_headers(status: &Status) -> Box<Response<ResponseBody>> {
    let http = match status.code() {
        Code::Internal => StatusCode::BAD_REQUEST,
        _ => StatusCode::OK,
    };
    status_response(status, http)
}

/// Runs `work` under the client's timeout. The returned future is several times the size of `work`.
pub(super) async fn with_timeout<T>(
    timeout: Option<Duration>,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match timeout {
        None => work.await,
        Some(Duration::ZERO) => Err(Error::DeadlineExceeded.into()),
        Some(timeout) => tokio::time::timeout(timeout, work)
            .await
            .unwrap_or_else(|_| Err(Error::DeadlineExceeded.into())),
    }
}

/// Boxes the future of a rarely used method. Otherwise the compiler inlines it into each of the
/// paths with and without a timeout, which multiplies the build time of the server.
fn erase<'a, T>(
    work: impl Future<Output = T> + Send + 'a,
) -> std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>> {
    Box::pin(work)
}

pub(super) fn finish(
    result: Result<ResponseBody, Status>,
    tally: &Tally,
) -> Response<ResponseBody> {
    match result {
        Ok(body) => {
            tally.end(None);
            Response::new(body)
        }
        Err(status) => {
            tally.end(Some(&status));
            let mut response = *status_response(&status, StatusCode::OK);
            if status
                .source()
                .is_some_and(<dyn std::error::Error>::is::<in_flight::Rejected>)
            {
                *response.body_mut() = ResponseBody::refused();
            }
            response
        }
    }
}

const GRPC_CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");

/// Builds a Trailers-Only response, which carries a status and no messages.
#[expect(
    clippy::unnecessary_box_returns,
    reason = "it is the error of a small result"
)]
pub(super) fn status_response(result: &Status, http: StatusCode) -> Box<Response<ResponseBody>> {
    let mut response = Response::new(ResponseBody::default());
    *response.status_mut() = http;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    status::write(result, response.headers_mut());
    Box::new(response)
}
