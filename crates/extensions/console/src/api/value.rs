//! One version of a key, decoded if Kubernetes has written it.

use std::future::ready;

use api::RawKv;
use api::etcdserverpb::RangeRequest;
use kube_objects::{ManagedFields, Object, Options, SecretData, Value as Decoded};
use member::extension::Readable;
use member_api::{Caller, Frontend};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Console;
use crate::wire::{Binary, Failure, Response, base64};

/// Longer values are cut off, unless the request is for the whole.
const MAX_VALUE_BYTES: usize = 1536 << 10;
/// Longer YAML is not sent.
const MAX_YAML_BYTES: usize = 4 << 20;
/// Length to which a kind or an API version is truncated.
const MAX_NAME_CHARACTERS: usize = 128;

#[derive(Deserialize)]
pub(super) struct Lookup {
    pub key: Binary,
    /// The revision that wrote the value; without it, the current value.
    revision: Option<i64>,
    /// Whether to send the value of a Kubernetes Secret.
    #[serde(default)]
    reveal: bool,
    /// Whether to send a long value in full.
    #[serde(default)]
    whole: bool,
    /// Whether to unfold `managedFields`.
    #[serde(default)]
    managed_fields: bool,
}

impl<F: Frontend> Console<F> {
    pub(super) async fn value(&self, caller: &Caller, request: Lookup) -> Response {
        let inspector = &self.sources.inspector;
        let Some(kv) = self.find(caller, &request).await? else {
            return Ok(json!({ "pair": null }));
        };
        let may_write = inspector.may_write(caller, &request.key.0).await;
        let mut pair = inspector.inspect(move || pair(&request, &kv)).await?;
        pair["may_write"] = may_write.into();
        Ok(json!({ "pair": pair }))
    }

    async fn find(&self, caller: &Caller, request: &Lookup) -> Result<Option<RawKv>, Failure> {
        let inspector = &self.sources.inspector;
        let may_read = |readable: Readable| ready(Ok(readable.keys.contains(&request.key.0)));
        if !inspector.read(caller, may_read).await? {
            return Err(api::Error::PermissionDenied.into());
        }
        if request.key.0.is_empty() {
            return Err(api::Error::EmptyKey.into());
        }
        // The value that was current at the last compaction is readable only from then on.
        let compacted = inspector.store().compact_revision();
        let range = RangeRequest {
            key: request.key.0.clone(),
            revision: request
                .revision
                .map_or(0, |revision| revision.max(compacted)),
            serializable: true,
            ..RangeRequest::default()
        };
        let response = self.member.range(caller, range).await?;
        let found = response.kvs.into_iter().next();
        if request.revision.is_some_and(|wanted| {
            wanted < compacted && found.as_ref().is_none_or(|kv| kv.mod_revision() > wanted)
        }) {
            return Err(api::Error::Compacted.into());
        }
        Ok(found)
    }
}

/// Describes a value. Decoding can take long, so this must not run on a frontend thread.
fn pair(request: &Lookup, kv: &RawKv) -> Value {
    let key = &request.key.0;
    let value = kv.value_slice();
    let is_secret = kube_objects::is_secret(key, value);
    let is_shown = request.reveal || !is_secret;
    let limit = if request.whole {
        usize::MAX
    } else {
        MAX_VALUE_BYTES
    };
    let decoded = kube_objects::decode(key, value);
    let mut kubernetes = decoded.as_ref().map(labels);
    if is_shown
        && let (Some(Decoded::Object(mut object)), Some(fields)) = (decoded, &mut kubernetes)
    {
        // In the history, it would be a difference between any two versions.
        if request.revision.is_none() {
            object.set_resource_version(kv.mod_revision());
        }
        match yaml(&object, request.managed_fields) {
            Ok(yaml) => fields["yaml"] = yaml.into(),
            Err(error) => fields["error"] = error.to_string().into(),
        }
    }
    json!({
        "value": is_shown.then(|| base64(&value[..value.len().min(limit)])),
        "bytes": value.len(),
        "stored_bytes": kv.encoded().len(),
        "is_secret": is_secret,
        "kubernetes": kubernetes,
        "create_revision": kv.create_revision(),
        "mod_revision": kv.mod_revision(),
        "version": kv.version(),
        "lease": (kv.lease() != 0).then(|| format!("{:016x}", kv.lease())),
    })
}

fn yaml(object: &Object, has_managed_fields: bool) -> Result<String, kube_objects::Error> {
    let yaml = object.to_yaml(Options {
        managed_fields: if has_managed_fields {
            ManagedFields::Shown
        } else {
            ManagedFields::Folded
        },
        secret_data: SecretData::Shown,
    })?;
    if yaml.len() > MAX_YAML_BYTES {
        return Err(kube_objects::Error::TooLarge);
    }
    Ok(yaml)
}

/// Says what a value is, without any of its content.
pub(super) fn labels(decoded: &Decoded) -> Value {
    let start = |name: &str| name.chars().take(MAX_NAME_CHARACTERS).collect::<String>();
    match decoded {
        Decoded::Object(object) => json!({
            "kind": start(object.kind()),
            "api_version": start(object.api_version()),
            "encoding": object.encoding().to_string(),
            "is_compressed": object.is_compressed(),
        }),
        Decoded::Encrypted { provider, key_name } => {
            json!({ "provider": provider, "key_name": key_name })
        }
        Decoded::Undecodable(error) => json!({ "error": error.to_string() }),
    }
}
