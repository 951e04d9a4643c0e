//! Expiry and checkpoint timers, which exist only on the primary.

use std::time::Duration;

use crate::config::Config;
use crate::lessor::{Expired, seconds};
use crate::spread::{MIN_LEASES_TO_SPREAD, Spread};
use crate::table::{Lease, Table, Timing};
use crate::timers::{Handle, TimerQueue, slot_of};

/// Maximum number of timers or table entries that one call processes.
const MAX_WORK_PER_CALL: usize = 4 * 1024;

/// The timer state of a primary lessor.
///
/// After a promotion the leases have no timers yet; [`Primary::expired`] walks the table in steps
/// and sets them. Until then, a lease's expiry is derived from the promotion time.
#[derive(Clone, Debug)]
pub(crate) struct Primary {
    pub(crate) term: u64,
    promotion: u64,
    /// Promotion time plus the extension.
    start: Duration,
    /// The next table index that needs a timer, and the table's capacity at promotion.
    next_index: u32,
    end_index: u32,
    spread: Option<Spread>,
    /// The latest time at which expired leases were collected.
    pub(crate) last_scan: Duration,
    /// The time of the latest renewal.
    pub(crate) last_renewal: Duration,
    expiries: TimerQueue,
    checkpoints: TimerQueue,
}

impl Primary {
    pub(crate) fn new(
        term: u64,
        promotion: u64,
        start: Duration,
        capacity: u32,
        leases: usize,
    ) -> Self {
        Self {
            term,
            promotion,
            start,
            next_index: 0,
            end_index: capacity,
            last_scan: Duration::ZERO,
            last_renewal: Duration::ZERO,
            spread: (leases >= MIN_LEASES_TO_SPREAD).then(Spread::default),
            expiries: TimerQueue::default(),
            checkpoints: TimerQueue::default(),
        }
    }

    /// Returns the time at which the lease expires.
    pub(crate) fn expiry(&self, lease: &Lease) -> Duration {
        debug_assert!(lease.timing.promotion <= self.promotion);
        if lease.timing.promotion == self.promotion {
            return lease.timing.expiry;
        }
        let left = if lease.remaining_ttl > 0 {
            lease.remaining_ttl
        } else {
            lease.ttl
        };
        self.start.saturating_add(seconds(left))
    }

    /// Returns the expiry of a lease after the latest renewal. The lease keeps the extension that it
    /// got at the promotion, because the former leader may still acknowledge a later renewal.
    pub(crate) fn renewed_expiry(&self, lease: &Lease) -> Duration {
        let ttl = seconds(lease.ttl);
        let extended = self.expiry(lease).min(self.start.saturating_add(ttl));
        self.last_renewal.saturating_add(ttl).max(extended)
    }

    /// Sets the lease's expiry and schedules its timers.
    pub(crate) fn start(
        &mut self,
        lease: &mut Lease,
        handle: Handle,
        expiry: Duration,
        now: Duration,
        config: &Config,
    ) {
        if lease.timing.promotion != self.promotion {
            lease.timing = Timing {
                promotion: self.promotion,
                ..Timing::NONE
            };
        }
        lease.timing.expiry = expiry;
        // An early timer is rescheduled when it fires, so only a late one has to be replaced.
        if lease
            .timing
            .expiry_slot
            .is_none_or(|slot| slot > slot_of(expiry))
        {
            lease.timing.expiry_slot = Some(self.expiries.set(expiry, handle));
        }
        debug_assert!(
            lease
                .timing
                .expiry_slot
                .is_some_and(|slot| slot <= slot_of(expiry)),
            "the timer would fire late"
        );
        self.schedule_checkpoint(lease, handle, now, config);
    }

    /// Sets the timer for the next checkpoint if the lease lives long enough to need one.
    pub(crate) fn schedule_checkpoint(
        &mut self,
        lease: &mut Lease,
        handle: Handle,
        now: Duration,
        config: &Config,
    ) {
        let Some(interval) = config.checkpoint_interval else {
            return;
        };
        let timing = &mut lease.timing;
        if timing.promotion == self.promotion
            && timing.checkpoint_slot.is_none()
            && timing.expiry.saturating_sub(now) > interval
        {
            timing.checkpoint_slot =
                Some(self.checkpoints.set(now.saturating_add(interval), handle));
        }
    }

