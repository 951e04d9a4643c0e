//! State loading: builds the state machine and its shared views from an opened database.

use std::sync::Arc;

use apply::{AlarmView, Quota, StateMachine, StateMachineParts};
use auth::{AuthStore, AuthView, Cost, PasswordPool, PoolConfig, TokenConfig, TokenProvider};
use backend::Backend;
use bootstrap::DeferredScan;
use bootstrap::StartError;
use config::{Config, Feature};
use lease::Lessor;
use membership::Membership;
use metrics::Metrics;
use primitives::{Mutex, RwLock};

use crate::assembly::failed;
use crate::extension::Extensions;
use crate::observers::CompactionObserver;
use crate::{Settings, StartHub};

/// An opened database, as the bootstrap leaves it.
pub(crate) struct Stored {
    pub backend: Arc<Backend>,
    /// The write side of the database.
    pub db: backend::Writer,
    pub membership: Membership,
    pub deferred_scan: Option<DeferredScan>,
}

/// The state machine, and the views of it that other threads read.
pub(crate) struct State {
    pub machine: StateMachine,
    pub store: Arc<mvcc::Store>,
    pub hub: Arc<watch::Hub>,
    pub maintenance: mvcc::Maintenance,
    pub backend: Arc<backend::Backend>,
    pub lessor: Arc<Mutex<Lessor>>,
    pub membership: Arc<RwLock<Membership>>,
    pub alarms: Arc<AlarmView>,
    pub quota: Quota,
    /// Filled when the member is assembled. The store's observer needs it before that.
    pub extensions: Arc<Extensions>,
    pub auth: Arc<AuthView>,
    pub passwords: PasswordPool,
}

impl State {
    /// Restores everything from the database.
    pub(crate) fn open(
        stored: Stored,
        config: &Config,
        settings: &Settings,
        metrics: &Arc<Metrics>,
        start_hub: StartHub<'_>,
    ) -> Result<Self, StartError> {
        let Stored {
            backend,
            mut db,
            membership,
            deferred_scan,
        } = stored;
        let member_id = settings.raft.id;
        let backend = &backend;
        let extensions = Arc::<Extensions>::default();
        let observer = CompactionObserver(Arc::clone(metrics), Arc::clone(&extensions));
        let store = mvcc::Config {
            observer: Some(Arc::new(observer)),
            responses: in_flight::InFlight::responses(),
            ..settings.store.clone()
        };
        // Opening the store can resume a compaction, which must know the quota.
        let quota = Quota::new(config.quota_backend_bytes);
        announce_quota(backend, quota);
        let build_index = || mvcc::open(Arc::clone(backend), store);
        let restored = match deferred_scan {
            Some(scan) => scan.run_with(build_index)?,
            None => build_index(),
        };
        let restored = restored.map_err(failed)?;
        let maintenance = restored.writer.maintenance();
        let hub = start_hub(&maintenance).map_err(failed)?;

        let lessor = recover_leases(backend, config, settings, restored.leases)?;
        let lessor = Arc::new(Mutex::new(lessor));
        let membership = Arc::new(RwLock::new(membership));
        let alarms = Arc::new(AlarmView::default());
        log_quota(config.quota_backend_bytes, quota);
        let auth = AuthView::new(token_provider(config)?);
        // An overflowing cost is replaced like any other invalid cost.
        let cost = Cost::new(u32::try_from(config.bcrypt_cost).unwrap_or(u32::MAX));
        let users = AuthStore::open(backend.as_ref(), &mut db, Arc::clone(&auth), cost);
        let machine = StateMachine::new(StateMachineParts {
            member_id,
            db,
            backend: Arc::clone(backend),
            kv: restored.writer,
            lessor: Arc::clone(&lessor),
            membership: Arc::clone(&membership),
            alarm_view: Arc::clone(&alarms),
            auth: users.map_err(failed)?,
        });
        let mut machine = machine.map_err(failed)?;
        machine.set_digest_span(settings.digest_span);
        Ok(Self {
            machine,
            store: restored.store,
            maintenance,
            backend: Arc::clone(backend),
            hub: Arc::new(hub),
            lessor,
            membership,
            alarms,
            quota,
            extensions,
            auth,
            passwords: password_pool(cost, process::cores(config.max_cores)).map_err(failed)?,
        })
    }
}

