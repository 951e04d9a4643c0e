//! What waits to be written.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes};

use crate::frame::{HEAD, Head};

/// Payloads from this size on are written from where they are instead of being copied.
const SHARED: usize = 2048;
/// Pieces that are written at once.
pub(crate) const PIECES: usize = 32;
/// Memory that is kept for the next answers.
const KEPT: usize = 16 * 1024;

/// Frames on their way out, in order.
#[derive(Debug, Default)]
pub(crate) struct Output {
    pieces: VecDeque<Bytes>,
    /// What comes behind the pieces.
    tail: Vec<u8>,
    /// How much of the tail is written; only while there are no pieces.
    written: usize,
    length: usize,
}

impl Output {
    /// Bytes that are not written.
    pub const fn len(&self) -> usize {
        self.length
    }

    pub const fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Adds a frame whose payload `fill` writes.
    pub fn frame(&mut self, kind: u8, flags: u8, stream: u32, fill: impl FnOnce(&mut Vec<u8>)) {
        self.put(kind, flags, stream, fill);
    }

    /// Adds a frame without flags whose payload `fill` writes, or none if that is nothing. The length of the payload.
    pub fn frame_if_any(
        &mut self,
        kind: u8,
        stream: u32,
        fill: impl FnOnce(&mut Vec<u8>),
    ) -> usize {
        let length = self.put(kind, 0, stream, fill);
        if length == 0 {
            self.tail.truncate(self.tail.len() - HEAD);
            self.length -= HEAD;
        }
        length
    }

    fn put(&mut self, kind: u8, flags: u8, stream: u32, fill: impl FnOnce(&mut Vec<u8>)) -> usize {
        let start = self.tail.len();
        let head = |length| Head {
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
        length
    }

    /// Adds a frame around bytes that stay where they are if they are many.
    pub fn frame_around(&mut self, kind: u8, flags: u8, stream: u32, payload: Bytes) {
        if payload.len() < SHARED {
            self.frame(kind, flags, stream, |out| out.extend_from_slice(&payload));
            return;
        }
        self.frame(kind, flags, stream, |_| ());
        let at = self.tail.len() - HEAD;
        let [_, lengths @ ..] = (payload.len() as u32).to_be_bytes();
        self.tail[at..at + 3].copy_from_slice(&lengths);
        let mut before = Bytes::from(std::mem::take(&mut self.tail));
        before.advance(std::mem::take(&mut self.written));
        self.pieces.push_back(before);
        self.length += payload.len();
        self.pieces.push_back(payload);
    }

    /// What to write next.
    pub fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>; PIECES]) -> usize {
        let mut count = 0;
        for piece in self.pieces.iter().take(PIECES) {
            slices[count] = IoSlice::new(piece);
            count += 1;
        }
        if count < PIECES && self.tail.len() > self.written {
            slices[count] = IoSlice::new(&self.tail[self.written..]);
            count += 1;
        }
        count
    }

    /// So much was written.
    pub fn advance(&mut self, mut count: usize) {
        self.length -= count;
        while let Some(piece) = self.pieces.front_mut() {
            if count < piece.len() {
                piece.advance(count);
                return;
            }
            count -= piece.len();
            self.pieces.pop_front();
        }
        self.written += count;
        if self.written == self.tail.len() {
            self.written = 0;
            self.tail.clear();
            if self.tail.capacity() > KEPT {
                self.tail = Vec::new();
            }
        } else if self.written > self.length.max(KEPT) {
            // The tail of a client that always lags is never empty.
            self.tail.drain(..std::mem::take(&mut self.written));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::kind;

    #[test]
    fn everything_leaves_in_order_whatever_is_written_at_once() {
        for step in [1, 7, 100, 3000, 1 << 20] {
            let (mut output, mut expected, mut written) =
                (Output::default(), Vec::new(), Vec::new());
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
                output.frame_around(kind::DATA, 0, 1, payload.into());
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
    fn what_was_written_is_not_kept_for_a_client_that_always_lags() {
        let (mut output, mut written) = (Output::default(), Vec::new());
        output.frame_around(kind::DATA, 0, 1, vec![0; 100].into());
        for number in 1..=10_000_usize {
            output.frame_around(kind::DATA, 0, 1, vec![number as u8; 100].into());
            take(&mut output, HEAD + 100, &mut written);
        }
        assert!(output.tail.capacity() < 4 * KEPT);
        for (number, frame) in written.chunks(HEAD + 100).enumerate() {
            assert_eq!(frame[HEAD..], [number as u8; 100]);
        }
    }

    fn take(output: &mut Output, step: usize, written: &mut Vec<u8>) {
        let mut slices = [IoSlice::new(&[]); PIECES];
        let count = output.slices(&mut slices);
        let all: Vec<u8> = slices[..count].iter().flat_map(|s| s.to_vec()).collect();
        let step = step.min(all.len());
        written.extend(&all[..step]);
        output.advance(step);
    }
}
