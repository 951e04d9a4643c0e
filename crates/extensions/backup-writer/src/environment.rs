//! The store and the settings of a member's backups, from its flags.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use backup::Recipients;
use backup::store::{Cancel, Detached, Location, OpenOptions, Store};
use backup::write::{Settings, UNDECIDED};
use bootstrap::StartError;
use config::Config;

/// The value of `--backup-encryption-recipient` that turns encryption off.
const NO_RECIPIENT: &str = "none";

/// What a member needs to write backups. The simulator supplies its own.
pub struct BackupEnvironment {
    /// The store's URL, for messages.
    pub url: String,
    /// The store.
    pub store: Arc<dyn Store>,
    /// When and how to write.
    pub settings: Settings,
    /// Random bytes that are fresh for every start.
    pub seed: [u8; 32],
    /// The member sets it when it stops. The store's calls must then return soon.
    pub cancelled: Arc<AtomicBool>,
}

impl BackupEnvironment {
    /// Returns the environment that the flags describe, or `None` without `--backup-url`. Only a
    /// malformed flag is an error: no file is read and no server is contacted.
    pub fn from_config(config: &Config) -> Result<Option<Self>, StartError> {
        let flags = &config.backup;
        if flags.url.is_empty() {
            return Ok(None);
        }
        let location = Location::parse(&flags.url).map_err(failed)?;
        let allows_plaintext = flags.recipients == [NO_RECIPIENT];
        let mut recipients = flags.recipients.clone();
        if allows_plaintext {
            recipients.clear();
        }
        Recipients::validate(&recipients).map_err(failed)?;
        let cancelled = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&cancelled);
        let cancel: Cancel = Arc::new(move || flag.load(Ordering::Acquire));
        let store = location.open(OpenOptions {
            data_dir: Some(&config.data_dir),
            wal_dir: config.wal_dir.as_deref(),
            ..OpenOptions::new(Arc::clone(&cancel))
        });
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).map_err(|_| failed("failed to generate random bytes"))?;
        Ok(Some(Self {
            url: flags.url.clone(),
            store: Arc::new(Detached::new(store, cancel)),
            settings: Settings {
                recipients,
                allows_plaintext,
                ..Settings::new(flags.interval, flags.retention, flags.full_interval)
            },
            seed,
            cancelled,
        }))
    }

    /// Fails if the key files cannot be used. A member with data starts anyway, but writes no backups.
    pub fn check_keys(&self) -> Result<(), StartError> {
        let keys = self.settings.keys();
        keys.map(drop).map_err(|error| failed(unusable(error)))
    }

    /// Fails unless a new cluster may start with these settings. It has no backups to continue, and
    /// no clients that would suffer from an exit. This reads the key files.
    pub fn check_new_cluster(&self) -> Result<(), StartError> {
        let error = match self.settings.keys() {
            Ok(Some(_)) => return Ok(()),
            Ok(None) => UNDECIDED.to_owned(),
            Err(error) => unusable(error),
        };
        Err(StartError::Fatal {
            message: "not starting a new cluster",
            error,
        })
    }
}

fn unusable(error: impl std::fmt::Display) -> String {
    format!("cannot use --backup-encryption-recipient: {error}")
}

fn failed(error: impl std::fmt::Display) -> StartError {
    StartError::Failed(error.to_string())
}
