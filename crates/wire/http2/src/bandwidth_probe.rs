//! Delayed acknowledgement of grpc-go's bandwidth probes.
//!
//! To size its flow-control windows, a grpc-go client sends a ping whenever it receives data and
//! has no such ping outstanding. With a prompt acknowledgement, every response and every watch event
//! therefore costs both sides another wake-up, read and write. The client enlarges its windows only
//! if it receives two thirds of a window during one probe. So the acknowledgement waits until half
//! a window has been sent since the previous one, which a bulk transfer reaches at once.

use std::time::Duration;

/// The payload by which grpc-go marks these pings. Its keep-alive pings have another.
pub(crate) const PAYLOAD: [u8; 8] = [2, 4, 16, 16, 9, 14, 7, 7];
/// Maximum delay of an acknowledgement.
pub(crate) const MAX_ACK_DELAY: Duration = Duration::from_secs(1);

/// The probe state of a connection.
#[derive(Debug, Default)]
pub(crate) struct BandwidthProbe {
    is_unacknowledged: bool,
    /// Bytes of data sent since the last acknowledgement.
    sent: usize,
}

impl BandwidthProbe {
    /// Records a probe. Returns whether it must be acknowledged now: it is due, or another probe is
    /// waiting already.
    pub fn received(&mut self, window: i64) -> bool {
        std::mem::replace(&mut self.is_unacknowledged, true) || self.sent(0, window)
    }

    /// Records that data was sent. Returns whether the waiting probe must be acknowledged now.
    pub fn sent(&mut self, bytes: usize, window: i64) -> bool {
        self.sent = self.sent.saturating_add(bytes);
        self.sent >= window as usize / 2 && self.take()
    }

    /// Returns whether a probe is waiting.
    pub const fn is_waiting(&self) -> bool {
        self.is_unacknowledged
    }

    /// Returns whether a probe is waiting, which the caller must then acknowledge.
    pub fn take(&mut self) -> bool {
        self.is_unacknowledged && std::mem::take(self).is_unacknowledged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: i64 = 64_000;

    #[test]
    fn probe_is_acknowledged_once_half_a_window_was_sent() {
        let mut probe = BandwidthProbe::default();
        assert!(!probe.received(WINDOW));
        assert!(!probe.sent(31_999, WINDOW));
        assert!(probe.sent(1, WINDOW));
        // During a bulk transfer, the next probe is acknowledged on arrival.
        assert!(!probe.sent(64_000, WINDOW));
        assert!(probe.received(WINDOW));
        assert!(!probe.take());
    }

    #[test]
    fn every_probe_is_acknowledged_exactly_once() {
        let mut probe = BandwidthProbe::default();
        let immediate = (0..5).filter(|_| probe.received(WINDOW)).count();
        assert_eq!(immediate, 4);
        assert!(probe.take());
        assert!(!probe.take());
    }
}
