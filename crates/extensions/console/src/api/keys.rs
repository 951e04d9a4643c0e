//! Reading keys: the tree, search, values, history and live changes.

use std::sync::Arc;

use api::etcdserverpb::RangeRequest;
use mvcc::{EventKind, KeyRanges, Page, Store, Usage};
use serde::Deserialize;
use serde_json::{Value, json};
use service::{Caller, Frontend};

use crate::Console;
use crate::wire::{Binary, Failure, Response, base64};

/// Maximum number of children, search results or live changes in a response.
const PAGE_LEN: usize = 200;
const HISTORY_PAGE_LEN: usize = 50;
/// Longer values are cut off.
const MAX_VALUE_BYTES: usize = 1536 << 10;
/// Limits on the history that one request for live changes reads.
const MAX_CHANGE_REVISIONS: usize = 5000;
const MAX_CHANGE_BYTES: usize = 4 << 20;
/// Limit on the keys in one response with live changes.
const MAX_CHANGE_KEY_BYTES: usize = 1 << 20;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Listing {
    prefix: Binary,
    /// The `next` of the previous page.
    from: Binary,
    /// What a search looks for.
    text: Binary,
}

#[derive(Deserialize)]
pub(super) struct Lookup {
    key: Binary,
    /// For a value, the revision that wrote it. For a history, the revision that ends the page.
    revision: Option<i64>,
    /// Whether to send the value of a Kubernetes Secret.
    #[serde(default)]
    reveal: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Changes {
    prefix: Binary,
    /// The `next` of the previous response; without it, the changes start now.
    from: Option<i64>,
}

impl<F: Frontend> Console<F> {
    /// Runs `read` with the keys that the caller may read, away from the frontend threads.
    async fn browse(
        &self,
        caller: &Caller,
        read: impl FnOnce(&Store, &KeyRanges) -> Response + Send + 'static,
    ) -> Response {
        let visible = self.sources.inspector.readable_keys(caller).await?;
        let store = Arc::clone(self.sources.inspector.store());
        self.sources
            .inspector
            .inspect(move || read(&store, &visible))
            .await?
    }

    pub(super) async fn children(&self, caller: &Caller, request: Listing) -> Response {
        self.browse(caller, move |store, visible| {
            Ok(page(&store.children(
                visible,
                &request.prefix.0,
                &request.from.0,
                PAGE_LEN,
            )))
        })
        .await
    }

    pub(super) async fn search(&self, caller: &Caller, request: Listing) -> Response {
        self.browse(caller, move |store, visible| {
            Ok(page(&store.search(
                visible,
                &request.prefix.0,
                &request.text.0,
                &request.from.0,
                PAGE_LEN,
            )))
        })
        .await
    }

    pub(super) async fn history(&self, caller: &Caller, request: Lookup) -> Response {
        self.browse(caller, move |store, visible| {
            if !visible.contains(&request.key.0) {
                return Err(api::Error::PermissionDenied.into());
            }
            let before = request.revision.unwrap_or(i64::MAX);
            let changes = store.key_history(&request.key.0, before, HISTORY_PAGE_LEN + 1);
            let shown = changes.iter().take(HISTORY_PAGE_LEN).map(|change| {
                json!({ "revision": change.revision, "is_deletion": change.is_deletion, "bytes": change.bytes })
            });
            Ok(json!({
                "changes": shown.collect::<Value>(),
                "has_more": changes.len() > HISTORY_PAGE_LEN,
                "compacted": store.compact_revision().max(0),
            }))
        })
        .await
    }

    pub(super) async fn changes(&self, caller: &Caller, request: Changes) -> Response {
        self.browse(caller, move |store, visible| {
            changes(store, visible, &request)
        })
        .await
    }

