//! Measurement of what the split saves, for `docs/internals/decisions.md`.
//!
//! Two API servers, one with the overrides and one without, receive the same requests in turn.

use std::time::{Duration, Instant};

use primitives::Rng;
use serde_json::{Value, json};
use testkit::{Server, need, own};

use super::{CONFIG_MAPS, Clusters, EVENTS, LEASES, event, metric, named};
use crate::control_plane::{ApiServer, Connection, Tools};

const REPETITIONS: usize = 5;
const SYNC_DELAYS_MS: [u64; 3] = [0, 2, 10];
/// Each client sends one request at a random time in each slot.
const SLOT: Duration = Duration::from_millis(200);
const SLOTS_PER_RUN: u32 = 30;
/// The number of clients per collection, at five requests per second each.
const CLIENTS: [(&str, usize); 3] = [(LEASES, 40), (EVENTS, 20), (CONFIG_MAPS, 6)];
/// The size of a ConfigMap, which is that of a typical pod.
const OBJECT_BYTES: usize = 4500;

/// Counters of the main cluster, with the factor that converts their rate to the printed unit.
const COUNTERS: [(&str, &str, f64); 6] = [
    ("revisions/s", "etcd_debugging_mvcc_current_revision", 1.0),
    ("WAL KB/s", "etcd_disk_wal_write_bytes_total", 1e-3),
    (
        "database KB/s",
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        1e-3,
    ),
    ("syncs/s", "etcd_disk_wal_fsync_duration_seconds_count", 1.0),
    (
        "% of time in syncs",
        "etcd_disk_wal_fsync_duration_seconds_sum",
        100.0,
    ),
    ("CPU ms/s", CPU, 1e3),
];
const CPU: &str = "process_cpu_seconds_total";

type Figures = Vec<(&'static str, f64)>;

#[test]
#[ignore = "a measurement of four minutes; run it with --release and --nocapture"]
fn print_figures() {
    let tools = need!(Tools::install());
    let start = || {
        let builder = Server::builder(own::etcd()).syncs();
        builder.start().unwrap()
    };
    let single = start();
    let split = Clusters {
        main: start(),
        events: start(),
        leases: start(),
    };
    // A compaction during a run would hide the growth of the database.
    let no_compaction = "--etcd-compaction-interval=0";
    let single_api = ApiServer::start(&tools, &[single.url()], &[no_compaction]);
    let split_api = ApiServer::start(
        &tools,
        &[split.main.url()],
        &[no_compaction, &split.overrides()],
    );
    let setups = [
        (&split_api, vec![&split.main, &split.events, &split.leases]),
        (&single_api, vec![&single]),
    ];
    for (api, servers) in &setups {
        create_objects(api);
        run(api, servers, 0);
    }
    let mut seed = 0;
    for delay in SYNC_DELAYS_MS {
        for server in setups.iter().flat_map(|(_, servers)| servers) {
            server.syncs().delay_all(Duration::from_millis(delay));
        }
        let repeat = |_| {
            seed += 1;
            setups
                .each_ref()
                .map(|(api, servers)| run(api, servers, seed))
        };
        let runs: Vec<[Figures; 2]> = (0..REPETITIONS).map(repeat).collect();
        println!("\nSyncs delayed by {delay} ms: split / not split, ratio (range)");
        print_medians(&runs);
    }
}

fn create_objects(api: &ApiServer) {
    for (collection, count) in CLIENTS.into_iter().filter(|(path, _)| *path != EVENTS) {
        for client in 0..count {
            api.create(collection, &named(&format!("client-{client}")));
        }
    }
}

/// Runs the load once. The first of `servers` is the main cluster.
fn run(api: &ApiServer, servers: &[&Server], seed: u64) -> Figures {
    let counters = || COUNTERS.map(|(_, name, _)| metric(servers[0], name));
    let total_cpu = || {
        servers
            .iter()
            .map(|server| metric(server, CPU))
            .sum::<f64>()
    };
    let mut clients = Vec::new();
    for (collection, count) in CLIENTS {
        for client in 0..count {
            let mut connection = api.connect();
            // Keep the handshake out of the measurement.
            connection.send("GET", "/version", &Value::Null);
            clients.push((collection, client, connection));
        }
    }

    let before = counters();
    let cpu_before = total_cpu();
    let start = Instant::now();
    let mut rng = Rng::new(seed);
    let mut latencies: Vec<f64> = std::thread::scope(|scope| {
        let mut measured = Vec::new();
        for (collection, client, connection) in clients {
            let rng = Rng::new(rng.bits());
            let thread = scope.spawn(move || write(connection, collection, client, rng));
            if collection == CONFIG_MAPS {
                measured.push(thread);
            }
        }
        let results = measured.into_iter().map(|thread| thread.join().unwrap());
        results.flatten().collect()
    });
    let seconds = start.elapsed().as_secs_f64();
    let after = counters();

    let rates = COUNTERS
        .iter()
        .enumerate()
        .map(|(index, (label, _, factor))| {
            (*label, (after[index] - before[index]) * factor / seconds)
        });
    let mut figures: Figures = rates.collect();
    figures.extend([
        (
            "CPU ms/s, all clusters",
            (total_cpu() - cpu_before) * 1e3 / seconds,
        ),
        ("ConfigMap p50 ms", quantile(&mut latencies, 0.5)),
        ("ConfigMap p90 ms", quantile(&mut latencies, 0.9)),
    ]);
    figures
}

/// Sends one client's writes, and returns their latencies in milliseconds.
fn write(mut connection: Connection, collection: &str, client: usize, mut rng: Rng) -> Vec<f64> {
    let own = format!("{collection}/client-{client}");
    let start = Instant::now();
    let send = |slot| {
        let offset = Duration::from_micros(rng.below(SLOT.as_micros() as u64));
        std::thread::sleep((SLOT * slot + offset).saturating_sub(start.elapsed()));
        let unique = format!("{:016x}", rng.bits());
        let (method, path, body) = match collection {
            EVENTS => ("POST", EVENTS, event(&unique)),
            LEASES => ("PATCH", &*own, json!({"spec": {"holderIdentity": unique}})),
            _ => (
                "PATCH",
                &*own,
                json!({"data": {"value": unique.repeat(OBJECT_BYTES / 16)}}),
            ),
        };
        let sent = Instant::now();
        let response = connection.send(method, path, &body);
        assert!(matches!(response.status, 200 | 201), "{}", response.text());
        sent.elapsed().as_secs_f64() * 1e3
    };
    (0..SLOTS_PER_RUN).map(send).collect()
}

fn print_medians(runs: &[[Figures; 2]]) {
    for (row, (label, _)) in runs[0][0].iter().enumerate() {
        let column = |value: fn(f64, f64) -> f64| -> Vec<f64> {
            let values = runs
                .iter()
                .map(|[split, single]| value(split[row].1, single[row].1));
            values.collect()
        };
        let split = quantile(&mut column(|split, _| split), 0.5);
        let single = quantile(&mut column(|_, single| single), 0.5);
        let mut ratios = column(|split, single| split / single);
        let [low, ratio, high] = [0.0, 0.5, 1.0].map(|share| quantile(&mut ratios, share));
        println!("{label:24} {split:7.1} / {single:7.1}  {ratio:.2} ({low:.2} to {high:.2})");
    }
}

fn quantile(values: &mut [f64], share: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    values[((values.len() - 1) as f64 * share).round() as usize]
}
