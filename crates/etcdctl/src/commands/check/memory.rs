//! Resident memory of a member, read from its `/metrics` endpoint.

use client::{Config, Endpoint};

use super::http;

const METRIC: &str = "process_resident_memory_bytes";
/// The metrics response is truncated at this size.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Returns the resident memory of the member at the first endpoint.
pub async fn resident_bytes(config: &Config) -> Result<f64, String> {
    let endpoint = config.endpoints.first().map_or("", String::as_str);
    let member = Endpoint::parse(endpoint);
    let tls = match member.wants_tls() {
        Some(true) => Some(http::client_tls(&config.tls.clone().unwrap_or_default())?),
        _ => None,
    };
    let response = http::get(&member, tls.as_ref(), "/metrics", MAX_RESPONSE_BYTES).await;
    let response = response.map_err(|error| format!("fetch error: {error}"))?;
    http::metric(&response.body, METRIC).ok_or_else(|| format!("could not find: {METRIC}"))
}
