//! A store in an S3 bucket, through the crate `object_store`. It uses only plain puts, gets,
//! listings and deletions, which every compatible server has.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use go_compat::Url;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{
    Certificate, ClientOptions, ObjectStore as _, ObjectStoreExt as _, RetryConfig,
};
use tokio::runtime::Runtime;

use super::credentials::Credentials;
use super::location::Bucket;
use super::{Cancel, Object, OpenOptions, Store, check_size};
use crate::Error;

/// Timeout of one request. A piece must be transferred within it.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// A request that has taken this long is not retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Retries of a writer's request. The writer repeats the step anyway, and reports the failure.
const WRITER_RETRIES: usize = 2;
/// Retries of a reader's request.
const READER_RETRIES: usize = 6;
/// How often a waiting call checks for cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Number of objects in one deletion request, the limit of S3.
const DELETIONS_PER_REQUEST: usize = 1000;
/// Length to which an error message is truncated.
const MAX_ERROR_CHARS: usize = 600;

/// The variables that are passed to `object_store` as they are.
const OPTIONS: [&str; 6] = [
    "AWS_CHECKSUM_ALGORITHM",
    "AWS_DISABLE_BULK_DELETE",
    "AWS_REQUEST_PAYER",
    "AWS_SERVER_SIDE_ENCRYPTION",
    "AWS_SSE_KMS_KEY_ID",
    "AWS_VIRTUAL_HOSTED_STYLE_REQUEST",
];
/// The variables of [`Credentials::WebIdentity`].
const WEB_IDENTITY: [&str; 4] = [
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_ENDPOINT_URL_STS",
];
/// The variables of [`Credentials::Instance`] in a container.
const CONTAINER: [&str; 3] = [
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];

/// A directory in a bucket.
pub(super) struct S3 {
    bucket: Bucket,
    variables: BTreeMap<String, String>,
    cancel: Cancel,
    is_writer: bool,
    /// It is created on first use, and again when the credentials change.
    session: Mutex<Option<Arc<Session>>>,
}

struct Session {
    credentials: Credentials,
    client: AmazonS3,
    /// `None` only while the session is dropped.
    runtime: Option<Runtime>,
}

impl Drop for Session {
    fn drop(&mut self) {
        // Dropping the runtime would wait for a name lookup, and panic inside another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl std::fmt::Debug for S3 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "s3://{}/{}", self.bucket.name, self.bucket.prefix)
    }
}

impl S3 {
    pub fn new(bucket: Bucket, options: OpenOptions<'_>) -> Self {
        Self {
            bucket,
            variables: options.variables,
            cancel: options.cancel,
            is_writer: options.data_dir.is_some(),
            session: Mutex::default(),
        }
    }

    /// Returns the first of these variables that is set.
    fn variable(&self, names: &[&str]) -> Option<&str> {
        let mut values = names.iter().filter_map(|name| self.variables.get(*name));
        values.next().map(String::as_str)
    }

    fn session(&self) -> Result<Arc<Session>, Error> {
        let credentials =
            Credentials::find(&self.variables, self.bucket.uses_instance_credentials)?;
        let mut session = self.session.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(current) = session.as_ref().filter(|s| s.credentials == credentials) {
            return Ok(Arc::clone(current));
        }
        let invalid = |error: &dyn std::error::Error| {
            Error::Config(format!(
                "cannot set up the S3 client: {}",
                describe(error, &credentials)
            ))
        };
        let client = self
            .builder(&credentials)?
            .build()
            .map_err(|error| invalid(&error))?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = Some(runtime.map_err(|error| invalid(&error))?);
        let new = Session {
            credentials,
            client,
            runtime,
        };
        Ok(Arc::clone(session.insert(Arc::new(new))))
    }

