//! A member's clocks. Changes are noted on the monotonic clock, and converted to wall-clock times
//! when they are uploaded. A step of the wall clock then shows as a change of their difference.

use std::time::Duration;

use primitives::Mutex;

use crate::format::CLOCK_TOLERANCE_MICROS;
use crate::{ClockReading, Time};

/// The two clocks are compared this many times, because the thread can be preempted in between.
const SAMPLES: usize = 3;

/// Returns the current time of a clock.
pub type Clock = Box<dyn Fn() -> Duration + Send + Sync>;

/// A time on the monotonic clock, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Uptime(pub i64);

impl Uptime {
    /// Converts it to a wall-clock time. The monotonic clock showed zero at `zero`.
    pub fn to_wall(self, zero: Time) -> Time {
        zero.add_micros(self.0)
    }
}

/// The wall clock and the monotonic clock. All numbers are microseconds.
pub struct Clocks {
    wall: Clock,
    monotonic: Clock,
    setting: Mutex<Setting>,
}

#[derive(Default)]
struct Setting {
    /// The wall-clock time minus the monotonic time after the last step.
    offset: Option<i64>,
    shift: i64,
    /// Whether `shift` is comparable with those in the history.
    is_aligned: bool,
}

pub(super) fn micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}

impl Clocks {
    /// Combines a clock that shows the time since the Unix epoch with a monotonic one.
    pub fn new(wall: Clock, monotonic: Clock) -> Self {
        let clocks = Self {
            wall,
            monotonic,
            setting: Mutex::default(),
        };
        clocks.read();
        clocks
    }

    pub(super) fn monotonic(&self) -> Uptime {
        Uptime(micros((self.monotonic)()))
    }

    /// Reads the wall clock. Also returns the time at which the monotonic clock showed zero,
    /// according to the current setting of the wall clock.
    pub(super) fn read(&self) -> (ClockReading, Time) {
        let mut setting = self.setting.lock();
        let sample = |_| {
            let before = self.monotonic().0;
            let time = micros((self.wall)());
            let after = self.monotonic().0;
            (after - before, time, time - after)
        };
        let (_, time, offset) = (0..SAMPLES).map(sample).min().unwrap_or_default();
        let step = offset - *setting.offset.get_or_insert(offset);
        if step.abs() > CLOCK_TOLERANCE_MICROS {
            setting.offset = Some(offset);
            setting.shift = setting.shift.saturating_add(step);
        }
        let time = Time::from_micros(time);
        let shift = setting.shift;
        (ClockReading { time, shift }, Time::from_micros(offset))
    }

    /// Returns a reading for the other members, once its shift is that of the history.
    pub fn aligned_reading(&self) -> Option<ClockReading> {
        let (reading, _) = self.read();
        self.setting.lock().is_aligned.then_some(reading)
    }

    /// Compares this clock with a reading that the writer has taken within the last `max_age`, so
    /// that their difference counts as a step if this member takes over.
    pub fn align_with_peer(&self, peer: ClockReading, max_age: Duration) {
        let highest = self.read().0.time.micros_since(peer.steady());
        let lowest = highest.saturating_sub(micros(max_age));
        let possible = lowest.saturating_sub(CLOCK_TOLERANCE_MICROS)
            ..=highest.saturating_add(CLOCK_TOLERANCE_MICROS);
        let mut setting = self.setting.lock();
        let own = setting.is_aligned.then_some(setting.shift);
        let mut known = own.into_iter().chain([peer.shift]);
        let shift = known.find(|shift| possible.contains(shift));
        setting.shift = shift.unwrap_or(lowest.midpoint(highest));
        setting.is_aligned = true;
    }

    /// Compares this clock with that of the history's last manifest, if there is one. A clock that
    /// shows an earlier time was set back by at least the difference.
    pub(super) fn align_with_history(&self, last: Option<ClockReading>) {
        let (now, _) = self.read();
        let mut setting = self.setting.lock();
        let was_aligned = std::mem::replace(&mut setting.is_aligned, true);
        let Some(last) = last else { return };
        if !was_aligned {
            setting.shift = setting.shift.saturating_add(last.shift);
        }
        let highest = now.time.micros_since(last.steady());
        if setting.shift > highest.saturating_add(CLOCK_TOLERANCE_MICROS) {
            setting.shift = highest;
        }
    }
}
