//! Metrics that later releases removed, for a member that acts as an older release.

use prometheus::proto::{Counter, MetricFamily, MetricType};

use super::factory::MetricFactory;
use super::go::NO_GO_RUNTIME;

/// The last minor release that had a former name, that name, and the current one.
const RENAMED: [(u32, &str, &str); 6] = [
    (
        2,
        "go_memstats_heap_released_bytes_total",
        "go_memstats_heap_released_bytes",
    ),
    (
        4,
        "etcd_debugging_mvcc_db_total_size_in_bytes",
        "etcd_mvcc_db_total_size_in_bytes",
    ),
    (
        4,
        "etcd_debugging_mvcc_delete_total",
        "etcd_mvcc_delete_total",
    ),
    (4, "etcd_debugging_mvcc_put_total", "etcd_mvcc_put_total"),
    (4, "etcd_debugging_mvcc_txn_total", "etcd_mvcc_txn_total"),
    (
        5,
        "etcd_debugging_mvcc_range_total",
        "etcd_mvcc_range_total",
    ),
];

/// Registers the Go runtime metrics of the release with this minor number. They stay at 0.
pub(super) fn register(factory: &MetricFactory<'_>, minor: u32) {
    if minor <= 5 {
        factory.counter("go_memstats_lookups_total", NO_GO_RUNTIME);
        factory.gauge("go_memstats_gc_cpu_fraction", NO_GO_RUNTIME);
    }
}

/// Copies families to the names that they had in the release with this minor number.
pub(super) fn add_names(families: &mut Vec<MetricFamily>, minor: u32) {
    for (_, former, current) in RENAMED.into_iter().filter(|(last, ..)| minor <= *last) {
        let Some(family) = families.iter().find(|family| family.name() == current) else {
            continue;
        };
        let mut copy = family.clone();
        copy.set_name(former.to_owned());
        if former.ends_with("_total") && copy.get_field_type() == MetricType::GAUGE {
            copy.set_field_type(MetricType::COUNTER);
            for metric in copy.mut_metric() {
                let mut counter = Counter::default();
                counter.set_value(metric.get_gauge().get_value());
                metric.set_counter(counter);
            }
        }
        let position = families.partition_point(|family| family.name() < former);
        families.insert(position, copy);
    }
}
