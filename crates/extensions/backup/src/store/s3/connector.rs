//! The settings of `object_store`'s HTTP client, `reqwest`, which `ClientOptions` cannot express.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::BodyExt as _;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use reqwest::ClientBuilder;
use reqwest::redirect::Policy;

use super::guards::CheckedMetadata;
use super::slow_down::{Patient, read_short};

/// Timeout for opening a connection, including its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum wait for a response, and for each further part of its body.
const READ_TIMEOUT: Duration = Duration::from_mins(1);
/// An upload gets one more second than [`READ_TIMEOUT`] per this many bytes.
const UPLOAD_BYTES_PER_SEC: u64 = 32 << 10;
/// The bytes that count as transferred for the headers of a request and its response.
const HEADER_BYTES: u64 = 1 << 10;

/// Creates the HTTP clients for S3 and its credential services.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    /// The library's verifier rejects a certificate from `openssl req -x509` even if it is in
    /// `AWS_CA_BUNDLE`. On a system without CAs, it even prevents requests without TLS.
    pub tls: rustls::ClientConfig,
    /// Whether requests without TLS are allowed even where the library forbids them, as for STS.
    pub allows_http: bool,
    /// Whether requests carry a session token, which the library would pass on in a redirect.
    pub has_token: bool,
    /// The number of bytes sent and received.
    pub transferred: Arc<AtomicU64>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let option = options.get_config_value(&ClientConfigKey::AllowHttp);
        let allows_http = self.allows_http || option.as_deref() == Some("true");
        let builder = || ClientBuilder::new().https_only(!allows_http);
        let timed = self.timed(builder, READ_TIMEOUT);
        let timed = timed.map_err(|error| object_store::Error::Generic {
            store: "S3",
            source: error.into(),
        })?;
        let patient = Patient(HttpClient::new(timed));
        Ok(HttpClient::new(CheckedMetadata(HttpClient::new(patient))))
    }
}

impl Connector {
    fn timed(
        &self,
        builder: impl Fn() -> ClientBuilder,
        timeout: Duration,
    ) -> reqwest::Result<Timed> {
        let builder = || {
            builder()
                .tls_backend_preconfigured(self.tls.clone())
                .connect_timeout(CONNECT_TIMEOUT)
                .user_agent("stele")
                // The URL of a request to STS contains the identity token.
                .referer(false)
        };
        let has_token = self.has_token;
        let redirects = Policy::custom(move |next| {
            let origin = next.url().origin();
            if has_token && next.previous().iter().any(|url| url.origin() != origin) {
                return next.stop();
            }
            Policy::default().redirect(next)
        });
        let downloads = builder().redirect(redirects).read_timeout(timeout);
        // A redirect can turn an upload into a GET, whose success would be taken for the upload's.
        let uploads = builder().redirect(Policy::none());
        Ok(Timed {
            downloads: HttpClient::new(downloads.build()?),
            uploads: HttpClient::new(uploads.build()?),
            timeout,
            transferred: Arc::clone(&self.transferred),
        })
    }
}

/// Ends stalled requests, and counts the bytes of the others.
///
/// The library's read timeout also runs while a request is sent, so it would end every large upload
/// on a thin link. An upload has a deadline by its size instead.
#[derive(Debug)]
struct Timed {
    downloads: HttpClient,
    uploads: HttpClient,
    timeout: Duration,
    transferred: Arc<AtomicU64>,
}

#[async_trait]
impl HttpService for Timed {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let sent = request.body().content_length() as u64;
        let response = if sent == 0 {
            self.downloads.execute(request).await?
        } else {
            let limit = self.timeout + Duration::from_secs(sent / UPLOAD_BYTES_PER_SEC);
            let response = tokio::time::timeout(limit, self.upload(request)).await;
            let timed_out = io::Error::from(io::ErrorKind::TimedOut);
            response.map_err(|_| HttpError::new(HttpErrorKind::Timeout, timed_out))??
        };
        let transferred = Arc::clone(&self.transferred);
        // The bytes of a refused upload are no progress.
        let stored = if response.status().is_success() {
            sent
        } else {
            0
        };
        transferred.fetch_add(HEADER_BYTES + stored, Ordering::Relaxed);
        Ok(response.map(|body| {
            HttpResponseBody::new(body.map_frame(move |frame| {
                let received = frame.data_ref().map_or(0, bytes::Bytes::len);
                transferred.fetch_add(received as u64, Ordering::Relaxed);
                frame
            }))
        }))
    }
}

impl Timed {
    /// Also reads the response's body, so that the deadline covers it.
    async fn upload(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = self.uploads.execute(request).await?.into_parts();
        Ok(HttpResponse::from_parts(
            head,
            read_short(body).await.into(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    const SHORT: Duration = Duration::from_millis(100);
    const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

    /// Starts a server that sends `response` to one client after `delay`. Returns its URL.
    async fn serve(delay: Duration, response: String) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await?;
            stream.read_u8().await?;
            let (mut input, mut output) = stream.split();
            let respond = async {
                tokio::time::sleep(delay).await;
                output.write_all(response.as_bytes()).await
            };
            let mut sink = tokio::io::sink();
            tokio::try_join!(tokio::io::copy(&mut input, &mut sink), respond)
        });
        url
    }

    /// Sends `bytes` bytes, and returns the status of the complete response.
    async fn send(
        url: &str,
        bytes: usize,
        timeout: Duration,
        has_token: bool,
    ) -> Result<u16, HttpErrorKind> {
        let connector = Connector {
            tls: tls::https_config(None).unwrap(),
            allows_http: true,
            has_token,
            transferred: Arc::default(),
        };
        let client = connector.timed(|| ClientBuilder::new().no_proxy(), timeout);
        let request = http::Request::builder().uri(url);
        let request = request.method(if bytes == 0 { "GET" } else { "PUT" });
        let request = request.body(vec![0; bytes].into()).unwrap();
        let response = client.unwrap().call(request).await;
        let (head, body) = response.map_err(|error| error.kind())?.into_parts();
        body.bytes().await.map_err(|error| error.kind())?;
        Ok(head.status.as_u16())
    }

    #[tokio::test]
    async fn stalled_requests_end_but_a_large_upload_outlasts_the_read_timeout() {
        for response in ["", "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nx"] {
            for bytes in [0, 100] {
                let url = serve(Duration::ZERO, response.to_owned()).await;
                let outcome = send(&url, bytes, SHORT, false).await;
                assert_eq!(outcome, Err(HttpErrorKind::Timeout), "{response} {bytes}");
            }
        }
        let url = serve(3 * SHORT, OK.to_owned()).await;
        assert_eq!(send(&url, 4 << 20, SHORT, false).await, Ok(200));
    }

    #[tokio::test]
    async fn neither_an_upload_nor_a_token_follows_a_redirect() {
        for (bytes, has_token, status) in [(0, false, 200), (0, true, 303), (1, false, 303)] {
            let target = serve(Duration::ZERO, OK.to_owned()).await;
            let redirect = OK.replace("200 OK", &format!("303 See Other\r\nlocation: {target}"));
            let url = serve(Duration::ZERO, redirect).await;
            assert_eq!(send(&url, bytes, READ_TIMEOUT, has_token).await, Ok(status));
        }
    }
}
