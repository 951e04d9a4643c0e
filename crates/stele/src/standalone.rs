//! The entry point of the `etcd` binary, whose server owns the process. Not a stable interface.

use bootstrap::StartError;
use config::{Config, Version};

pub use crate::running::check_config;
use crate::supervisor::{Owner, Plan};
use crate::{Error, Server};

/// The binary's reactions to the server's progress. They run on the `server` thread, so they are
/// ordered with its log lines and with the serving of clients.
pub struct Hooks {
    /// Called once the server can be shut down gracefully, before it serves clients.
    pub started: Box<dyn FnOnce() + Send>,
    /// Called once the member is ready.
    pub ready: fn(),
    /// Called on a fatal error, before anything is closed.
    pub fatal: fn(&StartError) -> !,
}

/// Starts a server that waits for its data directory's lock forever, and that leaves it to the
/// process's exit to end optional background work.
pub async fn start(
    config: Config,
    version: Version<'static>,
    hooks: Hooks,
) -> Result<Server, Error> {
    let plan = Plan {
        config,
        options: crate::running::Options::new(version),
        owner: Owner::Process(hooks),
    };
    Server::start(plan).await
}
