//! The list of leases, and the keys of one.

use std::time::Duration;

use api::etcdserverpb::LeaseTimeToLiveRequest;
use bytes::Bytes;
use futures_util::future::join_all;
use member::extension::{Inspector, Readable};
use member_api::{Caller, Frontend};
use mvcc::KeyRanges;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Console;
use crate::wire::{Response, base64, base64_start};

const LEASE_PAGE_LEN: usize = 25;
/// Number of keys that the list shows per lease.
const KEYS_PER_LEASE: usize = 3;
/// Maximum number of keys in a page of one lease.
const KEY_PAGE_LEN: usize = 200;
/// That page ends once its keys have this many bytes.
const MAX_KEY_PAGE_BYTES: usize = 1 << 20;
/// Maximum number of keys of a lease that the list visits while the lessor is locked, which blocks
/// apply.
const MAX_CHECKED_KEYS: usize = 10_000;
/// How long to wait for the leader, which alone knows a lease's remaining time.
const TIME_TO_LIVE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Leases {
    /// The number of leases on the previous pages.
    offset: usize,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Lease {
    /// The ID in hexadecimal, or in decimal as JSON output has it.
    id: String,
    /// The number of keys on the previous pages.
    offset: usize,
}

impl<F: Frontend> Console<F> {
    pub(super) async fn leases(&self, caller: &Caller, request: Leases) -> Response {
        let list = move |leases: VisibleLeases| leases.list(request.offset);
        let (count, page) = self.read_leases(caller, list).await?;
        let leases = join_all(page.into_iter().map(|lease| self.with_ttl(caller, lease))).await;
        Ok(json!({ "count": count, "page_len": LEASE_PAGE_LEN, "leases": leases }))
    }

    /// Returns one lease with a page of its keys. A lease that the caller may not see does not exist.
    pub(super) async fn lease(&self, caller: &Caller, request: Lease) -> Response {
        let find = move |leases: VisibleLeases| {
            let id = readings(&request.id).find(|id| leases.contains(*id))?;
            Some((id, leases.details(id, request.offset)))
        };
        let lease = match self.read_leases(caller, find).await? {
            Some(lease) => self.with_ttl(caller, lease).await,
            None => Value::Null,
        };
        Ok(json!({ "lease": lease }))
    }

    /// Runs `read` with the leases that the caller may see, away from the frontend threads.
    async fn read_leases<T: Send + 'static>(
        &self,
        caller: &Caller,
        read: impl FnOnce(VisibleLeases) -> T + Send + 'static,
    ) -> Result<T, api::Error> {
        let inspector = &self.sources.inspector;
        let inspect = |Readable { keys, is_root }| {
            let leases = VisibleLeases {
                inspector: inspector.clone(),
                readable: (!is_root).then_some(keys),
            };
            inspector.inspect(move || read(leases))
        };
        inspector.read(caller, inspect).await
    }

    async fn with_ttl(&self, caller: &Caller, (id, mut lease): (i64, Value)) -> Value {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let query = self.member.lease_time_to_live(caller, request);
        if let Ok(Ok(response)) = tokio::time::timeout(TIME_TO_LIVE_TIMEOUT, query).await {
            lease["ttl"] = response.ttl.max(0).into();
        }
        lease
    }
}

/// Returns the IDs that a text can stand for, the hexadecimal one first.
fn readings(text: &str) -> impl Iterator<Item = i64> {
    let hex = text.trim_start_matches("0x");
    // The console shows a negative ID in two's complement, and etcdctl shows it with a sign.
    let unsigned = u64::from_str_radix(hex, 16).map(u64::cast_signed);
    // Only hexadecimal IDs are padded with zeros.
    let decimal = text.parse().ok().filter(|id: &i64| id.to_string() == text);
    let readings = [unsigned.ok(), i64::from_str_radix(hex, 16).ok(), decimal];
    readings.into_iter().flatten()
}

/// The leases that one user may see.
struct VisibleLeases {
    inspector: Inspector,
    /// The keys that the user may read; `None` for root.
    readable: Option<KeyRanges>,
}

impl VisibleLeases {
    /// Root sees every lease. Others see one that has keys, only readable ones, and few enough to
    /// check that.
    fn contains(&self, id: i64) -> bool {
        let inspector = &self.inspector;
        match &self.readable {
            None => inspector.granted_ttl(id).is_some(),
            Some(readable) => inspector.is_lease_within(id, readable, MAX_CHECKED_KEYS),
        }
    }

    /// Returns the number of a lease's keys, and up to `limit` of them in no order.
    fn keys(&self, id: i64, limit: usize) -> (usize, Vec<Bytes>) {
        let Some(readable) = &self.readable else {
            return self.inspector.lease_keys(id, limit);
        };
        // Keys may have been attached since `contains` has checked them.
        let (_, mut keys) = self.inspector.lease_keys(id, MAX_CHECKED_KEYS);
        keys.retain(|key| readable.contains(key));
        let count = keys.len();
        keys.truncate(limit);
        (count, keys)
    }

    /// Returns the number of leases, and a page of them by ID.
    fn list(&self, offset: usize) -> (usize, Vec<(i64, Value)>) {
        let mut ids = self.inspector.lease_ids();
        if self.readable.is_some() {
            ids.retain(|id| self.contains(*id));
        }
        ids.sort_unstable();
        let page = ids.iter().skip(offset).take(LEASE_PAGE_LEN).map(|&id| {
            let (count, keys) = self.keys(id, KEYS_PER_LEASE);
            let keys: Vec<_> = keys.iter().map(|key| base64_start(key)).collect();
            (id, self.describe(id, count, &keys))
        });
        (ids.len(), page.collect())
    }

    /// Describes a lease with a page of its keys by name. Like `lease timetolive --keys`, this
    /// visits all of them while the lessor is locked.
    fn details(&self, id: i64, offset: usize) -> Value {
        let (count, mut keys) = self.keys(id, usize::MAX);
        keys.sort_unstable();
        let mut bytes = 0;
        let page = keys.iter().skip(offset).take(KEY_PAGE_LEN);
        let page = page.take_while(|key| {
            let fits = bytes < MAX_KEY_PAGE_BYTES;
            bytes += key.len();
            fits
        });
        self.describe(id, count, &page.map(base64).collect::<Vec<_>>())
    }

    fn describe(&self, id: i64, key_count: usize, keys: &[String]) -> Value {
        let granted_ttl = self.inspector.granted_ttl(id).unwrap_or_default();
        json!({
            "id": format!("{id:016x}"),
            "granted_ttl": granted_ttl,
            "ttl": null,
            "key_count": key_count,
            "keys": keys,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::readings;

    #[test]
    fn a_padded_id_is_not_decimal() {
        assert!(readings("0000000000000016").all(|id| id == 0x16));
        assert_eq!(readings("16").last(), Some(16));
    }
}
