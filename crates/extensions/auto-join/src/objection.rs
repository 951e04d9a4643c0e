//! A member's own reasons not to form a new cluster.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use backup::History;
use backup::store::{Location, Store, require_mounted};
use bootstrap::DataDir;
use config::{ClusterState, Config};
use data_dir::peer::Objection;
use disk::Fs;
use go_compat::{Hex, shell_word};
use member::Runtime;
use primitives::Mutex;

use crate::wait_log::absolute;

/// Interval between two listings of the backup store, in election timeouts.
const LISTING_INTERVAL: u32 = 5;

/// The store of `--backup-url`.
pub type BackupStore = Arc<dyn Store>;

/// Whether the store holds a history, or why it cannot be read.
type Listing = Result<bool, String>;

/// Finds the objections of a member with an empty data directory.
pub(crate) struct Objections {
    store: Option<BackupStore>,
    restore: String,
    /// The result of the last listing, since the last time that a cluster was seen.
    listing: Option<Listing>,
    /// The listing in progress. A store may take minutes to fail, while a cluster appears.
    pending: Option<Arc<Mutex<Option<Listing>>>>,
    next_listing: Option<Instant>,
}

impl Objections {
    /// `token` is random, so that a restored cluster gets an ID that no earlier one had.
    pub fn new(config: &Config, store: Option<BackupStore>, token: u64) -> Self {
        Self {
            store,
            restore: restore_command(config, token),
            listing: None,
            pending: None,
            next_listing: None,
        }
    }

    /// Returns the objection after a cluster was seen, which may since have written a backup.
    pub fn saw_cluster(&mut self) -> Objection {
        self.listing = None;
        self.pending = None;
        self.next_listing = None;
        Objection::pending("it has seen a cluster")
    }

    /// Returns the objection, if any, while no cluster is in sight. Never waits for the store.
    pub fn current(
        &mut self,
        config: &Config,
        fs: &dyn Fs,
        dirs: &DataDir,
        runtime: &dyn Runtime,
    ) -> Option<Objection> {
        if let Some(objection) = self.of_store(config, runtime) {
            return Some(objection);
        }
        if config.initial_cluster_state == ClusterState::Existing {
            return Some(Objection::new("its --initial-cluster-state is existing"));
        }
        let reason = match dirs.find_set_aside(fs) {
            Ok(found) => format!("it has set data aside in {}", found?.display()),
            Err(error) => format!("it cannot list its data directory: {error}"),
        };
        Some(Objection::new(reason))
    }

    fn of_store(&mut self, config: &Config, runtime: &dyn Runtime) -> Option<Objection> {
        let store = Arc::clone(self.store.as_ref()?);
        let now = runtime.now();
        if let Some(listing) = self.pending.as_ref().and_then(|slot| slot.lock().take()) {
            self.listing = Some(listing);
            self.pending = None;
            self.next_listing = Some(now + LISTING_INTERVAL * config.election_timeout);
        }
        if self.pending.is_none() && self.next_listing.is_none_or(|due| now >= due) {
            self.pending = start_listing(store, &config.backup.url, runtime);
        }
        match &self.listing {
            None => Some(Objection::pending("it has not read its backup store yet")),
            Some(Err(error)) => Some(Objection::new(format!(
                "it cannot read its backup store: {error}"
            ))),
            Some(Ok(true)) => Some(Objection {
                restore: Some(self.restore.clone()),
                ..Objection::new(format!("{} holds backups", config.backup.url))
            }),
            Some(Ok(false)) => None,
        }
    }
}

/// Lists the store on a thread, and returns the slot for the result. Returns `None` if no thread
/// can be started.
fn start_listing(
    store: BackupStore,
    url: &str,
    runtime: &dyn Runtime,
) -> Option<Arc<Mutex<Option<Listing>>>> {
    let slot = Arc::new(Mutex::new(None));
    let result = Arc::clone(&slot);
    let dir = Location::parse(url).ok().and_then(Location::into_directory);
    let list = move || {
        let exists = has_backups(store.as_ref(), dir.as_deref()).map_err(|error| error.to_string());
        *result.lock() = Some(exists);
    };
    runtime.spawn_blocking("backup", Box::new(list)).ok()?;
    Some(slot)
}

/// Returns whether `store` holds a history. `dir` is its directory, if it has one.
fn has_backups(store: &dyn Store, dir: Option<&Path>) -> Result<bool, backup::Error> {
    dir.map(require_mounted).transpose()?;
    History::exists(store)
}

/// Returns the command that restores the latest backup as a single-member cluster, which the other
/// members then join.
fn restore_command(config: &Config, token: u64) -> String {
    let urls = config.advertise_peer_urls.iter().map(ToString::to_string);
    let urls: Vec<String> = urls.collect();
    let listed: Vec<String> = urls
        .iter()
        .map(|url| format!("{}={url}", config.name))
        .collect();
    let wal_dir = config.wal_dir.iter().map(|dir| ("wal-dir", absolute(dir)));
    let flags = [
        ("data-dir", absolute(&config.data_dir)),
        ("name", config.name.clone()),
        ("initial-advertise-peer-urls", urls.join(",")),
        ("initial-cluster", listed.join(",")),
        ("initial-cluster-token", format!("restored-{}", Hex(token))),
    ];
    let flags = flags.into_iter().chain(wal_dir);
    let flags: Vec<String> = flags
        .map(|(flag, value)| format!("--{flag} {}", shell_word(&value)))
        .collect();
    let url = shell_word(&config.backup.url);
    format!(
        "etcdutl backup restore {url} {} --allow-other-files",
        flags.join(" ")
    )
}