/// etcd's name for the component that enforces the quota.
const QUOTA_NAME: &str = "v3-applier";
/// The quota for the largest supported database. A larger one is accepted with a warning.
const MAX_QUOTA_BYTES: i64 = 32 << 30;

/// Tells the backend its quota, and warns of a file on which a rollback would stop all writes.
fn announce_quota(backend: &Backend, quota: Quota) {
    let Some(limit) = quota.limit() else {
        return;
    };
    backend.set_quota(limit);
    if backend.size() >= limit {
        tracing::warn!(
            "current-db-size-bytes" = backend.size(),
            "quota-size-bytes" = limit,
            "database file exceeds its quota, and etcd would raise NOSPACE; defragment it"
        );
    }
}

fn log_quota(configured: i64, quota: Quota) {
    let bytes = quota.bytes();
    let size = go_compat::human_bytes(bytes.max(0) as u64);
    if configured == 0 {
        tracing::info!(
            "quota-name" = QUOTA_NAME,
            "quota-size-bytes" = bytes,
            "quota-size" = size,
            "enabled backend quota with default value"
        );
    } else if quota.limit().is_none() {
        tracing::info!(
            "quota-name" = QUOTA_NAME,
            "quota-size-bytes" = bytes,
            "disabled backend quota"
        );
    } else if bytes > MAX_QUOTA_BYTES {
        tracing::warn!(
            "quota-name" = QUOTA_NAME,
            "quota-size-bytes" = bytes,
            "quota-size" = size,
            "quota-maximum-size-bytes" = MAX_QUOTA_BYTES,
            "quota-maximum-size" = go_compat::human_bytes(MAX_QUOTA_BYTES as u64),
            "quota exceeds the maximum value"
        );
    } else {
        tracing::info!(
            "quota-name" = QUOTA_NAME,
            "quota-size-bytes" = bytes,
            "quota-size" = size,
            "enabled backend quota"
        );
    }
}

/// Reads the keys of `--auth-token`, and returns the provider of its tokens.
pub fn token_provider(config: &Config) -> Result<TokenProvider, StartError> {
    let tokens = TokenConfig::parse(&config.auth_token, config.auth_token_ttl).map_err(failed)?;
    TokenProvider::new(tokens, |path| std::fs::read(path)).map_err(failed)
}

fn password_pool(cost: Cost, cores: usize) -> std::io::Result<PasswordPool> {
    let mut key = [0; 32];
    getrandom::fill(&mut key)
        .map_err(|_| std::io::Error::other("failed to generate random bytes"))?;
    PasswordPool::start(PoolConfig::new(cores, cost, key))
}

/// Loads the leases from the database and attaches the keys that the store found for them.
fn recover_leases(
    backend: &Backend,
    config: &Config,
    settings: &Settings,
    attached: Vec<(i64, bytes::Bytes)>,
) -> Result<Lessor, StartError> {
    let ticks = config.election_ticks() as u32;
    let heartbeat = config.heartbeat_interval;
    let mut leases = lease::Config::new(lease::min_ttl(ticks, heartbeat));
    leases.retry_interval = settings.limits.request_timeout;
    if config.feature_gates.is_enabled(Feature::LeaseCheckpoint) {
        leases.checkpoint_interval = Some(lease::CHECKPOINT_INTERVAL);
    }
    let mut lessor = Lessor::with_config(leases);
    lessor.recover(backend).map_err(|error| StartError::Panic {
        message: "failed to recover leases".into(),
        error: error.to_string(),
    })?;
    for (id, key) in attached {
        if lessor.attach(id, key).is_err() {
            tracing::error!("lease-id" = %format_args!("{id:016x}"), "failed to attach a lease");
        }
    }
    Ok(lessor)
}
