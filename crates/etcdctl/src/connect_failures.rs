//! Calls that end as soon as their connection fails.

use std::collections::HashMap;

use api::Code;
use client::{Error, Event, Observer};
use tokio::sync::watch;

use crate::connect::Log;

/// Records why connections fail. The client would reconnect until its deadline, and then report
/// only a timeout.
#[derive(Debug)]
pub struct ConnectFailures {
    by_endpoint: watch::Sender<HashMap<String, String>>,
    log: Option<Log>,
}

impl ConnectFailures {
    /// Creates an empty record that also passes all events to `log`.
    pub fn new(log: Option<Log>) -> Self {
        Self {
            by_endpoint: watch::Sender::default(),
            log,
        }
    }

    /// Runs `call` until it completes or all of `endpoints` have failed to connect.
    pub async fn abort<T>(
        &self,
        endpoints: &[String],
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut failures = self.by_endpoint.subscribe();
        let causes = |failed: &HashMap<String, String>| {
            let causes = endpoints
                .iter()
                .map(|endpoint| failed.get(endpoint).cloned());
            causes.collect::<Option<Vec<_>>>()
        };
        tokio::select! {
            biased;
            result = call => result,
            Ok(failed) = failures.wait_for(|failed| causes(failed).is_some()) => {
                let message = causes(&failed).unwrap_or_default().join("; ");
                Err(Error::Rpc(client::Status { code: Code::Unavailable, message }))
            }
        }
    }
}

impl Observer for ConnectFailures {
    fn observe(&self, event: &Event<'_>) {
        match *event {
            Event::ConnectFailed { endpoint, error } => self.by_endpoint.send_modify(|failed| {
                let error = error.trim_start_matches("transport: Error while dialing: ");
                failed.insert(endpoint.to_owned(), error.to_owned());
            }),
            Event::Connected { endpoint, .. } => self.by_endpoint.send_modify(|failed| {
                failed.remove(endpoint);
            }),
            _ => {}
        }
        if let Some(log) = &self.log {
            log.observe(event);
        }
    }
}
