//! A decoded object, and the choices for printing it.

use std::borrow::Cow;
use std::fmt;

use crate::node::Node;
use crate::{Error, json, yaml};

/// What replaces a hidden value. It is not base64, so the API server would reject it as data.
const HIDDEN: &str = "(hidden)";

/// The format in which an object is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// The default for built-in kinds.
    Protobuf,
    /// The default for custom resources.
    Json,
    /// Custom resources with the feature gate `CBORServingAndStorage`.
    Cbor,
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Protobuf => "protobuf",
            Self::Json => "JSON",
            Self::Cbor => "CBOR",
        })
    }
}

/// How to print an object. The default folds `managedFields` and hides the data of Secrets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// What to do with `metadata.managedFields`.
    pub managed_fields: ManagedFields,
    /// What to do with the data of a Secret.
    pub secret_data: SecretData,
}

/// How to print `metadata.managedFields`, which is often larger than the rest of an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ManagedFields {
    /// YAML has a comment with the number of entries in their place. JSON omits them.
    #[default]
    Folded,
    /// As `kubectl get --show-managed-fields` does.
    Shown,
    /// As `kubectl get` does.
    Dropped,
}

/// How to print a Secret.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SecretData {
    /// Replaces the values of its data and annotations. `kubectl apply` and other tools copy the
    /// data into an annotation.
    #[default]
    Hidden,
    /// Like any other object.
    Shown,
}

/// A Kubernetes object. Its `Debug` output has no content, which may be secret.
#[derive(Clone, PartialEq)]
pub struct Object {
    pub(crate) root: Node,
    encoding: Encoding,
    is_compressed: bool,
    has_secret_key: bool,
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut object = f.debug_struct("Object");
        object.field("kind", &self.kind()).finish_non_exhaustive()
    }
}

impl Object {
    /// Returns `None` if the document is not a Kubernetes object.
    pub(crate) fn new(
        root: Node,
        encoding: Encoding,
        is_compressed: bool,
        has_secret_key: bool,
    ) -> Option<Self> {
        let is_object = root.text(&["apiVersion"]).is_some() && root.text(&["kind"]).is_some();
        is_object.then_some(Self {
            root,
            encoding,
            is_compressed,
            has_secret_key,
        })
    }

    /// Returns the group and version in which the object is stored.
    pub fn api_version(&self) -> &str {
        self.root.text(&["apiVersion"]).unwrap_or_default()
    }

    /// Returns the kind. Like the API version, it can contain any character.
    pub fn kind(&self) -> &str {
        self.root.text(&["kind"]).unwrap_or_default()
    }

    /// Returns the format in which the object is stored.
    pub fn encoding(&self) -> Encoding {
        self.encoding
    }

    /// Returns whether the value has the header of Kubernetes' storage compression.
    pub fn is_compressed(&self) -> bool {
        self.is_compressed
    }

    /// Returns whether this is a Secret, by its key or by its own kind.
    pub fn is_secret(&self) -> bool {
        self.has_secret_key || self.kind() == "Secret"
    }

    /// Sets `metadata.resourceVersion`. It is not stored: the API server fills in the key's mod
    /// revision.
    pub fn set_resource_version(&mut self, mod_revision: i64) {
        if let Some(metadata) = self.root.get_mut(&["metadata"]) {
            metadata.insert("resourceVersion", Node::Text(mod_revision.to_string()));
        }
    }

    /// Prints a YAML document, in which the newline is the only control character. A string that
    /// is not UTF-8 has the tag `!!binary`. Fails only with [`Error::TooLarge`].
    pub fn to_yaml(&self, options: Options) -> Result<String, Error> {
        let root = self.visible(
            options.secret_data,
            options.managed_fields != ManagedFields::Dropped,
        );
        let folded = root.get(&["metadata", "managedFields"]);
        let folded = folded.filter(|_| options.managed_fields == ManagedFields::Folded);
        yaml::print(&root, folded)
    }

    /// Prints JSON on one line. A string that is not UTF-8 becomes `{"!!binary": BASE64}`. Fails
    /// only with [`Error::TooLarge`].
    pub fn to_json(&self, options: Options) -> Result<String, Error> {
        json::print(&self.visible(
            options.secret_data,
            options.managed_fields == ManagedFields::Shown,
        ))
    }

    fn visible(&self, secret_data: SecretData, with_managed_fields: bool) -> Cow<'_, Node> {
        let mut root = Cow::Borrowed(&self.root);
        if !with_managed_fields {
            root.to_mut().remove(&["metadata"], &["managedFields"]);
        }
        if secret_data == SecretData::Hidden && self.is_secret() {
            hide_secret(root.to_mut());
        }
        root
    }
}

/// Hides every field that is not known to be harmless.
fn hide_secret(root: &mut Node) {
    if let Some(annotations) = root.get_mut(&["metadata", "annotations"]) {
        hide_values(annotations);
    }
    if let Node::Map(entries) = root {
        for (key, value) in entries {
            if !["apiVersion", "kind", "metadata", "type", "immutable"].contains(&key.as_str()) {
                hide_values(value);
            }
        }
    }
}

/// Hides a node, except for the keys of a map.
fn hide_values(node: &mut Node) {
    let hidden = || Node::Text(HIDDEN.to_owned());
    match node {
        Node::Map(entries) => entries.iter_mut().for_each(|entry| entry.1 = hidden()),
        other => *other = hidden(),
    }
}
