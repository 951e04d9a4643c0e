//! `--resolver-prefix`: proxies tell clients of each other.
//!
//! Each has a key with its address under a lease. The list of members that clients ask for is that of the proxies, so that
//! clients which renew their endpoints stay with them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use api::etcdserverpb as pb;
use api::mvccpb::event::EventType;
use bytes::Bytes;
use http::HeaderMap;
use serde_json::json;
use service::method::Method;
use tokio::time::Instant;
use tonic::Status;

use super::calls::{self, Watching};
use super::namespace::Namespace;
use crate::upstream::Upstream;

/// Pause before anything is tried again.
const PAUSE: Duration = Duration::from_secs(1);

/// What the flags say about it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    /// `--resolver-prefix`; empty: tell nobody.
    pub prefix: String,
    /// `--advertise-client-url`.
    pub address: String,
    /// `--resolver-ttl` in seconds.
    pub ttl: i64,
}

/// The proxies that are known.
pub(crate) struct Registry {
    settings: Settings,
    namespace: Namespace,
    /// Name and address by key.
    proxies: Mutex<BTreeMap<Bytes, (String, String)>>,
}

impl Registry {
    pub fn new(settings: Settings, namespace: Namespace) -> Self {
        Self {
            settings,
            namespace,
            proxies: Mutex::default(),
        }
    }

    /// The members as clients are told: all proxies, or this one; `None` when clients shall see the real ones.
    pub fn members(&self) -> Option<pb::MemberListResponse> {
        if self.settings.address.is_empty() {
            return None;
        }
        let member = |(name, url): (String, String)| pb::Member {
            name,
            client_urls: vec![url],
            ..Default::default()
        };
        let proxies = self.proxies.lock().unwrap_or_else(PoisonError::into_inner);
        let mut known: Vec<_> = proxies.values().cloned().map(member).collect();
        if known.is_empty() {
            known.push(member((host_name(), self.settings.address.clone())));
        }
        Some(pb::MemberListResponse {
            header: None,
            members: known,
        })
    }

    /// Registers this proxy for as long as it runs, and follows the others.
    pub async fn keep(self: Arc<Self>, upstream: Arc<Upstream>) {
        if self.settings.prefix.is_empty() {
            return;
        }
        let following = Arc::clone(&self);
        let members = Arc::clone(&upstream);
        tokio::spawn(async move {
            loop {
                let Err(error) = following.follow(&members).await;
                let error = error.message();
                tracing::warn!(error, "failed to establish endpoint watch");
                tokio::time::sleep(PAUSE).await;
            }
        });
        loop {
            match self.register(&upstream).await {
                Ok(()) => {
                    tracing::warn!("session expired; possible network partition or server restart");
                    tracing::warn!("creating a new session to rejoin");
                }
                Err(error) => {
                    let error = error.message();
                    tracing::warn!(error, "failed to create a session");
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Stores the key of this proxy and renews its lease until that is gone.
    async fn register(&self, upstream: &Arc<Upstream>) -> Result<(), Status> {
        let Settings {
            prefix,
            address,
            ttl,
        } = &self.settings;
        let none = HeaderMap::new();
        let grant = pb::LeaseGrantRequest { ttl: *ttl, id: 0 };
        let lease: pb::LeaseGrantResponse =
            calls::call(upstream, Method::LeaseGrant, &none, &grant).await?;
        let metadata = json!({ "name": host_name() }).to_string();
        let value = format!(
            "{{\"Op\":0,\"Addr\":{},\"Metadata\":{}}}",
            json!(address),
            json!(metadata)
        );
        let key = Bytes::from(format!("{prefix}/{address}"));
        let put = pb::PutRequest {
            key: self.namespace.key(&key),
            value: value.into(),
            lease: lease.id,
            ..Default::default()
        };
        let _: pb::PutResponse = calls::call(upstream, Method::Put, &none, &put).await?;
        tracing::info!(
            addr = address,
            "lease-ttl" = ttl,
            "registered session with lease"
        );
        let life = Duration::from_secs(lease.ttl.max(1).unsigned_abs());
        let mut end = Instant::now() + life;
        while Instant::now() < end {
            tokio::time::sleep(life / 3).await;
            let asked = Instant::now();
            match calls::renew(upstream, lease.id).await {
                Ok(0) => return Ok(()),
                Ok(_) => end = asked + life,
                Err(error) => {
                    tracing::debug!(error = error.message(), "the lease was not renewed");
                }
            }
        }
        Ok(())
    }

    /// Reads the keys of all proxies, then their changes until the stream ends.
    async fn follow(&self, upstream: &Arc<Upstream>) -> Result<Infallible, Status> {
        let none = HeaderMap::new();
        let prefix = self
            .namespace
            .key(&format!("{}/", self.settings.prefix).into());
        let (key, range_end) = Namespace::of(prefix).everything();
        let range = pb::RangeRequest {
            key: key.clone(),
            range_end: range_end.clone(),
            ..Default::default()
        };
        let all: pb::RangeResponse = calls::call(upstream, Method::Range, &none, &range).await?;
        let known = all
            .kvs
            .iter()
            .filter_map(|kv| Some((kv.key(), read(&kv.value())?)));
        *self.proxies.lock().unwrap_or_else(PoisonError::into_inner) = known.collect();
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: all.header.unwrap_or_default().revision + 1,
            ..Default::default()
        };
        let mut watching = Watching::start(upstream, &none, create)?;
        loop {
            let answer = watching.next().await?;
            let mut proxies = self.proxies.lock().unwrap_or_else(PoisonError::into_inner);
            for event in answer.events {
                let kind = event.r#type();
                let kv = event.kv.unwrap_or_default();
                match read(&kv.value()).filter(|_| kind == EventType::Put) {
                    Some(proxy) => proxies.insert(kv.key(), proxy),
                    None => proxies.remove(&kv.key()),
                };
            }
        }
    }
}

/// Name and address of a proxy from the value of its key.
fn read(value: &[u8]) -> Option<(String, String)> {
    let endpoint: serde_json::Value = serde_json::from_slice(value).ok()?;
    let metadata = endpoint["Metadata"].as_str().unwrap_or("{}");
    let metadata: serde_json::Value = serde_json::from_str(metadata).unwrap_or_default();
    let name = metadata["name"].as_str().unwrap_or_default();
    Some((name.to_owned(), endpoint["Addr"].as_str()?.to_owned()))
}

fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    name.unwrap_or_default().trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxies_of_go_are_understood() {
        let value = br#"{"Op":0,"Addr":"127.0.0.1:23790","Metadata":"{\"name\":\"vm\"}"}"#;
        let proxy = ("vm".to_owned(), "127.0.0.1:23790".to_owned());
        assert_eq!(read(value), Some(proxy));
        assert_eq!(read(b"nothing"), None);
    }
}
