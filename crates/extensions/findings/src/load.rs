//! The load that clients cause, and when it is a flood.
//!
//! A high rate alone is no fault. A flood also makes requests queue up, or fills a link.

use api::stelepb::Traffic;
use go_compat::human_bytes;
use serde::Serialize;

use crate::commands::shell_word;
use crate::words::counted;
use crate::{Facts, Finding, Kind, Member, Observation};

/// A member is busy from this many requests per second on.
const BUSY_REQUESTS: u64 = 300;
/// A member is busy from this many bytes per second on.
const BUSY_BYTES: u64 = 5_000_000;
/// A busy member is flooded if this many requests are in progress at both ends of the observation.
const FLOOD_QUEUE: u64 = 32;
/// A member is flooded from this many bytes per second on.
const FLOOD_BYTES: u64 = 30_000_000;

/// The traffic of clients per second.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Load {
    /// Calls of the KV service.
    pub requests: u64,
    /// Bytes in both directions.
    pub bytes: u64,
}

impl Observation {
    fn load(&self) -> Option<Load> {
        let (earlier, length) = self.window().filter(|_| self.latest.has_metrics)?;
        let rate = |now: u64, before: u64| {
            (now.saturating_sub(before) as f64 / length.as_secs_f64()) as u64
        };
        let (now, before) = (self.latest.totals, earlier.totals);
        Some(Load {
            requests: rate(now.ended_calls, before.ended_calls),
            bytes: rate(now.client_bytes, before.client_bytes),
        })
    }

    fn queue(&self) -> u64 {
        let reports = [Some(&self.latest), self.earlier.as_ref()]
            .into_iter()
            .flatten();
        let queues = reports.map(|it| {
            it.totals
                .started_calls
                .saturating_sub(it.totals.ended_calls)
        });
        queues.min().unwrap_or(0)
    }

    fn is_busy(&self) -> bool {
        let load = self.load().unwrap_or_default();
        load.requests >= BUSY_REQUESTS || load.bytes >= BUSY_BYTES
    }

    fn is_flooded(&self) -> bool {
        // Requests also queue up behind a slow disk.
        let has_queue = self.queue() >= FLOOD_QUEUE && !self.syncs().are_slow();
        self.is_busy() && has_queue || self.load().is_some_and(|load| load.bytes >= FLOOD_BYTES)
    }
}

impl Facts {
    /// Returns the sum over all members, if it was measured.
    pub fn load(&self) -> Option<Load> {
        let loads = self
            .observed()
            .filter_map(|(_, observation)| observation.load());
        loads.reduce(|a, b| Load {
            requests: a.requests.saturating_add(b.requests),
            bytes: a.bytes.saturating_add(b.bytes),
        })
    }

    /// Returns the member with the most traffic, if that is enough to ask who causes it.
    pub fn busiest_member(&self) -> Option<&Member> {
        let busy = self
            .observed()
            .filter(|(_, observation)| observation.is_busy());
        let busiest =
            busy.max_by_key(|(_, it)| (it.is_flooded(), it.load().map(|load| load.bytes)));
        busiest.map(|(member, _)| member)
    }

    pub(crate) fn is_flooded(&self) -> bool {
        self.observed()
            .any(|(_, observation)| observation.is_flooded())
    }

    /// Describes the client that causes most of the busiest member's load, if one does.
    pub fn dominant_client(&self) -> Option<String> {
        let top = self.top.as_ref()?;
        let total = top.total.as_ref()?;
        let dominant = |list: &[Traffic]| {
            let found = list
                .iter()
                .find(|part| is_most_of(part, total) && !part.name.is_empty());
            found.map(|part| shell_word(&part.name))
        };
        let mut words = dominant(&top.connections).or_else(|| dominant(&top.clients));
        if let Some(user) = dominant(&top.users) {
            words = Some(words.map_or_else(
                || format!("user {user}"),
                |at| format!("user {user} at {at}"),
            ));
        }
        let method = dominant(&top.methods).map_or_default(|method| format!(" with {method}"));
        let prefix = dominant(&top.prefixes).map_or_default(|prefix| format!(" on {prefix}"));
        Some(words? + &method + &prefix)
    }

    pub(crate) fn flood(&self) -> Option<Finding> {
        let member = self.busiest_member()?;
        let observation = member.observation().filter(|it| it.is_flooded())?;
        let load = observation.load()?;
        let (title, advice) = match (self.dominant_client(), &self.top) {
            (Some(client), _) => (
                format!("A client floods the cluster: {client}"),
                "Stop that client, or slow it down.",
            ),
            // The cluster is merely busy.
            (None, Some(_)) => return None,
            (None, None) => (
                format!("Clients flood member {}", member.label()),
                "Find the busiest connections to its client port, as with `ss -tnpi` on its host, and stop that client.",
            ),
        };
        let finding = Kind::Flood.finding(&[member], title).evidence(format!(
            "{} serves {} and {} per second, with {} in progress.",
            member.label(),
            counted(load.requests, "request"),
            human_bytes(load.bytes),
            counted(observation.queue(), "request")
        ));
        Some(finding.advice(advice).command(self.top([member])))
    }

    pub(crate) fn slow_watchers(&self) -> Option<Finding> {
        let is_lasting = |it: &Observation| {
            it.latest.slow_watchers > 0
                && it.earlier.as_ref().is_some_and(|it| it.slow_watchers > 0)
        };
        let members = self
            .observed()
            .filter(|(_, observation)| is_lasting(observation));
        let members: Vec<_> = members.map(|(member, _)| member).collect();
        let count = members.first()?.report()?.slow_watchers;
        let finding = Kind::SlowWatchers
            .finding(&members, "Some watchers are behind")
            .evidence(format!(
                "{} has {count} that read old revisions, or whose clients do not keep up.",
                members[0].label()
            ))
            .advice("A compaction cancels those that are too far behind.");
        Some(finding.command(self.top(members)))
    }
}

fn is_most_of(part: &Traffic, total: &Traffic) -> bool {
    let bytes = |traffic: &Traffic| traffic.received_bytes.saturating_add(traffic.sent_bytes);
    part.nanoseconds > total.nanoseconds / 2 || bytes(part) > bytes(total) / 2
}
