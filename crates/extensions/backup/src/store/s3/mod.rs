//! A store in an S3 bucket, through the crate `object_store`. It uses only plain puts, gets,
//! listings and deletions, which every compatible server has.

mod client;
mod connector;
mod credentials;
mod guards;
mod listing;
mod slow_down;
mod unsent;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::aws::AmazonS3;
use object_store::client::{HttpClient, HttpConnector};
use object_store::path::Path;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use primitives::Mutex;
use tokio::runtime::Runtime;

use self::client::Target;
use self::credentials::Credentials;
use self::listing::Query;
use super::location::Bucket;
use super::{Cancel, Child, Object, OpenOptions, Store, check_size};
use crate::Error;

/// How often a waiting call checks for cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum length of an object's key in bytes, the limit of S3.
const MAX_KEY_BYTES: usize = 1024;
/// How long a request is retried while the store is busy. No request is retried after that.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Length to which an error message is truncated.
const MAX_ERROR_CHARS: usize = 600;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A directory in a bucket.
pub(super) struct S3 {
    bucket: Bucket,
    variables: BTreeMap<String, String>,
    cancel: Cancel,
    is_writer: bool,
    /// The number of bytes sent and received.
    transferred: Arc<AtomicU64>,
    /// It is created on first use, and again when the credentials change.
    session: Mutex<Option<Arc<Session>>>,
}

