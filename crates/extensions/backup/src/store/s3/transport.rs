//! The HTTP client below `object_store`. The library's own can limit only a request's total time,
//! and rejects a self-signed certificate.

use std::io;

use async_trait::async_trait;
use http::header::{AUTHORIZATION, HeaderValue, LOCATION, PROXY_AUTHORIZATION, USER_AGENT};
use http_body_util::BodyExt as _;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use url::Url;

use super::connect::Connector;
use super::guards::CheckedMetadata;
use super::slow_down::Patient;
use super::stream::INACTIVITY_TIMEOUT;

/// Maximum number of redirects that a request follows.
const MAX_REDIRECTS: usize = 5;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let option = |key| options.get_config_value(&key).unwrap_or_default();
        let mut connector = self.clone();
        // The library shortens it for the instance metadata service.
        if let Ok(nanos) = go_compat::parse_duration(&option(ClientConfigKey::ConnectTimeout)) {
            connector.timeout = std::time::Duration::from_nanos(nanos.unsigned_abs());
        }
        let client = Client::builder(TokioExecutor::new())
            // An idle connection must not be reused when its timeout is about to expire.
            .pool_idle_timeout(INACTIVITY_TIMEOUT / 2)
            .build(connector.clone());
        let transport = Transport {
            client,
            connector,
            allows_http: self.allows_http || option(ClientConfigKey::AllowHttp) == "true",
        };
        let patient = Patient(HttpClient::new(transport));
        Ok(HttpClient::new(CheckedMetadata(HttpClient::new(patient))))
    }
}

#[derive(Debug)]
struct Transport {
    client: Client<Connector, HttpRequestBody>,
    connector: Connector,
    allows_http: bool,
}

fn invalid(reason: &'static str) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Unknown, reason.into())
}

/// Wraps an error. Its kind decides whether the library retries the request.
fn failed(error: impl std::error::Error + Send + Sync + 'static, is_connect: bool) -> HttpError {
    let mut causes = std::iter::successors(error.source(), |cause| cause.source());
    let cause = causes.find_map(|cause| cause.downcast_ref::<io::Error>());
    let kind = match cause.map(io::Error::kind) {
        _ if is_connect => HttpErrorKind::Connect,
        Some(io::ErrorKind::TimedOut) => HttpErrorKind::Timeout,
        // Every request of a backup store can be repeated.
        _ => HttpErrorKind::Request,
    };
    HttpError::new(kind, error)
}

impl Transport {
    async fn send(&self, mut request: HttpRequest, url: &Url) -> Result<HttpResponse, HttpError> {
        let is_plain = url.scheme() != "https";
        if is_plain && !(self.allows_http && url.scheme() == "http") {
            return Err(invalid("the URL does not use TLS"));
        }
        // The signature covers the normalized URL.
        *request.uri_mut() = url.as_str().parse().map_err(|_| invalid("invalid URL"))?;
        let proxy = self.connector.proxies.intercept(request.uri());
        if let Some(auth) = proxy.as_ref().and_then(|proxy| proxy.basic_auth())
            && is_plain
        {
            (request.headers_mut()).insert(PROXY_AUTHORIZATION, auth.clone());
        }
        (request.headers_mut()).insert(USER_AGENT, HeaderValue::from_static("stele"));
        let response = self.client.request(request).await.map_err(|error| {
            let is_connect = error.is_connect();
            failed(error, is_connect)
        })?;
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(|error| failed(error, false)))))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut url = Url::parse(&request.uri().to_string()).map_err(|_| invalid("invalid URL"))?;
        for _ in 0..=MAX_REDIRECTS {
            let response = self.send(request.clone(), &url).await?;
            let is_followed =
                response.status().is_redirection() && request.body().content_length() == 0;
            let location = response.headers().get(LOCATION).filter(|_| is_followed);
            let Some(next) = location.and_then(|text| url.join(text.to_str().ok()?).ok()) else {
                return Ok(response);
            };
            if next.origin() != url.origin() {
                request.headers_mut().remove(AUTHORIZATION);
                request.headers_mut().remove("x-amz-security-token");
            }
            url = next;
        }
        Err(invalid("too many redirects"))
    }
}
