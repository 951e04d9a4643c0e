//! Simulated watch client. If its member exits or goes silent, it resumes from its last revision on
//! a random member.

use std::time::Duration;

use api::RawKv;
use api::etcdserverpb::{ResponseHeader, WatchResponse};
use api::mvccpb::Event;
use api::mvccpb::event::EventType;
use member_api::State as _;
use testkit::checked::history::{Change, KeyState, Observation, WatchLog};
use watch::{StreamConfig, StreamControl, StreamReceiver, WatchItem, WatchSpec};

use crate::world::{self, MS, World};

/// The watcher switches members after this many microseconds without progress while it is lagging.
/// Each switch extends the timeout, because the next member may have to scan many unrelated
/// revisions.
const SILENCE_TIMEOUT: u64 = 600 * MS;

/// A client that watches a range of keys from the first revision on.
pub(crate) struct Watcher {
    /// All events up to this revision have been delivered.
    pub delivered: i64,
    log: WatchLog,
    /// The member, its incarnation, and both halves of the stream.
    stream: Option<(usize, u64, StreamControl, StreamReceiver)>,
    /// An item that is held back until its previous values have been repaired.
    held: Option<WatchItem>,
    last_progress: u64,
    /// Number of members abandoned for silence since the last progress.
    silent_switches: u64,
}

impl Watcher {
    /// Creates a watcher. Number 0 watches all keys, and the others a subrange.
    pub fn new(number: usize) -> Self {
        let (from, end) = if number == 0 {
            ("\0", "\u{7f}")
        } else {
            ("k1", "k4")
        };
        Self {
            delivered: 1,
            log: WatchLog {
                name: format!("watcher {number}"),
                from: from.to_owned(),
                end: end.to_owned(),
                first: 2,
                ..WatchLog::default()
            },
            stream: None,
            held: None,
            last_progress: 0,
            silent_switches: 0,
        }
    }

    /// Returns everything that the watcher has received.
    pub fn log(&self) -> WatchLog {
        WatchLog {
            last: self.delivered,
            ..self.log.clone()
        }
    }

    /// Drops the stream if it is on `member`, whose process is exiting.
    pub fn leave(&mut self, member: usize) {
        if self.stream.as_ref().is_some_and(|(at, ..)| *at == member) {
            self.stream = None;
        }
    }

    fn spec(&self) -> WatchSpec {
        WatchSpec {
            key: self.log.from.clone().into(),
            end: self.log.end.clone().into(),
            start_revision: self.delivered + 1,
            prev_kv: true,
            ..WatchSpec::default()
        }
    }

    /// Records a response, or returns the violation that it contains.
    fn record_response(
        &mut self,
        member: usize,
        now: u64,
        response: &WatchResponse,
    ) -> Result<(), String> {
        if response.canceled {
            return Err(format!(
                "{} at {} is cancelled by member {member}: {} compacted {}",
                self.log.name, self.delivered, response.cancel_reason, response.compact_revision
            ));
        }
        if response.created {
            return Ok(());
        }
        let before = self.delivered;
        let mut reached = response.header.as_ref().map_or(0, |header| header.revision);
        for event in &response.events {
            let Some(kv) = &event.kv else {
                return Err("an event without a key".to_owned());
            };
            let (key, pair) = KeyState::from_kv(kv);
            reached = pair.mod_revision;
            let last = self.log.changes.last().map_or(0, |last| last.revision);
            if reached <= before || reached < last {
                return Err(format!(
                    "{} gets {key} at {reached} from member {member} after {before} and {last}",
                    self.log.name
                ));
            }
            let deleted = event.r#type == EventType::Delete as i32;
            self.log.changes.push(Change {
                revision: reached,
                key,
                after: (!deleted).then_some(pair),
                before: event.prev_kv.as_ref().map(|kv| KeyState::from_kv(kv).1),
            });
        }
        if reached > self.delivered {
            self.delivered = reached;
            self.last_progress = now;
            self.silent_switches = 0;
        }
        self.log.observations.push(Observation {
            endpoint: member,
            at: Duration::from_micros(now),
            revision: reached,
        });
        Ok(())
    }
}

