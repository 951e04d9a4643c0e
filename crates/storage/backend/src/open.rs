//! Opening a database.

use std::sync::Arc;
use std::time::{Duration, Instant};

use disk::Fs;
use primitives::Mutex;

use crate::layers::Layers;
use crate::position::{self, Position};
use crate::shared::BackendState;
use crate::{Backend, Bucket, Config, Error, Writer, committer, defrag, file};

/// A wait for another process's file lock is logged after this long.
const LOCK_WAIT_LOG_THRESHOLD: Duration = Duration::from_secs(10);

/// The order in which etcd creates the buckets.
const CREATION_ORDER: [Bucket; Bucket::COUNT] = [
    Bucket::Meta,
    Bucket::Members,
    Bucket::MembersRemoved,
    Bucket::Cluster,
    Bucket::Lease,
    Bucket::Key,
    Bucket::Auth,
    Bucket::AuthUsers,
    Bucket::AuthRoles,
    Bucket::Alarm,
];

/// Opens or creates the database file, creates any missing buckets and starts the commit thread.
/// Waits for the file lock according to [`bbolt::Options::lock_timeout`].
pub fn open(fs: Arc<dyn Fs>, config: Config) -> Result<(Arc<Backend>, Writer), Error> {
    let start = Instant::now();
    let db = open_file(&fs, &config, start)?;
    if !config.bbolt.read_only {
        defrag::remove_orphaned_files(&*fs, &disk::parent(&config.path));
        create_buckets(&db)?;
    }
    let base = db.read()?;
    let position = read_position(&base)?;
    let layers = Layers::new(base, position, config.batch_limit);
    let path = config.path.clone();
    let shared = Arc::new(BackendState::new(fs, config, db, layers));
    let worker = shared.clone();
    let thread = threads::spawn("backend", move || committer::run(&worker))
        .map_err(|e| Error::io(&path, e))?;
    tracing::info!(path = %path.display(), took = %go_compat::GoDuration(start.elapsed()), "opened backend db");
    let backend = Arc::new(Backend::new(shared, Mutex::new(Some(thread))));
    let writer = Writer::new(backend.clone());
    Ok((backend, writer))
}

fn open_file(fs: &Arc<dyn Fs>, config: &Config, start: Instant) -> Result<bbolt::Db, Error> {
    if config.bbolt.lock_timeout.is_some() {
        return Ok(bbolt::Db::open(
            fs.clone(),
            &config.path,
            config.bbolt.clone(),
        )?);
    }
    let with_timeout = bbolt::Options {
        lock_timeout: Some(LOCK_WAIT_LOG_THRESHOLD),
        ..config.bbolt.clone()
    };
    match bbolt::Db::open(fs.clone(), &config.path, with_timeout) {
        Err(bbolt::Error::Timeout) => {
            tracing::info!(
                path = %config.path.display(),
                took = %go_compat::GoDuration(start.elapsed()),
                "db file is flocked by another process, or taking too long"
            );
            Ok(bbolt::Db::open(
                fs.clone(),
                &config.path,
                config.bbolt.clone(),
            )?)
        }
        opened => Ok(opened?),
    }
}

pub(crate) fn create_buckets(db: &bbolt::Db) -> Result<(), Error> {
    let present = db.read()?;
    let mut missing = Vec::new();
    for bucket in CREATION_ORDER {
        if present.bucket(bucket.name().as_bytes())?.is_none() {
            missing.push(bucket);
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let mut tx = db.write()?;
    for bucket in missing {
        tx.create_bucket_if_missing(bucket.name().as_bytes())?;
    }
    tx.commit()?;
    Ok(())
}

/// Returns the position stored in `tx`.
pub fn read_position(tx: &bbolt::ReadTx) -> Result<Option<Position>, Error> {
    let index = file::get(tx, Bucket::Meta, position::CONSISTENT_INDEX)?;
    let term = file::get(tx, Bucket::Meta, position::TERM)?;
    Ok(Position::parse(index.as_deref(), term.as_deref()))
}
