//! The released API, used as an application would. If this file stops compiling, the change breaks
//! applications, and needs an upgrade step in the changelog.

// Most functions exist only to be type-checked.
#![allow(dead_code, clippy::pedantic)]

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use stele_client::api::etcdserverpb::compare::CompareResult;
use stele_client::api::{
    RawKv, etcdserverpb as pb, health, v3electionpb as election, v3lockpb as lock,
};
use stele_client::*;
// `Endpoint::connect` takes a type from this crate, so applications import it next to `stele_client::*`.
use tls::{ClientOptions, ClientTls, Protocol, TlsFiles};
use tokio::io::{AsyncRead, AsyncWrite};

fn value<T>() -> T {
    unreachable!("this function is only type-checked")
}

/// Checks a call's result, and that the call can be spawned on any runtime.
fn yields<T>(_: impl Future<Output = Result<T, Error>> + Send) {}

fn completes(_: impl Future<Output = ()> + Send) {}

#[derive(Debug)]
struct Printer;

impl Observer for Printer {
    fn observe(&self, event: &Event<'_>) {
        match *event {
            Event::Attempt {
                target,
                method,
                attempt,
            } => println!("{target} {method} {attempt}"),
            Event::AttemptFailed {
                target,
                peer,
                method,
                attempt,
                error,
            } => {
                println!("{target} {peer} {method} {attempt} {error}");
            }
            Event::Connected {
                endpoint,
                peer:
                    Peer {
                        address,
                        local_address,
                        security,
                    },
            } => {
                println!("{endpoint} {address:?} {local_address:?} {security:?}");
            }
            Event::Disconnected { endpoint } => println!("{endpoint}"),
            Event::ConnectFailed { endpoint, error } => println!("{endpoint} {error}"),
            Event::TokenFailed { target, error } => println!("{target} {error}"),
            Event::StreamFailed { method, error } => println!("{method} {error}"),
            _ => {}
        }
    }
}

#[tokio::test]
async fn a_config_with_every_field_creates_a_client() {
    let mut config = Config::new(["127.0.0.1:1"]);
    config.endpoints = vec!["https://127.0.0.1:1".to_owned()];
    config.tls = Some(Tls {
        ca_file: String::new(),
        cert_file: String::new(),
        key_file: String::new(),
        server_name: "member".to_owned(),
        insecure_skip_verify: true,
    });
    // Without a user, the client does not connect.
    config.user = String::new();
    config.password = String::new();
    config.token = "token".to_owned();
    config.dial_timeout = Duration::from_secs(1);
    config.keepalive_time = Duration::ZERO;
    config.keepalive_timeout = Duration::ZERO;
    config.keepalive_without_calls = false;
    config.max_send_bytes = 1_usize;
    config.max_receive_bytes = 2_usize;
    config.sync_interval = Duration::ZERO;
    config.max_attempts = 3_u32;
    config.retry_pause = Duration::from_millis(1);
    config.observer = Arc::new(Printer);
    let client = Client::new(config.clone()).await.unwrap();
    assert_eq!(client.endpoints(), config.endpoints);
}