    pub(crate) fn requeue(&mut self, lease: &mut Lease, handle: Handle, now: Duration) {
        if self.expiry(lease) <= now && lease.timing.promotion == self.promotion {
            // Use the slot that has already begun, so that the timer is due immediately.
            let slot_start = Duration::from_millis((now.as_millis() / 100 * 100) as u64);
            lease.timing.expiry_slot = Some(self.expiries.set(slot_start, handle));
        }
    }

    pub(crate) fn expired(
        &mut self,
        table: &mut Table,
        now: Duration,
        limit: usize,
        config: &Config,
    ) -> Expired {
        self.last_scan = self.last_scan.max(now);
        let mut work = MAX_WORK_PER_CALL;
        self.set_timers(table, &mut work, now, config);
        let mut ids = Vec::new();
        while ids.len() < limit && work > 0 {
            work -= 1;
            let Some((slot, handle)) = self.expiries.take_due(now) else {
                return Expired {
                    ids,
                    more: self.next_index < self.end_index,
                };
            };
            let Some(lease) = table.by_handle(handle) else {
                continue;
            };
            if lease.timing.promotion != self.promotion || lease.timing.expiry_slot != Some(slot) {
                continue;
            }
            debug_assert!(slot <= slot_of(now), "the timer has fired early");
            let next_check = if lease.timing.expiry <= now {
                ids.push(lease.id);
                now.saturating_add(config.retry_interval)
            } else {
                lease.timing.expiry
            };
            lease.timing.expiry_slot = Some(self.expiries.set(next_check, handle));
        }
        Expired {
            ids,
            more: work == 0,
        }
    }

    /// Sets timers for the leases that existed before the promotion.
    fn set_timers(&mut self, table: &mut Table, work: &mut usize, now: Duration, config: &Config) {
        while self.next_index < self.end_index && *work > 0 {
            *work -= 1;
            let index = self.next_index;
            self.next_index += 1;
            let handle = table.handle(index);
            let Some(lease) = table.at_index(index) else {
                continue;
            };
            self.ensure_timer(lease, handle, now, config);
        }
        if self.next_index >= self.end_index {
            self.spread = None;
        }
    }

    /// Sets the lease's timer for this promotion, unless it is already set.
    pub(crate) fn ensure_timer(
        &mut self,
        lease: &mut Lease,
        handle: Handle,
        now: Duration,
        config: &Config,
    ) {
        if lease.timing.promotion == self.promotion {
            return;
        }
        let mut expiry = self.expiry(lease);
        if let Some(spread) = &mut self.spread {
            expiry = spread.place(expiry);
        }
        self.start(lease, handle, expiry, now, config);
    }

    pub(crate) fn due_checkpoints(
        &mut self,
        table: &mut Table,
        now: Duration,
        limit: usize,
        config: &Config,
    ) -> Vec<(i64, i64)> {
        let mut due = Vec::new();
        let Some(interval) = config.checkpoint_interval else {
            return due;
        };
        let mut work = MAX_WORK_PER_CALL;
        while due.len() < limit && work > 0 {
            work -= 1;
            let Some((slot, handle)) = self.checkpoints.take_due(now) else {
                break;
            };
            let Some(lease) = table.by_handle(handle) else {
                continue;
            };
            if lease.timing.promotion != self.promotion
                || lease.timing.checkpoint_slot != Some(slot)
            {
                continue;
            }
            lease.timing.checkpoint_slot = None;
            let left = lease.timing.expiry.saturating_sub(now);
            if left.is_zero() {
                continue;
            }
            let remaining = left.as_secs() as i64 + i64::from(left.subsec_nanos() > 0);
            // A lease that was just renewed needs no checkpoint.
            if remaining < lease.ttl {
                lease.timing.is_checkpointing = true;
                due.push((lease.id, remaining));
            }
            if left > interval {
                let next = now.saturating_add(interval);
                lease.timing.checkpoint_slot = Some(self.checkpoints.set(next, handle));
            }
        }
        due
    }
}
