//! The rule for giving up on a request whose client does not send the rest.

use std::future::Future as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http2::{Body, Intake};
use in_flight::Demand;
use tokio::time::{Sleep, sleep};

/// The amount of data that counts as progress.
const PROGRESS_BYTES: u64 = 16 << 10;
/// The interval between two checks for progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of checks without progress on its connection after which a call is stalled. That outlasts a few
/// retransmissions, and the queue of a full link.
const MAX_SILENT_CHECKS: u32 = 6;
/// Number of checks for which only later calls and responses may advance. A client that serves its calls
/// in turn may take longer, so it also gets two frames for each of them.
const MAX_OVERTAKEN_CHECKS: u32 = 20;
/// Number of checks for which a running client may keep its own requests waiting with a stalled one.
const MAX_RUNNING_CHECKS: u32 = 5;

/// The progress of an incomplete request and of its connection.
#[derive(Debug)]
pub(super) struct StallCheck {
    timer: Pin<Box<Sleep>>,
    /// The bytes of the request when it last advanced.
    buffered: u64,
    /// The connection's bytes when it last advanced, its reads at the last check, the most calls
    /// that it has had, and the newest stream that can be ahead of the request.
    seen: Intake,
    silent_checks: u32,
    /// The checks in which only later calls and responses advanced, and their bytes.
    overtaken: (u32, u64),
    running_checks: u32,
}

impl StallCheck {
    pub fn new(buffered: usize, body: Option<&Body>) -> Self {
        Self {
            timer: Box::pin(sleep(CHECK_INTERVAL)),
            buffered: buffered as u64,
            seen: body.map_or_default(Body::intake),
            silent_checks: 0,
            overtaken: (0, 0),
            running_checks: 0,
        }
    }

    /// Polls until the request is stalled while a call that could proceed needs its memory.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        buffered: usize,
        body: Option<&Body>,
        demand: impl Fn() -> Demand,
    ) -> Poll<()> {
        loop {
            ready!(self.timer.as_mut().poll(cx));
            self.timer.set(sleep(CHECK_INTERVAL));
            let now = body.map_or_default(Body::intake);
            let is_running = std::mem::replace(&mut self.seen.reads, now.reads) != now.reads;
            match self.is_stalled(buffered as u64, now).then(&demand) {
                None | Some(Demand::None) => self.running_checks = 0,
                Some(Demand::Others) => return Poll::Ready(()),
                // A client that pauses as a whole responds to no probe, and its calls can all wait.
                Some(Demand::OwnClient) => {
                    self.running_checks += u32::from(is_running);
                    if self.running_checks >= MAX_RUNNING_CHECKS {
                        return Poll::Ready(());
                    }
                    body.inspect(|body| body.probe());
                }
            }
        }
    }

    /// Records one check. Waiting counts as progress while a call advances that can be ahead in the
    /// client's queue: one that was open at this call's last turn, or one of a burst that is still
    /// arriving. The length of a turn is up to the client, and about 1 MiB in gRPC's C core.
    fn is_stalled(&mut self, buffered: u64, now: Intake) -> bool {
        self.silent_checks = self.silent_checks.saturating_add(1);
        let received = now.bytes - self.seen.bytes;
        let sent = now.sent - self.seen.sent;
        if received + sent >= PROGRESS_BYTES {
            if now.calls > self.seen.calls {
                self.seen.calls = now.calls;
                self.seen.newest_stream = now.newest_stream;
            }
            let is_ahead = now.last_stream <= self.seen.newest_stream;
            let (checks, bytes) = self.overtaken;
            self.overtaken = if is_ahead && received >= PROGRESS_BYTES {
                (0, 0)
            } else {
                (checks + 1, bytes + received + sent)
            };
            self.seen.bytes = now.bytes;
            self.seen.sent = now.sent;
            self.silent_checks = 0;
        }
        if buffered >= self.buffered + PROGRESS_BYTES {
            self.buffered = buffered;
            self.silent_checks = 0;
            self.overtaken = (0, 0);
            self.seen.newest_stream = now.newest_stream;
        }
        let round = 2 * PROGRESS_BYTES * self.seen.calls as u64;
        self.silent_checks >= MAX_SILENT_CHECKS
            || (self.overtaken.0 >= MAX_OVERTAKEN_CHECKS && self.overtaken.1 > round)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of the first of 100 checks that finds a call without own progress stalled.
    fn first_stall(intake: impl Fn(u64) -> Intake) -> Option<u64> {
        let mut check = StallCheck::new(1, None);
        (1..=100).find(|number| check.is_stalled(1, intake(*number)))
    }

    fn busy(number: u64) -> Intake {
        Intake {
            bytes: number * PROGRESS_BYTES,
            last_stream: number as u32,
            newest_stream: number as u32,
            ..Intake::default()
        }
    }

    #[tokio::test]
    async fn call_waits_for_the_long_turns_of_later_calls() {
        let long_turns = |number| Intake {
            bytes: number << 20,
            newest_stream: 100,
            calls: 50,
            ..busy(number)
        };
        assert_eq!(first_stall(long_turns), None);
    }

    #[tokio::test]
    async fn waiting_is_progress_only_behind_earlier_calls_or_a_burst() {
        let behind_earlier = |number| Intake {
            last_stream: 0,
            ..busy(number)
        };
        let in_burst = |number| Intake {
            calls: number as usize,
            ..busy(number)
        };
        assert_eq!(first_stall(behind_earlier), None);
        assert_eq!(first_stall(in_burst), None);
        assert_eq!(first_stall(busy), Some(20));
        assert_eq!(first_stall(|number| behind_earlier(number / 8)), Some(6));
        let among_many = |number| Intake {
            calls: 30,
            ..busy(number)
        };
        assert_eq!(first_stall(among_many), Some(62));
        let downloading = |number| Intake {
            sent: number * PROGRESS_BYTES,
            ..Intake::default()
        };
        assert_eq!(first_stall(downloading), Some(20));
    }
}
