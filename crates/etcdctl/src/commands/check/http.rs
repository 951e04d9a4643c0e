//! Plain HTTP requests to a member's client URL.

use client::{Endpoint, Tls};
use tls::{ClientOptions, ClientTls, Protocol, TlsFiles};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The response to a GET request.
#[derive(Debug)]
pub struct Response {
    /// The status code; 0 if the response is not HTTP.
    pub status: u16,
    pub body: String,
    /// Whether the body was cut off at the size limit.
    pub is_truncated: bool,
}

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
    // HTTP/1.0, so that the response is not chunked and ends at EOF.
    let host = member.server_name();
    let request = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n");
    // As in Go, gRPC calls use `HTTPS_PROXY` with or without TLS, but a plain HTTP request like
    // this one uses it only for `https`.
    let bytes = if tls.is_some() {
        exchange(member.connect_by_proxy(tls).await?, &request, max_bytes).await
    } else {
        exchange(member.connect(None).await?, &request, max_bytes).await
    };
    let bytes = bytes.map_err(|error| go_compat::os_error(&error))?;
    let text = cli::text(&bytes);
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
    let status = head
        .strip_prefix("HTTP/")
        .and_then(|rest| rest.split(' ').nth(1));
    Ok(Response {
        status: status.and_then(|code| code.parse().ok()).unwrap_or(0),
        body: body.to_owned(),
        is_truncated: bytes.len() >= max_bytes,
    })
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
    max_bytes: usize,
) -> std::io::Result<Vec<u8>> {
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut response = Vec::new();
    let mut limited = stream.take(max_bytes as u64);
    limited.read_to_end(&mut response).await?;
    Ok(response)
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
