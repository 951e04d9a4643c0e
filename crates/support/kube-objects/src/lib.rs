//! Decoder of the objects that the Kubernetes API server stores in etcd.
//!
//! [`decode`] reads protobuf, JSON and CBOR, compressed or not, and an [`Object`] prints itself as
//! `kubectl get -o yaml` does. The names and types of protobuf fields come from `schema.txt`, which
//! is generated from the type definitions of Kubernetes (the Kubernetes Authors; Apache License
//! 2.0). [`Pair`] and [`Manifests`] produce the output that `etcdctl` and `etcdutl` share, and
//! [`Puts`] decides which stored values can be written back.
//!
//! Architecture invariant: this crate does no I/O. Any client can choose the bytes that it reads,
//! so the sizes of input, decoded tree and output are all limited.

mod cbor;
mod compression;
mod json;
mod node;
mod object;
mod pair;
mod protobuf;
mod recovery;
mod schema;
mod wire;
mod yaml;

use std::borrow::Cow;
use std::fmt;

use node::{Budget, Node};
pub use object::{Encoding, ManagedFields, Object, Options, SecretData};
pub use pair::Pair;
pub use recovery::{Change, Cluster, Manifests, Notes, PutOptions, Puts, SeveralClusters, Survey};

/// Maximum size of a value, before and after decompression. Kubernetes stores at most 1.5 MiB
/// unless etcd's limit was raised.
pub const MAX_VALUE_BYTES: usize = 8 << 20;
/// Maximum number of nested maps and lists.
pub const MAX_DEPTH: usize = 120;
/// Maximum number of maps, lists and scalars in an object.
pub const MAX_NODES: usize = 500_000;
/// Maximum size of an object as YAML or JSON. Indentation can multiply the size of a value.
pub const MAX_OUTPUT_BYTES: usize = 32 << 20;

const REGISTRY_PREFIX: &[u8] = b"/registry/";
const SECRETS_PREFIX: &[u8] = b"/registry/secrets/";
const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";
/// Maximum length of the name of an encryption provider or key.
const MAX_NAME_BYTES: usize = 256;

/// A value that the API server has written. `Display` prints a label of one line.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A decoded object.
    Object(Object),
    /// A value that is encrypted at rest. Both names are printable ASCII.
    Encrypted {
        /// The provider, such as `aescbc` or `kms`.
        provider: String,
        /// The name of the key, or of the KMS plugin.
        key_name: String,
    },
    /// A value that is corrupt or exceeds a limit.
    Undecodable(Error),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object(object) => {
                let version = object.api_version();
                let kind = object.kind();
                write!(f, "{} {}", version.escape_debug(), kind.escape_debug())
            }
            Self::Encrypted { provider, key_name } => {
                write!(f, "encrypted with provider {provider}, key {key_name}")
            }
            Self::Undecodable(error) => write!(f, "not decoded: {error}"),
        }
    }
}

