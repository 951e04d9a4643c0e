//! The tables of the metrics reference.

use metrics::{Description, Metrics};

use crate::markdown::{code, row};

/// The title of each table, with the prefixes of its families. A family belongs to the first table
/// that matches, and the last one takes the rest.
const ETCD_TABLES: [(&str, &[&str]); 7] = [
    ("Server and Raft", &["etcd_server_", "etcd_cluster_"]),
    ("Storage", &["etcd_mvcc_", "etcd_disk_", "etcd_snap_"]),
    ("Network", &["etcd_network_"]),
    ("gRPC calls", &["grpc_"]),
    ("The gRPC proxy", &["etcd_grpc_proxy_"]),
    ("Debugging", &["etcd_debugging_"]),
    ("Process and runtime", &[""]),
];

/// The prefix of the families that etcd lacks.
const OWN_PREFIX: &str = "stele_";
const OWN_TABLE: [(&str, &[&str]); 1] = [("Added by Stele", &[OWN_PREFIX])];

/// Renders the metric families that Stele adds as a Markdown table.
pub(crate) fn own_metrics() -> String {
    render(Metrics::describe_all(), &OWN_TABLE)
}

/// Renders all other metric families of a member as Markdown tables.
pub(crate) fn etcd_metrics() -> String {
    let mut families = Metrics::describe_all();
    families.retain(|it| !it.name.starts_with(OWN_PREFIX));
    render(families, &ETCD_TABLES)
}

fn render(mut remaining: Vec<Description>, tables: &[(&str, &[&str])]) -> String {
    let mut out = String::new();
    for &(title, prefixes) in tables {
        out.extend(["\n## ", title, "\n\n"]);
        out.push_str("| Metric | Type | Labels | Description |\n|---|---|---|---|\n");
        let belongs = |it: &mut Description| prefixes.iter().any(|p| it.name.starts_with(p));
        out.extend(remaining.extract_if(.., belongs).map(|it| metric_row(&it)));
    }
    out.push('\n');
    out
}

fn metric_row(metric: &Description) -> String {
    let labels: Vec<String> = metric.labels.iter().map(|label| code(label)).collect();
    let name = code(&metric.name);
    let labels = labels.join(", ");
    row(&[&name, &metric.kind, &labels, &metric.help])
}
