//! Offline WAL replay: applies the remaining entries to a database, as a member would at startup.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::raftpb::{Entry, EntryType};
use apply::{AlarmView, StateMachine, StateMachineParts};
use auth::{AuthStore, AuthView, Cost, TokenProvider};
use backend::{Backend, Position};
use disk::Fs;
use lease::Lessor;
use membership::{Membership, Settings, Version};
use primitives::{Mutex, RwLock};

use crate::{Error, Interrupt};

/// etcd's minimum with the default election timeout. A member that applied a grant before it stopped used this, too.
const MIN_LEASE_TTL_SECONDS: i64 = 2;

/// Applies the entries after the database's consistent index, creating the database if it is
/// missing. Membership and versions are left to the caller, because the database is not
/// authoritative for them up to 3.5.
pub(super) fn catch_up(
    fs: &Arc<dyn Fs>,
    path: &Path,
    entries: &[Entry],
    interrupt: &Interrupt,
) -> Result<(), Error> {
    if entries.iter().all(skips_v3_store) {
        return Ok(());
    }
    let skipped = |entry: &Entry| skips_v3_store(entry) || membership::is_read_at_startup(entry);
    apply_all(fs, path, entries, None, skipped, interrupt).map(drop)
}

/// Like [`catch_up`], but follows the rules of the cluster version, which is `version` at first.
/// Returns the resulting revision.
pub(crate) fn replay(
    fs: &Arc<dyn Fs>,
    path: &Path,
    entries: &[Entry],
    version: Option<Version>,
    interrupt: &Interrupt,
) -> Result<i64, Error> {
    apply_all(fs, path, entries, version, is_no_request, interrupt)
}

/// Applies the entries that the database lacks, unless they are `skipped`, and returns its revision.
fn apply_all(
    fs: &Arc<dyn Fs>,
    path: &Path,
    entries: &[Entry],
    version: Option<Version>,
    skipped: fn(&Entry) -> bool,
    interrupt: &Interrupt,
) -> Result<i64, Error> {
    let (backend, db) = backend::open(fs.clone(), backend::Config::new(path))?;
    let applied = backend.position().unwrap_or_default().index;
    let unapplied = entries.partition_point(|entry| entry.index <= applied);
    let unapplied = &entries[unapplied..];
    if let Some(first) = unapplied.first().filter(|first| first.index > applied + 1) {
        return Err(Error::Other(format!(
            "the database ends at entry {applied}, but the WAL starts at entry {}, so the entries in between are lost",
            first.index
        )));
    }
    // Create it even if there is nothing to replay: a member's first start also writes records.
    let (mut machine, store) = open_state_machine(&backend, db, version)?;
    for entry in unapplied {
        interrupt.check()?;
        apply_one(&mut machine, entry, skipped(entry))
            .map_err(|error| Error::Other(format!("entry {} of the WAL: {error}", entry.index)))?;
    }
    let revision = store.current_revision();
    drop((machine, store));
    backend.flush()?;
    backend.close()?;
    Ok(revision)
}

fn is_no_request(entry: &Entry) -> bool {
    entry.r#type != EntryType::Normal as i32 || entry.data.is_empty()
}

/// Whether an entry has no effect on the v3 store.
fn skips_v3_store(entry: &Entry) -> bool {
    is_no_request(entry) || membership::is_legacy_entry(&entry.data)
}

fn apply_one(
    machine: &mut StateMachine,
    entry: &Entry,
    is_skipped: bool,
) -> Result<(), apply::Fatal> {
    let at = Position {
        index: entry.index,
        term: entry.term,
    };
    if is_skipped {
        machine.apply_empty(at);
        return Ok(());
    }
    let request = apply::Request::decode(&entry.data)?;
    match request.op {
        apply::Op::ClusterMemberAttrSet(_) | apply::Op::Skipped { .. } => machine.apply_empty(at),
        _ => drop(machine.apply(at, request, false, Duration::ZERO)?),
    }
    Ok(())
}

/// Creates a state machine without members, and returns it with its store.
fn open_state_machine(
    backend: &Arc<Backend>,
    mut db: backend::Writer,
    version: Option<Version>,
) -> Result<(StateMachine, Arc<mvcc::Store>), Error> {
    let failed = |error: &dyn std::fmt::Display| Error::Other(error.to_string());
    let config = mvcc::Config {
        value_cache_bytes: 0,
        compaction_sleep: Some(Duration::ZERO),
        ..mvcc::Config::default()
    };
    let restored = mvcc::open(Arc::clone(backend), config)?;
    let mut lessor = Lessor::new(MIN_LEASE_TTL_SECONDS);
    lessor.recover(backend).map_err(|error| failed(&error))?;
    for (id, key) in restored.leases {
        // A key whose lease no longer exists stays unattached.
        let _ = lessor.attach(id, key);
    }
    let settings = Settings {
        local_id: 0,
        cluster_id: 0,
        max_learners: 1,
        server_version: Version::RELEASE,
    };
    let view = AuthView::new(TokenProvider::Disabled);
    let auth = AuthStore::open(backend.as_ref(), &mut db, view, Cost::default());
    let parts = StateMachineParts {
        member_id: 0,
        db,
        backend: Arc::clone(backend),
        kv: restored.writer,
        lessor: Arc::new(Mutex::new(lessor)),
        membership: Arc::new(RwLock::new(Membership::of(settings, [], [], version))),
        alarm_view: Arc::new(AlarmView::default()),
        auth: auth.map_err(|error| failed(&error))?,
    };
    Ok((StateMachine::new(parts)?, restored.store))
}
