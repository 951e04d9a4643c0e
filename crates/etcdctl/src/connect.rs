//! From flags to a client.

use std::io::Write as _;
use std::sync::Arc;

use cli::{Call, Failure, Flag, Output, exit};
use client::{Client, Config, ConfigError, Error, Event, Observer, Tls};
use discovery::Dns;
use discovery::clients::DiscoveredEndpoint;
use logging::{Format, Level, Record};

use crate::{environment, globals, prompt};

/// What the flags say about the connection.
pub async fn config(call: &mut Call) -> Result<Config, Failure> {
    if call.flags.get(&globals::DEBUG) {
        dump(call)?;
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
    config.observer = Arc::new(Log::new(call));
    if config.token.is_empty() {
        (config.user, config.password) = user(call)?;
    }
    Ok(config)
}

/// A client for this; logs in.
pub async fn client(config: Config) -> Result<Client, Failure> {
    if !config.endpoints.is_empty() {
        logging::check_client_level();
    }
    quiet_client(config).await
}

/// A client whose log does not depend on the environment; logs in.
pub async fn quiet_client(config: Config) -> Result<Client, Failure> {
    Client::new(config).await.map_err(failure)
}

/// The exit code and message for a client that could not be created.
pub fn failure(error: Error) -> Failure {
    let code = match &error {
        Error::Config(ConfigError::Tls(_)) => exit::BAD_ARGUMENTS,
        _ => exit::BAD_CONNECTION,
    };
    Failure::new(code, error)
}

/// `--discovery-srv`: the records of a domain take the place of `--endpoints`. Unless insecure ones are welcome, only
/// those count that speak TLS, and their certificates have to be for the domain.
async fn discover(call: &mut Call, config: &mut Config) -> Result<(), Failure> {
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
            let endpoint = gotext::quote(&endpoint);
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

/// `--debug`: all flags as the environment would have them, without secrets.
fn dump(call: &mut Call) -> Result<(), Failure> {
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

fn tls(call: &Call) -> Result<Option<Tls>, Failure> {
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
    let is_wanted = tls != Tls::default() || !call.flags.get(&globals::INSECURE_TRANSPORT);
    Ok(is_wanted.then_some(tls))
}

/// Name and password; asks for the password that is missing.
fn user(call: &mut Call) -> Result<(String, String), Failure> {
    let user = call.flags.get(&globals::USER);
    if user.is_empty() {
        return Ok((user, String::new()));
    }
    let password = call.flags.get(&globals::PASSWORD);
    if !password.is_empty() {
        return Ok((user, password));
    }
    match user.split_once(':') {
        Some((name, password)) => Ok((name.to_owned(), password.to_owned())),
        None => {
            let password = prompt::password(call, "Password: ")?;
            Ok((user, password))
        }
    }
}

/// Tells on standard error what happens behind the calls, as etcd's client does.
#[derive(Debug)]
pub struct Log {
    err: Output,
    logger: &'static str,
    /// `--debug`: connections, too.
    is_talkative: bool,
    /// Less than this is not told without `--debug`.
    least: Level,
}

impl Log {
    /// For most clients: `ETCD_CLIENT_DEBUG` says how much is told.
    pub fn new(call: &Call) -> Self {
        Self {
            err: call.err.clone(),
            logger: "etcd-client",
            is_talkative: call.flags.get(&globals::DEBUG),
            least: logging::client_level(),
        }
    }

    /// For clients of a single member in `endpoint health` and `snapshot save`, which that variable does not concern.
    pub fn of_member(call: &Call) -> Self {
        Self {
            logger: "client",
            least: Level::Info,
            ..Self::new(call)
        }
    }

    /// Writes one line.
    pub fn write(&self, record: Record) {
        if record.level() < self.least && !self.is_talkative {
            return;
        }
        let line = logging::line(&record.logger(self.logger), Format::Json);
        // Nobody is left to tell.
        let _ = self.err.clone().write_all(line.as_bytes());
    }
}

impl Observer for Log {
    fn observe(&self, event: &Event<'_>) {
        let record = match event {
            Event::Attempt {
                target,
                method,
                attempt,
            } if self.least == Level::Debug => {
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
            // Go's client tells of those alone that it would try again.
            Event::StreamFailed { method, error } if method.ends_with("/Snapshot") => {
                Record::new(Level::Error, "streamer failed to create ClientStream")
                    .field("error", error.to_string())
            }
            Event::Connected { endpoint, peer } if self.is_talkative => {
                Record::new(Level::Debug, "connected")
                    .field("endpoint", *endpoint)
                    .field("peer", peer.to_string())
            }
            Event::Disconnected { endpoint } if self.is_talkative => {
                Record::new(Level::Debug, "connection lost").field("endpoint", *endpoint)
            }
            Event::ConnectFailed { endpoint, error } if self.is_talkative => {
                Record::new(Level::Debug, "cannot connect")
                    .field("endpoint", *endpoint)
                    .field("error", *error)
            }
            _ => return,
        };
        self.write(record);
    }
}
