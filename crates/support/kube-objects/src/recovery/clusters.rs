//! Cluster selection. Kubernetes clusters that share an etcd differ in their API servers'
//! `--etcd-prefix`, here called the root.

use std::collections::BTreeSet;

use go_compat::quote_bytes;

use super::{group_and_kind, resource_of, split_last};
use crate::{ENCRYPTED_PREFIX, Object, Pair};

/// The one cluster whose objects are recovered.
#[derive(Default)]
pub struct Cluster {
    /// Empty if no key reveals it.
    root: Vec<u8>,
    /// The roots of other clusters below `root`.
    nested: BTreeSet<Vec<u8>>,
}

/// The selected keys belong to several clusters.
#[derive(Debug, thiserror::Error)]
#[error("the objects belong to several Kubernetes clusters; choose one with {0}")]
pub struct SeveralClusters(String);

impl Cluster {
    /// Returns the only cluster of these pairs, or the one whose root is `prefix`.
    pub fn select<'a>(
        pairs: impl Iterator<Item = Pair<'a>>,
        prefix: &[u8],
    ) -> Result<Self, SeveralClusters> {
        let mut roots = BTreeSet::new();
        let mut encrypted = Vec::new();
        for pair in pairs {
            if let Some(object) = pair.object() {
                roots.extend(root_of(pair.key, &object));
            } else if pair.value.starts_with(ENCRYPTED_PREFIX) {
                encrypted.push(pair.key);
            }
        }
        for key in encrypted {
            if !roots.iter().any(|root| key.starts_with(root)) {
                roots.insert(root_above(resource_of(key), |name| name.contains(&b'.')));
            }
        }
        let root = match roots.take(prefix) {
            Some(root) => root,
            None if roots.len() <= 1 => roots.pop_first().unwrap_or_default(),
            None => {
                let flags = roots
                    .iter()
                    .map(|it| format!("--prefix {}", quote_bytes(it)));
                return Err(SeveralClusters(flags.collect::<Vec<_>>().join(" or ")));
            }
        };
        roots.retain(|other| other.starts_with(&root));
        Ok(Self {
            root,
            nested: roots,
        })
    }

    /// Returns whether a key belongs to this cluster.
    pub fn contains(&self, key: &[u8]) -> bool {
        key.starts_with(&self.root) && !self.nested.iter().any(|root| key.starts_with(root))
    }
}

/// Returns the root in `ROOT/[GROUP/]RESOURCE/[NAMESPACE/]NAME`, with its final slash. Returns
/// `None` for a key of another form, such as the API server's own records have.
pub(super) fn root_of(key: &[u8], object: &Object) -> Option<Vec<u8>> {
    let namespace = object.metadata("namespace").filter(|it| !it.is_empty());
    let mut resource = key;
    for segment in [object.metadata("name")?].into_iter().chain(namespace) {
        resource = resource
            .strip_suffix(segment.as_bytes())?
            .strip_suffix(b"/")?;
    }
    let (group, _) = group_and_kind(object);
    // The groups without a dot are built in, and not part of any key.
    Some(root_above(resource, |name| {
        group.contains('.') && name == group.as_bytes()
    }))
}

fn root_above(resource: &[u8], is_group: impl Fn(&[u8]) -> bool) -> Vec<u8> {
    let (parent, plural) = split_last(resource);
    let (grandparent, name) = split_last(parent);
    let is_service = name == b"services" && matches!(plural, b"specs" | b"endpoints");
    let has_group = is_service || (is_group(name) && !grandparent.is_empty());
    [if has_group { grandparent } else { parent }, b"/"].concat()
}
