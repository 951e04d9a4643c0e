//! A client that watches: it goes on from where it was whenever its member ends or falls silent, at any other one.

use std::time::Duration;

use api::RawKv;
use api::etcdserverpb::{ResponseHeader, WatchResponse};
use api::mvccpb::Event;
use api::mvccpb::event::EventType;
use service::State as _;
use testkit::checked::history::{Change, Pair, Seen, Sight};
use watch::{StreamConfig, StreamControl, StreamReceiver, WatchItem, WatchSpec};

use crate::world::{self, MS, World};

/// A member that says nothing new for so long, though there is news, is left. The next one is given more time: it may have to
/// read much that the watcher does not want.
const SILENT: u64 = 600 * MS;

/// A client that watches a range of keys from the first revision on.
pub(crate) struct Watcher {
    /// Everything up to here was delivered.
    pub known: i64,
    seen: Seen,
    /// The member, its life, and the stream.
    stream: Option<(usize, u64, StreamControl, StreamReceiver)>,
    /// An item whose previous values wait for a repair.
    held: Option<WatchItem>,
    heard: u64,
    /// Members that were left since there was news.
    left: u64,
}

impl Watcher {
    /// The first one watches everything, others a part.
    pub fn new(number: usize) -> Self {
        let (from, end) = if number == 0 {
            ("\0", "\u{7f}")
        } else {
            ("k1", "k4")
        };
        Self {
            known: 1,
            seen: Seen {
                name: format!("watcher {number}"),
                from: from.to_owned(),
                end: end.to_owned(),
                first: 2,
                ..Seen::default()
            },
            stream: None,
            held: None,
            heard: 0,
            left: 0,
        }
    }

    /// What it saw.
    pub fn seen(&self) -> Seen {
        Seen {
            last: self.known,
            ..self.seen.clone()
        }
    }

    /// The process of this member ends.
    pub fn leave(&mut self, member: usize) {
        if self.stream.as_ref().is_some_and(|(at, ..)| *at == member) {
            self.stream = None;
        }
    }

    fn spec(&self) -> WatchSpec {
        WatchSpec {
            key: self.seen.from.clone().into(),
            end: self.seen.end.clone().into(),
            start_revision: self.known + 1,
            prev_kv: true,
            ..WatchSpec::default()
        }
    }

    /// Takes an answer in; what is wrong with it.
    fn take(&mut self, member: usize, now: u64, answer: &WatchResponse) -> Result<(), String> {
        if answer.canceled {
            return Err(format!(
                "{} at {} is cancelled by member {member}: {} compacted {}",
                self.seen.name, self.known, answer.cancel_reason, answer.compact_revision
            ));
        }
        if answer.created {
            return Ok(());
        }
        let before = self.known;
        let mut reached = answer.header.as_ref().map_or(0, |header| header.revision);
        for event in &answer.events {
            let Some(kv) = &event.kv else {
                return Err("an event without a key".to_owned());
            };
            let (key, pair) = Pair::of(kv);
            reached = pair.modified;
            let last = self.seen.changes.last().map_or(0, |last| last.revision);
            if reached <= before || reached < last {
                return Err(format!(
                    "{} gets {key} at {reached} from member {member} after {before} and {last}",
                    self.seen.name
                ));
            }
            let deleted = event.r#type == EventType::Delete as i32;
            self.seen.changes.push(Change {
                revision: reached,
                key,
                now: (!deleted).then_some(pair),
                before: event.prev_kv.as_ref().map(|kv| Pair::of(kv).1),
            });
        }
        if reached > self.known {
            (self.known, self.heard, self.left) = (reached, now, 0);
        }
        self.seen.sights.push(Sight {
            endpoint: member,
            at: Duration::from_micros(now),
            revision: reached,
        });
        Ok(())
    }
}

/// A member whose data were changed tells events without the pair before if it cannot read that. Leaves those out, and what
/// comes after them; whether there are any.
fn leave_out_unknown(answer: &mut WatchResponse) -> bool {
    let modified = |event: &Event| event.kv.as_ref().map_or(0, RawKv::mod_revision);
    let first = answer.events.iter().find(|event| {
        let created = event
            .kv
            .as_ref()
            .is_some_and(|kv| kv.create_revision() == modified(event));
        event.prev_kv.is_none() && !created
    });
    let Some(first) = first.map(modified) else {
        return false;
    };
    answer.events.retain(|event| modified(event) < first);
    true
}

impl World {
    /// A watcher looks for news, and the hub of its member gets some time.
    pub fn watch(&mut self, number: usize) {
        let pause = 1 + self.dice.below(30) as u64;
        self.plan(self.now + pause * MS, world::Event::Watch(number));
        let (at, life) = match &self.watchers[number].stream {
            Some((member, life, ..)) => (*member, *life),
            None => return self.watch_elsewhere(number),
        };
        let watcher = &self.watchers[number];
        let patience = SILENT * (1 + watcher.left);
        let silent = watcher.known < self.clients.revision && self.now > watcher.heard + patience;
        let lives = self.hosts[at].life == life
            && self.serving(at).is_some_and(|process| process.is_healthy());
        self.watchers[number].left += u64::from(silent);
        if !lives || silent || self.dice.below(150) == 0 {
            return self.watch_elsewhere(number);
        }
        let (reads, asks, takes) = (
            self.dice.below(3) == 0,
            self.dice.below(5) == 0,
            self.dice.below(6),
        );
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
        if asks {
            // Too many requests wait: it will be asked again.
            let _ = control.progress();
        }
        let store = process.member.store();
        for _ in 0..takes {
            let next = watcher
                .held
                .take()
                .or_else(|| watcher.stream.as_mut()?.3.try_recv());
            let Some(item) = next else { return };
            let Ok(responses) = item.responses(ResponseHeader::default(), store.as_ref(), 1 << 20)
            else {
                watcher.held = Some(item);
                return;
            };
            // The cancellation may have waited in the stream while the record was repaired.
            let was_damaged = process
                .probe
                .is_damaged
                .load(std::sync::atomic::Ordering::Relaxed);
            for mut answer in responses {
                if answer.canceled && was_damaged {
                    return self.watch_elsewhere(number);
                }
                let short = store.has_corrupt_records() && leave_out_unknown(&mut answer);
                if !(short && answer.events.is_empty())
                    && let Err(error) = watcher.take(at, self.now, &answer)
                {
                    self.witness.accuse(error);
                }
                if short {
                    return self.watch_elsewhere(number);
                }
            }
        }
    }

    fn watch_elsewhere(&mut self, number: usize) {
        let member = self.dice.below(self.hosts.len());
        let life = self.hosts[member].life;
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
            watcher.stream = Some((member, life, control, receiver));
            watcher.heard = now;
        }
    }
}
