//! Control frames: `WINDOW_UPDATE`, `RST_STREAM`, `PING`, `SETTINGS` and `PRIORITY`.

use std::time::Instant;

use super::{
    Connection, ConnectionError, DRAIN_PING, MAX_WINDOW, connection_error, protocol_error,
};
use crate::frame::{self, FrameHeader, MAX_PAYLOAD_BYTES, Reason, flag, kind, setting};
use crate::receive_window::SAMPLE_PING;
use crate::{Service, bandwidth_probe};

impl<S: Service> Connection<S> {
    pub(super) fn window_update(
        &mut self,
        head: FrameHeader,
        payload: &[u8],
    ) -> Result<(), ConnectionError> {
        let malformed = connection_error(Reason::FrameSize, "a wrong WINDOW_UPDATE");
        if payload.len() != 4 {
            return Err(malformed);
        }
        let increment = i64::from(frame::read_u32(payload).ok_or(malformed)? & (u32::MAX >> 1));
        if head.stream == 0 {
            self.sender.window += increment;
            if increment == 0 {
                return Err(protocol_error("a window grows by nothing"));
            }
            if self.sender.window > MAX_WINDOW {
                return Err(connection_error(
                    Reason::FlowControl,
                    "the window is too large",
                ));
            }
            return Ok(());
        }
        if self.is_idle(head.stream) {
            return Err(protocol_error(
                "WINDOW_UPDATE on a stream that was never opened",
            ));
        }
        let Some(&slot) = self.slots.get(&head.stream) else {
            if increment == 0 {
                self.sender.reset(head.stream, Reason::Protocol);
            }
            return Ok(());
        };
        let stream = &mut self.streams[slot];
        stream.send_balance += increment;
        let window = self.sender.initial_window + stream.send_balance;
        if increment == 0 {
            self.reset_stream(slot, Reason::Protocol);
        } else if window > MAX_WINDOW {
            self.reset_stream(slot, Reason::FlowControl);
        } else if window - increment <= 0 {
            stream.waker.wake_by_ref();
        }
        Ok(())
    }

    pub(super) fn rst_stream(
        &mut self,
        head: FrameHeader,
        payload: &[u8],
    ) -> Result<(), ConnectionError> {
        if payload.len() != 4 {
            return Err(connection_error(Reason::FrameSize, "a wrong RST_STREAM"));
        }
        if self.is_idle(head.stream) {
            return Err(protocol_error(
                "RST_STREAM on a stream that was never opened",
            ));
        }
        if let Some(&slot) = self.slots.get(&head.stream) {
            self.close(slot);
        } else {
            let ended = FrameHeader {
                flags: flag::END_STREAM,
                ..head
            };
            self.is_abandoned(ended);
        }
        Ok(())
    }

    pub(super) fn ping(
        &mut self,
        head: FrameHeader,
        payload: &[u8],
    ) -> Result<(), ConnectionError> {
        let Ok(payload) = <[u8; 8]>::try_from(payload) else {
            return Err(connection_error(Reason::FrameSize, "a wrong PING"));
        };
        if head.stream != 0 {
            return Err(protocol_error("PING on a stream"));
        }
        if head.has(flag::ACK) {
            if payload == DRAIN_PING {
                self.finish_drain();
            } else if payload == SAMPLE_PING {
                self.receive_window.ping_acknowledged(self.read_at);
                self.send_credit();
            }
            return Ok(());
        }
        if let Some(min_interval) = self.options.ping_interval {
            let responded = std::mem::take(&mut self.sender.responded);
            let open = !self.slots.is_empty();
            // Pings are rare, so reading the clock here is cheap.
            if self
                .strikes
                .ping(Instant::now(), min_interval, open, responded)
            {
                return Err(connection_error(Reason::EnhanceYourCalm, "too_many_pings"));
            }
        }
        let window = self.sender.initial_window;
        if payload != bandwidth_probe::PAYLOAD || self.sender.probe.received(window) {
            self.sender.ping(flag::ACK, payload);
        }
        Ok(())
    }

    pub(super) fn settings(
        &mut self,
        head: FrameHeader,
        payload: &[u8],
    ) -> Result<(), ConnectionError> {
        if head.stream != 0 {
            return Err(protocol_error("SETTINGS on a stream"));
        }
        let ack = head.has(flag::ACK);
        if !payload.len().is_multiple_of(6) || (ack && !payload.is_empty()) {
            return Err(connection_error(Reason::FrameSize, "wrong SETTINGS"));
        }
        if ack {
            self.receive_window.settings_acknowledged(self.read_at);
            return Ok(());
        }
        self.settings_received = true;
        for entry in payload.as_chunks::<6>().0 {
            let name = u16::from_be_bytes([entry[0], entry[1]]);
            let value = u32::from_be_bytes([entry[2], entry[3], entry[4], entry[5]]);
            self.setting(name, value)?;
        }
        self.sender
            .output
            .frame(kind::SETTINGS, flag::ACK, 0, |_| ());
        self.idle_frame()
    }

    pub(super) fn setting(&mut self, name: u16, value: u32) -> Result<(), ConnectionError> {
        match name {
            setting::HEADER_TABLE_SIZE => self.sender.encoder.limit_table(value as usize),
            setting::ENABLE_PUSH if value > 1 => {
                return Err(protocol_error("a strange ENABLE_PUSH"));
            }
            setting::INITIAL_WINDOW_SIZE => {
                let value = i64::from(value);
                if value > MAX_WINDOW {
                    return Err(connection_error(
                        Reason::FlowControl,
                        "the window is too large",
                    ));
                }
                let before = std::mem::replace(&mut self.sender.initial_window, value);
                self.windows_grew |= value > before;
            }
            setting::MAX_FRAME_SIZE => {
                let value = value as usize;
                if !(MAX_PAYLOAD_BYTES..1 << 24).contains(&value) {
                    return Err(protocol_error("a strange MAX_FRAME_SIZE"));
                }
                self.sender.limit_payload(value);
            }
            _ => {}
        }
        Ok(())
    }

    /// Wakes blocked responses after SETTINGS has enlarged the stream windows. This scans every
    /// stream, so it runs once for all SETTINGS frames of one read.
    pub(super) fn wake_unblocked_streams(&mut self) -> Result<(), ConnectionError> {
        if !std::mem::take(&mut self.windows_grew) {
            return Ok(());
        }
        self.read_cost += self.streams.len();
        for stream in self.streams.iter().filter(|stream| stream.id != 0) {
            let window = self.sender.initial_window + stream.send_balance;
            if window > MAX_WINDOW {
                return Err(connection_error(
                    Reason::FlowControl,
                    "a window is too large",
                ));
            }
            if window > 0 && stream.has_unsent() {
                stream.waker.wake_by_ref();
            }
        }
        Ok(())
    }

    pub(super) fn priority(
        &mut self,
        head: FrameHeader,
        payload: &[u8],
    ) -> Result<(), ConnectionError> {
        if head.stream == 0 {
            return Err(protocol_error("PRIORITY of the connection"));
        }
        let dependency = frame::read_u32(payload).map(|dependency| dependency & (u32::MAX >> 1));
        let reason = match dependency {
            Some(dependency) if payload.len() == 5 && dependency != head.stream => {
                return self.idle_frame();
            }
            _ if payload.len() == 5 => Reason::Protocol,
            _ => Reason::FrameSize,
        };
        match self.slots.get(&head.stream) {
            Some(&slot) => self.reset_stream(slot, reason),
            None => self.sender.reset(head.stream, reason),
        }
        self.idle_frame()
    }
}
