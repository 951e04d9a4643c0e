//! Frame wire format (RFC 9113, sections 4 and 6).

/// The client connection preface.
pub const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Size of a frame header.
pub(crate) const HEADER_BYTES: usize = 9;
/// Maximum accepted payload size, which is the protocol's default.
pub(crate) const MAX_PAYLOAD_BYTES: usize = 16_384;

pub(crate) mod kind {
    pub const DATA: u8 = 0;
    pub const HEADERS: u8 = 1;
    pub const PRIORITY: u8 = 2;
    pub const RST_STREAM: u8 = 3;
    pub const SETTINGS: u8 = 4;
    pub const PUSH_PROMISE: u8 = 5;
    pub const PING: u8 = 6;
    pub const GOAWAY: u8 = 7;
    pub const WINDOW_UPDATE: u8 = 8;
    pub const CONTINUATION: u8 = 9;
}

pub(crate) mod flag {
    pub const ACK: u8 = 1;
    pub const END_STREAM: u8 = 1;
    pub const END_HEADERS: u8 = 4;
    pub const PADDED: u8 = 8;
    pub const PRIORITY: u8 = 0x20;
}

/// Identifiers of the supported settings.
pub(crate) mod setting {
    pub const HEADER_TABLE_SIZE: u16 = 1;
    pub const ENABLE_PUSH: u16 = 2;
    pub const MAX_CONCURRENT_STREAMS: u16 = 3;
    pub const INITIAL_WINDOW_SIZE: u16 = 4;
    pub const MAX_FRAME_SIZE: u16 = 5;
    pub const MAX_HEADER_LIST_SIZE: u16 = 6;
}

/// The error code of a `RST_STREAM` or `GOAWAY` frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Reason {
    /// A graceful close.
    NoError = 0,
    /// The peer violated the protocol.
    Protocol = 1,
    /// The response cannot be completed.
    Internal = 2,
    /// The peer exceeded the flow-control window.
    FlowControl = 3,
    /// The peer sent a frame on a stream that it had closed.
    StreamClosed = 5,
    /// A frame or header list has an invalid size.
    FrameSize = 6,
    /// The stream was rejected before any processing.
    RefusedStream = 7,
    /// The response is no longer needed.
    Cancel = 8,
    /// A header block could not be decompressed.
    Compression = 9,
    /// The peer is generating excessive load.
    EnhanceYourCalm = 11,
}

/// A frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub length: usize,
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
}

impl FrameHeader {
    pub fn parse(bytes: &[u8; HEADER_BYTES]) -> Self {
        let [l1, l2, l3, kind, flags, s1, s2, s3, s4] = *bytes;
        Self {
            length: u32::from_be_bytes([0, l1, l2, l3]) as usize,
            kind,
            flags,
            stream: u32::from_be_bytes([s1, s2, s3, s4]) & (u32::MAX >> 1),
        }
    }

    pub const fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    pub fn write(self, out: &mut Vec<u8>) {
        let [_, l1, l2, l3] = (self.length as u32).to_be_bytes();
        out.extend_from_slice(&[l1, l2, l3, self.kind, self.flags]);
        out.extend_from_slice(&self.stream.to_be_bytes());
    }
}

/// Strips the padding from a payload. Returns `None` if the padding is longer than the payload.
pub(crate) fn without_padding(head: FrameHeader, payload: &[u8]) -> Option<&[u8]> {
    if !head.has(flag::PADDED) {
        return Some(payload);
    }
    let (&padding, rest) = payload.split_first()?;
    rest.get(..rest.len().checked_sub(usize::from(padding))?)
}

/// Reads a big-endian `u32` from the first four bytes.
pub(crate) fn read_u32(payload: &[u8]) -> Option<u32> {
    payload.first_chunk().copied().map(u32::from_be_bytes)
}
