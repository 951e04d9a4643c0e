//! Resident memory of a member, read from its `/metrics` endpoint.

use client::{Config, Endpoint, Tls};
use tls::{ClientOptions, ClientTls, Protocol, TlsFiles};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

const METRIC: &str = "process_resident_memory_bytes";
/// The metrics response is truncated at this size.
const MAX_RESPONSE_BYTES: u64 = 64 << 20;

/// Returns the resident memory of the member at the first endpoint.
pub async fn resident_bytes(config: &Config) -> Result<f64, String> {
    let endpoint = config.endpoints.first().map_or("", String::as_str);
    let member = Endpoint::parse(endpoint);
    let failed = |error: &dyn std::fmt::Display| format!("fetch error: {error}");
    let tls = match member.wants_tls() {
        Some(true) => Some(client_tls(config.tls.as_ref().unwrap_or(&Tls::default()))?),
        _ => None,
    };
    // As in Go, gRPC calls use `HTTPS_PROXY` with or without TLS, but a plain HTTP request like
    // this one uses it only for `https`.
    let (host, failed_to_connect) = (member.server_name(), |error: String| failed(&error));
    let metrics = if tls.is_some() {
        let stream = member.connect_by_proxy(tls.as_ref()).await;
        fetch(stream.map_err(failed_to_connect)?, &host).await
    } else {
        let stream = member.connect(None).await;
        fetch(stream.map_err(failed_to_connect)?, &host).await
    };
    let metrics = metrics.map_err(|error| failed(&go_compat::os_error(&error)))?;
    find(&metrics).ok_or_else(|| format!("could not find: {METRIC}"))
}

fn client_tls(tls: &Tls) -> Result<ClientTls, String> {
    let files = TlsFiles {
        cert: tls.cert_file.clone(),
        key: tls.key_file.clone(),
        trusted_ca: tls.ca_file.clone(),
        insecure_skip_verify: tls.insecure_skip_verify,
        ..Default::default()
    };
    ClientTls::new(&files, &Protocol::default(), ClientOptions::default())
        .map_err(|error| format!("client certificate error: {error}"))
}

/// Fetches the metrics over HTTP/1.0, so that the response is not chunked and ends at EOF.
async fn fetch(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
) -> std::io::Result<String> {
    let request = format!("GET /metrics HTTP/1.0\r\nHost: {host}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = Vec::new();
    stream
        .take(MAX_RESPONSE_BYTES)
        .read_to_end(&mut response)
        .await?;
    Ok(cli::text(&response))
}

fn find(metrics: &str) -> Option<f64> {
    let value = metrics.lines().find_map(|line| line.strip_prefix(METRIC))?;
    value.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::find;

    #[test]
    fn finds_metric_in_response() {
        let metrics = "HTTP/1.0 200 OK\r\n\r\n# TYPE process_resident_memory_bytes gauge\n\
                       process_resident_memory_bytes 4.5236224e+07\n";
        assert_eq!(find(metrics).map(|bytes| bytes as u64), Some(45_236_224));
        assert_eq!(find("404"), None);
    }
}
