//! Counts section: what each kind of thread does for one write of the usual Kubernetes cluster.
//!
//! The profile of functions is flat, so these counts show better where the CPU time goes.

use std::collections::BTreeMap;
use std::time::Duration;

use api::etcdserverpb::StatusRequest;
use testkit::Server;
use tokio::runtime::Runtime;

use crate::args::Args;
use crate::kubeload::Load;
use crate::mutual_tls::{Endpoint, MutualTls};
use crate::pair::{Binaries, Side};
use crate::report::{Column, Table};
use crate::{Error, privileged, process};

const COLUMNS: [Column; 5] = [
    Column::new("CPU µs/write", 0),
    Column::new("kernel µs/write", 0),
    Column::new("messages/write", 2),
    Column::new("system calls/write", 2),
    Column::new("wake-ups/write", 2),
];

const NOTE: &str = "Three members with mutual TLS serve the Kubernetes profile of 1,500 nodes from etcd's Go client. A \
    message is a write to the socket of a peer or a client. A row is the sum over the threads of one kind.";

const NODES: u32 = 1500;
const MEMBERS: usize = 3;
/// The kinds of threads that have a row of their own.
const KINDS: [&str; 4] = ["peer", "log", "consensus", "frontend"];
const MESSAGE_EVENT: &str = "sock:sock_send_length";
const SYSTEM_CALL_EVENT: &str = "raw_syscalls:sys_enter";

/// One value for each of the [`COLUMNS`].
type Counts = [f64; COLUMNS.len()];
/// The number of occurrences of each tracepoint in each thread.
type Events = BTreeMap<(u32, String), u64>;

/// Measures a new cluster of each side in each round.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let mut table = Table::new("Counts by thread", NOTE.to_owned(), &COLUMNS);
    let tls = MutualTls::issue()?;
    for round in 0..args.rounds() {
        for side in args.sides_in_order(round) {
            for (row, counts) in measure(args, binaries, side, &tls)? {
                table.add(&row, side.label(), round, Ok(counts.map(Some).to_vec()));
            }
        }
    }
    Ok(vec![table])
}

/// Returns the counts per write of each row.
fn measure(
    args: &Args,
    binaries: &Binaries,
    side: Side,
    tls: &MutualTls,
) -> Result<BTreeMap<String, Counts>, Error> {
    let cluster = tls.start(&[binaries.of(side); MEMBERS], &binaries.flags(side));
    let members = &cluster.servers;
    let mut flags = vec![format!("--nodes={}", args.max_nodes.unwrap_or(NODES))];
    flags.extend(tls.client_flags());
    let sample = || -> Result<Vec<_>, Error> {
        let samples = members.iter().map(|it| process::threads(it.pid()));
        samples.collect()
    };

    let mut load = Load::start(members, args.tail_time(), &flags)?;
    let before = sample()?;
    let events = count_events(members, args.tail_time())?;
    let after = sample()?;
    let writes = load.finish()?.writes as f64;

    let mut rows = BTreeMap::<String, Counts>::new();
    for ((member, before), after) in members.iter().zip(before).zip(after) {
        let role = Runtime::new()?.block_on(role_of(member, tls))?;
        for (id, thread) in after {
            let used = thread.since(before.get(&id));
            let count_of = |event: &str| events.get(&(id, event.to_owned())).copied();
            let counts = [
                used.cpu.as_secs_f64() * 1e6,
                used.kernel.as_secs_f64() * 1e6,
                count_of(MESSAGE_EVENT).unwrap_or(0) as f64,
                count_of(SYSTEM_CALL_EVENT).unwrap_or(0) as f64,
                used.wake_ups as f64,
            ];
            let kind = KINDS.into_iter().find(|kind| *kind == used.kind);
            let row = format!("{role}, {}", kind.unwrap_or("other"));
            for row in [row, "all".to_owned()] {
                let sums = rows.entry(row).or_default();
                for (sum, count) in sums.iter_mut().zip(counts) {
                    *sum += count / writes;
                }
            }
        }
    }
    Ok(rows)
}

async fn role_of(member: &Server, tls: &MutualTls) -> Result<&'static str, Error> {
    let client = Endpoint::of(member, Some(tls)).client().await?;
    let status = client.status(StatusRequest {}).await?;
    let own_id = status.header.map(|header| header.member_id);
    if own_id == Some(status.leader) {
        return Ok("leader");
    }
    Ok("followers")
}

/// Counts the tracepoints in the members' threads for `time`, with `perf`.
fn count_events(members: &[Server], time: Duration) -> Result<Events, Error> {
    let pids = members.iter().filter_map(Server::pid);
    let pids: Vec<String> = pids.map(|pid| pid.to_string()).collect();
    let mut perf = privileged::command(&["perf", "stat", "--per-thread", "--log-fd=1", "-x,"]);
    perf.arg(format!("--event={MESSAGE_EVENT},{SYSTEM_CALL_EVENT}"));
    perf.arg(format!("--pid={}", pids.join(",")));
    perf.args(["sleep", &time.as_secs_f64().to_string()]);
    let output = privileged::output(&mut perf)?;
    Ok(output.lines().filter_map(parse_line).collect())
}

/// Parses `NAME-THREAD,COUNT,UNIT,EVENT,…`. A thread that never ran has no count.
fn parse_line(line: &str) -> Option<((u32, String), u64)> {
    let [thread, count, _, event, ..] = line.split(',').collect::<Vec<_>>()[..] else {
        return None;
    };
    let id = thread.rsplit_once('-')?.1.parse().ok()?;
    Some(((id, event.to_owned()), count.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_of_perf_names_the_thread_by_its_last_number() {
        let line = "frontend-1-2774,12,,raw_syscalls:sys_enter,202636,100.00,,";
        let key = (2774, SYSTEM_CALL_EVENT.to_owned());
        assert_eq!(parse_line(line), Some((key, 12)));
        let idle = "log-2875,<not counted>,,raw_syscalls:sys_enter,0,100.00,,";
        assert_eq!(parse_line(idle), None);
    }
}