    fn builder(&self, credentials: &Credentials) -> Result<AmazonS3Builder, Error> {
        let endpoint = self.endpoint()?;
        let is_plain = endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));
        // A minimal image has no CA certificates, and loading them would fail.
        let needs_no_tls = is_plain && matches!(credentials, Credentials::Key(_));
        let options = self
            .client_options()?
            .with_no_system_certificates(needs_no_tls);
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&self.bucket.name)
            .with_region(self.region()?)
            .with_client_options(options.with_allow_http(is_plain))
            .with_retry(RetryConfig {
                max_retries: if self.is_writer {
                    WRITER_RETRIES
                } else {
                    READER_RETRIES
                },
                retry_timeout: RETRY_TIMEOUT,
                ..RetryConfig::default()
            });
        if let Some(endpoint) = endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        let mut passed = OPTIONS.to_vec();
        match credentials {
            Credentials::Key(key) => {
                builder = builder
                    .with_access_key_id(&key.id)
                    .with_secret_access_key(&key.secret);
                if let Some(token) = &key.token {
                    builder = builder.with_token(token);
                }
            }
            Credentials::WebIdentity => passed.extend(WEB_IDENTITY),
            Credentials::Instance => {
                passed.extend(CONTAINER);
                if let Some(endpoint) = self.variable(&["AWS_EC2_METADATA_SERVICE_ENDPOINT"]) {
                    builder = builder.with_metadata_endpoint(endpoint.trim_end_matches('/'));
                }
            }
        }
        for name in passed {
            let key = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>();
            if let (Ok(key), Some(value)) = (key, self.variable(&[name])) {
                builder = builder.with_config(key, value);
            }
        }
        Ok(builder)
    }

    /// Returns the endpoint, or `None` for that of AWS. The request signer would panic on a
    /// malformed one.
    fn endpoint(&self) -> Result<Option<&str>, Error> {
        let variable = self.variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]);
        let Some(endpoint) = self.bucket.endpoint.as_deref().or(variable) else {
            return Ok(None);
        };
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._:/[]".contains(c);
        let has_host = Url::parse(endpoint).is_ok_and(|url| {
            !url.hostname().is_empty()
                && (url.port().is_empty() || url.port().parse::<u16>().is_ok())
        });
        let has_scheme = endpoint.starts_with("http://") || endpoint.starts_with("https://");
        if !has_scheme || !has_host || !endpoint.chars().all(is_plain) {
            let advice = "the S3 endpoint must be a URL such as https://s3.example.com:9000";
            return Err(Error::Config(advice.to_owned()));
        }
        let allows_http = self
            .variable(&["AWS_ALLOW_HTTP"])
            .and_then(go_compat::parse_bool);
        if endpoint.starts_with("http://") && allows_http != Some(true) {
            let advice = "the S3 endpoint does not use TLS; set AWS_ALLOW_HTTP=true to allow that";
            return Err(Error::Config(advice.to_owned()));
        }
        Ok(Some(endpoint))
    }

    fn region(&self) -> Result<&str, Error> {
        let variable = self.variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let region = self
            .bucket
            .region
            .as_deref()
            .or(variable)
            .unwrap_or("us-east-1");
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
        if region.is_empty() || !region.chars().all(is_valid) {
            return Err(Error::Config("invalid S3 region".to_owned()));
        }
        Ok(region)
    }

    fn client_options(&self) -> Result<ClientOptions, Error> {
        let options = ClientOptions::new().with_timeout(REQUEST_TIMEOUT);
        let Some(path) = self.variable(&["AWS_CA_BUNDLE"]) else {
            return Ok(options);
        };
        let invalid = |reason: String| Error::Config(format!("AWS_CA_BUNDLE {path}: {reason}"));
        let pem = std::fs::read(path).map_err(|error| invalid(go_compat::os_error(&error)))?;
        let certificates = Certificate::from_pem_bundle(&pem).unwrap_or_default();
        if certificates.is_empty() {
            return Err(invalid("no valid certificate".to_owned()));
        }
        Ok(certificates
            .into_iter()
            .fold(options, ClientOptions::with_root_certificate))
    }

    fn path(&self, name: &str) -> Result<Path, Error> {
        let path = format!("{}/{name}", self.bucket.prefix);
        Path::parse(path.trim_matches('/'))
            .map_err(|_| Error::Config("invalid S3 prefix".to_owned()))
    }

    /// Returns the name of the object or directory at `path`.
    fn name(&self, path: &Path) -> String {
        let path: &str = path.as_ref();
        let name = path.strip_prefix(&self.bucket.prefix).unwrap_or(path);
        name.trim_start_matches('/').to_owned()
    }

    /// Runs a request on the calling thread. The libraries' own log lines are suppressed, because
    /// they can contain headers and response bodies.
    fn call<T>(
        &self,
        request: impl AsyncFnOnce(&AmazonS3) -> object_store::Result<T>,
    ) -> Result<T, Error> {
        tracing::dispatcher::with_default(&tracing::Dispatch::none(), || {
            let session = self.session()?;
            let cancelled = async {
                while !(self.cancel)() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            let failed = |error| {
                Error::Store(format!(
                    "{self:?}: {}",
                    describe(&error, &session.credentials)
                ))
            };
            session
                .runtime
                .as_ref()
                .ok_or(Error::Cancelled)?
                .block_on(async {
                    tokio::select! {
                        result = request(&session.client) => result.map_err(failed),
                        () = cancelled => Err(Error::Cancelled),
                    }
                })
        })
    }
}

