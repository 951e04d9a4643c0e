//! Per-call options: deadlines and metadata.

use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::Instant;

use crate::transport::decode::Pairs;

/// The header that makes a member without a leader reject a request.
pub(crate) const REQUIRE_LEADER: &str = "hasleader";

/// The options that a [`crate::Client`] applies to its calls.
#[derive(Clone, Default)]
pub(crate) struct Options {
    pub timeout: Option<Duration>,
    pub deadline: Option<Instant>,
    pub metadata: HeaderMap,
    /// See [`crate::Client::idempotent`].
    pub idempotent: bool,
    /// See [`crate::Client::sharing_buffers`].
    pub pairs: Pairs,
    /// See [`crate::Client::with_receive_limit`].
    pub receive_limit: Option<usize>,
}

/// Omits header values, which can be tokens.
impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options")
            .field("timeout", &self.timeout)
            .field("deadline", &self.deadline)
            .field("metadata", &self.metadata.keys().collect::<Vec<_>>())
            .field("idempotent", &self.idempotent)
            .finish_non_exhaustive()
    }
}

impl Options {
    /// Returns the options for a login on behalf of a call with these options.
    pub(crate) fn for_login(&self, deadline: Option<Instant>) -> Self {
        let mut metadata = HeaderMap::new();
        if let Some(value) = self.metadata.get(REQUIRE_LEADER) {
            metadata.insert(REQUIRE_LEADER, value.clone());
        }
        Self {
            timeout: None,
            deadline,
            metadata,
            idempotent: self.idempotent,
            ..Self::default()
        }
    }

    /// Returns the deadline for a call that starts now.
    pub(crate) fn call_deadline(&self) -> Option<Instant> {
        let end = self.timeout.and_then(deadline_after);
        match (end, self.deadline) {
            (Some(end), Some(deadline)) => Some(end.min(deadline)),
            (end, deadline) => end.or(deadline),
        }
    }

    /// Builds the request headers of a call.
    pub(crate) fn headers(
        &self,
        token: Option<HeaderValue>,
        deadline: Option<Instant>,
    ) -> HeaderMap {
        let mut headers = HeaderMap::with_capacity(8);
        let fixed = |text| HeaderValue::from_static(text);
        headers.insert(http::header::CONTENT_TYPE, fixed("application/grpc"));
        headers.insert(http::header::TE, fixed("trailers"));
        headers.insert(http::header::USER_AGENT, fixed(crate::USER_AGENT));
        let version = HeaderName::from_static("client-api-version");
        headers.insert(version, fixed("3.7"));
        if let Some(token) = token {
            headers.insert(HeaderName::from_static("token"), token);
        }
        if let Some(deadline) = deadline {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let name = HeaderName::from_static("grpc-timeout");
            headers.insert(name, grpc_timeout(remaining));
        }
        for name in self.metadata.keys() {
            headers.remove(name);
        }
        for (name, value) in &self.metadata {
            headers.append(name.clone(), value.clone());
        }
        headers
    }

    /// Whether the metadata carries the caller's own credentials. The client must then not log in
    /// for it.
    pub(crate) fn has_credentials(&self) -> bool {
        self.metadata.contains_key("token") || self.metadata.contains_key("authorization")
    }
}

/// Returns the deadline of a timeout that starts now, or `None` if it is too long for a timer.
pub(crate) fn deadline_after(timeout: Duration) -> Option<Instant> {
    (timeout <= go_compat::MAX_DURATION).then(|| Instant::now() + timeout)
}

/// Encodes a `grpc-timeout` value: at most eight digits and a unit, rounded up.
fn grpc_timeout(remaining: Duration) -> HeaderValue {
    const VALUE_LIMIT: u128 = 100_000_000;
    let nanos = remaining.as_nanos();
    let units = [
        (1, 'n'),
        (1_000, 'u'),
        (1_000_000, 'm'),
        (1_000_000_000, 'S'),
        (60_000_000_000, 'M'),
    ];
    let text = units
        .iter()
        .map(|&(unit, name)| (nanos.div_ceil(unit), name))
        .find(|&(count, _)| count < VALUE_LIMIT)
        .map_or_else(
            || "99999999H".to_owned(),
            |(count, name)| format!("{count}{name}"),
        );
    HeaderValue::from_str(&text).unwrap_or_else(|_| HeaderValue::from_static("0n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_overrides_default_headers() {
        let name = |text| HeaderName::from_static(text);
        let mut options = Options::default();
        for (name, value) in [("client-api-version", "3.5"), ("x", "1"), ("x", "2")] {
            options.metadata.append(
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            );
        }
        let headers = options.headers(Some(HeaderValue::from_static("t")), None);
        let values = |of| headers.get_all(name(of)).iter().collect::<Vec<_>>();
        assert_eq!(values("client-api-version"), ["3.5"]);
        assert_eq!(values("x"), ["1", "2"]);
        assert_eq!(values("token"), ["t"]);
        assert!(!options.has_credentials());
    }

    #[test]
    fn timeouts_have_eight_digits_at_most() {
        for (remaining, text) in [
            (Duration::ZERO, "0n"),
            (Duration::from_nanos(99_999_999), "99999999n"),
            (Duration::from_nanos(100_000_001), "100001u"),
            (Duration::from_secs(5), "5000000u"),
            (Duration::from_secs(1 << 40), "99999999H"),
        ] {
            assert_eq!(grpc_timeout(remaining), text);
        }
    }
}
