//! Client construction from the global flags.

use std::collections::HashSet;
use std::io::Write as _;
use std::sync::Arc;

use cli::{Failure, Flag, Invocation, Output, exit};
use client::{Client, Config, ConfigError, Error, Event, Observer, Tls};
use discovery::Dns;
use discovery::clients::DiscoveredEndpoint;
use logging::{Format, Level, Record};
use primitives::Mutex;

use crate::diagnosis::Symptoms;
use crate::{environment, globals, prompt};

/// How many distinct warnings a log remembers in order to omit their repetitions.
const MAX_REMEMBERED_WARNINGS: usize = 64;

/// Builds the client configuration from the flags.
pub async fn config(call: &mut Invocation, symptoms: &Arc<Symptoms>) -> Result<Config, Failure> {
    if call.flags.get(&globals::DEBUG) {
        dump_flags(call)?;
    }
    let flags = &call.flags;
    let mut config = Config::new(flags.get(&globals::ENDPOINTS));
    config.dial_timeout = flags.get(&globals::DIAL_TIMEOUT);
    config.keepalive_time = flags.get(&globals::KEEPALIVE_TIME);
    config.keepalive_timeout = flags.get(&globals::KEEPALIVE_TIMEOUT);
    config.max_send_bytes = bytes(flags.get(&globals::MAX_REQUEST_BYTES));
    config.max_receive_bytes = bytes(flags.get(&globals::MAX_RECV_BYTES));
    config.tls = tls(call)?;
    config.token = flags.get(&globals::AUTH_JWT_TOKEN);
    discover(call, &mut config).await?;
    config.observer = Arc::new(Log::new(call, symptoms));
    if config.token.is_empty() {
        (config.user, config.password) =
            prompt::login(call, &globals::USER, &globals::PASSWORD, "Password: ")?;
    }
    Ok(config)
}

/// Validates `ETCD_CLIENT_DEBUG`, creates a client and logs in.
pub async fn client(config: Config) -> Result<Client, Failure> {
    if !config.endpoints.is_empty() {
        logging::check_client_level();
    }
    quiet_client(config).await
}

/// Creates a client and logs in, without validating `ETCD_CLIENT_DEBUG`.
pub async fn quiet_client(config: Config) -> Result<Client, Failure> {
    let client = Client::new(config).await.map_err(failure)?;
    // A command is done with all pairs of a response at about the same time.
    Ok(client.sharing_buffers())
}

/// Returns the exit code and message for a client that could not be created.
pub fn failure(error: Error) -> Failure {
    let code = match &error {
        Error::Config(ConfigError::Tls(_)) => exit::BAD_ARGUMENTS,
        _ => exit::BAD_CONNECTION,
    };
    Failure::new(code, error)
}

/// Replaces `--endpoints` with the SRV records of `--discovery-srv`. With
/// `--insecure-discovery=false`, only TLS endpoints are used, and their certificates must be valid
/// for the domain.
async fn discover(call: &mut Invocation, config: &mut Config) -> Result<(), Failure> {
    let domain = call.flags.get(&globals::DISCOVERY_SRV);
    if domain.is_empty() {
        return Ok(());
    }
    let name = call.flags.get(&globals::DISCOVERY_SRV_NAME);
    let insecure = call.flags.get(&globals::INSECURE_DISCOVERY);
    let found = discovery::clients::endpoints(&Dns::system(), &domain, &name).await;
    let found = found.map_err(|error| Failure::new(exit::ERROR, error))?;
    let mut endpoints = Vec::new();
    for DiscoveredEndpoint { endpoint, .. } in found {
        if insecure || endpoint.starts_with("https://") {
            endpoints.push(endpoint);
        } else {
            let endpoint = go_compat::quote(&endpoint);
            writeln!(call.err, "ignoring discovered insecure endpoint {endpoint}")?;
        }
    }
    if !endpoints.is_empty() {
        config.endpoints = endpoints;
    }
    if !insecure {
        config.tls.get_or_insert_default().server_name = domain;
    }
    Ok(())
}

fn bytes(limit: i64) -> usize {
    usize::try_from(limit).unwrap_or(0)
}

/// Prints all global flags as environment variables, with secrets redacted, for `--debug`.
fn dump_flags(call: &mut Invocation) -> Result<(), Failure> {
    let mut names = environment::names();
    names.sort_unstable();
    for name in names {
        let value = call.flags.iter().find(|(spec, ..)| spec.name == name);
        if let Some((_, value, _)) = value {
            let value = match (name, value.to_string()) {
                ("user", login) => logging::redact_login(&login),
                ("password" | "auth-jwt-token", secret) if !secret.is_empty() => {
                    logging::REDACTED.to_owned()
                }
                (_, value) => value,
            };
            writeln!(call.err, "{}={value}", environment::variable(name))?;
        }
    }
    Ok(())
}