/// Formats an error with its root cause. Of a response body only the error code remains, because
/// some servers echo the signed headers.
fn describe(error: &dyn std::error::Error, credentials: &Credentials) -> String {
    let mut text = error.to_string();
    let root = std::iter::successors(error.source(), |error| error.source()).last();
    if let Some(root) = root
        .map(ToString::to_string)
        .filter(|root| !text.contains(root))
    {
        text = format!("{text}: {root}");
    }
    if let Some((before, body)) = text.split_once('<') {
        let code = body
            .split_once("<Code>")
            .and_then(|(_, rest)| rest.split_once('<'));
        text = format!("{before}{}", code.map_or("", |(code, _)| code));
    }
    if let Credentials::Key(key) = credentials {
        for secret in key.token.iter().chain([&key.secret]) {
            text = text.replace(secret, "[redacted]");
        }
    }
    // The request for temporary keys has the identity token in its query.
    let words = text
        .split_whitespace()
        .map(|word| word.split_once('?').map_or(word, |(url, _)| url));
    let text = words.collect::<Vec<_>>().join(" ");
    text.chars()
        .filter(|c| !c.is_control())
        .take(MAX_ERROR_CHARS)
        .collect()
}

impl Store for S3 {
    fn put(&self, name: &str, content: Bytes) -> Result<(), Error> {
        let path = self.path(name)?;
        self.call(async |client| client.put(&path, content.into()).await.map(drop))
    }

    fn get(&self, name: &str, max_bytes: u64) -> Result<Bytes, Error> {
        let path = self.path(name)?;
        self.call(async |client| match client.get(&path).await {
            Err(object_store::Error::NotFound { .. }) => Ok(Err(Error::Missing(name.to_owned()))),
            Err(error) => Err(error),
            Ok(object) => match check_size(name, object.meta.size, max_bytes) {
                Ok(()) => {
                    // Grow with the data, not by the size that the server claims.
                    let chunks: Vec<Bytes> = object.into_stream().try_collect().await?;
                    Ok(Ok(chunks.concat().into()))
                }
                Err(error) => Ok(Err(error)),
            },
        })?
    }

    fn list(&self, dir: &str, after: &str) -> Result<Vec<Object>, Error> {
        let (dir, offset) = (self.path(dir)?, self.path(after)?);
        let mut found: Vec<Object> = self.call(async |client| {
            let listing = if after.is_empty() {
                client.list(Some(&dir))
            } else {
                client.list_with_offset(Some(&dir), &offset)
            };
            let objects = listing.map_ok(|object| Object {
                name: self.name(&object.location),
                bytes: object.size,
            });
            objects.try_collect().await
        })?;
        // Some servers ignore the offset, or repeat objects across pages.
        found.retain(|object| *object.name > *after);
        found.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        found.dedup_by(|a, b| a.name == b.name);
        Ok(found)
    }

    fn directories(&self) -> Result<Vec<String>, Error> {
        let root = self.path("")?;
        let listing = self.call(async |client| client.list_with_delimiter(Some(&root)).await)?;
        Ok(listing
            .common_prefixes
            .iter()
            .map(|dir| self.name(dir))
            .collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), Error> {
        for names in names.chunks(DELETIONS_PER_REQUEST) {
            let paths: Vec<Path> = names
                .iter()
                .map(|name| self.path(name))
                .collect::<Result<_, _>>()?;
            self.call(async |client| {
                let mut results = client.delete_stream(stream::iter(paths).map(Ok).boxed());
                while let Some(result) = results.next().await {
                    match result {
                        Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                        Err(error) => return Err(error),
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}
