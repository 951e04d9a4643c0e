//! Wire format of the peer protocol: Raft messages and their framing.
//!
//! Decoders accept arbitrary chunks and return complete messages. They buffer only what was
//! received and never allocate based on a length field.

mod buffer;
mod message;
mod msgapp;
mod raft;
mod stream;

pub use message::MessageDecoder;
pub use msgapp::{MsgAppDecoder, MsgAppEncoder};
pub use raft::decode_message;
pub use stream::{StreamDecoder, StreamEncoder};

use api::raftpb::{Message, MessageType};
use bytes::{BufMut as _, BytesMut};
use prost::Message as _;

/// Maximum size of a message on a stream or in a `POST /raft`. This is etcd's limit for the message
/// stream.
pub const MAX_MESSAGE_BYTES: u64 = 512 << 20;

/// Maximum size of the message that precedes a database snapshot. The database itself is unbounded.
pub const MAX_SNAPSHOT_MESSAGE_BYTES: u64 = 64 << 20;

/// Maximum number of entries in a message. etcd splits messages at 1 MiB, which holds fewer than
/// 200,000 entries.
pub const MAX_ENTRIES: usize = 1 << 20;

/// Why data from a peer cannot be decoded. Error texts that a peer can see are etcd's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CodecError {
    /// A length or count exceeds its limit.
    #[error("rafthttp: error limit exceeded")]
    TooLong,
    /// The data is not a valid protobuf Raft message.
    #[error("proto: cannot parse invalid wire-format data")]
    Malformed,
    /// The first byte of a msgapp frame is not a known frame type.
    #[error("unknown frame type {0} in msgappv2 stream")]
    FrameType(u64),
}

/// A frame of a stream.
#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    /// The Raft message, or `None` for a link heartbeat.
    pub message: Option<Message>,
    /// The size in bytes.
    pub bytes: usize,
}

/// The result of decoding a frame; `Ok(None)` if more bytes are needed.
pub type Decoded = Result<Option<Frame>, CodecError>;

/// Appends a frame of the `message` stream: length and message.
pub fn encode_message(message: &Message, out: &mut BytesMut) {
    let length = message.encoded_len();
    out.reserve(8 + length);
    out.put_u64(length as u64);
    // Encoding fails only for lack of capacity, and the buffer grows on demand.
    let _ = message.encode(out);
}

/// Appends a link heartbeat of the `message` stream.
pub fn encode_message_heartbeat(out: &mut BytesMut) {
    out.put_slice(&[0, 0, 0, 0, 0, 0, 0, 2, 8, MessageType::MsgHeartbeat as u8]);
}
