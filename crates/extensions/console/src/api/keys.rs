//! Reading keys: the tree, search, history and live changes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use member::extension::Readable;
use member_api::{Caller, Frontend};
use mvcc::{Child, EventKind, KeyRanges, Page, Store, Usage};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{listings, value};
use crate::Console;
use crate::wire::{Binary, Failure, Response, base64};

/// Maximum number of children, search results or live changes in a response.
const PAGE_LEN: usize = 200;
const HISTORY_PAGE_LEN: usize = 50;
/// Limits on the history that one request for live changes reads.
const MAX_CHANGE_REVISIONS: usize = 5000;
const MAX_CHANGE_BYTES: usize = 4 << 20;
/// Limit on the keys in one response with live changes.
const MAX_CHANGE_KEY_BYTES: usize = 1 << 20;
/// Limit on the time for finding their kinds. A small compressed value can be a large object.
const MAX_DECODING_TIME: Duration = Duration::from_millis(200);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Listing {
    pub prefix: Binary,
    /// The `next` of the previous page.
    from: Binary,
    /// What a search looks for.
    text: Binary,
    /// Whether to list the largest children first.
    by_size: bool,
    /// Whether to leave out the children whose keys are all deleted.
    hides_deleted: bool,
}

#[derive(Deserialize)]
pub(super) struct History {
    pub key: Binary,
    /// The revision that ends the page.
    revision: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Changes {
    pub prefix: Binary,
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
        let inspector = &self.sources.inspector;
        let store = Arc::clone(inspector.store());
        let browse = |readable: Readable| inspector.inspect(move || read(&store, &readable.keys));
        inspector.read(caller, browse).await?
    }

    pub(super) async fn children(&self, caller: &Caller, request: Listing) -> Response {
        self.browse(caller, move |store, visible| {
            let prefix = &request.prefix.0;
            let from = &request.from.0;
            if !request.by_size {
                let children = if request.hides_deleted {
                    listings::live(store, visible, prefix, from, PAGE_LEN)
                } else {
                    store.browser().children(visible, prefix, from, PAGE_LEN)
                };
                return Ok(page(&children));
            }
            let is_wanted = |child: &Child| !request.hides_deleted || listings::is_live(child);
            let (children, is_partial) =
                listings::by_size(store, visible, prefix, from, PAGE_LEN, is_wanted);
            let mut page = page(&children);
            page["is_partial"] = is_partial.into();
            Ok(page)
        })
        .await
    }

    pub(super) async fn search(&self, caller: &Caller, request: Listing) -> Response {
        self.browse(caller, move |store, visible| {
            Ok(page(&store.browser().search(
                visible,
                &request.prefix.0,
                &request.text.0,
                &request.from.0,
                PAGE_LEN,
            )))
        })
        .await
    }

    pub(super) async fn history(&self, caller: &Caller, request: History) -> Response {
        self.browse(caller, move |store, visible| {
            if !visible.contains(&request.key.0) {
                return Err(api::Error::PermissionDenied.into());
            }
            let before = request.revision.unwrap_or(i64::MAX);
            let changes = store.browser().key_history(&request.key.0, before, HISTORY_PAGE_LEN + 1);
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
        .history()
        .events_since(from, MAX_CHANGE_REVISIONS, MAX_CHANGE_BYTES)
        .map_err(Failure::internal)?;
    let newest_first = batch.transactions.iter().rev();
    let mut events = newest_first
        .flat_map(|(revision, events)| events.iter().rev().map(move |event| (revision, event)))
        .filter(|(_, event)| {
            event.key.starts_with(&request.prefix.0) && visible.contains(&event.key)
        });
    let mut shown = Vec::new();
    let mut bytes = 0;
    let start = Instant::now();
    while shown.len() < PAGE_LEN
        && bytes < MAX_CHANGE_KEY_BYTES
        && let Some((revision, event)) = events.next()
    {
        bytes += event.key.len();
        let decode = || kube_objects::decode(&event.key, event.kv.value_slice());
        let decoded = (start.elapsed() < MAX_DECODING_TIME).then(decode).flatten();
        shown.push(json!({
            "revision": revision,
            "key": base64(&event.key),
            "is_deletion": event.kind == EventKind::Delete,
            "bytes": event.kv.value_slice().len(),
            "kubernetes": decoded.as_ref().map(value::labels),
        }));
    }
    let has_gaps = from > wanted || events.next().is_some();
    Ok(json!({ "changes": shown, "next": batch.next, "has_gaps": has_gaps }))
}
