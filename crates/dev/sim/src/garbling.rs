//! Garbled messages on the peer routes of the extensions, for the fuzz target `peer_routes`.
//!
//! Most of such a message is IDs and indexes that must fit the cluster, which a fuzzer would not
//! guess. An input therefore edits the messages that a simulated cluster really exchanges.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use peer_transport::routes::{RouteRequest, RouteResponse};

use crate::script::Script;
use crate::world::{World, scratch_dir};

/// Steps after a few writes, by the first byte of an input. Each leads to other messages.
const SCENARIOS: [(u8, &str); 4] = [
    // Statuses and join requests of a member that has lost its volume.
    (b'j', "0 auto-join 0 1 0\n600 wipe 2 0 0"),
    // Statuses of members that consider `--force-new-cluster`.
    (
        b'f',
        "0 auto-join 0 1 0\n0 force-flag 0 0 0\n600 blackout 0 0 0",
    ),
    // Records for a repair.
    (b'r', "700 damage 0 0 60"),
    // Digests that differ, and the notice of a shutdown.
    (b'd', "500 diverge 2 0 0"),
];
/// The seed of all scenarios.
const SEED: u64 = 2;
/// The length of a scenario, in milliseconds.
const RUN_MILLIS: u64 = 1800;

/// Replaces the first `old` in the messages of a route, or a whole message if `old` is empty.
#[derive(Debug)]
struct Edit {
    is_for_requests: bool,
    path: Vec<u8>,
    old: Vec<u8>,
    new: Vec<u8>,
    has_applied: AtomicBool,
}

impl Edit {
    /// Parses the fields `>` for requests or `<` for responses, the path, `old` and `new`, between tabs.
    fn parse(line: &[u8]) -> Option<Self> {
        let mut fields = line.splitn(4, |byte| *byte == b'\t');
        Some(Self {
            is_for_requests: fields.next()? == b">",
            path: fields.next()?.to_vec(),
            old: fields.next()?.to_vec(),
            new: fields.next()?.to_vec(),
            has_applied: AtomicBool::new(false),
        })
    }

    fn apply(&self, text: &[u8]) -> Vec<u8> {
        let old = if self.old.is_empty() { text } else { &self.old };
        let Some(at) = (0..text.len()).find(|at| text[*at..].starts_with(old)) else {
            return text.to_vec();
        };
        self.has_applied.store(true, Ordering::Relaxed);
        [&text[..at], &self.new, &text[at + old.len()..]].concat()
    }
}

/// The edits of a run; none by default.
#[derive(Debug, Default)]
pub struct Garbler(Vec<Edit>);

impl Garbler {
    fn edits(&self, path: &str, is_request: bool) -> impl Iterator<Item = &Edit> {
        let applies =
            move |it: &&Edit| it.is_for_requests == is_request && it.path == path.as_bytes();
        self.0.iter().filter(applies)
    }

    /// Edits the end of a request's path, and its body.
    pub(crate) fn edit_request(&self, request: &mut RouteRequest) {
        for edit in self.edits(request.route.path, true) {
            let suffix = edit.apply(request.suffix.as_bytes());
            request.suffix = String::from_utf8_lossy(&suffix).into_owned();
            request.body = edit.apply(&request.body).into();
        }
    }

    /// Edits a response's body and, unless that is replaced as a whole, its headers.
    pub(crate) fn edit_response(&self, path: &str, response: &mut RouteResponse) {
        for edit in self.edits(path, false) {
            *response.body_mut() = Bytes::from(edit.apply(response.body()));
            let headers = response.headers_mut().values_mut();
            for value in headers.filter(|_| !edit.old.is_empty()) {
                if let Ok(edited) = edit.apply(value.as_bytes()).try_into() {
                    *value = edited;
                }
            }
        }
    }
}

/// Runs the scenario that the first line of `input` selects, with an edit from each further line.
/// Returns whether all edits have changed a message.
///
/// Peers that lie can break any guarantee, so violations are ignored.
///
/// # Panics
/// If a member does.
pub fn simulate_garbled(input: &[u8]) -> bool {
    let mut scenarios = SCENARIOS.iter();
    let Some((_, steps)) = scenarios.find(|(letter, _)| input.first() == Some(letter)) else {
        return false;
    };
    let lines = input.split(|byte| *byte == b'\n').skip(1);
    let garbler = Arc::new(Garbler(lines.filter_map(Edit::parse).collect()));
    let puts = (300..RUN_MILLIS).step_by(50);
    let puts: Vec<String> = puts.map(|time| format!("{time} put 1 0 0")).collect();
    let text = format!(
        "seed {SEED} founders 3 broken nothing\n{steps}\n{}",
        puts.join("\n")
    );
    let script: Script = text.parse().expect("a valid script");
    let dir = scratch_dir();
    let mut world = World::new(&script, dir.path());
    for host in &mut world.hosts {
        host.garbler = Arc::clone(&garbler);
        host.is_etcd = false;
    }
    world.run(&script);
    world.report();
    let has_applied = |edit: &Edit| edit.has_applied.load(Ordering::Relaxed);
    !garbler.0.is_empty() && garbler.0.iter().all(has_applied)
}