/// Drops the first event that lacks its previous value, and all events from that revision on.
/// Returns whether it dropped any. A member omits the previous value if that record is corrupt.
fn truncate_at_missing_prev_kv(response: &mut WatchResponse) -> bool {
    let modified = |event: &Event| event.kv.as_ref().map_or(0, RawKv::mod_revision);
    let first = response.events.iter().find(|event| {
        let created = event
            .kv
            .as_ref()
            .is_some_and(|kv| kv.create_revision() == modified(event));
        event.prev_kv.is_none() && !created
    });
    let Some(first) = first.map(modified) else {
        return false;
    };
    response.events.retain(|event| modified(event) < first);
    true
}

impl World {
    /// Polls a watcher, and lets its member's watch hub run.
    pub fn watch(&mut self, number: usize) {
        let pause = 1 + self.rng.below(30) as u64;
        self.schedule(self.now + pause * MS, world::Event::Watch(number));
        let (at, incarnation) = match &self.watchers[number].stream {
            Some((member, incarnation, ..)) => (*member, *incarnation),
            None => return self.reconnect_watcher(number),
        };
        let watcher = &self.watchers[number];
        let timeout = SILENCE_TIMEOUT * (1 + watcher.silent_switches);
        let silent =
            watcher.delivered < self.clients.revision && self.now > watcher.last_progress + timeout;
        let is_usable = self.hosts[at].incarnation == incarnation
            && self.serving(at).is_some_and(|process| process.is_healthy());
        self.watchers[number].silent_switches += u64::from(silent);
        if !is_usable || silent || self.rng.below(150) == 0 {
            return self.reconnect_watcher(number);
        }
        let reads = self.rng.below(3) == 0;
        let requests_progress = self.rng.below(5) == 0;
        let max_items = self.rng.below(6);
        let Some(process) = &mut self.hosts[at].process else {
            return;
        };
        process.watching.run_pass();
        if reads && process.watching.read_history() {
            process.watching.run_pass();
        }
        let watcher = &mut self.watchers[number];
        let Some((_, _, control, _)) = &watcher.stream else {
            return;
        };
        if requests_progress {
            // If the request queue is full, a later poll tries again.
            let _ = control.progress();
        }
        let store = process.member.store();
        for _ in 0..max_items {
            let next = watcher
                .held
                .take()
                .or_else(|| watcher.stream.as_mut()?.3.try_recv());
            let Some(item) = next else { return };
            let Ok(responses) = item.responses(ResponseHeader::default(), &**store, 1 << 20) else {
                watcher.held = Some(item);
                return;
            };
            // The cancellation may have waited in the stream while the record was repaired.
            let was_damaged = process
                .probe
                .is_damaged
                .load(std::sync::atomic::Ordering::Relaxed);
            for mut response in responses {
                if response.canceled && was_damaged {
                    return self.reconnect_watcher(number);
                }
                let truncated =
                    store.corruption().exists() && truncate_at_missing_prev_kv(&mut response);
                if !(truncated && response.events.is_empty())
                    && let Err(error) = watcher.record_response(at, self.now, &response)
                {
                    self.oracle.report_violation(error);
                }
                if truncated {
                    return self.reconnect_watcher(number);
                }
            }
        }
    }

    fn reconnect_watcher(&mut self, number: usize) {
        let member = self.rng.below(self.hosts.len());
        let incarnation = self.hosts[member].incarnation;
        self.watchers[number].stream = None;
        self.watchers[number].held = None;
        let spec = self.watchers[number].spec();
        let now = self.now;
        let Some(process) = self.serving(member) else {
            return;
        };
        let (control, receiver) = process.member.watch_hub().stream(StreamConfig {
            items: 3,
            bytes: 2048,
            requests: 8,
        });
        if control.create(spec).is_ok() {
            let watcher = &mut self.watchers[number];
            watcher.stream = Some((member, incarnation, control, receiver));
            watcher.last_progress = now;
        }
    }
}
