//! Process metrics from the operating system.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use prometheus::{Counter, Gauge, IntCounter, IntGauge};

use super::factory::MetricFactory;

/// Clock ticks per second in `/proc/*/stat`, fixed by the Linux user-space ABI.
const TICKS_PER_SECOND: f64 = 100.0;

/// `process_*`, `os_fd_*` and `stele_process_*`, read from `/proc`. A value that cannot be read
/// keeps its last value.
#[derive(Debug)]
pub(super) struct ProcessMetrics {
    cpu_seconds: Counter,
    start_time: Gauge,
    resident: IntGauge,
    virtual_bytes: IntGauge,
    virtual_max: Gauge,
    open_fds: IntGauge,
    max_fds: IntGauge,
    network_received: IntCounter,
    network_sent: IntCounter,
    os_fd_used: IntGauge,
    os_fd_limit: IntGauge,
    threads: IntGauge,
}

impl ProcessMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>) -> Self {
        let gauge = |name, help| factory.gauge(name, help);
        Self {
            cpu_seconds: factory.float_counter(
                "process_cpu_seconds_total",
                "Processor time that the process has used, in user and kernel mode.",
            ),
            start_time: factory.float_gauge(
                "process_start_time_seconds",
                "When the process was launched, as a Unix timestamp.",
            ),
            resident: gauge(
                "process_resident_memory_bytes",
                "Physical memory that the process occupies, including mapped database pages.",
            ),
            virtual_bytes: gauge(
                "process_virtual_memory_bytes",
                "Address space that the process has mapped.",
            ),
            virtual_max: factory.float_gauge(
                "process_virtual_memory_max_bytes",
                "Soft limit on the address space (RLIMIT_AS).",
            ),
            open_fds: gauge(
                "process_open_fds",
                "Files and sockets that the process holds open.",
            ),
            max_fds: gauge(
                "process_max_fds",
                "Soft limit on open files and sockets (RLIMIT_NOFILE).",
            ),
            network_received: factory.counter(
                "process_network_receive_bytes_total",
                "Inbound traffic on all interfaces of the process's network namespace.",
            ),
            network_sent: factory.counter(
                "process_network_transmit_bytes_total",
                "Outbound traffic on all interfaces of the process's network namespace.",
            ),
            os_fd_used: gauge("os_fd_used", "Same as process_open_fds."),
            os_fd_limit: gauge("os_fd_limit", "Same as process_max_fds."),
            threads: gauge("stele_process_threads", "Number of threads in the process."),
        }
    }

    pub(super) fn update(&self) {
        if let Some(stat) = read("/proc/self/stat").as_deref().and_then(Stat::parse) {
            let used = stat.cpu_ticks as f64 / TICKS_PER_SECOND;
            self.cpu_seconds
                .inc_by((used - self.cpu_seconds.get()).max(0.0));
            self.threads.set(stat.threads);
            self.resident
                .set(stat.resident_pages * rustix::param::page_size() as i64);
            self.virtual_bytes.set(stat.virtual_bytes);
            if let Some(boot) = boot_time() {
                self.start_time
                    .set(boot + stat.start_ticks as f64 / TICKS_PER_SECOND);
            }
        }
        if let Some(limits) = read("/proc/self/limits") {
            let fds = soft_limit(&limits, "Max open files");
            self.max_fds.set(fds);
            self.os_fd_limit.set(fds);
            let virtual_max = soft_limit(&limits, "Max address space");
            // Unlimited is reported as the maximum value.
            self.virtual_max.set(if virtual_max < 0 {
                u64::MAX as f64
            } else {
                virtual_max as f64
            });
        }
        if let Some(used) = open_descriptors() {
            self.open_fds.set(used);
            self.os_fd_used.set(used);
        }
        if let Some((received, sent)) = read("/proc/self/net/dev").as_deref().map(traffic) {
            for (counter, now) in [
                (&self.network_received, received),
                (&self.network_sent, sent),
            ] {
                counter.inc_by(now.saturating_sub(counter.get()));
            }
        }
    }
}

fn read(path: &str) -> Option<String> {
    fs::read_to_string(path).ok()
}

/// Returns the number of open file descriptors.
fn open_descriptors() -> Option<i64> {
    const DIRECTORY: &str = "/proc/self/fd";
    // Since Linux 6.2, the size of the directory is that number. A listing takes a microsecond for
    // each connection.
    match fs::metadata(DIRECTORY).ok()?.len() {
        // The directory itself is open while it is read.
        0 => Some(fs::read_dir(DIRECTORY).ok()?.count().saturating_sub(1) as i64),
        count => Some(count as i64),
    }
}

struct Stat {
    cpu_ticks: u64,
    threads: i64,
    start_ticks: u64,
    virtual_bytes: i64,
    resident_pages: i64,
}

impl Stat {
    /// The name of the process may contain anything; fields are counted after its closing parenthesis.
    fn parse(text: &str) -> Option<Self> {
        let fields: Vec<&str> = text.rsplit_once(')')?.1.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        Some(Self {
            cpu_ticks: field(14)? + field(15)?,
            threads: field(20)? as i64,
            start_ticks: field(22)?,
            virtual_bytes: field(23)? as i64,
            resident_pages: field(24)? as i64,
        })
    }
}

/// Returns the Unix time at which the machine booted, from its uptime.
fn boot_time() -> Option<f64> {
    let uptime: f64 = read("/proc/uptime")?
        .split_whitespace()
        .next()?
        .parse()
        .ok()?;
    Some(
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .ok()?
            .as_secs_f64()
            - uptime,
    )
}

/// Returns the soft limit from a line of `/proc/self/limits`, or -1 if it is unlimited.
fn soft_limit(limits: &str, name: &str) -> i64 {
    let line = limits.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok())
        .unwrap_or(-1)
}

/// Returns the bytes received and sent on all interfaces.
fn traffic(table: &str) -> (u64, u64) {
    let rows = table.lines().filter_map(|line| {
        let fields: Vec<u64> = line
            .split_once(':')?
            .1
            .split_whitespace()
            .map_while(|field| field.parse().ok())
            .collect();
        Some((*fields.first()?, *fields.get(8)?))
    });
    rows.fold((0, 0), |sum, row| (sum.0 + row.0, sum.1 + row.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_stat_with_parentheses_in_name() {
        let mut text = String::from("42 (a) b (c) S");
        for number in 4..=52 {
            text = format!("{text} {number}");
        }
        let stat = Stat::parse(&text).unwrap();
        assert_eq!(stat.cpu_ticks, 14 + 15);
        assert_eq!((stat.threads, stat.start_ticks), (20, 22));
        assert_eq!((stat.virtual_bytes, stat.resident_pages), (23, 24));
        assert!(Stat::parse("nothing").is_none());
    }

    #[test]
    fn limits_and_traffic_are_read() {
        let limits = "Limit  Soft  Hard\nMax open files   1024   4096  files\nMax address space  unlimited unlimited bytes\n";
        assert_eq!(soft_limit(limits, "Max open files"), 1024);
        assert_eq!(soft_limit(limits, "Max address space"), -1);
        let table = "head\n lo: 10 1 0 0 0 0 0 0 20 1\neth0:5 1 0 0 0 0 0 0 7 1\n";
        assert_eq!(traffic(table), (15, 27));
    }
}
