//! Memory accounting for large request headers.

use in_flight::{Charge, InFlight};

/// Header bytes that every request may hold. This is one frame, more than almost any request needs.
const GUARANTEED_BYTES: usize = 16 * 1024;
/// Header bytes beyond [`GUARANTEED_BYTES`] that all requests may hold, however large the budget is.
/// This fits the largest header list in both its encoded and its decoded form.
const MAX_SERVER_BYTES: usize = 32 << 20;

/// The large headers of a server. A few kilobytes on the wire can decode to megabytes.
struct LargeHeaders(InFlight);

impl Default for LargeHeaders {
    fn default() -> Self {
        Self(InFlight::new(MAX_SERVER_BYTES))
    }
}

/// A header memory limit was exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LimitExceeded;

/// One request's share of the header memory, released on drop.
///
/// Header lists of up to 16 MiB are accepted, so anything beyond [`GUARANTEED_BYTES`] is charged to
/// the server's pool for requests. Flow control does not apply to headers, so they cannot wait for
/// room.
#[derive(Debug, Default)]
pub(crate) struct HeaderReservation(Option<Box<[Charge; 2]>>);

impl HeaderReservation {
    /// Grows the reservation to `bytes` in total. It never shrinks.
    pub fn grow(&mut self, bytes: usize) -> Result<(), LimitExceeded> {
        let excess = bytes.saturating_sub(GUARANTEED_BYTES);
        if excess <= self.0.as_ref().map_or(0, |charges| charges[0].bytes()) {
            return Ok(());
        }
        let [requests, headers] = &mut **self.0.get_or_insert_with(|| {
            let headers = threads::local::<LargeHeaders>().0.charge(0);
            Box::new([InFlight::requests().charge(0), headers])
        });
        requests.set(excess);
        headers.set(excess);
        if requests.pool().is_overdrawn() || headers.pool().is_full() {
            Err(LimitExceeded)
        } else {
            Ok(())
        }
    }
}

/// A header block that is waiting for CONTINUATION frames.
#[derive(Debug)]
pub(crate) struct PartialBlock {
    pub stream: u32,
    pub end_stream: bool,
    /// The received bytes, in chunks of [`CHUNK_BYTES`], so that growing never copies the whole
    /// block.
    chunks: Vec<Vec<u8>>,
    length: usize,
    reservation: HeaderReservation,
}

/// Size of the chunks in which a long header block is stored.
const CHUNK_BYTES: usize = 64 * 1024;

impl PartialBlock {
    pub fn new(stream: u32, end_stream: bool, bytes: &[u8]) -> Self {
        Self {
            stream,
            end_stream,
            chunks: vec![bytes.to_vec()],
            length: bytes.len(),
            reservation: HeaderReservation::default(),
        }
    }

    /// Appends a fragment. Fails if the block exceeds `limit` bytes or the server's budget.
    pub fn extend(&mut self, mut bytes: &[u8], limit: usize) -> Result<(), LimitExceeded> {
        self.length += bytes.len();
        if self.length > limit {
            return Err(LimitExceeded);
        }
        self.reservation.grow(self.length)?;
        while !bytes.is_empty() {
            let room = self
                .chunks
                .last()
                .map_or(0, |last| CHUNK_BYTES - last.len());
            let (now, rest) = bytes.split_at(bytes.len().min(room));
            match self.chunks.last_mut() {
                Some(last) if room > 0 => last.extend_from_slice(now),
                _ => self.chunks.push(Vec::with_capacity(CHUNK_BYTES)),
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Returns the complete block.
    pub fn into_bytes(mut self) -> Vec<u8> {
        if self.chunks.len() == 1 {
            return self.chunks.swap_remove(0);
        }
        let mut bytes = Vec::with_capacity(self.length);
        for chunk in self.chunks {
            bytes.extend(chunk);
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET_BYTES: usize = 96 << 20;

    #[test]
    fn reassembles_header_fragments() {
        for step in [1, 1000, CHUNK_BYTES, 3 * CHUNK_BYTES] {
            let bytes: Vec<u8> = (0..CHUNK_BYTES * 4 + 7).map(|n| (n % 251) as u8).collect();
            let (first, rest) = bytes.split_at(16_000);
            let mut block = PartialBlock::new(1, true, first);
            for chunk in rest.chunks(step) {
                block.extend(chunk, bytes.len()).unwrap();
            }
            assert!(block.extend(b"x", bytes.len()).is_err());
            assert!(block.into_bytes() == bytes);
        }
    }

    #[test]
    fn long_headers_share_a_budget() {
        let group = threads::Group::new(tracing::Span::none(), drop);
        let _entered = group.enter();
        in_flight::set_budget(BUDGET_BYTES as u64);
        let chunk = vec![0; 1 << 20];
        let fill = || {
            let mut block = PartialBlock::new(1, true, &[]);
            let mut chunks = (0..16).map(|_| block.extend(&chunk, 16 << 20));
            chunks.all(|added| added.is_ok()).then_some(block)
        };
        let mut blocks = Vec::new();
        while let Some(block) = fill() {
            blocks.push(block);
            assert!(blocks.len() < 100, "header memory is unbounded");
        }
        assert_eq!(blocks.len(), 2);
        // The guaranteed size is always available, and rejected blocks release their memory.
        let mut calls: Vec<HeaderReservation> =
            (0..1000).map(|_| HeaderReservation::default()).collect();
        assert!(
            calls
                .iter_mut()
                .all(|call| call.grow(GUARANTEED_BYTES).is_ok())
        );
        blocks.clear();
        assert!(fill().is_some());
        assert!(calls[0].grow(BUDGET_BYTES).is_err());
        assert!(calls[1].grow(GUARANTEED_BYTES + 1).is_err());
        calls.clear();
        assert!(fill().is_some());
    }
}
