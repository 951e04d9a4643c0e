//! Manifests with which `kubectl apply` creates deleted objects again.

use std::fmt;

use crate::node::Node;
use crate::{ManagedFields, Object, Options, Pair, SecretData, Value, decode};

/// The fields of `metadata` that belong to the deleted object. The garbage collector would delete
/// a new object whose owner references name the old UIDs.
const ASSIGNED_METADATA: [&str; 9] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generation",
    "managedFields",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];
const ASSIGNED_ANNOTATIONS: [&str; 5] = [
    "deployment.kubernetes.io/revision",
    "kubectl.kubernetes.io/last-applied-configuration",
    "kubernetes.io/service-account.uid",
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
];
const JOB_UID_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];
const ANNOTATIONS: &[&str] = &["metadata", "annotations"];
const LABELS: &[&str] = &["metadata", "labels"];

/// A YAML stream that `Display` prints. It starts with a comment for each key that it omits.
#[derive(Default)]
pub struct Manifests {
    comments: Vec<String>,
    /// Sorted by stage when printed.
    documents: Vec<(Stage, String)>,
    /// The number of objects that should have a manifest, but have none.
    failures: usize,
}

/// The order in which objects are created.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Namespace,
    /// What the API server or a controller looks up when another object is created.
    Prerequisite,
    Other,
    /// Pods start only after their limits and network policies exist.
    Workload,
    /// A new quota rejects every object until its usage has been calculated.
    Quota,
}

impl Manifests {
    /// Adds the manifest for a pair, or a comment that says why it has none.
    pub fn add(&mut self, pair: Pair<'_>) {
        let problem = match decode(pair.key, pair.value) {
            None => return self.omit(pair, "not a Kubernetes object"),
            Some(Value::Object(object)) if object.root.get(&["metadata"]).is_none() => {
                "its kind is unknown".to_owned()
            }
            Some(Value::Object(object))
                if object.api_version() == "apiextensions.k8s.io/v1beta1" =>
            {
                "it is stored in a version that the API server no longer accepts".to_owned()
            }
            Some(Value::Object(object)) => match (reason_to_omit(&object), manifest(object)) {
                (Some(reason), _) => return self.omit(pair, reason),
                (None, Ok(document)) => return self.documents.push(document),
                (None, Err(error)) => error.to_string(),
            },
            Some(label) => label.to_string(),
        };
        self.failures += 1;
        self.omit(pair, &problem);
    }

    /// Adds a comment that says why a pair has no manifest.
    pub fn omit(&mut self, pair: Pair<'_>, reason: &str) {
        let key = pair.printable_key();
        self.comments.push(format!("# omitted {key}: {reason}"));
    }

    /// Returns a warning if an object is missing that the operator would expect.
    pub fn warning(&self) -> Option<String> {
        let count = self.failures;
        (count > 0).then(|| {
            format!("Warning: {count} of the objects cannot be turned into a manifest. The first lines of the output say why.")
        })
    }
}

impl fmt::Display for Manifests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for comment in &self.comments {
            writeln!(f, "{comment}")?;
        }
        let mut documents: Vec<_> = self.documents.iter().collect();
        documents.sort_by_key(|(stage, _)| *stage);
        documents
            .iter()
            .try_for_each(|(_, yaml)| write!(f, "---\n{yaml}"))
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

