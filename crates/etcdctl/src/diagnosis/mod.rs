//! Diagnosis of a failed command: the lines beside etcd's error that name the cause and the next step.
//!
//! etcd's client reports most outages as `context deadline exceeded`. [`Symptoms`] records what the
//! command's clients ran into. If they reached a member, `quorum` asks the members for their leader.
//! Otherwise, and for mistakes in the arguments, `hints` explains the errors.
//!
//! Tests and scripts search etcd's output for words such as `OK`, `header`, `members` and
//! `is healthy`, so these lines avoid them.

mod hints;
mod quorum;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::Write as _;
use std::time::Duration;

use cli::{Failure, Output};
use client::{Code, Config, Endpoint, Event, Observer};
use primitives::Mutex;
use tokio::sync::Notify;

/// How long a command must outlast `--command-timeout` to count as one that waits indefinitely.
const WAIT_MARGIN: Duration = Duration::from_secs(3);
/// The shortest `--command-timeout` within which a working member is expected to accept a connection.
const MIN_SILENCE: Duration = Duration::from_millis(500);
/// Fragments of the errors that an outage can cause.
const OUTAGE_ERRORS: [&str; 4] = [
    "deadline exceeded",
    "no leader",
    "request timed out",
    "watch is canceled",
];

/// What the clients of one command have run into.
#[derive(Debug, Default)]
pub struct Symptoms {
    seen: Mutex<Seen>,
    /// Notified whenever a call fails as it would during an outage.
    outage: Notify,
}

#[derive(Clone, Debug, Default)]
struct Seen {
    /// The command's configuration and `--command-timeout`, once it has read them.
    settings: Option<(Config, Duration)>,
    /// For each endpoint, the result of the last attempt to connect.
    connections: BTreeMap<String, Result<(), String>>,
    has_outage: bool,
    /// The explanation that was printed while the command was still running.
    reported: Vec<String>,
}

impl Symptoms {
    pub fn set_settings(&self, mut config: Config, timeout: Duration) {
        // The command's observer holds these symptoms, and would log the diagnosis's calls.
        config.observer = Config::new(&config.endpoints).observer;
        self.seen.lock().settings = Some((config, timeout));
    }

    /// Returns the lines that explain an outage. Scripts get only those about a missing leader.
    async fn explain_outage(&self, is_terminal: bool) -> Vec<String> {
        let Seen {
            settings,
            connections,
            ..
        } = self.seen.lock().clone();
        let Some((config, timeout)) = settings else {
            return Vec::new();
        };
        if connections.values().any(Result::is_ok) {
            if let Some(lines) = quorum::explain(&config).await {
                return lines;
            }
        } else if let Some(silent) = config
            .endpoints
            .iter()
            .find(|it| !connections.contains_key(*it))
            && timeout >= MIN_SILENCE
        {
            let mut lines = quorum::list_unavailable(&config).await.unwrap_or_default();
            lines.push(hints::for_silence(&address(silent)));
            return lines;
        }
        let failed = connections.iter().filter(|_| is_terminal);
        let hints = failed.filter_map(|(endpoint, result)| {
            let uses_tls = Endpoint::parse(endpoint)
                .wants_tls()
                .unwrap_or(config.tls.is_some());
            hints::for_connection(&address(endpoint), result.as_ref().err()?, uses_tls)
        });
        hints.take(hints::MAX_HINTS).collect()
    }

    /// Explains an outage that does not fail the command. Returns whether there is one.
    pub async fn report_outage(&self, err: &mut Output) -> bool {
        let lines = self.explain_outage(err.is_terminal()).await;
        for line in &lines {
            // A failure to write to standard error cannot be reported.
            let _ = writeln!(err, "{line}");
        }
        let has_outage = !lines.is_empty();
        self.seen.lock().reported = lines;
        has_outage
    }

    /// Explains the first outage that keeps a command without a deadline waiting, such as `lock`.
    async fn explain_wait(&self, mut err: Output) -> Infallible {
        loop {
            self.outage.notified().await;
            let timeout = self
                .seen
                .lock()
                .settings
                .as_ref()
                .map(|(_, timeout)| *timeout);
            tokio::time::sleep(timeout.unwrap_or_default() + WAIT_MARGIN).await;
            if self.report_outage(&mut err).await {
                match std::future::pending::<Infallible>().await {}
            }
        }
    }
}

impl Observer for Symptoms {
    fn observe(&self, event: &Event<'_>) {
        let (endpoint, result) = match *event {
            Event::Connected { endpoint, .. } => (endpoint, Ok(())),
            Event::ConnectFailed { endpoint, error } => (endpoint, Err(error.to_owned())),
            Event::AttemptFailed { error, .. }
            | Event::StreamFailed { error, .. }
            | Event::TokenFailed { error, .. }
                if matches!(error.code, Code::Unavailable | Code::DeadlineExceeded) =>
            {
                self.seen.lock().has_outage = true;
                return self.outage.notify_one();
            }
            _ => return,
        };
        self.seen
            .lock()
            .connections
            .insert(endpoint.to_owned(), result);
    }
}

/// Runs a command, and adds the diagnosis to its failure. A success costs no request.
pub async fn accompany(
    work: impl Future<Output = Result<(), Failure>>,
    symptoms: &Symptoms,
    err: Output,
) -> Result<(), Failure> {
    let is_terminal = err.is_terminal();
    let result = tokio::select! {
        biased;
        result = work => result,
        never = symptoms.explain_wait(err) => match never {},
    };
    let Err(mut failure) = result else {
        return Ok(());
    };
    // The command has already printed its error, which scripts expect to be the last line.
    if failure.message.is_none() && !is_terminal {
        return Err(failure);
    }
    let message = failure.message.clone().unwrap_or_default();
    let (has_outage, has_connected) = {
        let seen = symptoms.seen.lock();
        (
            seen.has_outage,
            seen.connections.values().any(Result::is_ok),
        )
    };
    let names_outage = OUTAGE_ERRORS.iter().any(|error| message.contains(error));
    // Without a connection, only a call that gave up waiting shows that the member is silent.
    if has_outage || names_outage && (has_connected || is_terminal) {
        let lines = symptoms.explain_outage(is_terminal).await;
        if lines != symptoms.seen.lock().reported {
            failure.advice.extend(lines);
        }
    }
    if is_terminal {
        failure
            .advice
            .extend(hints::for_argument(&message).map(str::to_owned));
    }
    Err(failure)
}

/// Returns the hint for a failed connection to a URL.
pub fn connection_hint(url: &str, error: &str) -> Option<String> {
    let uses_tls = Endpoint::parse(url).wants_tls() == Some(true);
    hints::for_connection(&address(url), error, uses_tls)
}

/// Returns the `host:port` of an endpoint, without any credentials or control characters.
fn address(endpoint: &str) -> String {
    printable(&Endpoint::parse(endpoint).server_name())
}

/// Replaces control characters, which a server could use to manipulate the terminal.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}