/// The reason why a value cannot be decoded or printed. It never quotes the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The value exceeds [`MAX_VALUE_BYTES`], [`MAX_NODES`] or [`MAX_OUTPUT_BYTES`].
    #[error("the object is too large")]
    TooLarge,
    /// The value exceeds [`MAX_DEPTH`].
    #[error("the object is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    /// The named layer of the encoding is malformed.
    #[error("invalid {0}")]
    Invalid(&'static str),
    /// The value uses the named feature, which may be valid in a newer Kubernetes release.
    #[error("unsupported {0}")]
    Unsupported(&'static str),
}

/// Decodes a value, or returns `None` if it is not one of Kubernetes.
///
/// A JSON or CBOR document is an object if it has an `apiVersion` and a `kind`.
pub fn decode(key: &[u8], value: &[u8]) -> Option<Value> {
    if let Some(header) = value.strip_prefix(ENCRYPTED_PREFIX) {
        return Some(encrypted(header));
    }
    let plain = match compression::unwrap(value) {
        Ok(plain) => plain,
        Err(error) => return Some(Value::Undecodable(error)),
    };
    let encoding = encoding_of(&plain)?;
    match parse(encoding, &plain) {
        Ok(root) => {
            let is_compressed = matches!(plain, Cow::Owned(_));
            let has_secret_key = key.starts_with(SECRETS_PREFIX);
            Object::new(root, encoding, is_compressed, has_secret_key).map(Value::Object)
        }
        Err(error) => {
            // Other programs store JSON and CBOR too.
            let is_ours = encoding == Encoding::Protobuf
                || key.starts_with(REGISTRY_PREFIX)
                || contains(&plain, b"apiVersion");
            is_ours.then_some(Value::Undecodable(error))
        }
    }
}

/// Returns whether a value is a Secret, by its key or by its own kind. An object that only refers
/// to a Secret is not one.
///
/// A document that cannot be decoded or decompressed counts as a Secret if it might be one.
pub fn is_secret(key: &[u8], value: &[u8]) -> bool {
    if key.starts_with(SECRETS_PREFIX) {
        return true;
    }
    let Ok(plain) = compression::unwrap(value) else {
        return true;
    };
    match encoding_of(&plain) {
        None => is_yaml_secret(&plain),
        Some(Encoding::Protobuf) => protobuf::kind(&plain) == Some("Secret"),
        Some(encoding) => match parse(encoding, &plain) {
            Ok(root) => root.text(&["kind"]) == Some("Secret"),
            Err(_) => might_be_secret(&plain),
        },
    }
}

/// Recognizes what the API server writes with `--storage-media-type=application/yaml`. Only the
/// object's own kind is not indented.
fn is_yaml_secret(plain: &[u8]) -> bool {
    let mut lines = plain.split(|byte| *byte == b'\n');
    lines.any(|line| line.trim_ascii_end() == b"kind: Secret")
}

/// Decides for a document that is beyond the decoder's limits, or malformed.
fn might_be_secret(plain: &[u8]) -> bool {
    #[derive(serde::Deserialize)]
    struct Head {
        kind: Option<String>,
    }
    match serde_json::from_slice::<Head>(plain) {
        Ok(head) => head.kind.as_deref() == Some("Secret"),
        Err(_) => contains(plain, b"kind") && contains(plain, b"Secret"),
    }
}

fn encoding_of(plain: &[u8]) -> Option<Encoding> {
    if plain.starts_with(protobuf::MAGIC) {
        Some(Encoding::Protobuf)
    } else if plain.starts_with(cbor::MAGIC) {
        Some(Encoding::Cbor)
    } else {
        let is_json = plain.trim_ascii_start().starts_with(b"{");
        is_json.then_some(Encoding::Json)
    }
}

fn parse(encoding: Encoding, plain: &[u8]) -> Result<Node, Error> {
    if plain.len() > MAX_VALUE_BYTES {
        return Err(Error::TooLarge);
    }
    let budget = &mut Budget::default();
    match encoding {
        Encoding::Protobuf => protobuf::parse(plain, budget),
        Encoding::Json => json::parse(plain, budget, 0),
        Encoding::Cbor => cbor::parse(plain, budget, 0),
    }
}

/// Reads `PROVIDER:VERSION:KEY_NAME:`, which precedes the ciphertext.
fn encrypted(header: &[u8]) -> Value {
    let parts: Vec<&[u8]> = header.splitn(4, |byte| *byte == b':').collect();
    match parts[..] {
        [provider, _, key_name, _] if provider.len().max(key_name.len()) <= MAX_NAME_BYTES => {
            Value::Encrypted {
                provider: provider.escape_ascii().to_string(),
                key_name: key_name.escape_ascii().to_string(),
            }
        }
        _ => Value::Undecodable(Error::Invalid("encryption header")),
    }
}

fn contains(bytes: &[u8], word: &[u8]) -> bool {
    bytes.windows(word.len()).any(|window| window == word)
}