async fn raw_connections() -> Result<(), Box<dyn std::error::Error>> {
    fn is_stream(_: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {}
    let files = TlsFiles {
        cert: String::new(),
        key: String::new(),
        client_cert: String::new(),
        client_key: String::new(),
        trusted_ca: "ca.crt".to_owned(),
        client_cert_auth: false,
        crl: String::new(),
        allowed_cn: Vec::new(),
        allowed_hostname: Vec::new(),
        skip_client_san_verification: false,
        insecure_skip_verify: false,
    };
    let options = ClientOptions {
        server_name: None,
        http2: false,
        strict: true,
        observer: Arc::new(tls::NoObserver),
    };
    let protocol = Protocol::new("TLS1.2", "", &[""; 0])?;
    let connector = ClientTls::new(&files, &protocol, options)?;
    let endpoint = Endpoint::parse("https://127.0.0.1:1");
    let _: (Option<bool>, String) = (endpoint.wants_tls(), endpoint.server_name());
    is_stream(endpoint.connect(Some(&connector)).await?);
    is_stream(endpoint.connect_by_proxy(None).await?);
    Ok(())
}

fn options(client: &Client) {
    fn is_shared(_: impl Clone + std::fmt::Debug + Send + Sync + 'static) {}
    is_shared(client.clone());
    let _: Client = client
        .with_timeout(Duration::ZERO)
        .with_deadline(value::<Instant>())
        .without_deadline()
        .with_leader()
        .with_headers(HeaderMap::new())
        .with_metadata(value::<HeaderName>(), value::<HeaderValue>());
    let _: Result<Client, Error> = client.at("");
    client.set_endpoints(client.endpoints());
    yields::<()>(client.sync());
}

fn unary_calls(client: &Client) {
    macro_rules! calls {
        ($($name:ident($request:ty) -> $response:ty;)*) => {
            $(yields::<$response>(client.$name(value::<$request>()));)*
        };
    }
    calls! {
        range(pb::RangeRequest) -> pb::RangeResponse;
        put(pb::PutRequest) -> pb::PutResponse;
        delete_range(pb::DeleteRangeRequest) -> pb::DeleteRangeResponse;
        txn(pb::TxnRequest) -> pb::TxnResponse;
        compact(pb::CompactionRequest) -> pb::CompactionResponse;
        lease_grant(pb::LeaseGrantRequest) -> pb::LeaseGrantResponse;
        lease_revoke(pb::LeaseRevokeRequest) -> pb::LeaseRevokeResponse;
        lease_time_to_live(pb::LeaseTimeToLiveRequest) -> pb::LeaseTimeToLiveResponse;
        lease_leases(pb::LeaseLeasesRequest) -> pb::LeaseLeasesResponse;
        member_list(pb::MemberListRequest) -> pb::MemberListResponse;
        member_add(pb::MemberAddRequest) -> pb::MemberAddResponse;
        member_remove(pb::MemberRemoveRequest) -> pb::MemberRemoveResponse;
        member_update(pb::MemberUpdateRequest) -> pb::MemberUpdateResponse;
        member_promote(pb::MemberPromoteRequest) -> pb::MemberPromoteResponse;
        alarm(pb::AlarmRequest) -> pb::AlarmResponse;
        status(pb::StatusRequest) -> pb::StatusResponse;
        defragment(pb::DefragmentRequest) -> pb::DefragmentResponse;
        hash(pb::HashRequest) -> pb::HashResponse;
        hash_kv(pb::HashKvRequest) -> pb::HashKvResponse;
        move_leader(pb::MoveLeaderRequest) -> pb::MoveLeaderResponse;
        downgrade(pb::DowngradeRequest) -> pb::DowngradeResponse;
        auth_enable(pb::AuthEnableRequest) -> pb::AuthEnableResponse;
        auth_disable(pb::AuthDisableRequest) -> pb::AuthDisableResponse;
        auth_status(pb::AuthStatusRequest) -> pb::AuthStatusResponse;
        authenticate(pb::AuthenticateRequest) -> pb::AuthenticateResponse;
        user_add(pb::AuthUserAddRequest) -> pb::AuthUserAddResponse;
        user_get(pb::AuthUserGetRequest) -> pb::AuthUserGetResponse;
        user_list(pb::AuthUserListRequest) -> pb::AuthUserListResponse;
        user_delete(pb::AuthUserDeleteRequest) -> pb::AuthUserDeleteResponse;
        user_change_password(pb::AuthUserChangePasswordRequest)
            -> pb::AuthUserChangePasswordResponse;
        user_grant_role(pb::AuthUserGrantRoleRequest) -> pb::AuthUserGrantRoleResponse;
        user_revoke_role(pb::AuthUserRevokeRoleRequest) -> pb::AuthUserRevokeRoleResponse;
        role_add(pb::AuthRoleAddRequest) -> pb::AuthRoleAddResponse;
        role_get(pb::AuthRoleGetRequest) -> pb::AuthRoleGetResponse;
        role_list(pb::AuthRoleListRequest) -> pb::AuthRoleListResponse;
        role_delete(pb::AuthRoleDeleteRequest) -> pb::AuthRoleDeleteResponse;
        role_grant_permission(pb::AuthRoleGrantPermissionRequest)
            -> pb::AuthRoleGrantPermissionResponse;
        role_revoke_permission(pb::AuthRoleRevokePermissionRequest)
            -> pb::AuthRoleRevokePermissionResponse;
        lock(lock::LockRequest) -> lock::LockResponse;
        unlock(lock::UnlockRequest) -> lock::UnlockResponse;
        campaign(election::CampaignRequest) -> election::CampaignResponse;
        proclaim(election::ProclaimRequest) -> election::ProclaimResponse;
        leader(election::LeaderRequest) -> election::LeaderResponse;
        resign(election::ResignRequest) -> election::ResignResponse;
        health_check(health::HealthCheckRequest) -> health::HealthCheckResponse;
        health_list(health::HealthListRequest) -> health::HealthListResponse;
    }
}

fn streams(client: &Client, mut duplex: Duplex<Encoded, Encoded>) {
    yields::<Messages<pb::SnapshotResponse>>(client.snapshot(pb::SnapshotRequest {}));
    yields::<Messages<pb::RangeStreamResponse>>(client.range_stream(get("")));
    yields::<Messages<election::LeaderResponse>>(
        client.observe(value::<election::LeaderRequest>()),
    );
    yields::<Messages<health::HealthCheckResponse>>(
        client.health_watch(value::<health::HealthCheckRequest>()),
    );
    yields::<Duplex<pb::WatchRequest, pb::WatchResponse>>(client.watch_stream());
    yields::<Duplex<pb::LeaseKeepAliveRequest, pb::LeaseKeepAliveResponse>>(
        client.lease_keep_alive_stream(),
    );
    yields::<Bytes>(client.relay("", Bytes::new()));
    yields::<Messages<Encoded>>(client.relay_answers("", Bytes::new()));
    yields::<Duplex<Encoded, Encoded>>(client.relay_both(""));
    yields::<()>(duplex.send(&Encoded(Bytes::new())));
    yields::<Option<Encoded>>(duplex.message());
    let (requests, mut messages): (Requests<Encoded>, Messages<Encoded>) = duplex.split();
    yields::<()>(requests.send(&Encoded(Bytes::new())));
    yields::<Option<Encoded>>(messages.message());
}

fn transactions(client: &Client) {
    let _: (Bytes, (Bytes, Bytes)) = (prefix_end(b""), prefix_range(""));
    let _: [Key; 2] = [key(""), keys_with_prefix("")];
    let _: Operand = key("").version();
    let _: [pb::Compare; 6] = [
        key("").version().equals(1_i64),
        key("").create_revision().differs_from(1_i64),
        key("").mod_revision().less_than(1_i64),
        key("").lease().greater_than(1_i64),
        key("").has_value(""),
        key("").value_compared(CompareResult::Less, ""),
    ];
    let _: [Op; 3] = [
        get_prefix("").into(),
        delete_prefix("").into(),
        Txn::new().into(),
    ];
    let txn = Txn::new()
        .when(value())
        .and_then(put("", ""))
        .or_else(delete(""));
    let _: pb::TxnRequest = Txn::new().into();
    yields::<pb::TxnResponse>(txn.commit(client));
}

fn watches_and_leases(client: &Client, mut watch: Watch, mut lease: KeptLease) {
    let watcher: Watcher = client.watcher();
    let keeper: LeaseKeeper = client.lease_keeper();
    yields::<Watch>(client.watch(value::<pb::WatchCreateRequest>()));
    yields::<Watch>(watcher.watch(value::<pb::WatchCreateRequest>()));
    watcher.request_progress();
    yields::<Option<pb::WatchResponse>>(watch.next());
    yields::<KeptLease>(keeper.keep(1_i64));
    yields::<pb::LeaseKeepAliveResponse>(lease.renewed());
    completes(lease.lost());
    let _: [i64; 2] = [watch.revision(), lease.id()];
}

fn concurrency(client: &Client, session: Session, lock: Lock, leadership: Leadership) {
    yields::<Session>(Session::new(client, 1_i64));
    yields::<Session>(Session::with_lease(session.client(), session.lease()));
    yields::<Lock>(session.lock(""));
    yields::<Lock>(session.try_lock(""));
    completes(session.expired());
    let election: Election = client.election("");
    yields::<Leadership>(election.campaign(&session, ""));
    yields::<pb::RangeResponse>(election.leader());
    let mut observed: Observed = election.observe();
    yields::<pb::RangeResponse>(observed.next());
    let _: [(&Bytes, i64); 2] = [
        (lock.key(), lock.revision()),
        (leadership.key(), leadership.revision()),
    ];
    yields::<()>(leadership.proclaim(""));
    yields::<()>(leadership.resign());
    yields::<()>(lock.unlock());
    yields::<()>(session.close());
}

fn wrappers(client: &Client, mut watch: NamespaceWatch) -> Result<(), Error> {
    let namespace: Namespace = client.namespace("");
    yields::<pb::RangeResponse>(namespace.range(get("")));
    yields::<pb::PutResponse>(namespace.put(put("", "")));
    yields::<pb::DeleteRangeResponse>(namespace.delete_range(delete("")));
    yields::<pb::TxnResponse>(namespace.txn(Txn::new().into()));
    yields::<pb::LeaseTimeToLiveResponse>(namespace.lease_time_to_live(value()));
    yields::<NamespaceWatch>(namespace.watch(value::<pb::WatchCreateRequest>()));
    yields::<Option<pb::WatchResponse>>(watch.next());
    namespace.add_to_range(&mut get(""))?;
    namespace.add_to_put(&mut put("", ""))?;
    namespace.add_to_delete(&mut delete(""))?;
    namespace.add_to_txn(&mut value::<pb::TxnRequest>())?;
    namespace.add_to_watch(&mut value::<pb::WatchCreateRequest>());
    namespace.take_from(&mut value::<Vec<RawKv>>());
    namespace.take_from_txn(&mut value::<pb::TxnResponse>());
    let ordered: Ordered = client.ordered();
    yields::<pb::RangeResponse>(ordered.range(get("")));
    yields::<pb::TxnResponse>(ordered.txn(Txn::new().into()));
    let _: i64 = ordered.revision();
    Ok(())
}

fn errors(error: Error) {
    let status = Status {
        code: Code::Ok,
        message: String::new(),
    };
    let _: (Code, bool) = (error.code(), error.is(&api::Error::KeyNotFound));
    let _: [Option<api::Error>; 2] = [error.etcd(), status.etcd()];
    let _: api::Status = error.into();
    let _: [Error; 2] = [status.clone().into(), api::Error::KeyNotFound.into()];
    let _ = [
        Error::Rpc(status),
        Error::DeadlineExceeded,
        Error::Canceled,
        Error::Watch(WatchCanceled {
            reason: String::new(),
            compact_revision: 1_i64,
        }),
        Error::SessionExpired,
        Error::Locked,
        Error::NotElected,
        Error::Behind,
        Error::Config(ConfigError::NoEndpoints),
        ConfigError::TokenAndUser.into(),
        ConfigError::BadToken.into(),
        ConfigError::Limits {
            receive: 1_usize,
            send: 2_usize,
        }
        .into(),
        ConfigError::Tls(String::new()).into(),
    ];
}
