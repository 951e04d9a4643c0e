//! The `OTEL_*` variables that take effect in etcd. A malformed one is ignored, as it is there.
//!
//! The flags always set the collector, the service name and the sampler, so the variables for those
//! have no effect.

use std::collections::BTreeMap;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::message::{Span, Value};

/// Maximum number of headers that are sent to the collector.
const MAX_HEADERS: usize = 256;
/// Upper bound on the configured number of spans in the queue.
const MAX_QUEUE_SPANS: usize = 1 << 20;

/// What the variables configure.
pub(crate) struct Variables {
    /// The metadata of each export request. It usually has a credential.
    pub headers: HeaderMap,
    /// Attributes of the resource, which those from the flags override.
    pub resource: BTreeMap<String, String>,
    pub tls: Option<client::Tls>,
    /// Capacity of the export queue. Further spans are dropped.
    pub queue_spans: usize,
    /// Maximum number of spans per export request.
    pub batch_spans: usize,
    /// Maximum time that a span waits for its batch to fill.
    pub batch_delay: Duration,
    /// Timeout of one export request.
    pub timeout: Duration,
    /// The limits of a span: its attributes, the characters of each, and its events.
    max_attributes: usize,
    max_value_chars: usize,
    max_events: usize,
}

impl Variables {
    /// Reads the environment of this process.
    pub fn read() -> Self {
        let queue_spans = number(&["BSP_MAX_QUEUE_SIZE"]).unwrap_or(2048);
        let queue_spans = queue_spans.clamp(1, MAX_QUEUE_SPANS);
        let batch_spans = number(&["BSP_MAX_EXPORT_BATCH_SIZE"]).unwrap_or(512);
        let timeout = |names: &[&str], default| {
            let timeout = millis(names).filter(|timeout| !timeout.is_zero());
            timeout.unwrap_or(Duration::from_secs(default))
        };
        let request = timeout(
            &["EXPORTER_OTLP_TRACES_TIMEOUT", "EXPORTER_OTLP_TIMEOUT"],
            10,
        );
        let limit = |names: &[&str]| number(names).unwrap_or(usize::MAX);
        let resource = variable("RESOURCE_ATTRIBUTES").unwrap_or_default();
        Self {
            headers: headers(&exporter_variable("HEADERS").unwrap_or_default()),
            resource: pairs(&resource).collect(),
            tls: tls(),
            queue_spans,
            batch_spans: batch_spans.clamp(1, queue_spans),
            batch_delay: millis(&["BSP_SCHEDULE_DELAY"]).unwrap_or(Duration::from_secs(5)),
            timeout: request.min(timeout(&["BSP_EXPORT_TIMEOUT"], 30)),
            max_attributes: limit(&["SPAN_ATTRIBUTE_COUNT_LIMIT", "ATTRIBUTE_COUNT_LIMIT"]),
            max_value_chars: limit(&[
                "SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT",
                "ATTRIBUTE_VALUE_LENGTH_LIMIT",
            ]),
            max_events: limit(&["SPAN_EVENT_COUNT_LIMIT"]),
        }
    }

    /// Cuts a span to the limits. It keeps its first attributes and its last events.
    pub fn limit(&self, span: &mut Span) {
        span.attributes.truncate(self.max_attributes);
        let excess = span.events.len().saturating_sub(self.max_events);
        span.events.drain(..excess);
        for attribute in &mut span.attributes {
            let value = attribute.value.as_mut().and_then(|any| any.value.as_mut());
            if let Some(Value::Text(text)) = value
                && let Some((end, _)) = text.char_indices().nth(self.max_value_chars)
            {
                text.truncate(end);
            }
        }
    }
}

/// Returns `OTEL_<name>`, unless it is unset or blank.
fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(format!("OTEL_{name}"))?;
    Some(value.to_string_lossy().trim().to_owned()).filter(|value| !value.is_empty())
}

/// Returns the exporter's variable for traces, or else that for all signals.
fn exporter_variable(name: &str) -> Option<String> {
    variable(&format!("EXPORTER_OTLP_TRACES_{name}"))
        .or_else(|| variable(&format!("EXPORTER_OTLP_{name}")))
}

/// Returns the first of these variables that is set, unless it is negative or no number.
fn number<T: std::str::FromStr>(names: &[&str]) -> Option<T> {
    names.iter().find_map(|name| variable(name))?.parse().ok()
}

fn millis(names: &[&str]) -> Option<Duration> {
    number::<u32>(names).map(|millis| Duration::from_millis(millis.into()))
}

/// Returns the TLS settings, if a CA or a client certificate is set.
fn tls() -> Option<client::Tls> {
    let pair = exporter_variable("CLIENT_CERTIFICATE").zip(exporter_variable("CLIENT_KEY"));
    let (cert_file, key_file) = pair.unwrap_or_default();
    let tls = client::Tls {
        ca_file: exporter_variable("CERTIFICATE").unwrap_or_default(),
        cert_file,
        key_file,
        ..client::Tls::default()
    };
    (tls != client::Tls::default()).then_some(tls)
}

/// Parses `name=value,name=value`, whose values are percent-encoded like the path of a URL.
fn pairs(text: &str) -> impl Iterator<Item = (String, String)> {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    let named = pairs.filter(|(name, _)| !name.trim().is_empty());
    named.map(|(name, value)| {
        let value = go_compat::Url {
            path: value.trim().to_owned(),
            ..go_compat::Url::default()
        };
        (name.trim().to_owned(), value.decoded_path())
    })
}

fn headers(text: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs(text).take(MAX_HEADERS) {
        let name = HeaderName::try_from(name)
            .ok()
            .filter(|name| !is_reserved(name));
        if let (Some(name), Ok(mut value)) = (name, HeaderValue::try_from(value.trim())) {
            value.set_sensitive(true);
            headers.insert(name, value);
        } else {
            // Even the name may be a part of a secret.
            tracing::warn!("ignored an invalid header in OTEL_EXPORTER_OTLP_HEADERS");
        }
    }
    headers
}

/// Returns whether gRPC sets this header itself.
fn is_reserved(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.starts_with("grpc-") || matches!(name, "content-type" | "te" | "user-agent")
}