fn reason_to_omit(object: &Object) -> Option<&'static str> {
    const RECREATED: &str = "a controller creates it again";
    const FINISHED: &str = "it has finished, and would run again";
    let root = &object.root;
    let has = |path: &[&str], key| root.get(path).and_then(|map| map.get(&[key])).is_some();
    let name = root.text(&["metadata", "name"]).unwrap_or_default();
    let mut owners = items(root, &["metadata", "ownerReferences"]).iter();
    let controller = owners.find(|owner| owner.get(&["controller"]) == Some(&Node::Bool(true)));
    match group_and_kind(object) {
        ("" | "events.k8s.io", "Event") | ("coordination.k8s.io", "Lease") => {
            Some("it is transient")
        }
        // Their controller would create a new password or an empty volume.
        ("", "Secret" | "PersistentVolumeClaim") => {
            (controller?.text(&["kind"]) == Some("Pod")).then_some(RECREATED)
        }
        _ if controller.is_some() => Some(RECREATED),
        ("", "ConfigMap") => (name == "kube-root-ca.crt").then_some(RECREATED),
        ("", "ServiceAccount") => {
            // It has more than `apiVersion`, `kind` and `metadata` only if someone has changed it.
            let is_changed =
                root.entries().len() > 3 || root.get(ANNOTATIONS).or(root.get(LABELS)).is_some();
            (name == "default" && !is_changed).then_some(RECREATED)
        }
        ("", "Endpoints") => {
            let is_managed = has(LABELS, "endpoints.kubernetes.io/managed-by")
                || has(
                    ANNOTATIONS,
                    "endpoints.kubernetes.io/last-change-trigger-time",
                );
            is_managed.then_some(RECREATED)
        }
        ("", "Pod") => {
            matches!(root.text(&["status", "phase"])?, "Succeeded" | "Failed").then_some(FINISHED)
        }
        ("batch", "Job") => {
            let is_final = |condition: &Node| {
                matches!(condition.text(&["type"]), Some("Complete" | "Failed"))
                    && condition.text(&["status"]) == Some("True")
            };
            items(root, &["status", "conditions"])
                .iter()
                .any(is_final)
                .then_some(FINISHED)
        }
        _ => None,
    }
}

fn manifest(mut object: Object) -> Result<(Stage, String), crate::Error> {
    let (group, kind) = group_and_kind(&object);
    let stage = match (group, kind) {
        ("", "Namespace") => Stage::Namespace,
        ("", "ServiceAccount") | ("rbac.authorization.k8s.io", "Role" | "ClusterRole") => {
            Stage::Prerequisite
        }
        ("", "Pod" | "ReplicationController") | ("apps" | "batch", _) => Stage::Workload,
        ("", "ResourceQuota") => Stage::Quota,
        _ => Stage::Other,
    };
    let mut root = object.root.clone();
    remove_assigned_metadata(&mut root);
    remove_assigned_spec(&mut root, group, kind);
    // Kubernetes 1.34 stores this version, but by default serves only v1, which has the same fields.
    if object.api_version() == "resource.k8s.io/v1beta2" {
        root.insert("apiVersion", Node::Text("resource.k8s.io/v1".to_owned()));
    }
    object.root = root;
    let yaml = object.to_yaml(Options {
        managed_fields: ManagedFields::Dropped,
        secret_data: SecretData::Shown,
    })?;
    Ok((stage, yaml))
}

fn remove_assigned_metadata(root: &mut Node) {
    root.remove(&[], &["status"]);
    root.remove(&["metadata"], &ASSIGNED_METADATA);
    root.remove(ANNOTATIONS, &ASSIGNED_ANNOTATIONS);
    if root
        .get(ANNOTATIONS)
        .is_some_and(|map| map.entries().is_empty())
    {
        root.remove(&["metadata"], &["annotations"]);
    }
    if let Some(Node::List(finalizers)) = root.get_mut(&["metadata", "finalizers"]) {
        // A deletion adds these two.
        finalizers.retain(|name| !matches!(name.text(&[]), Some("foregroundDeletion" | "orphan")));
    }
}

/// Removes what the cluster has allocated for the old object, or derived from its UID.
fn remove_assigned_spec(root: &mut Node, group: &str, kind: &str) {
    match (group, kind) {
        ("", "Service") if root.text(&["spec", "clusterIP"]) != Some("None") => {
            root.remove(&["spec"], &["clusterIP", "clusterIPs"]);
        }
        ("", "Pod") => root.remove(&["spec"], &["nodeName", "ephemeralContainers"]),
        ("", "PersistentVolume") => root.remove(&["spec", "claimRef"], &["uid", "resourceVersion"]),
        ("", "Secret") if root.text(&["type"]) == Some("kubernetes.io/service-account-token") => {
            root.remove(&[], &["data"]);
        }
        ("batch", "Job") if root.get(&["spec", "manualSelector"]) != Some(&Node::Bool(true)) => {
            root.remove(&["spec"], &["selector"]);
            root.remove(LABELS, &JOB_UID_LABELS);
            root.remove(&["spec", "template", "metadata", "labels"], &JOB_UID_LABELS);
        }
        _ => {}
    }
}
