//! Manifests with which `kubectl create` brings back deleted objects.

use std::fmt;

use super::{
    Change, Cluster, Fate, Notes, Survey, addresses, group_and_kind, items, unknown_fields,
};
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
/// `kubectl create` would replace the last applied configuration with the whole manifest.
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
    cluster: Cluster,
    survey: Survey,
    notes: Notes,
    /// Sorted by stage when printed.
    documents: Vec<(Stage, String)>,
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
    /// Creates an empty stream for the objects of one cluster.
    pub fn new(cluster: Cluster, survey: Survey) -> Self {
        Self {
            cluster,
            survey,
            ..Self::default()
        }
    }

    /// Adds the manifest for a pair, or a comment that says why it has none.
    pub fn add(&mut self, pair: Pair<'_>) {
        let problem = match decode(pair.key, pair.value) {
            None => "not a Kubernetes object".to_owned(),
            _ if !self.cluster.contains(pair.key) => "it is not part of this cluster".to_owned(),
            Some(Value::Object(object)) if object.root.get(&["metadata"]).is_none() => {
                "its kind is unknown".to_owned()
            }
            Some(Value::Object(object))
                if object.api_version() == "apiextensions.k8s.io/v1beta1" =>
            {
                "it is stored in a version that the API server no longer accepts".to_owned()
            }
            Some(Value::Object(object)) => match self.reason_to_skip(pair, &object) {
                Some(reason) => return self.notes.skip(pair, reason),
                None => return self.add_object(pair, object),
            },
            Some(label) => label.to_string(),
        };
        self.notes.omit(pair, &problem);
    }

    /// Adds the earlier object if it is gone, and otherwise a comment: its name is not free.
    pub fn add_change(&mut self, change: &Change<'_>) {
        let reason = match change.fate() {
            Fate::Deleted => return self.add(change.before),
            Fate::Recreated => "it was created again; an earlier --to prints the old object",
            Fate::Terminating => "it is still being deleted; check its finalizers",
            Fate::Modified => "it exists, in another version",
        };
        let object = change.before.object();
        match object.and_then(|it| self.reason_to_skip(change.before, &it)) {
            Some(reason) => self.notes.skip(change.before, reason),
            None => self.notes.omit(change.before, reason),
        }
    }

    fn reason_to_skip(&self, pair: Pair<'_>, object: &Object) -> Option<&'static str> {
        reason_to_omit(object, self.survey.is_manual_endpoints(pair.key))
    }

    fn add_object(&mut self, pair: Pair<'_>, mut object: Object) {
        if object.is_core("Namespace") && object.owners("uid").next().is_some() {
            self.notes
                .check(pair, "it returns without its owner reference");
        }
        if pair.is_terminating_namespace() {
            self.notes.check(
                pair,
                "its deletion had started, so an earlier revision may have more objects",
            );
        }
        if let Some(problem) = self.survey.dependency_problem(pair.key, &object) {
            self.notes.check(pair, problem);
        }
        if object.is_core("Service") {
            if addresses::is_cluster_ip_allocated(&object.root) {
                object.root.remove(&["spec"], &["clusterIP", "clusterIPs"]);
            }
            for (address, sentence) in self.survey.reused(pair.key, &object) {
                addresses::release(&mut object.root, &address);
                self.notes
                    .check(pair, &format!("{sentence}, so it gets another"));
            }
        }
        remove_assigned(&mut object);
        for problem in unknown_fields::remove_empty(&mut object) {
            self.notes.check(pair, &problem);
        }
        match object.to_yaml(Options {
            managed_fields: ManagedFields::Dropped,
            secret_data: SecretData::Shown,
        }) {
            Ok(yaml) => self.documents.push((stage(&object), yaml)),
            Err(error) => self.notes.omit(pair, &error.to_string()),
        }
    }

    /// Returns warnings if an object is missing or differs from what the operator would expect.
    pub fn warning(&self) -> Option<String> {
        self.notes.warning()
    }
}

impl fmt::Display for Manifests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.notes)?;
        if !self.documents.is_empty() {
            writeln!(
                f,
                "# Use 'kubectl create'. After 'kubectl apply', the next deployment resets the fields that it does not set."
            )?;
        }
        let mut documents: Vec<_> = self.documents.iter().collect();
        documents.sort_by_key(|(stage, _)| *stage);
        documents
            .iter()
            .try_for_each(|(_, yaml)| write!(f, "---\n{yaml}"))
    }
}

fn reason_to_omit(object: &Object, is_manual_endpoints: bool) -> Option<&'static str> {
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
        // No other object can be created without it.
        ("", "Namespace") => None,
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
            // The marks stay when the selector is removed from a Service.
            (is_managed && !is_manual_endpoints).then_some(RECREATED)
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

fn stage(object: &Object) -> Stage {
    match group_and_kind(object) {
        ("", "Namespace") => Stage::Namespace,
        ("", "ServiceAccount") | ("rbac.authorization.k8s.io", "Role" | "ClusterRole") => {
            Stage::Prerequisite
        }
        ("", "Pod" | "ReplicationController") | ("apps" | "batch", _) => Stage::Workload,
        ("", "ResourceQuota") => Stage::Quota,
        _ => Stage::Other,
    }
}

fn remove_assigned(object: &mut Object) {
    let (group, kind) = group_and_kind(object);
    let mut root = object.root.clone();
    remove_assigned_metadata(&mut root);
    remove_assigned_spec(&mut root, group, kind);
    // Kubernetes 1.34 stores this version, but by default serves only v1, which has the same fields.
    if object.api_version() == "resource.k8s.io/v1beta2" {
        root.insert("apiVersion", Node::Text("resource.k8s.io/v1".to_owned()));
    }
    object.root = root;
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
