//! A store in an S3 bucket, through the crate `object_store`. It uses only plain puts, gets,
//! listings and deletions, which every compatible server has.

mod client;
mod credentials;
mod guards;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::aws::AmazonS3;
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{ListResult, ObjectStore as _, ObjectStoreExt as _};
use tokio::runtime::Runtime;

use self::credentials::Credentials;
use super::location::Bucket;
use super::{Cancel, Child, Object, OpenOptions, Store, check_size};
use crate::Error;

/// How often a waiting call checks for cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum length of an object's key in bytes, the limit of S3.
const MAX_KEY_BYTES: usize = 1024;
/// Maximum length of a listing's continuation token in bytes. It becomes part of a URL.
const MAX_PAGE_TOKEN_BYTES: usize = 8 << 10;
/// Length to which an error message is truncated.
const MAX_ERROR_CHARS: usize = 600;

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

    fn session(&self) -> Result<Arc<Session>, Error> {
        let credentials =
            Credentials::find(&self.variables, self.bucket.uses_instance_credentials)?;
        self.check_token_files(&credentials)?;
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
        let client = guards::build(self.builder(&credentials)?).map_err(|error| invalid(&error))?;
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

    fn path(&self, name: &str) -> Result<Path, Error> {
        let path = format!("{}/{name}", self.bucket.prefix);
        let parsed = Path::parse(path.trim_matches('/')).ok();
        parsed
            .filter(|path| path.as_ref().len() <= MAX_KEY_BYTES)
            .ok_or_else(|| Error::Config("invalid S3 prefix".to_owned()))
    }

    /// Returns the name of the object or directory at `path`.
    fn name(&self, path: &Path) -> String {
        let path: &str = path.as_ref();
        let name = path.strip_prefix(&self.bucket.prefix).unwrap_or(path);
        name.trim_start_matches('/').to_owned()
    }

    /// Calls `visit` with each page of the listing of `dir`.
    fn each_page(
        &self,
        dir: &str,
        mut options: PaginatedListOptions,
        mut visit: impl FnMut(ListResult),
    ) -> Result<(), Error> {
        let dir = self.path(dir)?;
        let prefix = (!dir.as_ref().is_empty()).then(|| format!("{dir}/"));
        loop {
            let page = self.call(async |client| {
                client
                    .list_paginated(prefix.as_deref(), options.clone())
                    .await
            })?;
            visit(page.result);
            let Some(token) = page.page_token.filter(|token| !token.is_empty()) else {
                return Ok(());
            };
            if token.len() > MAX_PAGE_TOKEN_BYTES || options.page_token.as_ref() == Some(&token) {
                return Err(Error::Store(format!(
                    "{self:?}: invalid continuation token in a listing"
                )));
            }
            options.page_token = Some(token);
        }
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
        let offset = self.path(after)?.to_string();
        let options = PaginatedListOptions {
            offset: (!after.is_empty()).then_some(offset),
            ..PaginatedListOptions::default()
        };
        let mut found = Vec::new();
        self.each_page(dir, options, |page| {
            found.extend(page.objects.iter().map(|object| Object {
                name: self.name(&object.location),
                bytes: object.size,
            }));
        })?;
        // Some servers ignore the offset, or repeat objects across pages.
        found.retain(|object| *object.name > *after);
        found.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        found.dedup_by(|a, b| a.name == b.name);
        Ok(found)
    }

    fn children(&self, dir: &str) -> Result<Vec<Child>, Error> {
        let options = PaginatedListOptions {
            delimiter: Some("/".into()),
            ..PaginatedListOptions::default()
        };
        let mut found = Vec::new();
        self.each_page(dir, options, |page| {
            let dirs = page.common_prefixes.iter().map(|dir| (dir, true));
            let objects = page.objects.iter().map(|object| (&object.location, false));
            found.extend(dirs.chain(objects).map(|(path, is_dir)| Child {
                name: self.name(path),
                is_dir,
            }));
        })?;
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }

    fn delete(&self, names: &[String]) -> Result<(), Error> {
        let paths = names.iter().map(|name| self.path(name));
        let paths: Vec<Path> = paths.collect::<Result<_, _>>()?;
        self.call(async |client| {
            let mut results = client.delete_stream(stream::iter(paths).map(Ok).boxed());
            while let Some(result) = results.next().await {
                match result {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        })
    }
}
