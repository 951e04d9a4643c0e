//! Addresses and ports that a cluster gives to one object at a time.

use std::collections::BTreeSet;
use std::fmt;

use super::{group_and_kind, items};
use crate::Object;
use crate::node::Node;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Address {
    ClusterIp(String),
    NodePort(i128),
    PodIp(String),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterIp(ip) => write!(f, "cluster IP {ip}"),
            Self::NodePort(port) => write!(f, "node port {port}"),
            Self::PodIp(ip) => write!(f, "Pod IP {ip}"),
        }
    }
}

/// An address, and the `NAMESPACE/NAME` of the Service or Pod that has it.
pub(super) type Assignment = (Address, String);

/// Returns the addresses that an object has, or sends traffic to.
pub(super) fn assignments(object: &Object) -> BTreeSet<Assignment> {
    let root = &object.root;
    let own = |address| (address, full_name(root, "metadata"));
    match group_and_kind(object) {
        ("", "Service") => service_addresses(root).map(own).collect(),
        ("", "Pod") if has_own_ip(root) => {
            let ips = items(root, &["status", "podIPs"]).iter();
            let ips = ips
                .filter_map(|ip| ip.text(&["ip"]))
                .chain(root.text(&["status", "podIP"]));
            ips.map(|ip| own(Address::PodIp(ip.to_owned()))).collect()
        }
        ("", "Endpoints") => {
            let subsets = items(root, &["subsets"]).iter();
            let endpoints = subsets.flat_map(|subset| items(subset, &["addresses"]));
            endpoints
                .filter_map(|it| target(it, it.get(&["ip"])?))
                .collect()
        }
        ("discovery.k8s.io", "EndpointSlice") => {
            let endpoints = items(root, &["endpoints"]).iter();
            endpoints
                .filter_map(|it| target(it, items(it, &["addresses"]).first()?))
                .collect()
        }
        _ => BTreeSet::new(),
    }
}

fn service_addresses(root: &Node) -> impl Iterator<Item = Address> {
    let ips = items(root, &["spec", "clusterIPs"]).iter();
    let ips = ips
        .chain(root.get(&["spec", "clusterIP"]))
        .filter_map(|ip| match ip.text(&[])? {
            "" | "None" => None,
            ip => Some(Address::ClusterIp(ip.to_owned())),
        });
    let ports = items(root, &["spec", "ports"]).iter();
    let ports = ports
        .filter_map(|port| port.get(&["nodePort"]))
        .chain(root.get(&["spec", "healthCheckNodePort"]));
    ips.chain(ports.filter_map(|port| match port {
        Node::Int(port @ 1..) => Some(Address::NodePort(*port)),
        _ => None,
    }))
}

/// A finished Pod still shows the address that it has released.
fn has_own_ip(pod: &Node) -> bool {
    pod.get(&["spec", "hostNetwork"]) != Some(&Node::Bool(true))
        && !matches!(pod.text(&["status", "phase"]), Some("Succeeded" | "Failed"))
}

fn target(endpoint: &Node, ip: &Node) -> Option<Assignment> {
    let address = Address::PodIp(ip.text(&[])?.to_owned());
    (endpoint.text(&["targetRef", "kind"])? == "Pod")
        .then(|| (address, full_name(endpoint, "targetRef")))
}

fn full_name(node: &Node, field: &str) -> String {
    ["namespace", "name"]
        .map(|part| node.text(&[field, part]).unwrap_or_default())
        .join("/")
}

/// Returns whether a Service's cluster IP is known to be the API server's choice: the Service
/// records which fields its clients have set, and the address is not among them.
pub(super) fn is_cluster_ip_allocated(service: &Node) -> bool {
    const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
    let managers = items(service, &["metadata", "managedFields"]);
    let applied = service.text(&["metadata", "annotations", LAST_APPLIED]);
    let is_managed = |field| {
        managers
            .iter()
            .any(|it| it.get(&["fieldsV1", "f:spec", field]).is_some())
    };
    let is_chosen = service.text(&["spec", "clusterIP"]) == Some("None")
        || is_managed("f:clusterIP")
        || is_managed("f:clusterIPs")
        || applied.is_some_and(|json| json.contains("\"clusterIP"));
    !is_chosen && (applied.is_some() || !managers.is_empty())
}

/// Removes an address from a Service, so that the API server allocates another.
pub(super) fn release(service: &mut Node, address: &Address) {
    let Address::NodePort(number) = address else {
        return service.remove(&["spec"], &["clusterIP", "clusterIPs"]);
    };
    let number = Node::Int(*number);
    if service.get(&["spec", "healthCheckNodePort"]) == Some(&number) {
        service.remove(&["spec"], &["healthCheckNodePort"]);
    }
    if let Some(Node::List(ports)) = service.get_mut(&["spec", "ports"]) {
        for port in ports {
            if port.get(&["nodePort"]) == Some(&number) {
                port.remove(&[], &["nodePort"]);
            }
        }
    }
}
