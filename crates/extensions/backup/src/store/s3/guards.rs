//! Checks of everything that `object_store` turns into a URL or a header.
//!
//! The library panics on text that it cannot send, and a panic aborts the member. Such text can
//! come from the settings, from token files and from the responses of credential services.

use std::sync::Arc;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredential, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};

use crate::Error;

/// Maximum length of a URL or another setting in bytes. A whole request URL must fit in 64 KiB.
pub(super) const MAX_SETTING_BYTES: usize = 2 << 10;
/// Maximum length of a token file in bytes. Percent-encoding can triple it.
const MAX_TOKEN_BYTES: usize = 16 << 10;

/// Fails unless both of the library's URL parsers accept `text`. The error names it as `what`, and
/// does not repeat it.
pub(super) fn check_url(what: &str, text: &str) -> Result<(), Error> {
    let has_scheme = text.starts_with("http://") || text.starts_with("https://");
    let is_valid = text.parse::<http::Uri>().is_ok_and(|uri| {
        uri.host().is_some_and(|host| !host.is_empty()) && url::Url::parse(&uri.to_string()).is_ok()
    });
    if has_scheme && is_valid && text.len() <= MAX_SETTING_BYTES {
        return Ok(());
    }
    Err(Error::Config(format!(
        "{what} is not a valid http:// or https:// URL"
    )))
}

/// Fails if the file that variable `name` points to cannot be sent in a URL or, if `is_header`, in
/// a header. The library reports an unreadable file itself.
pub(super) fn check_token_file(name: &str, path: &str, is_header: bool) -> Result<(), Error> {
    let token = std::fs::read(path).unwrap_or_default();
    if token.len() > MAX_TOKEN_BYTES || is_header && http::HeaderValue::from_bytes(&token).is_err()
    {
        return Err(Error::Config(format!(
            "{name} {path} is too long, or contains a line break or a control character"
        )));
    }
    Ok(())
}

/// Returns whether a key's ID and session token can be sent in headers.
pub(super) fn is_sendable(id: &str, token: Option<&str>) -> bool {
    let mut sent = id.bytes().chain(token.unwrap_or_default().bytes());
    sent.all(|byte| byte.is_ascii_graphic())
}

/// Builds a client that checks each key before it signs with it.
pub(super) fn build(builder: AmazonS3Builder) -> object_store::Result<AmazonS3> {
    // The library's providers are private, and only a client hands one out.
    let provider = Arc::clone(builder.clone().build()?.credentials());
    builder
        .with_credentials(Arc::new(CheckedKeys(provider)))
        .build()
}

#[derive(Debug)]
struct CheckedKeys(AwsCredentialProvider);

#[async_trait]
impl CredentialProvider for CheckedKeys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let key = self.0.get_credential().await?;
        if is_sendable(&key.key_id, key.token.as_deref()) {
            return Ok(key);
        }
        Err(object_store::Error::Generic {
            store: "S3",
            source: "the credential service has sent a malformed key".into(),
        })
    }
}

/// Checks the instance metadata service's token and role name, which go into the next request.
#[derive(Debug)]
pub(super) struct CheckedMetadata(pub HttpClient);

#[async_trait]
impl HttpService for CheckedMetadata {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let path = request.uri().path();
        let is_reused =
            path.ends_with("/latest/api/token") || path.ends_with("/iam/security-credentials/");
        let response = self.0.execute(request).await?;
        if !is_reused || !response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let text = body.bytes().await?;
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"+=,.@_-/".contains(byte);
        if text.len() > MAX_SETTING_BYTES || !text.iter().all(is_plain) {
            let reason = "the metadata service has sent a malformed token or role";
            return Err(HttpError::new_boxed(HttpErrorKind::Decode, reason.into()));
        }
        Ok(HttpResponse::from_parts(head, text.into()))
    }
}
