//! `--resolver-prefix`: registration and discovery of proxies.
//!
//! Each proxy stores its address in a key with a lease. `MemberList` returns the proxies instead of
//! the members, so that clients that sync their endpoints stay behind the proxies.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::mvccpb::event::EventType;
use api::namespace::Namespace;
use bytes::Bytes;
use http::HeaderMap;
use member_api::method::Method;
use primitives::Mutex;
use serde_json::json;
use tokio::time::Instant;
use tonic::Status;

use super::calls::{self, SingleWatch};
use crate::upstream::Upstream;

/// Delay before a failed operation is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The registration flags.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    /// `--resolver-prefix`. Empty disables registration.
    pub prefix: String,
    /// `--advertise-client-url`.
    pub address: String,
    /// `--resolver-ttl` in seconds.
    pub ttl: i64,
}

/// The registered proxies.
pub(crate) struct Registry {
    settings: Settings,
    namespace: Namespace,
    /// The name and address of each proxy, by key.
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

    /// Returns the member list for clients: all registered proxies, or only this one. `None` means
    /// that clients see the real members.
    pub fn members(&self) -> Option<pb::MemberListResponse> {
        if self.settings.address.is_empty() {
            return None;
        }
        let member = |(name, url): (String, String)| pb::Member {
            name,
            client_urls: vec![url],
            ..Default::default()
        };
        let proxies = self.proxies.lock();
        let mut known: Vec<_> = proxies.values().cloned().map(member).collect();
        if known.is_empty() {
            known.push(member((host_name(), self.settings.address.clone())));
        }
        Some(pb::MemberListResponse {
            header: None,
            members: known,
        })
    }

    /// Keeps this proxy registered for as long as it runs, and watches the other registrations.
    pub async fn run(self: Arc<Self>, upstream: Arc<Upstream>) {
        if self.settings.prefix.is_empty() {
            return;
        }
        let registry = Arc::clone(&self);
        let members = Arc::clone(&upstream);
        tokio::spawn(async move {
            loop {
                let Err(error) = registry.watch_proxies(&members).await;
                let error = error.message();
                tracing::warn!(error, "failed to establish endpoint watch");
                tokio::time::sleep(RETRY_DELAY).await;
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
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Stores this proxy's key and renews its lease until the lease expires.
    async fn register(&self, upstream: &Arc<Upstream>) -> Result<(), Status> {
        let Settings {
            prefix,
            address,
            ttl,
        } = &self.settings;
        let no_headers = HeaderMap::new();
        let grant = pb::LeaseGrantRequest { ttl: *ttl, id: 0 };
        let lease: pb::LeaseGrantResponse =
            calls::call(upstream, Method::LeaseGrant, &no_headers, &grant).await?;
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
        let _: pb::PutResponse = calls::call(upstream, Method::Put, &no_headers, &put).await?;
        tracing::info!(
            addr = address,
            "lease-ttl" = ttl,
            "registered session with lease"
        );
        let lease_ttl = calls::granted_ttl(&lease);
        let mut expiry = Instant::now() + lease_ttl;
        while Instant::now() < expiry {
            tokio::time::sleep(lease_ttl / 3).await;
            let sent_at = Instant::now();
            match calls::renew(upstream, lease.id).await {
                Ok(0) => return Ok(()),
                Ok(_) => expiry = sent_at + lease_ttl,
                Err(error) => {
                    tracing::debug!(error = error.message(), "the lease was not renewed");
                }
            }
        }
        Ok(())
    }

    /// Loads the keys of all proxies, then applies their changes until the stream fails.
    async fn watch_proxies(&self, upstream: &Arc<Upstream>) -> Result<Infallible, Status> {
        let no_headers = HeaderMap::new();
        let prefix = self
            .namespace
            .key(&format!("{}/", self.settings.prefix).into());
        let (key, range_end) = Namespace::from_bytes(prefix).full_range();
        let range = pb::RangeRequest {
            key: key.clone(),
            range_end: range_end.clone(),
            ..Default::default()
        };
        let all: pb::RangeResponse =
            calls::call(upstream, Method::Range, &no_headers, &range).await?;
        let known = all
            .kvs
            .iter()
            .filter_map(|kv| Some((kv.key(), parse_entry(&kv.value())?)));
        *self.proxies.lock() = known.collect();
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision: all.header.unwrap_or_default().revision + 1,
            ..Default::default()
        };
        let mut watch = SingleWatch::start(upstream, &no_headers, create)?;
        loop {
            let response = watch.next().await?;
            let mut proxies = self.proxies.lock();
            for event in response.events {
                let kind = event.r#type();
                let kv = event.kv.unwrap_or_default();
                match parse_entry(&kv.value()).filter(|_| kind == EventType::Put) {
                    Some(proxy) => proxies.insert(kv.key(), proxy),
                    None => proxies.remove(&kv.key()),
                };
            }
        }
    }
}

/// Parses a proxy's name and address from the value of its key.
fn parse_entry(value: &[u8]) -> Option<(String, String)> {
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
    fn parses_go_proxy_registration() {
        let value = br#"{"Op":0,"Addr":"127.0.0.1:23790","Metadata":"{\"name\":\"vm\"}"}"#;
        let proxy = ("vm".to_owned(), "127.0.0.1:23790".to_owned());
        assert_eq!(parse_entry(value), Some(proxy));
        assert_eq!(parse_entry(b"nothing"), None);
    }
}
