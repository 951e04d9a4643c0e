//! Key-value pairs as the command-line tools print them with `--decode`.
//!
//! The tools show the data of Secrets, because they print it without `--decode` too.

use std::borrow::Cow;

use go_compat::quote_bytes;

use crate::{ManagedFields, Object, Options, SecretData, Value, decode};

/// A key with one of its values.
#[derive(Clone, Copy)]
pub struct Pair<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value. It is empty if it was deleted or not requested.
    pub value: &'a [u8],
    /// The revision that wrote the value.
    pub mod_revision: i64,
}

impl Pair<'_> {
    /// Returns the object as YAML, or a comment that says why it cannot be shown. Returns `None`
    /// for a value that is not one of Kubernetes.
    pub fn to_yaml(self, managed_fields: ManagedFields) -> Option<String> {
        let printed = self.print(managed_fields, Object::to_yaml)?;
        Some(printed.unwrap_or_else(|label| format!("# {label}\n")))
    }

    /// Returns the complete object as JSON, or the reason why it cannot be shown. Returns `None`
    /// for a value that is not one of Kubernetes.
    pub fn to_json(self) -> Option<Result<String, String>> {
        self.print(ManagedFields::Shown, Object::to_json)
    }

    /// Returns the lines that show any value without a terminal escape. A value that is not one of
    /// Kubernetes is unchanged if it is plain text, and quoted otherwise.
    pub fn to_text(self, managed_fields: ManagedFields) -> String {
        self.to_yaml(managed_fields).unwrap_or_else(|| {
            match str::from_utf8(self.value).ok().filter(|it| is_plain(it)) {
                Some("") => String::new(),
                Some(text) => format!("{text}\n"),
                None => format!("{}\n", quote_bytes(self.value)),
            }
        })
    }

    fn print(
        self,
        managed_fields: ManagedFields,
        print: fn(&Object, Options) -> Result<String, crate::Error>,
    ) -> Option<Result<String, String>> {
        let options = Options {
            managed_fields,
            secret_data: SecretData::Shown,
        };
        let printed = match decode(self.key, self.value)? {
            Value::Object(mut object) => {
                object.set_resource_version(self.mod_revision);
                print(&object, options).map_err(Value::Undecodable)
            }
            other => Err(other),
        };
        Some(printed.map_err(|label| label.to_string()))
    }

    /// Returns the key for a comment: unchanged if it is one word of ASCII, and quoted otherwise.
    pub fn printable_key(&self) -> Cow<'_, str> {
        if self.key.iter().all(u8::is_ascii_graphic) {
            String::from_utf8_lossy(self.key)
        } else {
            quote_bytes(self.key).into()
        }
    }

    /// Returns whether this is the Kubernetes namespace `namespace`, or an object in it.
    ///
    /// The key of such an object ends with `/NAMESPACE/NAME`. So does that of a cluster-scoped one
    /// whose resource has the namespace's name. For a custom resource, only the value rules it out.
    pub fn is_in_namespace(self, namespace: &str) -> bool {
        let mut segments = self.key.rsplit(|byte| *byte == b'/');
        let name = segments.next();
        let parent = segments.next();
        let wanted = Some(namespace.as_bytes());
        let may_be_namespace = name == wanted && parent == Some(b"namespaces");
        let is_cluster_scoped = segments.eq([&b"registry"[..], b""]);
        if !may_be_namespace && (parent != wanted || is_cluster_scoped) {
            return false;
        }
        match decode(self.key, self.value) {
            Some(Value::Object(object)) if object.root.get(&["metadata"]).is_some() => {
                let is_namespace = (object.api_version(), object.kind()) == ("v1", "Namespace");
                let field = if is_namespace { "name" } else { "namespace" };
                object.root.text(&["metadata", field]) == Some(namespace)
            }
            _ => true,
        }
    }
}

/// Returns whether text has no terminal escape, and no line that could pass for the separator or
/// the title of another document.
fn is_plain(text: &str) -> bool {
    let is_special = |c: char| match c {
        '\n' | '\t' => false,
        // YAML 1.1 ends a line at these.
        '\u{2028}' | '\u{2029}' => true,
        _ => c.is_control(),
    };
    let is_markup = |line: &str| ["---", "...", "#"].iter().any(|it| line.starts_with(it));
    !text.contains(is_special) && !text.lines().any(is_markup)
}