    pub(super) async fn value(&self, caller: &Caller, request: Lookup) -> Response {
        if !self
            .sources
            .inspector
            .readable_keys(caller)
            .await?
            .contains(&request.key.0)
        {
            return Err(api::Error::PermissionDenied.into());
        }
        if request.key.0.is_empty() {
            return Err(api::Error::EmptyKey.into());
        }
        // The value that was current at the last compaction is readable only from then on.
        let compacted = self.sources.inspector.store().compact_revision();
        let range = RangeRequest {
            key: request.key.0.clone(),
            revision: request
                .revision
                .map_or(0, |revision| revision.max(compacted)),
            serializable: true,
            ..RangeRequest::default()
        };
        let found = self
            .member
            .range(caller, range)
            .await?
            .kvs
            .into_iter()
            .next();
        if request.revision.is_some_and(|wanted| {
            wanted < compacted && found.as_ref().is_none_or(|kv| kv.mod_revision() > wanted)
        }) {
            return Err(api::Error::Compacted.into());
        }
        let pair = found.map(|kv| {
            let value = kv.value_slice();
            let is_secret = is_secret(&request.key.0, value);
            let shown = &value[..value.len().min(MAX_VALUE_BYTES)];
            json!({
                "value": (request.reveal || !is_secret).then(|| base64(shown)),
                "bytes": value.len(),
                "is_secret": is_secret,
                "create_revision": kv.create_revision(),
                "mod_revision": kv.mod_revision(),
                "version": kv.version(),
                "lease": (kv.lease() != 0).then(|| format!("{:016x}", kv.lease())),
            })
        });
        Ok(json!({ "pair": pair }))
    }
}

fn usage(usage: Usage) -> Value {
    json!({
        "keys": usage.keys,
        "bytes": usage.live_bytes,
        "history_bytes": usage.bytes - usage.live_bytes,
    })
}

fn page(page: &Page) -> Value {
    let children = page.children.iter().map(|child| {
        json!({ "name": base64(&child.name), "is_prefix": child.is_prefix, "usage": usage(child.usage) })
    });
    json!({
        "total": usage(page.total),
        "children": children.collect::<Value>(),
        "next": page.next.as_ref().map(base64),
    })
}

/// Returns the latest changes since a revision, newest first and without values. A reader that
/// cannot keep up skips ahead.
fn changes(store: &Store, visible: &KeyRanges, request: &Changes) -> Response {
    let current = store.current_revision();
    let wanted = request.from.unwrap_or(current + 1).clamp(1, current + 1);
    let from = wanted
        .max(store.compact_revision())
        .max(current + 1 - MAX_CHANGE_REVISIONS as i64);
    let batch = store
        .events_since(from, MAX_CHANGE_REVISIONS, MAX_CHANGE_BYTES)
        .map_err(Failure::internal)?;
    let newest_first = batch.transactions.iter().rev();
    let mut events = newest_first
        .flat_map(|(revision, events)| events.iter().rev().map(move |event| (revision, event)))
        .filter(|(_, event)| {
            event.key.starts_with(&request.prefix.0) && visible.contains(&event.key)
        });
    let (mut shown, mut bytes) = (Vec::new(), 0);
    while shown.len() < PAGE_LEN
        && bytes < MAX_CHANGE_KEY_BYTES
        && let Some((revision, event)) = events.next()
    {
        bytes += event.key.len();
        shown.push(json!({
            "revision": revision,
            "key": base64(&event.key),
            "is_deletion": event.kind == EventKind::Delete,
            "bytes": event.kv.value_slice().len(),
        }));
    }
    let has_gaps = from > wanted || events.next().is_some();
    Ok(json!({ "changes": shown, "next": batch.next, "has_gaps": has_gaps }))
}

/// Recognizes a Kubernetes Secret by its default location, or by its type in protobuf or JSON.
fn is_secret(key: &[u8], value: &[u8]) -> bool {
    let start = &value[..value.len().min(256)];
    let contains = |text: &[u8]| memchr::memmem::find(value, text).is_some();
    key.starts_with(b"/registry/secrets/")
        || (start.starts_with(b"k8s\0") && memchr::memmem::find(start, b"\x12\x06Secret").is_some())
        // In JSON, the kind may follow the data.
        || contains(br#""kind":"Secret""#)
        || contains(br#""kind": "Secret""#)
}
