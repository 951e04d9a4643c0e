//! Survey of a cluster's present state, as far as the objects that return depend on it.

use std::collections::{BTreeMap, BTreeSet};

use super::addresses::{Address, assignments};
use super::clusters::root_of;
use super::{Change, group_and_kind, resource_of, split_last};
use crate::{ENCRYPTED_PREFIX, Object, Pair, Value, decode};

/// The addresses, encryption keys and dependencies that exist now. Create it for the changes,
/// and then [add](Self::add) every live pair, or those with its [prefixes](Self::prefixes). It keeps
/// only what concerns those changes.
#[derive(Default)]
pub struct Survey {
    /// The present holders of the old addresses, by cluster.
    holders: BTreeMap<(Option<Vec<u8>>, Address), Vec<String>>,
    /// For each resource, the last revision that each key has written.
    /// `None` stands for no encryption.
    encryption: BTreeMap<Vec<u8>, BTreeMap<Option<String>, i64>>,
    /// The names of the owners, and whether an unreadable object has that name.
    owner_names: BTreeMap<Vec<u8>, bool>,
    /// The roots of the clusters in which those are to be found.
    owner_roots: BTreeSet<Vec<u8>>,
    /// The UIDs of the objects with those names.
    uids: BTreeSet<String>,
    /// The claims' volumes, by key.
    volumes: BTreeMap<Vec<u8>, Volume>,
    /// Whether the custom resources' definitions exist and are not terminating, by key.
    definitions: BTreeMap<Vec<u8>, bool>,
    /// The keys of the Endpoints whose Service has no selector.
    manual_endpoints: BTreeSet<Vec<u8>>,
}

enum Volume {
    Missing,
    /// It is terminating, or its provisioner is due to delete it.
    Deleting,
    /// It has the UID of its claim, if it is bound to one.
    Present(Option<String>),
}

impl Volume {
    fn of(object: &Object) -> Self {
        let root = &object.root;
        let is_reclaimed = matches!(root.text(&["status", "phase"]), Some("Released" | "Failed"))
            && root.text(&["spec", "persistentVolumeReclaimPolicy"]) == Some("Delete");
        if is_reclaimed || object.is_terminating() {
            return Self::Deleting;
        }
        Self::Present(root.text(&["spec", "claimRef", "uid"]).map(str::to_owned))
    }
}

/// The evidence on whether the API server can still read a value. No encryption counts as a key,
/// because it needs the `identity` provider.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyUse {
    /// A live object of the same resource has the key.
    Current,
    /// None has, and one was written later without it.
    Replaced,
    Unknown,
}

