//! Server configuration.

use std::fmt;
use std::fs::Permissions;
use std::num::NonZeroUsize;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use config::{Config, Input, Version};
use tempfile::TempDir;

use crate::running::Options;
use crate::supervisor::{Owner, Plan};
use crate::{Cluster, Error, Server};

/// The version in the startup log line.
const VERSION: Version<'static> = Version {
    release: api::RELEASE,
    commit: build_info::COMMIT,
    compiler: concat!("rust", env!("CARGO_PKG_RUST_VERSION")),
};

/// How long a start waits for another server to release the data directory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// Size of a WAL segment in the test preset. Two segments of etcd's size would take 128 MB.
const TEST_WAL_SEGMENT_BYTES: u64 = 1 << 20;
/// A listen or advertised URL on a free loopback port.
const FREE_PORT_URL: &str = "http://127.0.0.1:0";

/// The configuration of a server. Options have the names, the syntax and the defaults of the `etcd`
/// binary's flags, and are validated by [`Builder::start`].
///
/// ```no_run
/// # async fn example() -> Result<(), stele::Error> {
/// let server = stele::Builder::new()
///     .set("name", "infra1")
///     .data_dir("/var/lib/app/etcd")
///     .client_urls("http://127.0.0.1:2379")
///     .set("auto-compaction-retention", "1h")
///     .start()
///     .await?;
/// # Ok(()) }
/// ```
///
/// `Debug` shows the names of the options, but not their values, which may be secrets.
#[derive(Clone)]
#[must_use]
pub struct Builder {
    /// Flag names and values, in the order given.
    flags: Vec<(String, String)>,
    reads_environment: bool,
    uses_temp_dir: bool,
    /// The first option that could not be stored.
    error: Option<String>,
    pub(crate) options: Options,
}

impl Builder {
    /// Returns etcd's defaults: ports 2379 and 2380, and `default.etcd` in the working directory.
    pub fn new() -> Self {
        Self {
            flags: Vec::new(),
            reads_environment: false,
            uses_temp_dir: false,
            error: None,
            options: Options::new(VERSION),
        }
    }

    /// Returns the preset for tests: one member on free loopback ports, in a temporary directory.
    ///
    /// The member does not sync its files, hashes passwords at the lowest cost, and accepts
    /// membership changes without waiting for stable connections. It has two client threads and
    /// small WAL segments.
    pub fn test() -> Self {
        let mut builder = Self::new()
            .set("name", "test")
            .client_urls(FREE_PORT_URL)
            .peer_urls(FREE_PORT_URL)
            .temp_dir()
            .set("unsafe-no-fsync", true)
            .set("bcrypt-cost", 4)
            .set("strict-reconfig-check", false)
            .client_threads(2);
        builder.options.wal_segment_bytes = Some(TEST_WAL_SEGMENT_BYTES);
        builder
    }

    /// Sets the option of the flag `--name`, with the value as on the command line. It overrides
    /// earlier calls, the configuration file and the environment; only `feature-gates` accumulates.
    // By value, so that numbers and booleans need no `&`.
    #[allow(clippy::needless_pass_by_value)]
    pub fn set(mut self, name: &str, value: impl ToString) -> Self {
        let name = name.trim_start_matches('-');
        self.uses_temp_dir &= name != "data-dir";
        self.flags.push((name.to_owned(), value.to_string()));
        self
    }

    /// Reads the options from an etcd configuration file when the server starts.
    pub fn config_file(self, path: impl AsRef<Path>) -> Self {
        self.set_path("config-file", path.as_ref())
    }

    /// Reads the options from the process's `ETCD_*` variables when the server starts. As in etcd,
    /// a configuration file replaces them.
    pub fn read_environment(mut self) -> Self {
        self.reads_environment = true;
        self
    }

    /// Sets `data-dir`.
    pub fn data_dir(self, path: impl AsRef<Path>) -> Self {
        self.set_path("data-dir", path.as_ref())
    }

    /// Keeps the data in a new temporary directory, which is removed when the server stops.
    pub fn temp_dir(mut self) -> Self {
        self.uses_temp_dir = true;
        self
    }

    /// Sets both `listen-client-urls` and `advertise-client-urls`. Port 0 selects a free port.
    pub fn client_urls(self, urls: &str) -> Self {
        self.set("listen-client-urls", urls)
            .set("advertise-client-urls", urls)
    }

    /// Sets both `listen-peer-urls` and `initial-advertise-peer-urls`. In a single-member cluster,
    /// port 0 selects a free port.
    pub fn peer_urls(self, urls: &str) -> Self {
        self.set("listen-peer-urls", urls)
            .set("initial-advertise-peer-urls", urls)
    }

    /// Sets the number of threads that serve clients. 0, the default, means one per core, up to the
    /// option `max-cores`.
    pub fn client_threads(mut self, count: usize) -> Self {
        self.options.client_threads = NonZeroUsize::new(count);
        self
    }

    /// Binds the ports, loads the data directory and starts the member. It does not wait for a
    /// leader, so the members of a cluster can be started one after the other; see
    /// [`Server::ready`].
    ///
    /// If this fails or the future is dropped, everything is released.
    pub async fn start(mut self) -> Result<Server, Error> {
        let temp_dir = self.uses_temp_dir.then(create_temp_dir).transpose()?;
        if let Some(dir) = &temp_dir {
            self = self.data_dir(dir.path());
        }
        let plan = Plan {
            config: self.parse().map_err(Error::Config)?,
            options: self.options,
            owner: Owner::Host(temp_dir),
        };
        Server::start(plan).await
    }

    /// Starts a cluster of `size` members with these options, and waits until all are ready. The
    /// cluster sets each member's name, URLs and temporary data directory.
    pub async fn start_cluster(self, size: usize) -> Result<Cluster, Error> {
        Cluster::start_with(self, size).await
    }

    fn set_path(mut self, name: &str, path: &Path) -> Self {
        // A lossy conversion could name another path.
        if path.to_str().is_none() {
            self.error.get_or_insert(format!("{name} is not UTF-8"));
        }
        self.set(name, path.display())
    }

    fn parse(&self) -> Result<Config, String> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        let flags = self.flags.iter();
        let args: Vec<String> = flags
            .map(|(name, value)| format!("--{name}={value}"))
            .collect();
        let variables = self.reads_environment.then(etcd_variables).transpose()?;
        let (mut config, records) = config::parse_embedded(&Input {
            args: &args,
            variables: &variables.unwrap_or_default(),
            read_file: &|path| std::fs::read(path),
            version: VERSION,
        })?;
        records.iter().for_each(logging::emit);
        config.backend.lock_timeout = Some(LOCK_TIMEOUT);
        Ok(config)
    }
}

impl Default for Builder {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.flags.iter().map(|(name, _)| name.as_str()).collect();
        f.debug_struct("Builder")
            .field("options", &names)
            .finish_non_exhaustive()
    }
}

/// Creates a temporary directory with the permissions of a data directory.
pub(crate) fn create_temp_dir() -> Result<TempDir, Error> {
    tempfile::Builder::new()
        .prefix("stele-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .map_err(Error::start)
}

fn etcd_variables() -> Result<Vec<(String, String)>, String> {
    std::env::vars_os()
        .filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ETCD_"))
        .map(|(name, value)| match (name.to_str(), value.to_str()) {
            (Some(name), Some(value)) => Ok((name.to_owned(), value.to_owned())),
            // The value may be a password.
            _ => Err(format!(
                "environment variable {} is not UTF-8",
                name.display()
            )),
        })
        .collect()
}