fn tls(call: &Invocation) -> Result<Option<Tls>, Failure> {
    let file = |flag: &Flag<String>| {
        let file = call.flags.get(flag);
        if file.is_empty() && call.flags.is_given(flag) {
            let name = flag.spec().name;
            return Err(Failure::arguments(format!(
                "empty string is passed to --{name} option"
            )));
        }
        Ok(file)
    };
    let tls = Tls {
        cert_file: file(&globals::CERT)?,
        key_file: file(&globals::KEY)?,
        ca_file: file(&globals::CACERT)?,
        insecure_skip_verify: call.flags.get(&globals::INSECURE_SKIP_TLS_VERIFY),
        ..Tls::default()
    };
    let use_tls = tls != Tls::default() || !call.flags.get(&globals::INSECURE_TRANSPORT);
    Ok(use_tls.then_some(tls))
}

tokio::task_local! {
    /// Set while the task runs [`without_warnings`].
    static QUIET: ();
}

/// Runs a call that etcd's client does not make. Only `--debug` logs its failures, so that the
/// command's output stays that of etcd.
pub async fn without_warnings<T>(call: impl Future<Output = T>) -> T {
    QUIET.scope((), call).await
}

/// Logs client events to standard error, as etcd's client does.
#[derive(Debug)]
pub struct Log {
    err: Output,
    logger: &'static str,
    /// Set by `--debug`: also logs connection events.
    is_verbose: bool,
    /// Minimum level that is logged without `--debug`.
    min_level: Level,
    /// The target, method and error of each failed attempt that has been logged.
    warned: Mutex<HashSet<String>>,
    symptoms: Arc<Symptoms>,
}

impl Log {
    /// Creates the default log, whose level comes from `ETCD_CLIENT_DEBUG`.
    pub fn new(call: &Invocation, symptoms: &Arc<Symptoms>) -> Self {
        Self {
            err: call.err.clone(),
            logger: "etcd-client",
            is_verbose: call.flags.get(&globals::DEBUG),
            min_level: logging::client_level(),
            warned: Mutex::default(),
            symptoms: Arc::clone(symptoms),
        }
    }

    /// Creates the log for the single-member clients of `endpoint health` and `snapshot save`,
    /// which ignores `ETCD_CLIENT_DEBUG`.
    pub fn for_member(call: &Invocation, symptoms: &Arc<Symptoms>) -> Self {
        Self {
            logger: "client",
            min_level: Level::Info,
            ..Self::new(call, symptoms)
        }
    }

    /// Creates the default log, but for `err` instead of standard error.
    pub fn to(err: Output, call: &Invocation, symptoms: &Arc<Symptoms>) -> Self {
        Self {
            err,
            ..Self::new(call, symptoms)
        }
    }

    /// Returns whether `event` is a retry that failed like an earlier attempt. A member without a
    /// leader refuses at once, so a call's retries would otherwise fill the screen.
    fn is_repetition(&self, event: &Event<'_>) -> bool {
        let Event::AttemptFailed {
            target,
            method,
            attempt,
            error,
            ..
        } = event
        else {
            return false;
        };
        let mut warned = self.warned.lock();
        if warned.len() >= MAX_REMEMBERED_WARNINGS {
            warned.clear();
        }
        let is_new = warned.insert(format!("{target} {method} {error}"));
        !is_new && *attempt > 0 && !self.is_verbose && self.min_level > Level::Debug
    }

    /// Writes one line.
    pub fn write(&self, record: Record) {
        if record.level() < self.min_level && !self.is_verbose {
            return;
        }
        let line = logging::line(&record.logger(self.logger), Format::Json);
        // A failure to write to standard error cannot be reported.
        let _ = self.err.clone().write_all(line.as_bytes());
    }
}

impl Observer for Log {
    fn observe(&self, event: &Event<'_>) {
        self.symptoms.observe(event);
        let is_quiet = QUIET.try_with(|()| !self.is_verbose).unwrap_or(false);
        if is_quiet || self.is_repetition(event) {
            return;
        }
        let record = match event {
            Event::Attempt {
                target,
                method,
                attempt,
            } if self.min_level == Level::Debug => {
                Record::new(Level::Debug, "retrying of unary invoker")
                    .field("target", *target)
                    .field("method", *method)
                    .field("attempt", *attempt)
            }
            Event::AttemptFailed {
                target,
                peer,
                method,
                attempt,
                error,
            } => Record::new(Level::Warn, "retrying of unary invoker failed")
                .field("target", *target)
                .field("peer", peer.to_string())
                .field("method", *method)
                .field("attempt", *attempt)
                .field("error", error.to_string()),
            Event::TokenFailed { target, error } => Record::new(
                Level::Warn,
                "retrying of unary invoker failed to fetch new auth token",
            )
            .field("target", *target)
            .field("error", error.to_string()),
            // Go's client logs this only for streams that it would retry.
            Event::StreamFailed { method, error } if method.ends_with("/Snapshot") => {
                Record::new(Level::Error, "streamer failed to create ClientStream")
                    .field("error", error.to_string())
            }
            Event::Connected { endpoint, peer } if self.is_verbose => {
                Record::new(Level::Debug, "connected")
                    .field("endpoint", *endpoint)
                    .field("peer", peer.to_string())
            }
            Event::Disconnected { endpoint } if self.is_verbose => {
                Record::new(Level::Debug, "connection lost").field("endpoint", *endpoint)
            }
            Event::ConnectFailed { endpoint, error } if self.is_verbose => {
                Record::new(Level::Debug, "cannot connect")
                    .field("endpoint", *endpoint)
                    .field("error", *error)
            }
            _ => return,
        };
        self.write(record);
    }
}
