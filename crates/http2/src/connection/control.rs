//! Frames about windows, settings, pings and the ends of calls.

use std::time::Instant;

use super::{Connection, DRAINING, Fault, MAX_WINDOW, fault, protocol};
use crate::Service;
use crate::frame::{self, Head, MAX_PAYLOAD, Reason, flag, kind, setting};

impl<S: Service> Connection<S> {
    pub(super) fn window_update(&mut self, head: Head, payload: &[u8]) -> Result<(), Fault> {
        let wrong = fault(Reason::FrameSize, "a wrong WINDOW_UPDATE");
        if payload.len() != 4 {
            return Err(wrong);
        }
        let more = i64::from(frame::number(payload).ok_or(wrong)? & (u32::MAX >> 1));
        if head.stream == 0 {
            self.sender.window += more;
            if more == 0 {
                return Err(protocol("a window grows by nothing"));
            }
            if self.sender.window > MAX_WINDOW {
                return Err(fault(Reason::FlowControl, "the window is too large"));
            }
            return Ok(());
        }
        if self.is_idle(head.stream) {
            return Err(protocol("WINDOW_UPDATE on a stream that was never opened"));
        }
        let Some(&place) = self.places.get(&head.stream) else {
            if more == 0 {
                self.sender.reset(head.stream, Reason::Protocol);
            }
            return Ok(());
        };
        let stream = &mut self.streams[place];
        stream.send_balance += more;
        let window = self.sender.initial_window + stream.send_balance;
        if more == 0 {
            self.refuse(place, Reason::Protocol);
        } else if window > MAX_WINDOW {
            self.refuse(place, Reason::FlowControl);
        } else if window - more <= 0 {
            stream.waker.wake_by_ref();
        }
        Ok(())
    }

    pub(super) fn rst_stream(&mut self, head: Head, payload: &[u8]) -> Result<(), Fault> {
        if payload.len() != 4 {
            return Err(fault(Reason::FrameSize, "a wrong RST_STREAM"));
        }
        if self.is_idle(head.stream) {
            return Err(protocol("RST_STREAM on a stream that was never opened"));
        }
        if let Some(&place) = self.places.get(&head.stream) {
            self.close(place);
        } else {
            let ended = Head {
                flags: flag::END_STREAM,
                ..head
            };
            self.was_left(ended);
        }
        Ok(())
    }

    pub(super) fn ping(&mut self, head: Head, payload: &[u8]) -> Result<(), Fault> {
        let Ok(payload) = <[u8; 8]>::try_from(payload) else {
            return Err(fault(Reason::FrameSize, "a wrong PING"));
        };
        if head.stream != 0 {
            return Err(protocol("PING on a stream"));
        }
        if head.has(flag::ACK) {
            if payload == DRAINING {
                self.leave_now();
            }
            return Ok(());
        }
        if let Some(least) = self.options.ping_interval {
            let answered = std::mem::take(&mut self.sender.answered);
            let open = !self.places.is_empty();
            // A clock is read for a ping only, which is rare.
            if self.strikes.ping(Instant::now(), least, open, answered) {
                return Err(fault(Reason::EnhanceYourCalm, "too_many_pings"));
            }
        }
        self.sender.ping(flag::ACK, payload);
        Ok(())
    }

    pub(super) fn settings(&mut self, head: Head, payload: &[u8]) -> Result<(), Fault> {
        if head.stream != 0 {
            return Err(protocol("SETTINGS on a stream"));
        }
        let ack = head.has(flag::ACK);
        if !payload.len().is_multiple_of(6) || (ack && !payload.is_empty()) {
            return Err(fault(Reason::FrameSize, "wrong SETTINGS"));
        }
        if ack {
            return Ok(());
        }
        self.greeted = true;
        for entry in payload.chunks_exact(6) {
            let name = u16::from_be_bytes([entry[0], entry[1]]);
            let value = u32::from_be_bytes([entry[2], entry[3], entry[4], entry[5]]);
            self.setting(name, value)?;
        }
        self.sender
            .output
            .frame(kind::SETTINGS, flag::ACK, 0, |_| ());
        self.idle_frame()
    }

    pub(super) fn setting(&mut self, name: u16, value: u32) -> Result<(), Fault> {
        match name {
            setting::HEADER_TABLE_SIZE => self.sender.encoder.limit_table(value as usize),
            setting::ENABLE_PUSH if value > 1 => return Err(protocol("a strange ENABLE_PUSH")),
            setting::INITIAL_WINDOW_SIZE => {
                let value = i64::from(value);
                if value > MAX_WINDOW {
                    return Err(fault(Reason::FlowControl, "the window is too large"));
                }
                let before = std::mem::replace(&mut self.sender.initial_window, value);
                self.windows_grew |= value > before;
            }
            setting::MAX_FRAME_SIZE => {
                let value = value as usize;
                if !(MAX_PAYLOAD..1 << 24).contains(&value) {
                    return Err(protocol("a strange MAX_FRAME_SIZE"));
                }
                self.sender.limit_payload(value);
            }
            _ => {}
        }
        Ok(())
    }

    /// Wakes the answers that wait if settings have given all streams more room. That takes a look at each, so it is done once for
    /// all settings that came together.
    pub(super) fn use_grown_windows(&mut self) -> Result<(), Fault> {
        if !std::mem::take(&mut self.windows_grew) {
            return Ok(());
        }
        self.effort += self.streams.len();
        for stream in self.streams.iter().filter(|stream| stream.id != 0) {
            let window = self.sender.initial_window + stream.send_balance;
            if window > MAX_WINDOW {
                return Err(fault(Reason::FlowControl, "a window is too large"));
            }
            if window > 0 && stream.has_unsent() {
                stream.waker.wake_by_ref();
            }
        }
        Ok(())
    }

    pub(super) fn priority(&mut self, head: Head, payload: &[u8]) -> Result<(), Fault> {
        if head.stream == 0 {
            return Err(protocol("PRIORITY of the connection"));
        }
        let on = frame::number(payload).map(|on| on & (u32::MAX >> 1));
        let reason = match on {
            Some(on) if payload.len() == 5 && on != head.stream => return self.idle_frame(),
            _ if payload.len() == 5 => Reason::Protocol,
            _ => Reason::FrameSize,
        };
        match self.places.get(&head.stream) {
            Some(&place) => self.refuse(place, reason),
            None => self.sender.reset(head.stream, reason),
        }
        self.idle_frame()
    }
}
