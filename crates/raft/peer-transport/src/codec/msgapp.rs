//! The `msgapp` stream, version 2: a compact encoding for consecutive appends.
//!
//! Both sides track the term and index of the last entry sent. A message that continues from there
//! in the same term is encoded as only its entries and the commit index.

use api::raftpb::{Entry, Message, MessageType};
use bytes::{BufMut as _, BytesMut};
use prost::Message as _;

use super::buffer::Buffer;
use super::raft::decode_entry;
use super::{CodecError, Decoded, Frame, MAX_ENTRIES, MAX_MESSAGE_BYTES, decode_message};

const LINK_HEARTBEAT: u8 = 0;
const ENTRIES: u8 = 1;
const MESSAGE: u8 = 2;

/// Memory charged per entry in addition to its data, so that a frame of many empty entries is
/// bounded too.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

/// The term and index that both sides track. Both are zero on a new connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Position {
    term: u64,
    index: u64,
}

impl Position {
    /// Returns the position after a complete message.
    fn after(message: &Message) -> Self {
        let last = message.entries.last();
        Self {
            term: message.term,
            index: last.map_or(message.index, |entry| entry.index),
        }
    }
}

/// Encoder for a `msgapp` stream.
#[derive(Debug, Default)]
pub struct MsgAppEncoder {
    position: Position,
}

impl MsgAppEncoder {
    /// Appends the frame of a message of type `MsgApp`.
    pub fn encode(&mut self, message: &Message, out: &mut BytesMut) {
        let continues = self.position.index == message.index
            && self.position.term == message.log_term
            && message.log_term == message.term;
        if continues {
            self.encode_entries(message, out);
            return;
        }
        let length = message.encoded_len();
        out.reserve(9 + length);
        out.put_u8(MESSAGE);
        out.put_u64(length as u64);
        // Encoding fails only for lack of capacity, and the buffer grows on demand.
        let _ = message.encode(out);
        self.position = Position::after(message);
    }

    fn encode_entries(&mut self, message: &Message, out: &mut BytesMut) {
        out.put_u8(ENTRIES);
        out.put_u64(message.entries.len() as u64);
        for entry in &message.entries {
            let length = entry.encoded_len();
            out.reserve(8 + length);
            out.put_u64(length as u64);
            let _ = entry.encode(out);
        }
        out.put_u64(message.commit);
        self.position.index += message.entries.len() as u64;
    }

    /// Appends a link heartbeat.
    pub fn heartbeat(out: &mut BytesMut) {
        out.put_u8(LINK_HEARTBEAT);
    }
}

/// A partially received frame of entries.
#[derive(Debug)]
struct PartialFrame {
    remaining: u64,
    entries: Vec<Entry>,
    /// Bytes of the frame so far.
    bytes: usize,
    /// Memory that the remaining entries may use, in bytes.
    budget: u64,
}

/// Decoder for a `msgapp` stream.
#[derive(Debug)]
pub struct MsgAppDecoder {
    buffer: Buffer,
    position: Position,
    from: u64,
    to: u64,
    partial: Option<PartialFrame>,
}

impl MsgAppDecoder {
    /// Creates a decoder for a stream from member `from` to member `to`. Compact frames omit these
    /// IDs.
    pub fn new(from: u64, to: u64) -> Self {
        Self {
            buffer: Buffer::default(),
            position: Position::default(),
            from,
            to,
            partial: None,
        }
    }

    /// Appends received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.push(bytes);
    }

    /// Decodes the next frame. After an error, the stream is unusable.
    pub fn decode(&mut self) -> Decoded {
        if self.partial.is_some() {
            return self.next_entries();
        }
        match self.buffer.first() {
            None => Ok(None),
            Some(LINK_HEARTBEAT) => {
                self.buffer.consume(1);
                Ok(Some(Frame {
                    message: None,
                    bytes: 1,
                }))
            }
            Some(ENTRIES) => {
                let Some(remaining) = self.buffer.u64_at(1) else {
                    return Ok(None);
                };
                if remaining > MAX_ENTRIES as u64 {
                    return Err(CodecError::TooLong);
                }
                self.buffer.consume(9);
                self.partial = Some(PartialFrame {
                    remaining,
                    entries: Vec::new(),
                    bytes: 9,
                    budget: MAX_MESSAGE_BYTES,
                });
                self.next_entries()
            }
            Some(MESSAGE) => self.next_message(),
            Some(other) => Err(CodecError::FrameType(u64::from(other))),
        }
    }

    fn next_message(&mut self) -> Decoded {
        let Some(bytes) = self.buffer.prefixed(1, MAX_MESSAGE_BYTES)? else {
            return Ok(None);
        };
        let length = bytes.len();
        let message = decode_message(bytes)?;
        self.buffer.consume(9 + length);
        self.position = Position::after(&message);
        Ok(Some(Frame {
            message: Some(message),
            bytes: 9 + length,
        }))
    }

    fn next_entries(&mut self) -> Decoded {
        let Some(frame) = &mut self.partial else {
            return Ok(None);
        };
        while frame.remaining > 0 {
            let Some(bytes) = self.buffer.prefixed(0, frame.budget)? else {
                return Ok(None);
            };
            let length = bytes.len();
            frame.entries.push(decode_entry(bytes)?);
            frame.bytes += 8 + length;
            frame.remaining -= 1;
            frame.budget = frame
                .budget
                .checked_sub(length as u64 + ENTRY_OVERHEAD_BYTES)
                .ok_or(CodecError::TooLong)?;
            self.buffer.consume(8 + length);
        }
        let Some(commit) = self.buffer.u64_at(0) else {
            return Ok(None);
        };
        self.buffer.consume(8);
        let Some(frame) = self.partial.take() else {
            return Ok(None);
        };
        let message = Message {
            r#type: MessageType::MsgApp as i32,
            to: self.to,
            from: self.from,
            term: self.position.term,
            log_term: self.position.term,
            index: self.position.index,
            entries: frame.entries,
            commit,
            ..Message::default()
        };
        let count = message.entries.len() as u64;
        self.position.index = self.position.index.wrapping_add(count);
        Ok(Some(Frame {
            message: Some(message),
            bytes: frame.bytes + 8,
        }))
    }

    /// Returns whether the stream may end here, that is, no partial frame is buffered.
    pub fn is_between_frames(&self) -> bool {
        self.buffer.len() == 0 && self.partial.is_none()
    }
}
