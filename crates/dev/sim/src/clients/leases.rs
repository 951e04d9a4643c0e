//! Lease holders.

use std::future::poll_fn;
use std::time::Duration;

use api::etcdserverpb::LeaseGrantRequest;
use member_api::{KeepAlive as _, Lease as _, State as _};
use testkit::checked::history::LeaseHistory;

use super::Outcome;
use super::promises::is_refusal;
use crate::world::{Event, MS, World};

/// Interval between two renewals of a lease, in microseconds.
const RENEW_INTERVAL: u64 = 250 * MS;
/// The TTL of the leases in a burst.
pub(crate) const BURST_TTL_MILLIS: u64 = 1000;
/// By how much a lease may end early if the successor has a shorter election timeout. It is twice the
/// difference between the timeouts that members draw.
const UNEQUAL_TIMEOUTS_MILLIS: u64 = 60;

impl World {
    /// Grants a lease, attaches a key to it and renews it for `renew_millis` milliseconds.
    pub fn send_lease_grant(&mut self, member: usize, ttl: i64, renew_millis: u64) {
        self.hold_lease(member, ttl, RENEW_INTERVAL, renew_millis * MS);
        self.settle(member);
    }

    /// Grants `count` leases at once. Their holders are late: they begin to renew when the leases
    /// are due, and continue for `renew_millis` milliseconds.
    pub fn send_lease_burst(&mut self, member: usize, count: u64, renew_millis: u64) {
        let ttl = BURST_TTL_MILLIS as i64 / 1000;
        let due = BURST_TTL_MILLIS * MS;
        for _ in 0..count {
            let first = due + self.rng.below(RENEW_INTERVAL);
            self.hold_lease(member, ttl, first, due + renew_millis * MS);
        }
        self.settle(member);
    }

    /// Requests a lease, to be renewed between `first` and `last` microseconds from now.
    fn hold_lease(&mut self, member: usize, ttl: i64, first: u64, last: u64) {
        let now = self.now;
        let lease = self.clients.leases + 1;
        let caller = self.client();
        let Some(process) = self.serving(member) else {
            return;
        };
        let request = LeaseGrantRequest { ttl, id: lease };
        process.request(|member| async move {
            match member.lease_grant(&caller, request).await {
                Ok(granted) => Some(Outcome::Granted(lease, granted.ttl, now)),
                Err(error) => is_refusal(&error).then_some(Outcome::GrantRefused(lease, error)),
            }
        });
        self.clients.leases = lease;
        let until = now + last;
        self.schedule(now + first, Event::Renew { lease, until });
    }

    /// Renews a lease through a random member, which forwards the request to the leader that it
    /// knows.
    pub fn renew(&mut self, lease: i64, until: u64) {
        if self.now > until {
            return;
        }
        self.schedule(self.now + RENEW_INTERVAL, Event::Renew { lease, until });
        let target = self.rng.below(self.hosts.len());
        let now = self.now;
        let caller = self.client();
        let process = self.serving(target);
        let Some(process) = process.filter(|it| !it.is_diverged() && !it.member.is_quarantined())
        else {
            return;
        };
        let at = process.now();
        process.request(|member| async move {
            let ttl = match member.lease_renew_now(lease, at) {
                Some(ttl) => ttl,
                None => {
                    let mut stream = member.lease_keep_alive(&caller, true);
                    // An unknown lease on the stream makes the batch wait for a fresh round.
                    let follows_unknown = lease % 3 == 0;
                    if follows_unknown {
                        stream.push(-lease);
                    }
                    stream.push(lease);
                    if follows_unknown {
                        poll_fn(|cx| stream.poll_reply(cx)).await.result.ok()?;
                    }
                    poll_fn(|cx| stream.poll_reply(cx)).await.result.ok()?.ttl
                }
            };
            (ttl > 0).then_some(Outcome::Renewed(lease, now))
        });
        self.settle(target);
    }

    /// Records a grant that was sent at time `sent`, and attaches a key to the lease.
    pub(super) fn record_grant(&mut self, member: usize, lease: i64, ttl: i64, sent: u64) {
        let key = format!("lease/{lease}");
        // Members' clocks may run slightly faster than simulated time.
        let mut millis = ttl as u64 * 999;
        if !self.has_strict_leases {
            millis -= UNEQUAL_TIMEOUTS_MILLIS;
        }
        self.clients.history.leases.push(LeaseHistory {
            id: lease,
            key: key.clone(),
            ttl: Duration::from_millis(millis),
            renewed: vec![Duration::from_micros(sent)],
            revoked: None,
        });
        self.send_put(member, key, lease);
    }

    pub(super) fn record_renewal(&mut self, lease: i64, sent: u64) {
        let mut histories = self.clients.history.leases.iter_mut();
        if let Some(history) = histories.find(|history| history.id == lease) {
            history.renewed.push(Duration::from_micros(sent));
        }
    }
}
