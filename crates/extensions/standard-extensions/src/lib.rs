//! The extensions that every member runs, and the handles that each of them gets. The server and
//! the simulator both call [`assemble`].

use std::sync::Arc;

use auto_defrag::{AutoDefrag, DefragPolicy, NoSpaceCompaction};
use auto_join::{AutoJoin, Credentials};
use backup_writer::{BackupEnvironment, BackupWriter};
use bootstrap::StartError;
use config::Config;
use initial_auth::{InitialAuth, Seed};
use integrity::{Integrity, Powers, Scrubber, SplitDetector};
use member::extension::Host;
use prefix_limits::{LimitsFile, PrefixLimits};

/// The settings of the extensions. The simulator shrinks some, so that short runs reach them.
pub struct Settings {
    /// The timing of the safeguards against corruption.
    pub integrity: integrity::Settings,
    /// When to defragment automatically.
    pub defrag: DefragPolicy,
    /// Where backups go, if the member has a backup URL.
    pub backup: Option<BackupEnvironment>,
    /// What the start has recorded, if the member has `--auto-join`.
    pub auto_join: Option<auto_join::Started>,
    /// Whether a client port demands a certificate.
    pub clients_need_certificate: bool,
    /// The content of `--initial-auth-file`, if the member has that flag.
    pub seed: Option<Seed>,
    /// The content of `--prefix-limits-file`, if the member has that flag.
    pub limits: Option<LimitsFile>,
}

impl Settings {
    /// Returns the settings that the flags describe. Fails if one is malformed; touches no data.
    pub fn from_config(config: &Config) -> Result<Self, StartError> {
        let random = getrandom::u64()
            .map_err(|_| StartError::Failed("failed to generate random bytes".to_owned()))?;
        let path = &config.prefix_limits_file;
        let limits = (!path.is_empty()).then(|| LimitsFile::read(path));
        let limits = limits.transpose().map_err(|error| StartError::Fatal {
            message: "invalid --prefix-limits-file",
            error,
        })?;
        Ok(Self {
            integrity: integrity::Settings::new(random),
            defrag: DefragPolicy::new(config),
            backup: BackupEnvironment::from_config(config)?,
            auto_join: None,
            clients_need_certificate: auto_join::clients_need_certificate(config),
            seed: None,
            limits,
        })
    }

    /// Fails if these settings suit only a cluster that exists already.
    pub fn check_new_cluster(&self) -> Result<(), StartError> {
        let backup = self.backup.as_ref();
        backup.map_or(Ok(()), BackupEnvironment::check_new_cluster)
    }
}

/// The extensions that have something to report to clients or to the server.
pub struct Standard {
    /// Reports the sizes of the members, and the growth of this one.
    pub defrag: Arc<AutoDefrag>,
    /// Serves the Backup service.
    pub backups: Arc<BackupWriter>,
    /// Reports the use of the prefix limits, if the member has any.
    pub limits: Option<Arc<PrefixLimits>>,
    /// Decides what follows a removal, if the member has `--auto-join`.
    pub auto_join: Option<Arc<AutoJoin>>,
}

/// Adds the extensions to a member.
pub fn assemble(host: &mut Host<'_>, settings: Settings) -> Standard {
    let powers = Powers {
        repair: host.repair(),
        quarantine: host.quarantine(),
        transfer: host.leader_transfer(),
        shutdown: host.shutdown(),
    };
    host.add(Integrity::new(
        settings.integrity,
        host.view(),
        host.storage(),
        host.peers(),
        powers,
    ));
    host.add(SplitDetector::new(
        settings.integrity,
        host.view(),
        host.peers(),
        host.urls_removed_by_forcing(),
    ));
    host.add_worker(Scrubber::new(
        settings.integrity,
        host.view(),
        host.storage(),
    ));
    let defrag = host.add(AutoDefrag::new(
        settings.defrag,
        host.view(),
        host.storage(),
        host.peers(),
        host.defragmenter(),
        host.alarm_control(),
    ));
    let backups = host.add(BackupWriter::new(
        settings.backup,
        host.view(),
        host.storage(),
        host.peers(),
        host.backup_marker(),
    ));
    if let Some(tap) = backups.tap() {
        host.tap_writes(tap);
    }
    if let Some(retention) = settings.defrag.nospace_retention {
        let space = Arc::clone(&defrag);
        let backups = Arc::clone(&backups);
        host.add(NoSpaceCompaction::new(
            retention,
            space,
            backups,
            host.compactor(),
        ));
    }
    let limits = settings
        .limits
        .map(|file| host.add_guard(PrefixLimits::new(file, host.view(), host.inspector())));
    let auto_join = settings.auto_join.map(|record| {
        let credentials = Credentials {
            needs_certificate: settings.clients_need_certificate,
            inspector: host.inspector(),
        };
        host.add(AutoJoin::new(
            record,
            host.view(),
            host.peers(),
            host.reconfigure(),
            credentials,
        ))
    });
    if let Some(seed) = settings.seed {
        let setup = host.auth_setup();
        let transfer = host.leader_transfer();
        let extension = InitialAuth::new(seed, host.view(), setup, transfer);
        host.add(extension);
    }
    Standard {
        defrag,
        backups,
        limits,
        auto_join,
    }
}