impl Survey {
    /// Prepares the survey for these changes.
    pub fn new(changes: &[Change<'_>]) -> Self {
        let mut survey = Self::default();
        for Change { before, .. } in changes {
            survey.add_service(*before);
            if before.is_kubernetes() {
                survey
                    .encryption
                    .entry(resource_of(before.key).to_vec())
                    .or_default();
            }
            let Some(object) = before.object() else {
                continue;
            };
            for (address, _) in assignments(&object) {
                survey
                    .holders
                    .entry((root_of(before.key, &object), address))
                    .or_default();
            }
            survey
                .owner_names
                .extend(object.owners("name").map(|name| (name.into(), false)));
            if object.owners("name").next().is_some() {
                survey.owner_roots.extend(root_of(before.key, &object));
            }
            survey
                .volumes
                .extend(volume_key(before.key, &object).map(|key| (key, Volume::Missing)));
            survey
                .definitions
                .extend(definition_key(before.key, &object).map(|key| (key, false)));
        }
        survey
    }

    /// Returns whether the changes depend on anything, so that the live pairs have to be read.
    pub fn is_needed(&self) -> bool {
        !self.encryption.is_empty()
    }

    /// Returns the prefixes of the live pairs that the checks of [`super::Puts`] depend on. None is
    /// a prefix of another.
    pub fn prefixes(&self) -> Vec<Vec<u8>> {
        let resources = self.encryption.keys().map(|it| [&it[..], b"/"].concat());
        let holders = self.holders.keys().filter_map(|(root, address)| {
            let resource = match address {
                Address::PodIp(_) => "pods/",
                Address::ClusterIp(_) | Address::NodePort(_) => "services/specs/",
            };
            Some([root.as_deref()?, resource.as_bytes()].concat())
        });
        let mut all: Vec<_> = resources.chain(holders).collect();
        all.extend(self.owner_roots.iter().cloned());
        all.extend(self.volumes.keys().cloned());
        all.extend(self.definitions.keys().cloned());
        all.sort();
        all.dedup_by(|later, earlier| later.starts_with(earlier));
        all
    }

    /// Records a pair that exists now.
    pub fn add(&mut self, pair: Pair<'_>) {
        let resource = resource_of(pair.key);
        if let Some(keys) = self.encryption.get_mut(resource) {
            let last = keys.entry(encryption_key(pair)).or_default();
            *last = pair.mod_revision.max(*last);
        }
        self.add_service(pair);
        if !self.holders.is_empty()
            && matches!(split_last(resource).1, b"specs" | b"pods")
            && let Some(object) = pair.object()
        {
            for (address, holder) in assignments(&object) {
                if let Some(all) = self.holders.get_mut(&(root_of(pair.key, &object), address)) {
                    all.push(holder);
                }
            }
        }
        self.add_dependency(pair);
    }

    fn add_service(&mut self, pair: Pair<'_>) {
        let resource = resource_of(pair.key);
        if resource.ends_with(b"/services/specs")
            && let Some(object) = pair.object()
        {
            let selector = object.root.get(&["spec", "selector"]);
            if selector.is_none_or(|it| it.entries().is_empty()) {
                let services = split_last(resource).0;
                let name = &pair.key[resource.len()..];
                self.manual_endpoints
                    .insert([services, b"/endpoints", name].concat());
            }
        }
    }

    /// Returns whether a key is that of Endpoints which no controller maintains.
    pub(super) fn is_manual_endpoints(&self, key: &[u8]) -> bool {
        self.manual_endpoints.contains(key)
    }

    /// Records a pair that exists or is written back, in case it is a volume, definition or owner.
    pub(super) fn add_dependency(&mut self, pair: Pair<'_>) {
        if let Some(volume) = self.volumes.get_mut(pair.key) {
            *volume = pair
                .object()
                .as_ref()
                .map_or(Volume::Present(None), Volume::of);
        }
        if let Some(exists) = self.definitions.get_mut(pair.key) {
            *exists = !pair.object().is_some_and(|it| it.is_terminating());
        }
        if let Some(is_unreadable) = self.owner_names.get_mut(split_last(pair.key).1) {
            match pair.object() {
                Some(object) => self.uids.extend(object.metadata("uid").map(str::to_owned)),
                // A Secret often shares its name with an owner, and rarely is one.
                None => *is_unreadable |= !resource_of(pair.key).ends_with(b"/secrets"),
            }
        }
    }

    /// Returns whether an object has owners, and none of them was found.
    pub(super) fn is_orphan(&self, object: &Object) -> bool {
        let is_unreadable = |name: &str| self.owner_names.get(name.as_bytes()) == Some(&true);
        let may_have_owner = object.owners("uid").any(|uid| self.uids.contains(uid))
            || object.owners("name").any(is_unreadable);
        object.owners("uid").next().is_some() && !may_have_owner
    }

    /// Returns the object's addresses that another one has now, each with a sentence that says so.
    pub(super) fn reused(&self, key: &[u8], object: &Object) -> Vec<(Address, String)> {
        let reused = assignments(object)
            .into_iter()
            .filter_map(|(address, old)| {
                let holders = self.holders.get(&(root_of(key, object), address.clone()))?;
                let new = holders.iter().find(|holder| **holder != old)?;
                let sentence = format!("{address} now belongs to {new}");
                Some((address, sentence))
            });
        reused.collect()
    }

    /// Returns why a custom resource is not served, or a claim cannot get its volume back.
    pub(super) fn dependency_problem(&self, key: &[u8], object: &Object) -> Option<&'static str> {
        if let Some(definition) = definition_key(key, object) {
            return (!self.definitions.get(&definition)?).then_some(
                "its CustomResourceDefinition is missing or terminating; bring that back first",
            );
        }
        match self.volumes.get(&volume_key(key, object)?)? {
            Volume::Missing => Some("its volume has been deleted"),
            Volume::Deleting => Some("its volume is being deleted, and the data may be gone"),
            Volume::Present(claim) => (claim.as_deref()? != object.metadata("uid")?)
                .then_some("its volume now belongs to another claim"),
        }
    }

    /// Returns the label of a value, if it is encrypted, and the state of its key. Returns `None`
    /// if neither the value nor any live object of its resource is encrypted.
    pub(super) fn key_use(&self, pair: Pair<'_>) -> Option<(Option<String>, KeyUse)> {
        let label = encryption_key(pair);
        let keys = self.encryption.get(resource_of(pair.key));
        if label.is_none() && keys?.keys().all(Option::is_none) {
            return None;
        }
        let state = match keys {
            Some(keys) if keys.contains_key(&label) => KeyUse::Current,
            Some(keys) if keys.values().any(|last| *last > pair.mod_revision) => KeyUse::Replaced,
            _ => KeyUse::Unknown,
        };
        Some((label, state))
    }
}

/// Returns the key of a custom resource's definition.
fn definition_key(key: &[u8], object: &Object) -> Option<Vec<u8>> {
    const DEFINITIONS: &[u8] = b"apiextensions.k8s.io/customresourcedefinitions/";
    let root = root_of(key, object)?;
    let (group, _) = group_and_kind(object);
    let mut segments = key.strip_prefix(&root[..])?.split(|byte| *byte == b'/');
    let first = segments.next()?;
    let plural = segments.next()?;
    // These are the only built-in groups that are part of a key.
    let is_built_in = matches!(group, "apiextensions.k8s.io" | "apiregistration.k8s.io");
    (first == group.as_bytes() && !is_built_in)
        .then(|| [&root[..], DEFINITIONS, plural, b".", first].concat())
}

fn encryption_key(pair: Pair<'_>) -> Option<String> {
    if !pair.value.starts_with(ENCRYPTED_PREFIX) {
        return None;
    }
    decode(pair.key, pair.value).as_ref().map(Value::to_string)
}

fn volume_key(key: &[u8], object: &Object) -> Option<Vec<u8>> {
    let name = object.root.text(&["spec", "volumeName"]);
    let name = name.filter(|_| object.is_core("PersistentVolumeClaim"))?;
    Some(
        [
            &root_of(key, object)?[..],
            b"persistentvolumes/",
            name.as_bytes(),
        ]
        .concat(),
    )
}
