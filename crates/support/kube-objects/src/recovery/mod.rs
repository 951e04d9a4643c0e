//! Recovery of deleted objects: as [`Manifests`] for the API server, or as [`Puts`] of the stored
//! values. Both record in [`Notes`] what they omit.

mod addresses;
mod clusters;
mod manifests;
mod notes;
mod puts;
mod survey;
mod unknown_fields;

pub use self::clusters::{Cluster, SeveralClusters};
pub use self::manifests::Manifests;
pub use self::notes::Notes;
pub use self::puts::{PutOptions, Puts};
pub use self::survey::Survey;
use crate::node::Node;
use crate::{Object, Pair, REGISTRY_PREFIX, Value, decode};

/// A key that has lost its value between two moments.
#[derive(Clone, Copy)]
pub struct Change<'a> {
    /// The pair at the first moment.
    pub before: Pair<'a>,
    /// The pair at the second moment, if the key exists.
    pub after: Option<Pair<'a>>,
    /// Whether the two have different create revisions.
    pub is_key_recreated: bool,
}

/// What has become of an object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Deleted,
    /// Another object has its name.
    Recreated,
    /// A finalizer or a grace period delays its deletion.
    Terminating,
    Modified,
}

impl Change<'_> {
    fn fate(&self) -> Fate {
        let Some(after) = self.after else {
            return Fate::Deleted;
        };
        let old = self.before.object();
        let new = after.object();
        // An object that was written back has a new key, but is still the same.
        let is_recreated = match [&old, &new].map(|object| object.as_ref()?.metadata("uid")) {
            [Some(old), Some(new)] => old != new,
            _ => self.is_key_recreated,
        };
        if is_recreated {
            Fate::Recreated
        } else if new.is_some_and(|object| object.is_terminating()) {
            Fate::Terminating
        } else {
            Fate::Modified
        }
    }
}

impl Pair<'_> {
    fn object(self) -> Option<Object> {
        match decode(self.key, self.value)? {
            Value::Object(object) => Some(object),
            _ => None,
        }
    }

    /// Returns whether the value is one of Kubernetes, readable or not.
    pub fn is_kubernetes(self) -> bool {
        decode(self.key, self.value).is_some()
    }

    /// Returns whether an API server seems to have stored this pair. Other programs keep manifests
    /// under keys of their own choice.
    pub fn is_stored_object(self) -> bool {
        match decode(self.key, self.value) {
            Some(_) if self.key.starts_with(REGISTRY_PREFIX) => true,
            Some(Value::Object(object)) => clusters::root_of(self.key, &object).is_some(),
            Some(Value::Encrypted { .. }) => true,
            None | Some(Value::Undecodable(_)) => false,
        }
    }

    /// Returns whether this is an object whose deletion has started.
    pub fn is_terminating(self) -> bool {
        self.object().is_some_and(|it| it.is_terminating())
    }

    /// Returns whether this is a Namespace object.
    pub fn is_namespace(self) -> bool {
        split_last(self.key).0.ends_with(b"/namespaces")
            && self.object().is_some_and(|it| it.is_core("Namespace"))
    }

    /// Returns whether this is a Namespace object whose deletion has started.
    pub fn is_terminating_namespace(self) -> bool {
        self.is_namespace() && self.is_terminating()
    }
}

impl Object {
    fn metadata(&self, field: &str) -> Option<&str> {
        self.root.text(&["metadata", field])
    }

    fn is_core(&self, kind: &str) -> bool {
        group_and_kind(self) == ("", kind)
    }

    fn is_terminating(&self) -> bool {
        self.metadata("deletionTimestamp").is_some()
    }

    /// Returns one field of each owner reference.
    fn owners(&self, field: &'static str) -> impl Iterator<Item = &str> {
        let references = items(&self.root, &["metadata", "ownerReferences"]).iter();
        references.filter_map(move |owner| owner.text(&[field]))
    }
}

/// Returns the API group and the kind. The core group has no name.
fn group_and_kind(object: &Object) -> (&str, &str) {
    let (group, _) = object.api_version().split_once('/').unwrap_or_default();
    (group, object.kind())
}

fn items<'a>(root: &'a Node, path: &[&str]) -> &'a [Node] {
    root.get(path).map_or(&[], Node::items)
}

/// Splits a key at its last slash.
fn split_last(key: &[u8]) -> (&[u8], &[u8]) {
    match key.iter().rposition(|byte| *byte == b'/') {
        Some(at) => (&key[..at], &key[at + 1..]),
        None => (&[], key),
    }
}

/// Returns the part of a key that all objects of its resource share, such as `/registry/secrets`.
/// Without the value, this has to assume a namespace wherever there is room for one.
fn resource_of(key: &[u8]) -> &[u8] {
    let parent = split_last(key).0;
    let grandparent = split_last(parent).0;
    if split_last(grandparent).0.is_empty() {
        parent
    } else {
        grandparent
    }
}
