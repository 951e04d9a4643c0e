//! Server configuration from the command line, the environment and the configuration file.
//!
//! One table ([`flags`]) describes every option of etcd 3.7; the parser, the help, the environment
//! variable names and the file keys are derived from it. [`parse`] returns either a [`Config`] with
//! its log records, or the output and exit code. See `docs/reference/configuration.md`.
//!
//! Architecture invariant: nothing here changes the process. Arguments, variables and the file
//! reader are passed in; output and log records are returned. The only direct access to the system
//! checks whether a path exists.

mod architecture;
mod audit;
mod backup;
mod build;
mod command_line;
mod compaction;
mod config;
mod environment;
mod file;
mod flag;
mod gates;
mod help;
mod kind;
mod outcome;
mod protection;
mod release_file;
mod removed;
mod secrets;
mod settings;
mod startup;
mod table;
mod units;
mod unknown_keys;
mod validate;
mod yaml_value;

pub use architecture::check_architecture;
pub use audit::AuditConfig;
pub use backup::BackupConfig;
pub use compaction::AutoCompaction;
pub use config::{
    BackendConfig, ClusterState, CompactionMode, Config, DiscoveryConfig, GrpcConfig, TlsConfig,
    TracingConfig,
};
pub use flag::{FileKey, Flag, Section};
pub use gates::{FEATURES, Feature, FeatureGates, GROUPS, IGNORED_GATES, Stage};
pub use kind::{Kind, Value};
pub use outcome::{
    Exit, Input, Outcome, Start, Version, failure_records, parse, parse_embedded, parse_installed,
};
pub use removed::{Fate, RemovedOption, removed_options};
pub use secrets::loggable_args;
pub use settings::{Origin, Settings};
pub use table::{find, flags};