struct Session {
    credentials: Credentials,
    client: AmazonS3,
    target: Target,
    /// Sends the listing requests.
    http: HttpClient,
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
            transferred: Arc::default(),
            session: Mutex::default(),
        }
    }

    fn session(&self) -> Result<Arc<Session>, Error> {
        let credentials =
            Credentials::find(&self.variables, self.bucket.uses_instance_credentials)?;
        self.check_token_files(&credentials)?;
        let mut session = self.session.lock();
        if let Some(current) = session.as_ref().filter(|s| s.credentials == credentials) {
            return Ok(Arc::clone(current));
        }
        let invalid = |error: &dyn std::error::Error| {
            Error::Config(format!(
                "cannot set up the S3 client: {}",
                describe(error, &credentials)
            ))
        };
        let target = self.target()?;
        let connector = self.connector(&credentials)?;
        let builder = self.builder(&target, &connector, &credentials)?;
        let client = quietly(|| guards::build(builder)).map_err(|error| invalid(&error))?;
        let http = HttpConnector::connect(&connector, &target.client_options());
        let http = http.map_err(|error| invalid(&error))?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = Some(runtime.map_err(|error| invalid(&error))?);
        let new = Session {
            credentials,
            client,
            target,
            http,
            runtime,
        };
        Ok(Arc::clone(session.insert(Arc::new(new))))
    }

    fn path(&self, name: &str) -> Result<Path, Error> {
        let path = format!("{}/{name}", self.bucket.prefix);
        let parsed = Path::parse(path.trim_matches('/')).ok();
        parsed
            .filter(|path| path.as_ref().len() <= MAX_KEY_BYTES)
            .ok_or_else(|| Error::Config("invalid S3 prefix".to_owned()))
    }

    /// Returns the start of all keys in `dir`.
    fn key_prefix(&self, dir: &str) -> Result<String, Error> {
        let path = self.path(dir)?.to_string();
        Ok(if path.is_empty() { path } else { path + "/" })
    }

    /// Returns the name of the object or directory with this key, or `None` if no name in `dir`
    /// leads to it, as with a doubled slash or the marker that a console creates for a folder.
    fn name(&self, dir_prefix: &str, key: &str) -> Option<String> {
        let is_exact = Path::parse(key).is_ok_and(|path| path.as_ref() == key);
        let name = key.strip_prefix(&self.bucket.prefix)?;
        (is_exact && key.starts_with(dir_prefix) && key.len() <= MAX_KEY_BYTES)
            .then(|| name.trim_start_matches('/').to_owned())
    }

    /// Runs a request on the calling thread.
    fn call<T>(
        &self,
        request: impl AsyncFnOnce(&Session) -> Result<T, BoxError>,
    ) -> Result<T, Error> {
        let session = self.session()?;
        quietly(|| {
            let cancelled = async {
                while !(self.cancel)() {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            let failed = |error: BoxError| {
                Error::Store(format!(
                    "{self:?}: {}",
                    describe(&*error, &session.credentials)
                ))
            };
            session
                .runtime
                .as_ref()
                .ok_or(Error::Cancelled)?
                .block_on(async {
                    tokio::select! {
                        result = request(&session) => result.map_err(failed),
                        () = cancelled => Err(Error::Cancelled),
                    }
                })
        })
    }
}

/// Runs `work` without the libraries' own log lines, which can contain headers and response bodies.
fn quietly<T>(work: impl FnOnce() -> T) -> T {
    tracing::dispatcher::with_default(&tracing::Dispatch::none(), work)
}

/// Formats an error with its root cause.
fn with_cause(error: &dyn std::error::Error) -> String {
    let text = error.to_string();
    let root = std::iter::successors(error.source(), |error| error.source()).last();
    match root.map(ToString::to_string) {
        Some(root) if !text.contains(&root) => format!("{text}: {root}"),
        _ => text,
    }
}

/// Formats an error without secrets. Of a response body only the error code remains, because some
/// servers echo the signed headers.
fn describe(error: &dyn std::error::Error, credentials: &Credentials) -> String {
    let mut text = with_cause(error);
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
        self.call(async |session| Ok(session.client.put(&path, content.into()).await.map(drop)?))
    }

    fn get(&self, name: &str, max_bytes: u64) -> Result<Bytes, Error> {
        let path = self.path(name)?;
        self.call(async |session| match session.client.get(&path).await {
            Err(object_store::Error::NotFound { .. }) => Ok(Err(Error::Missing(name.to_owned()))),
            Err(error) => Err(error.into()),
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
        let prefix = self.key_prefix(dir)?;
        let offset = self.path(after)?.to_string();
        let query = Query {
            prefix: &prefix,
            after: if after.is_empty() { "" } else { &offset },
            is_shallow: false,
        };
        let mut found = Vec::new();
        self.each_page(query, |page| {
            found.extend(page.contents.iter().filter_map(|object| {
                let name = self.name(&prefix, &object.key)?;
                let bytes = object.size;
                // Some servers ignore the offset.
                (*name > *after).then_some(Object { name, bytes })
            }));
        })?;
        // Some servers repeat objects across pages.
        found.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        found.dedup_by(|a, b| a.name == b.name);
        Ok(found)
    }

    fn children(&self, dir: &str) -> Result<Vec<Child>, Error> {
        let prefix = self.key_prefix(dir)?;
        let query = Query {
            prefix: &prefix,
            after: "",
            is_shallow: true,
        };
        let mut found = Vec::new();
        self.each_page(query, |page| {
            let dirs = page.common_prefixes.iter().map(|dir| dir.prefix.as_str());
            let dirs = dirs.map(|dir| (dir.strip_suffix('/').unwrap_or(dir), true));
            let objects = page
                .contents
                .iter()
                .map(|object| (object.key.as_str(), false));
            found.extend(dirs.chain(objects).filter_map(|(key, is_dir)| {
                let name = self.name(&prefix, key)?;
                Some(Child { name, is_dir })
            }));
        })?;
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }

    fn delete(&self, names: &[String]) -> Result<(), Error> {
        let paths = names.iter().map(|name| self.path(name));
        let paths: Vec<Path> = paths.collect::<Result<_, _>>()?;
        self.call(async |session| {
            let mut results = session
                .client
                .delete_stream(futures_util::stream::iter(paths).map(Ok).boxed());
            while let Some(result) = results.next().await {
                match result {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Ok(())
        })
    }

    fn activity(&self) -> u64 {
        self.transferred.load(Ordering::Relaxed) / super::BYTES_PER_ACTIVITY
    }
}
