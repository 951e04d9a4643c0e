//! The `message` stream: length-prefixed messages.

use api::raftpb::MessageType;

use super::buffer::Buffer;
use super::{Decoded, Frame, MAX_MESSAGE_BYTES, decode_message};

/// Decoder for a `message` stream.
#[derive(Debug, Default)]
pub struct MessageDecoder {
    buffer: Buffer,
}

impl MessageDecoder {
    /// Appends received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.push(bytes);
    }

    /// Decodes the next frame. After an error, the stream is unusable.
    pub fn decode(&mut self) -> Decoded {
        let Some(bytes) = self.buffer.prefixed(0, MAX_MESSAGE_BYTES)? else {
            return Ok(None);
        };
        let length = bytes.len();
        let message = decode_message(bytes)?;
        self.buffer.consume(8 + length);
        let heartbeat = message.r#type == MessageType::MsgHeartbeat as i32
            && message.from == 0
            && message.to == 0;
        Ok(Some(Frame {
            message: (!heartbeat).then_some(message),
            bytes: length,
        }))
    }

    /// Returns whether the stream may end here, that is, no partial frame is buffered.
    pub fn is_between_frames(&self) -> bool {
        self.buffer.len() == 0
    }
}
