//! The settings of `object_store`'s HTTP client, `reqwest`, which `ClientOptions` cannot express.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use reqwest::redirect::Policy;
use reqwest::{Body, Client, ClientBuilder};
use tokio::sync::Notify;
use tokio::time::timeout;
use tower::util::MapResponseLayer;

use super::guards::CheckedMetadata;
use super::slow_down::{Patient, read_short};
use super::unsent;

/// Timeout for opening a connection, including its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A request fails when no byte has moved for this long, however long it has taken.
const INACTIVITY_TIMEOUT: Duration = Duration::from_mins(1);
/// A proxy may buffer a whole upload, and passes it on unseen. So an upload may be
/// inactive for one more second per this many bytes.
const BUFFERED_BYTES_PER_SEC: u64 = 128 << 10;
/// An upload is handed over in chunks of this many bytes. The library buffers 16 of them.
const CHUNK_BYTES: usize = 8 << 10;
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
        let timed = self.timed(builder, INACTIVITY_TIMEOUT);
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
        let uploads = uploads.connector_layer(MapResponseLayer::new(unsent::limit));
        Ok(Timed {
            downloads: downloads.build()?,
            uploads: uploads.build()?,
            timeout,
            transferred: Arc::clone(&self.transferred),
        })
    }
}

/// Ends stalled requests, and counts the bytes of the others.
///
/// The library's read timeout also runs while a request is sent, so it would end every large upload
/// on a thin link. The library also shows no progress of an upload, without which the writer's
/// watchdog takes a slow upload for a stalled one.
#[derive(Debug)]
struct Timed {
    downloads: Client,
    uploads: Client,
    timeout: Duration,
    transferred: Arc<AtomicU64>,
}

#[async_trait]
impl HttpService for Timed {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let request = http::Request::from_parts(head, body.collect().await?.to_bytes());
        let response = if request.body().is_empty() {
            execute(&self.downloads, request.map(Body::from)).await?
        } else {
            self.upload(request).await?
        };
        let transferred = Arc::clone(&self.transferred);
        transferred.fetch_add(HEADER_BYTES, Ordering::Relaxed);
        Ok(response.map(|body| {
            HttpResponseBody::new(body.map_frame(move |frame| {
                let received = frame.data_ref().map_or(0, Bytes::len);
                transferred.fetch_add(received as u64, Ordering::Relaxed);
                frame
            }))
        }))
    }
}

impl Timed {
    /// Also reads the response's body, so that the timeout covers it.
    async fn upload(&self, mut request: http::Request<Bytes>) -> Result<HttpResponse, HttpError> {
        let length = request.body().len();
        let headers = request.headers_mut();
        headers.insert(http::header::CONTENT_LENGTH, length.into());
        let progress = Arc::new(Notify::new());
        let request = request.map(|content| self.counted(content, Arc::clone(&progress)));
        let exchange = async {
            let (head, body) = execute(&self.uploads, request).await?.into_parts();
            let body = read_short(body).await;
            Ok(HttpResponse::from_parts(head, body.into()))
        };
        let limit = self.timeout + Duration::from_secs(length as u64 / BUFFERED_BYTES_PER_SEC);
        tokio::select! {
            response = exchange => response,
            error = stalled(&progress, limit) => Err(error),
        }
    }

    /// Returns a body that reports each chunk that the connection takes.
    fn counted(&self, content: Bytes, progress: Arc<Notify>) -> Body {
        let transferred = Arc::clone(&self.transferred);
        let chunks = (0..content.len()).step_by(CHUNK_BYTES).map(move |start| {
            let chunk = content.slice(start..content.len().min(start + CHUNK_BYTES));
            transferred.fetch_add(chunk.len() as u64, Ordering::Relaxed);
            progress.notify_one();
            io::Result::Ok(chunk)
        });
        Body::wrap_stream(futures_util::stream::iter(chunks))
    }
}

/// Returns once there has been no progress for `limit`.
async fn stalled(progress: &Notify, limit: Duration) -> HttpError {
    while timeout(limit, progress.notified()).await.is_ok() {}
    let text = format!("timed out after {}s without activity", limit.as_secs());
    HttpError::new(HttpErrorKind::Timeout, io::Error::other(text))
}

async fn execute(client: &Client, request: http::Request<Body>) -> Result<HttpResponse, HttpError> {
    let request = request.try_into().map_err(classify)?;
    let response = http::Response::from(client.execute(request).await.map_err(classify)?);
    Ok(response.map(|body| HttpResponseBody::new(body.map_err(classify))))
}

/// Lets `object_store` retry after every fault of the connection. By its own rules, one response
/// that is not HTTP would end a restore. All our requests may be repeated.
fn classify(error: reqwest::Error) -> HttpError {
    let kind = if error.is_builder() || error.is_redirect() {
        HttpErrorKind::InvalidRequest
    } else if error.is_timeout() {
        HttpErrorKind::Timeout
    } else {
        HttpErrorKind::Request
    };
    // The URL can contain a token.
    HttpError::new(kind, error.without_url())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpSocket};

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
        let response = client(timeout, has_token).call(request(url, bytes)).await;
        let (head, body) = response.map_err(|error| error.kind())?.into_parts();
        body.bytes().await.map_err(|error| error.kind())?;
        Ok(head.status.as_u16())
    }

    fn client(timeout: Duration, has_token: bool) -> Timed {
        let connector = Connector {
            tls: tls::https_config(None).unwrap(),
            allows_http: true,
            has_token,
            transferred: Arc::default(),
        };
        let client = connector.timed(|| ClientBuilder::new().no_proxy(), timeout);
        client.unwrap()
    }

    fn request(url: &str, bytes: usize) -> HttpRequest {
        let request = http::Request::builder().uri(url);
        let request = request.method(if bytes == 0 { "GET" } else { "PUT" });
        request.body(vec![0; bytes].into()).unwrap()
    }

    #[tokio::test]
    async fn an_upload_counts_as_fast_as_it_is_sent() {
        // Nobody reads from this socket.
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(16 << 10).unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(1).unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let client = client(INACTIVITY_TIMEOUT, false);
        let mut upload = client.call(request(&url, 4 << 20));
        let counted = || client.transferred.load(Ordering::Relaxed);
        while counted() == 0 {
            assert!(timeout(SHORT, &mut upload).await.is_err());
        }
        assert!(counted() < 1 << 20, "{}", counted());
    }

    #[tokio::test]
    async fn progress_postpones_the_timeout() {
        let progress = Notify::new();
        let mut stall = std::pin::pin!(stalled(&progress, SHORT));
        for _ in 0..5 {
            progress.notify_one();
            assert!(stall.as_mut().now_or_never().is_none());
            tokio::time::sleep(SHORT / 2).await;
        }
        assert_eq!(stall.await.kind(), HttpErrorKind::Timeout);
    }

    #[tokio::test]
    async fn a_response_that_is_not_http_may_be_retried() {
        for bytes in [0, 1] {
            let url = serve(Duration::ZERO, "SSH-2.0-x\r\n\r\n".to_owned()).await;
            let outcome = send(&url, bytes, INACTIVITY_TIMEOUT, false).await;
            assert_eq!(outcome, Err(HttpErrorKind::Request));
        }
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
            assert_eq!(
                send(&url, bytes, INACTIVITY_TIMEOUT, has_token).await,
                Ok(status)
            );
        }
    }
}
