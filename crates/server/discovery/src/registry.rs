//! The discovery registry: the keys of one token in the discovery service.

use api::RawKv;
use api::etcdserverpb as pb;
use client::{Client, Error, Watch};
use config::DiscoveryConfig;

use crate::{JoinError, Registrant};

const PREFIX: &str = "/_etcd/registry";

/// A registered member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    pub key: String,
    /// `name=url,name=url2`.
    pub info: String,
    /// The revision at which the member registered.
    pub created: i64,
}

/// The cluster size and the registered members as of `revision`.
pub(crate) struct RegistryState {
    pub size: usize,
    pub peers: Vec<Peer>,
    pub revision: i64,
}

/// Access to the keys of one token.
pub(crate) struct Registry {
    service: Client,
    size_key: String,
    members_prefix: String,
    own_key: String,
    token: String,
    endpoints: String,
}

/// Logs a line with the discovery token and endpoints as fields.
macro_rules! log {
    ($level:ident, $registry:expr, $($rest:tt)*) => {
        tracing::$level!(
            "discovery-token" = $registry.token(),
            "discovery-endpoints" = $registry.endpoints(),
            $($rest)*
        )
    };
}
pub(crate) use log;

/// A failed read of the registry: `Transient` is retried, and `Permanent` ends the discovery.
pub(crate) enum ReadError {
    Transient,
    Permanent(JoinError),
}

impl Registry {
    pub(crate) fn new(service: Client, config: &DiscoveryConfig, local: &Registrant) -> Self {
        let base = join_path(PREFIX, &config.token);
        let members = format!("{base}/members");
        Self {
            service,
            size_key: format!("{base}/_config/size"),
            own_key: format!("{members}/{}", go_compat::Hex(local.id)),
            members_prefix: members,
            token: config.token.clone(),
            endpoints: config.endpoints.join(","),
        }
    }

    pub(crate) fn token(&self) -> &str {
        &self.token
    }

    pub(crate) fn endpoints(&self) -> &str {
        &self.endpoints
    }

    /// Returns this member's key.
    pub(crate) fn own_key(&self) -> &str {
        &self.own_key
    }

    /// Reads the cluster size and the registered members.
    pub(crate) async fn read(&self) -> Result<RegistryState, ReadError> {
        let size = self.size().await?;
        let range = pb::RangeRequest {
            key: self.members_prefix.clone().into(),
            range_end: client::prefix_end(self.members_prefix.as_bytes()),
            ..pb::RangeRequest::default()
        };
        let response = match self.service.range(range).await {
            Ok(response) => response,
            Err(error) => {
                log!(
                    warn,
                    self,
                    membersKeyPrefix = self.members_prefix,
                    %error,
                    "failed to get cluster members from discovery service"
                );
                return Err(ReadError::Transient);
            }
        };
        let mut peers: Vec<Peer> = Vec::new();
        for record in &response.kvs {
            if let Some(peer) = self.peer(record) {
                self.log_found(&peer);
                peers.push(peer);
            }
        }
        peers.sort_by_key(|peer| peer.created);
        Ok(RegistryState {
            size,
            peers,
            revision: response.header.map_or(0, |header| header.revision),
        })
    }

    async fn size(&self) -> Result<usize, ReadError> {
        let range = pb::RangeRequest {
            key: self.size_key.clone().into(),
            ..pb::RangeRequest::default()
        };
        let response = match self.service.range(range).await {
            Ok(response) => response,
            Err(error) => {
                log!(
                    warn,
                    self,
                    clusterSizeKey = self.size_key,
                    %error,
                    "failed to get cluster size from discovery service"
                );
                return Err(ReadError::Transient);
            }
        };
        let Some(record) = response.kvs.first() else {
            return Err(ReadError::Permanent(JoinError::SizeNotFound));
        };
        parse_size(record.value_slice()).ok_or(ReadError::Permanent(JoinError::BadSize))
    }

    /// Parses a registration. Logs a warning and returns `None` if it is malformed.
    pub(crate) fn peer(&self, record: &RawKv) -> Option<Peer> {
        let key = String::from_utf8_lossy(record.key_slice()).into_owned();
        let info = String::from_utf8_lossy(record.value_slice()).into_owned();
        if !info.contains('=') {
            log!(
                warn,
                self,
                memberKey = key,
                memberInfo = info,
                "invalid peer info returned from discovery service"
            );
            return None;
        }
        Some(Peer {
            key,
            info,
            created: record.create_revision(),
        })
    }

    pub(crate) fn log_found(&self, peer: &Peer) {
        log!(
            info,
            self,
            memberKey = peer.key,
            memberInfo = peer.info,
            "found peer from discovery service"
        );
    }

    /// Registers this member.
    pub(crate) async fn register(&self, info: &str) -> Result<(), Error> {
        let put = pb::PutRequest {
            key: self.own_key.clone().into(),
            value: info.to_owned().into(),
            ..pb::PutRequest::default()
        };
        self.service.put(put).await.map(drop)
    }

    /// Watches for registrations after revision `after`.
    pub(crate) async fn watch(&self, after: i64) -> Result<Watch, Error> {
        let watch = pb::WatchCreateRequest {
            key: self.members_prefix.clone().into(),
            range_end: client::prefix_end(self.members_prefix.as_bytes()),
            start_revision: after + 1,
            ..pb::WatchCreateRequest::default()
        };
        self.service.watch(watch).await
    }
}

/// Parses a positive integer as Go does: a sign is allowed, whitespace is not.
fn parse_size(value: &[u8]) -> Option<usize> {
    let size: i64 = std::str::from_utf8(value).ok()?.parse().ok()?;
    usize::try_from(size).ok().filter(|size| *size > 0)
}

/// Joins a token to a path like Go's `path.Join`: empty segments and `.` are dropped, and `..`
/// removes a segment.
fn join_path(base: &str, token: &str) -> String {
    let mut segments: Vec<&str> = Vec::new();
    for segment in base.split('/').chain(token.split('/')) {
        match segment {
            "" | "." => {}
            ".." => {
                segments.pop();
            }
            segment => segments.push(segment),
        }
    }
    format!("/{}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes_like_go() {
        for (text, want) in [
            ("3", Some(3)),
            ("+3", Some(3)),
            ("03", Some(3)),
            ("0", None),
            ("-1", None),
            (" 3", None),
            ("3x", None),
            ("", None),
            ("99999999999999999999", None),
        ] {
            assert_eq!(parse_size(text.as_bytes()), want, "{text}");
        }
        assert_eq!(parse_size(&[0xff]), None);
    }

    #[test]
    fn tokens_are_paths() {
        assert_eq!(join_path(PREFIX, "t"), "/_etcd/registry/t");
        assert_eq!(join_path(PREFIX, "/a//b/./c/../"), "/_etcd/registry/a/b");
    }
}
