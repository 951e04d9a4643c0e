//! The buffer into which all formats write.

use std::fmt::{self, Display};
use std::io::{self, Write};

use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

/// Bytes from which the buffer is written to its destination.
const FULL_BYTES: usize = 64 << 10;

/// Formatted output on its way to a destination. It holds at most `FULL_BYTES` and one value.
///
/// Adding never fails. After an error, output is discarded until [`Buffer::flush`] reports it. The
/// default buffer has no destination, and collects everything.
#[derive(Default)]
pub struct Buffer {
    bytes: Vec<u8>,
    destination: Option<Box<dyn Write + Send>>,
    error: Option<io::Error>,
}

impl Buffer {
    /// Creates an empty buffer for `destination`.
    pub fn new(destination: impl Write + Send + 'static) -> Self {
        Self {
            destination: Some(Box::new(destination)),
            ..Self::default()
        }
    }

    /// Returns what `print` adds to a buffer without a destination.
    pub fn collect(print: impl FnOnce(&mut Self)) -> Vec<u8> {
        let mut buffer = Self::default();
        print(&mut buffer);
        buffer.bytes
    }

    /// Adds bytes as they are.
    pub fn push(&mut self, bytes: impl AsRef<[u8]>) {
        self.bytes.extend_from_slice(bytes.as_ref());
        self.write_if_full();
    }

    /// Adds bytes in the encoding of an appender such as [`go_compat::push_base64`].
    pub fn encode(&mut self, bytes: &[u8], appender: fn(&mut Vec<u8>, &[u8])) {
        appender(&mut self.bytes, bytes);
        self.write_if_full();
    }

    /// Adds formatted text.
    pub fn text(&mut self, text: impl Display) {
        // Writing to memory does not fail.
        let _ = write!(self.bytes, "{text}");
        self.write_if_full();
    }

    /// Adds the protobuf encoding of a message.
    pub fn message(&mut self, message: &impl Message) {
        message.encode_raw(&mut self.bytes);
        self.write_if_full();
    }

    /// Adds the start of a protobuf field whose value is `message`, which must follow.
    pub fn announce(&mut self, tag: u32, message: &impl Message) {
        encode_key(tag, WireType::LengthDelimited, &mut self.bytes);
        encode_varint(message.encoded_len() as u64, &mut self.bytes);
    }

    /// Adds a repeated protobuf field.
    pub fn messages(&mut self, tag: u32, messages: &[impl Message]) {
        for message in messages {
            self.announce(tag, message);
            self.message(message);
        }
    }

    /// Passes the rest to the destination, and returns the first error since the last call.
    pub fn flush(&mut self) -> io::Result<()> {
        self.write();
        self.error.take().map_or(Ok(()), Err)
    }

    fn write_if_full(&mut self) {
        if self.bytes.len() >= FULL_BYTES {
            self.write();
        }
    }

    fn write(&mut self) {
        let Some(destination) = &mut self.destination else {
            return;
        };
        if self.error.is_none() {
            self.error = destination.write_all(&self.bytes).err();
        }
        self.bytes.clear();
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Buffer").finish_non_exhaustive()
    }
}
