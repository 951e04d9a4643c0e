//! Bucket listings. `object_store` rejects a whole page for one foreign key that it cannot
//! represent, and takes a truncated page without a continuation token for the last one.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::time::Duration;

use http::StatusCode;
use object_store::aws::AwsAuthorizer;
use object_store::client::{HttpRequest, HttpRequestBody};
use serde::Deserialize;

use super::{BoxError, RETRY_TIMEOUT, S3, Session};
use crate::Error;

/// Maximum length of a continuation token or a marker in bytes. It becomes part of a URL.
const MAX_CURSOR_BYTES: usize = 8 << 10;
/// Maximum size of a page in bytes. One with 1,000 of the longest keys has a fraction of that.
const MAX_PAGE_BYTES: usize = 64 << 20;
/// The pause before the first retry. It doubles each time.
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// One response to a listing request.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Page {
    pub contents: Vec<Key>,
    pub common_prefixes: Vec<Prefix>,
    is_truncated: Option<String>,
    next_continuation_token: String,
    next_marker: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Key {
    pub key: String,
    #[serde(default)]
    pub size: u64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Prefix {
    pub prefix: String,
}

/// Where a page begins.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Cursor {
    Start,
    Token(String),
    /// The position in the first version of the API, which is all that older servers have.
    Marker(String),
}

impl Page {
    fn parse(body: &[u8]) -> Result<Self, BoxError> {
        let text = String::from_utf8_lossy(body);
        // Any other document, such as a proxy's error page, would pass as an empty listing.
        if !text.contains("ListBucketResult") {
            return Err("the response to a listing is no listing".into());
        }
        quick_xml::de::from_str(&text).map_err(|_| "malformed listing".into())
    }

    /// Returns where the next page begins, or `None` if this is the last.
    fn next(&self, after: &str) -> Option<Cursor> {
        if !self.next_continuation_token.is_empty() {
            return Some(Cursor::Token(self.next_continuation_token.clone()));
        }
        let is_truncated = match &self.is_truncated {
            Some(text) => go_compat::parse_bool(text.trim()) != Some(false),
            None => !self.next_marker.is_empty(),
        };
        let keys = self.contents.iter().map(|object| object.key.as_str());
        let dirs = self.common_prefixes.iter().map(|dir| dir.prefix.as_str());
        let marker = match self.next_marker.as_str() {
            "" => keys.chain(dirs).max().unwrap_or_default(),
            marker => marker,
        };
        // Such a server also ignores `start-after`.
        is_truncated.then(|| Cursor::Marker(marker.max(after).to_owned()))
    }
}

/// What to list.
#[derive(Clone, Copy)]
pub(super) struct Query<'a> {
    pub prefix: &'a str,
    /// The key after which the listing may begin, or empty.
    pub after: &'a str,
    /// Whether the keys in a subdirectory are reported as one prefix.
    pub is_shallow: bool,
}

impl Query<'_> {
    fn encode(self, cursor: &Cursor) -> String {
        let mut pairs = vec![
            ("prefix", self.prefix),
            ("delimiter", if self.is_shallow { "/" } else { "" }),
        ];
        match cursor {
            Cursor::Start => pairs.extend([("list-type", "2"), ("start-after", self.after)]),
            Cursor::Token(token) => pairs.extend([
                ("list-type", "2"),
                ("start-after", self.after),
                ("continuation-token", token.as_str()),
            ]),
            Cursor::Marker(marker) => pairs.push(("marker", marker.as_str())),
        }
        pairs.retain(|(_, value)| !value.is_empty());
        pairs.sort_unstable();
        let pairs = pairs
            .iter()
            .map(|(name, value)| format!("{name}={}", escape(value)));
        pairs.collect::<Vec<_>>().join("&")
    }
}

/// Percent-encodes `text` as request signatures do.
fn escape(text: &str) -> String {
    text.bytes().fold(String::new(), |mut escaped, byte| {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            escaped.push(byte.into());
        } else {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "%{byte:02X}");
        }
        escaped
    })
}

impl S3 {
    /// Calls `visit` with each page of a listing. Fails unless it reaches the end.
    pub(super) fn each_page(
        &self,
        query: Query<'_>,
        mut visit: impl FnMut(Page),
    ) -> Result<(), Error> {
        let mut cursor = Cursor::Start;
        let mut seen = HashSet::new();
        loop {
            let encoded = query.encode(&cursor);
            let page = self.call(async |session| self.page(session, &encoded).await)?;
            let next = page.next(query.after);
            visit(page);
            let Some(next) = next else { return Ok(()) };
            let is_valid = match &next {
                Cursor::Token(text) | Cursor::Marker(text) => text.len() <= MAX_CURSOR_BYTES,
                Cursor::Start => false,
            };
            if !is_valid || !seen.insert(next.clone()) {
                return Err(Error::Store(format!(
                    "{self:?}: a listing is truncated, and has an invalid continuation token or marker"
                )));
            }
            cursor = next;
        }
    }

    /// Requests one page, with retries.
    #[allow(clippy::disallowed_methods)] // The simulator has no S3 client.
    async fn page(&self, session: &Session, query: &str) -> Result<Page, BoxError> {
        let started = tokio::time::Instant::now();
        let mut retries = 0;
        loop {
            let request = session.listing_request(query).await?;
            let (error, is_transient) = match session.fetch(request).await {
                Ok((status, body)) if status.is_success() => return Page::parse(&body),
                Ok((status, body)) => {
                    let body = String::from_utf8_lossy(&body);
                    let xml = body.find('<').map_or("", |at| &body[at..]);
                    let is_transient =
                        status.is_server_error() || matches!(status.as_u16(), 408 | 429);
                    (format!("{status}: {xml}").into(), is_transient)
                }
                Err(error) => (error, true),
            };
            if !is_transient || retries == self.retries() || started.elapsed() > RETRY_TIMEOUT {
                let url = &session.target.url;
                return Err(format!("cannot list {url}: {}", super::with_cause(&*error)).into());
            }
            tokio::time::sleep(FIRST_RETRY_PAUSE * (1 << retries)).await;
            retries += 1;
        }
    }
}

impl Session {
    async fn listing_request(&self, query: &str) -> Result<HttpRequest, BoxError> {
        let key = self.client.credentials().get_credential().await?;
        let url = url::Url::parse(&format!("{}?{query}", self.target.url))?;
        let mut request = http::Request::get(url.as_str()).body(HttpRequestBody::empty())?;
        AwsAuthorizer::new(&key, "s3", &self.target.region)
            .with_request_payer(self.target.is_requester_paying)
            .try_authorize(&mut request, None)?;
        Ok(request)
    }

    async fn fetch(&self, request: HttpRequest) -> Result<(StatusCode, bytes::Bytes), BoxError> {
        let (head, body) = self.http.execute(request).await?.into_parts();
        let body = http_body_util::Limited::new(body, MAX_PAGE_BYTES);
        let body = http_body_util::BodyExt::collect(body).await?;
        Ok((head.status, body.to_bytes()))
    }
}
