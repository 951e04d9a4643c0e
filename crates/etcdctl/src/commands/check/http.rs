//! Plain HTTP requests to a member's client URL.

use client::{Endpoint, Tls};
pub use http_get::Response;
use tls::{ClientOptions, ClientTls, Protocol, TlsFiles};

/// Loads the TLS files for HTTP/1 connections.
pub fn client_tls(tls: &Tls) -> Result<ClientTls, String> {
    let files = TlsFiles {
        cert: tls.cert_file.clone(),
        key: tls.key_file.clone(),
        trusted_ca: tls.ca_file.clone(),
        insecure_skip_verify: tls.insecure_skip_verify,
        ..Default::default()
    };
    let options = ClientOptions {
        server_name: (!tls.server_name.is_empty()).then(|| tls.server_name.clone()),
        ..Default::default()
    };
    ClientTls::new(&files, &Protocol::default(), options)
        .map_err(|error| format!("client certificate error: {error}"))
}

/// Sends a GET request and reads at most `max_bytes` of the response.
pub async fn get(
    member: &Endpoint,
    tls: Option<&ClientTls>,
    path: &str,
    max_bytes: usize,
) -> Result<Response, String> {
    let host = member.server_name();
    // As in Go, gRPC calls use `HTTPS_PROXY` with or without TLS, but a plain HTTP request like
    // this one uses it only for `https`.
    if tls.is_some() {
        http_get::get(member.connect_by_proxy(tls).await?, &host, path, max_bytes).await
    } else {
        http_get::get(member.connect(None).await?, &host, path, max_bytes).await
    }
}

/// Returns the value of a metric without labels from the Prometheus text format.
pub fn metric(metrics: &str, name: &str) -> Option<f64> {
    let mut values = metrics.lines().filter_map(|line| line.strip_prefix(name));
    values.find_map(|value| value.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::metric;

    #[test]
    fn finds_metric_by_its_whole_name() {
        let metrics = "# TYPE bytes gauge\nbytes_total 1\nbytes 4.5236224e+07\n";
        let found = metric(metrics, "bytes");
        assert_eq!(found.map(|bytes| bytes as u64), Some(45_236_224));
        assert_eq!(metric("404", "bytes"), None);
    }
}
