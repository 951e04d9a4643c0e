//! Backup URLs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use go_compat::{Url, quote};

use super::{Cancel, Directory, Store};
use crate::Error;

/// A parsed backup URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location(Place);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    Directory(PathBuf),
    #[cfg_attr(not(feature = "s3"), allow(dead_code))]
    Bucket(Bucket),
}

/// The parts of an `s3://` URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Bucket {
    pub name: String,
    /// The directory in the bucket, without leading or trailing slashes.
    pub prefix: String,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// Whether the operator has selected the credentials of the machine or container.
    pub uses_instance_credentials: bool,
}

/// What a store needs besides its location.
#[derive(Clone)]
pub struct OpenOptions<'a> {
    /// The environment variables, for the `AWS_*` settings.
    pub variables: BTreeMap<String, String>,
    /// Aborts waiting requests.
    pub cancel: Cancel,
    /// The data directory of the member that writes. `None` for a reader.
    pub data_dir: Option<&'a Path>,
    /// The separate WAL directory of that member.
    pub wal_dir: Option<&'a Path>,
}

impl OpenOptions<'_> {
    /// Returns the options of a reader, with the environment of this process.
    pub fn new(cancel: Cancel) -> Self {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .filter(|(name, value)| {
                !value.is_empty() && (name.starts_with("AWS_") || name == "HOME")
            });
        Self {
            variables: variables.collect(),
            cancel,
            data_dir: None,
            wal_dir: None,
        }
    }
}

impl Location {
    /// Parses `file:///path` or `s3://bucket/prefix`. Errors never repeat the URL, which may
    /// contain a secret by mistake.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let invalid = |reason: &str| Error::Config(format!("invalid backup URL: {reason}"));
        let url = Url::parse(text).map_err(|_| invalid("malformed"))?;
        if url.userinfo.is_some() {
            return Err(invalid(
                "it must not contain credentials; use AWS_ACCESS_KEY_ID or a credentials file",
            ));
        }
        if !url.fragment.is_empty() {
            return Err(invalid("write '#' as %23"));
        }
        let place = match url.scheme.as_str() {
            "file" => directory(&url).map(Place::Directory),
            "s3" if cfg!(feature = "s3") => bucket(&url).map(Place::Bucket),
            "s3" => Err("this build does not support s3://".to_owned()),
            _ => Err("it must be an absolute path, or start with file:// or s3://".to_owned()),
        };
        place.map(Self).map_err(|reason| invalid(&reason))
    }

    /// Like [`Location::parse`], but takes text without a scheme as the path of a directory.
    pub fn parse_url_or_path(text: &str) -> Result<Self, Error> {
        if text.is_empty() || text.contains("://") || text.starts_with("file:") {
            return Self::parse(text);
        }
        Ok(Self(Place::Directory(text.into())))
    }

    /// Returns the directory, unless this is a bucket.
    pub fn into_directory(self) -> Option<PathBuf> {
        match self.0 {
            Place::Directory(path) => Some(path),
            Place::Bucket(_) => None,
        }
    }

    /// Returns the store, which is not read or contacted until it is used.
    pub fn open(&self, options: OpenOptions<'_>) -> Arc<dyn Store> {
        match &self.0 {
            Place::Directory(path) => {
                // After a start as root, the member's own user must be able to continue.
                let fs = match options.data_dir {
                    Some(data_dir) => disk::for_member(data_dir, options.wal_dir),
                    None => Arc::new(disk::RealFs),
                };
                Arc::new(Directory::new(fs, path, options.data_dir).with_wal_dir(options.wal_dir))
            }
            #[cfg(feature = "s3")]
            Place::Bucket(bucket) => Arc::new(super::s3::S3::new(bucket.clone(), options)),
            #[cfg(not(feature = "s3"))]
            Place::Bucket(_) => unreachable!("`parse` rejects the scheme"),
        }
    }
}

fn directory(url: &Url) -> Result<PathBuf, String> {
    if !matches!(url.host.as_str(), "" | "localhost") || !url.path.starts_with('/') {
        return Err("file:// needs an absolute path, as in file:///var/backups/etcd".to_owned());
    }
    if url.query.is_some() {
        return Err("file:// takes no options; write '?' as %3F".to_owned());
    }
    Ok(url.decoded_path().into())
}

fn bucket(url: &Url) -> Result<Bucket, String> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if url.host.is_empty() || !url.host.chars().all(is_valid) {
        return Err("s3:// needs the name of a bucket, as in s3://bucket/prefix".to_owned());
    }
    let path = url.decoded_path();
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    if parts.iter().any(|part| matches!(*part, "." | "..")) {
        return Err("the prefix must not contain '.' or '..'".to_owned());
    }
    let mut bucket = Bucket {
        name: url.host.clone(),
        prefix: parts.join("/"),
        ..Bucket::default()
    };
    for (name, value) in url.query_pairs() {
        match (name.as_str(), value.as_str()) {
            ("endpoint", _) if value.contains('@') => {
                return Err("the endpoint must not contain credentials".to_owned());
            }
            ("endpoint", _) => bucket.endpoint = Some(value),
            ("region", _) => bucket.region = Some(value),
            ("credentials", "instance") => bucket.uses_instance_credentials = true,
            _ => {
                return Err(format!(
                    "unsupported option {}; the options are endpoint=URL, region=NAME and credentials=instance",
                    quote(&name)
                ));
            }
        }
    }
    Ok(bucket)
}
