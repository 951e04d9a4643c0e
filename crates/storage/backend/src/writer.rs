//! Write handle of the apply thread.

use std::sync::Arc;

use bytes::Bytes;

use crate::layer::{Key, Layer};
use crate::layers::Watermark;
use crate::position::{self, Position};
use crate::shared::BackendState;
use crate::{Backend, Bucket, Tap, Ticket};

/// Number of changes from which they are bulk-loaded outside the lock, instead of inserted one by
/// one under it.
const MIN_BULK_CHANGES: usize = 1024;

/// Writes to the database, entry by entry. Each backend has one writer, owned by the thread that
/// applies the Raft log.
///
/// Everything written between two calls of [`Writer::end_entry`] belongs to one Raft entry and is
/// committed atomically with that entry's position. There is no other way to write the position.
#[derive(Debug)]
pub struct Writer {
    backend: Arc<Backend>,
    tap: Option<Arc<dyn Tap>>,
}

impl Writer {
    pub(crate) fn new(backend: Arc<Backend>) -> Self {
        Self { backend, tap: None }
    }

    /// Reports all further entries to `tap`.
    pub fn set_tap(&mut self, tap: Arc<dyn Tap>) {
        self.tap = Some(tap);
    }

    /// Returns the shared handle. Lookups through it see this writer's changes.
    pub fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    fn shared(&self) -> &BackendState {
        self.backend.shared()
    }

    /// Stores a value.
    ///
    /// # Panics
    /// Panics on an empty key, and on the keys of the `meta` bucket that are reserved for
    /// [`Writer::end_entry`] and [`Writer::set_conf_state`]. Either is a bug in the caller and
    /// cannot result from input.
    pub fn put(&mut self, bucket: Bucket, key: impl AsRef<[u8]>, value: Bytes) {
        let key = validated_key(bucket, key.as_ref());
        self.shared().layers_mut().push(bucket, key, Some(value));
    }

    /// Stores several values of one bucket at once.
    pub fn put_all<K: AsRef<[u8]>>(
        &mut self,
        bucket: Bucket,
        pairs: impl IntoIterator<Item = (K, Bytes)>,
    ) {
        let pairs = pairs.into_iter();
        let changes = pairs.map(|(key, value)| (validated_key(bucket, key.as_ref()), Some(value)));
        if changes.size_hint().0 >= MIN_BULK_CHANGES {
            let layer = Layer::of(bucket, changes);
            return self.shared().layers_mut().push_layer(layer);
        }
        let mut layers = self.shared().layers_mut();
        for (key, change) in changes {
            layers.push(bucket, key, change);
        }
    }

    /// Deletes a key. A missing key is ignored.
    pub fn delete(&mut self, bucket: Bucket, key: impl AsRef<[u8]>) {
        let key = validated_key(bucket, key.as_ref());
        self.shared().layers_mut().push(bucket, key, None);
    }

    /// Stores the conf state (JSON) that is in effect after the current entry.
    pub fn set_conf_state(&mut self, json: Bytes) {
        let key = Key::from(position::CONF_STATE);
        self.shared()
            .layers_mut()
            .push(Bucket::Meta, key, Some(json));
    }

    /// Completes the current entry at `position`. Blocks only while more than
    /// [`Config::max_pending_bytes`](crate::Config::max_pending_bytes) are uncommitted. The stored
    /// position never moves backwards.
    pub fn end_entry(&mut self, position: Position) {
        let shared = self.shared();
        if let Some(tap) = &self.tap {
            let writes = shared.layers().current_writes();
            tap.on_entry(&self.backend, position, writes);
        }
        // Completing the entry makes it visible to new views. As in etcd, a login, which writes
        // nothing, does not pass the first failpoint.
        failpoint::pass!(beforeWritebackBuf, if !shared.layers().current_writes().is_empty());
        let state = shared.layers_mut().end_entry(position);
        failpoint::pass!(afterWritebackBuf);
        if state.has_changes {
            shared.control.changed(state.watermark, state.full);
        } else {
            shared.control.position_advanced(state.watermark);
        }
        shared.wait_for_capacity(state.pending);
    }

    /// Starts a commit of everything written so far, including the position, and returns a ticket
    /// for it. If called inside an entry, the commit starts when that entry completes.
    pub fn commit(&mut self) -> Ticket {
        let shared = self.shared();
        let layers = shared.layers();
        let completed = layers.watermark();
        let in_progress = u64::from(layers.has_current_entry());
        drop(layers);
        let watermark = Watermark {
            entry: completed.entry + in_progress,
            ..completed
        };
        shared.control.request(watermark, completed);
        Ticket::new(shared.control.clone(), watermark)
    }
}

/// Asserts that `key` may be written and returns an owned copy.
pub(crate) fn validated_key(bucket: Bucket, key: &[u8]) -> Key {
    assert!(!key.is_empty(), "key must not be empty");
    assert!(
        !position::is_reserved(bucket, key),
        "only end_entry may write the position"
    );
    Key::from(key)
}
