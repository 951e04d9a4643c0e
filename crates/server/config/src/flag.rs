//! Option descriptions.

use crate::Kind;

/// The description of one server option. The help and the parsers for the command line, the
/// environment and the configuration file are all derived from these.
#[derive(Clone, Copy, Debug)]
pub struct Flag {
    /// Name on the command line, without dashes. The environment variable is `ETCD_` and the name
    /// in upper case with underscores.
    pub name: &'static str,
    /// The help section that lists the option.
    pub section: Section,
    /// The type of its value.
    pub kind: Kind,
    /// The default, written as on the command line.
    pub default: &'static str,
    /// Its key in a configuration file.
    pub file: FileKey,
    /// The help text, one or more lines.
    pub help: &'static str,
    /// The deprecation warning that is logged when the option is set.
    pub deprecated: Option<&'static str>,
}

/// A section of the help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// Settings of this member.
    Member,
    /// Cluster bootstrap and discovery.
    Clustering,
    /// Certificates, TLS, origins.
    Security,
    /// Users and tokens.
    Auth,
    /// Profiles and metrics.
    Monitoring,
    /// Logging.
    Logging,
    /// Distributed tracing.
    Tracing,
    /// Optional features and tuning.
    Features,
    /// Options that can lose data.
    Unsafe,
    /// Options that etcd does not have.
    Own,
    /// Not an option of the server itself (`--config-file`, `--version`), or accepted and ignored.
    Hidden,
    /// Has no flag, only a key in the configuration file.
    FileOnly,
}

/// The key of an option in a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKey {
    /// The name of the flag.
    Same,
    /// This key in `client-transport-security`.
    Client(&'static str),
    /// This key in `peer-transport-security`.
    Peer(&'static str),
    /// A path of keys.
    Path(&'static [&'static str]),
    /// A file cannot set it.
    None,
}

impl Section {
    /// Returns the section's heading in the help.
    pub fn title(self) -> &'static str {
        match self {
            Self::Member => "Member",
            Self::Clustering => "Clustering",
            Self::Security => "Security",
            Self::Auth => "Auth",
            Self::Monitoring => "Profiling and Monitoring",
            Self::Logging => "Logging",
            Self::Tracing => "Distributed tracing",
            Self::Features => "Features",
            Self::Unsafe => "Unsafe feature",
            Self::Own => "Not in etcd",
            Self::Hidden | Self::FileOnly => "",
        }
    }
}

impl Flag {
    pub(crate) const fn new(
        section: Section,
        name: &'static str,
        kind: Kind,
        default: &'static str,
        help: &'static str,
    ) -> Self {
        Self {
            name,
            section,
            kind,
            default,
            file: FileKey::Same,
            help,
            deprecated: None,
        }
    }

    pub(crate) const fn in_file(mut self, file: FileKey) -> Self {
        self.file = file;
        self
    }

    pub(crate) const fn deprecated(mut self, warning: &'static str) -> Self {
        self.deprecated = Some(warning);
        self
    }

    /// Returns the name of the environment variable.
    pub fn variable(&self) -> String {
        variable_name(self.name)
    }

    /// Returns the key path in a configuration file, or `None` if a file cannot set the option.
    pub(crate) fn file_path(&self) -> Option<Vec<&'static str>> {
        file_path(self.name, self.file)
    }
}

/// Returns the environment variable of the option `name`.
pub(crate) fn variable_name(name: &str) -> String {
    format!("ETCD_{}", name.to_uppercase().replace('-', "_"))
}

/// Returns the key path of the option `name` in a configuration file, if it has one.
pub(crate) fn file_path(name: &'static str, key: FileKey) -> Option<Vec<&'static str>> {
    match key {
        FileKey::Same => Some(vec![name]),
        FileKey::Client(key) => Some(vec!["client-transport-security", key]),
        FileKey::Peer(key) => Some(vec!["peer-transport-security", key]),
        FileKey::Path(path) => Some(path.to_vec()),
        FileKey::None => None,
    }
}
