//! Output buffer of a connection.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes};

use crate::frame::{FrameHeader, HEADER_BYTES};

/// Payloads of at least this size are written from their own buffer instead of being copied.
const MIN_ZERO_COPY_BYTES: usize = 2048;
/// Maximum number of slices in one vectored write.
pub(crate) const MAX_IO_SLICES: usize = 32;
/// Maximum buffer capacity that is retained once everything is written.
const MAX_RETAINED_BYTES: usize = 16 * 1024;

/// The queue of frames to write.
#[derive(Debug, Default)]
pub(crate) struct Output {
    chunks: VecDeque<Bytes>,
    /// The bytes that follow `chunks`.
    tail: Vec<u8>,
    /// The written prefix of `tail`. Non-zero only while `chunks` is empty.
    written: usize,
    length: usize,
}

impl Output {
    /// Returns the number of unwritten bytes.
    pub const fn len(&self) -> usize {
        self.length
    }

    pub const fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Adds a frame whose payload `fill` writes.
    pub fn frame(&mut self, kind: u8, flags: u8, stream: u32, fill: impl FnOnce(&mut Vec<u8>)) {
        let start = self.tail.len();
        let head = |length| FrameHeader {
            length,
            kind,
            flags,
            stream,
        };
        head(0).write(&mut self.tail);
        let payload = self.tail.len();
        fill(&mut self.tail);
        let length = self.tail.len() - payload;
        let [_, lengths @ ..] = (length as u32).to_be_bytes();
        self.tail[start..start + 3].copy_from_slice(&lengths);
        self.length += self.tail.len() - start;
    }

    /// Adds a frame with an existing payload, which is not copied if it is large.
    pub fn frame_with_payload(&mut self, kind: u8, flags: u8, stream: u32, payload: Bytes) {
        if payload.len() < MIN_ZERO_COPY_BYTES {
            self.frame(kind, flags, stream, |out| out.extend_from_slice(&payload));
            return;
        }
        self.frame(kind, flags, stream, |_| ());
        let at = self.tail.len() - HEADER_BYTES;
        let [_, lengths @ ..] = (payload.len() as u32).to_be_bytes();
        self.tail[at..at + 3].copy_from_slice(&lengths);
        let mut before = Bytes::from(std::mem::take(&mut self.tail));
        before.advance(std::mem::take(&mut self.written));
        self.chunks.push_back(before);
        self.length += payload.len();
        self.chunks.push_back(payload);
    }

    /// Fills `slices` with the next bytes to write and returns the number of slices used.
    pub fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>; MAX_IO_SLICES]) -> usize {
        let mut count = 0;
        for chunk in self.chunks.iter().take(MAX_IO_SLICES) {
            slices[count] = IoSlice::new(chunk);
            count += 1;
        }
        if count < MAX_IO_SLICES && self.tail.len() > self.written {
            slices[count] = IoSlice::new(&self.tail[self.written..]);
            count += 1;
        }
        count
    }

    /// Discards `count` bytes that have been written.
    pub fn advance(&mut self, mut count: usize) {
        self.length -= count;
        while let Some(chunk) = self.chunks.front_mut() {
            if count < chunk.len() {
                chunk.advance(count);
                return;
            }
            count -= chunk.len();
            self.chunks.pop_front();
        }
        self.written += count;
        if self.written == self.tail.len() {
            self.written = 0;
            self.tail.clear();
            if self.tail.capacity() > MAX_RETAINED_BYTES {
                self.tail = Vec::new();
            }
        } else if self.written > self.length.max(MAX_RETAINED_BYTES) {
            // The buffer of a client that always lags never empties, so drop its written prefix.
            self.tail.drain(..std::mem::take(&mut self.written));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::kind;

    #[test]
    fn preserves_order_for_any_write_size() {
        for step in [1, 7, 100, 3000, 1 << 20] {
            let mut output = Output::default();
            let mut expected = Vec::new();
            let mut written = Vec::new();
            for (number, length) in [0usize, 3, 5000, 2048, 1, 9000, 10].into_iter().enumerate() {
                let payload = vec![number as u8; length];
                expected.extend([
                    0,
                    (length >> 8) as u8,
                    length as u8,
                    kind::DATA,
                    0,
                    0,
                    0,
                    0,
                    1,
                ]);
                expected.extend(&payload);
                output.frame_with_payload(kind::DATA, 0, 1, payload.into());
                if number == 3 {
                    take(&mut output, step, &mut written);
                }
            }
            while !output.is_empty() {
                take(&mut output, step, &mut written);
            }
            assert!(written == expected, "steps of {step}");
            assert_eq!(output.len(), 0);
        }
    }

    #[test]
    fn lagging_client_does_not_grow_the_buffer() {
        let mut output = Output::default();
        let mut written = Vec::new();
        output.frame_with_payload(kind::DATA, 0, 1, vec![0; 100].into());
        for number in 1..=10_000_usize {
            output.frame_with_payload(kind::DATA, 0, 1, vec![number as u8; 100].into());
            take(&mut output, HEADER_BYTES + 100, &mut written);
        }
        assert!(output.tail.capacity() < 4 * MAX_RETAINED_BYTES);
        for (number, frame) in written.chunks(HEADER_BYTES + 100).enumerate() {
            assert_eq!(frame[HEADER_BYTES..], [number as u8; 100]);
        }
    }

    fn take(output: &mut Output, step: usize, written: &mut Vec<u8>) {
        let mut slices = [IoSlice::new(&[]); MAX_IO_SLICES];
        let count = output.slices(&mut slices);
        let all: Vec<u8> = slices[..count].iter().flat_map(|s| s.to_vec()).collect();
        let step = step.min(all.len());
        written.extend(&all[..step]);
        output.advance(step);
    }
}
