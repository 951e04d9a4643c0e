//! Encoder and decoder for either stream kind.

use api::raftpb::Message;
use bytes::BytesMut;

use super::{Decoded, MessageDecoder, MsgAppDecoder, MsgAppEncoder};
use super::{encode_message, encode_message_heartbeat};
use crate::kind::StreamKind;

/// Encoder for a stream of either kind.
#[derive(Debug)]
pub enum StreamEncoder {
    /// The `msgapp` stream, which carries only appends.
    MsgApp(MsgAppEncoder),
    /// The `message` stream, which carries all message types.
    Message,
}

impl StreamEncoder {
    /// Creates the encoder for a new connection.
    pub fn new(kind: StreamKind) -> Self {
        match kind {
            StreamKind::MsgApp => Self::MsgApp(MsgAppEncoder::default()),
            StreamKind::Message => Self::Message,
        }
    }

    /// Appends the frame of a message.
    pub fn message(&mut self, message: &Message, out: &mut BytesMut) {
        match self {
            Self::MsgApp(encoder) => encoder.encode(message, out),
            Self::Message => encode_message(message, out),
        }
    }

    /// Appends a link heartbeat.
    pub fn heartbeat(&self, out: &mut BytesMut) {
        match self {
            Self::MsgApp(_) => MsgAppEncoder::heartbeat(out),
            Self::Message => encode_message_heartbeat(out),
        }
    }
}

/// Decoder for a stream of either kind.
#[derive(Debug)]
pub enum StreamDecoder {
    /// The `msgapp` stream, which carries only appends.
    MsgApp(MsgAppDecoder),
    /// The `message` stream, which carries all message types.
    Message(MessageDecoder),
}

impl StreamDecoder {
    /// Creates the decoder for a new connection from member `from` to member `to`.
    pub fn new(kind: StreamKind, from: u64, to: u64) -> Self {
        match kind {
            StreamKind::MsgApp => Self::MsgApp(MsgAppDecoder::new(from, to)),
            StreamKind::Message => Self::Message(MessageDecoder::default()),
        }
    }

    /// Appends received bytes. Chunk boundaries are irrelevant.
    pub fn push(&mut self, bytes: &[u8]) {
        match self {
            Self::MsgApp(decoder) => decoder.push(bytes),
            Self::Message(decoder) => decoder.push(bytes),
        }
    }

    /// Decodes the next frame.
    pub fn decode(&mut self) -> Decoded {
        match self {
            Self::MsgApp(decoder) => decoder.decode(),
            Self::Message(decoder) => decoder.decode(),
        }
    }

    /// Returns whether no partial frame is buffered.
    pub fn is_between_frames(&self) -> bool {
        match self {
            Self::MsgApp(decoder) => decoder.is_between_frames(),
            Self::Message(decoder) => decoder.is_between_frames(),
        }
    }
}
