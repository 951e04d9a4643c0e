//! `--decode` of `backup history` and `backup diff`.

use api::mvccpb::KeyValue;
use cli::Flag;
use kube_objects::ManagedFields;
use write_back::as_pair;

pub(super) const DECODE: Flag<bool> = Flag::switch(
    "decode",
    "Show the values, with Kubernetes objects as YAML, including the data of Secrets",
);

/// Returns a value as a YAML document that starts with a comment.
pub(super) fn document(title: &str, kv: &KeyValue) -> String {
    let text = as_pair(kv).to_text(ManagedFields::Folded);
    format!("---\n# {title}\n{text}")
}

/// Adds the Kubernetes object in `kv`, if any, to the JSON object `json` as the field `name`, or
/// the reason why it cannot be shown as `NAME_error`.
///
/// The object stays text, because a `serde_json::Value` would print control characters unescaped.
pub(super) fn add_object(json: &mut String, name: &str, kv: &KeyValue) {
    let field = match as_pair(kv).to_json() {
        Some(Ok(object)) => format!(r#","{name}":{object}"#),
        Some(Err(reason)) => format!(r#","{name}_error":{}"#, serde_json::Value::from(reason)),
        None => return,
    };
    json.insert_str(json.len() - 1, &field);
}
