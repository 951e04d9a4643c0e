//! WebSocket framing (RFC 6455), on top of tungstenite's header codec.
//!
//! tungstenite's own stream assembles each message in memory and keeps its buffers afterwards. Here
//! payloads pass through in chunks, so an idle socket holds no buffer, and the memory of a large
//! message is accounted for like that of any JSON request.

use std::io::{self, Cursor};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Control, Data, OpCode};

/// Maximum size of a chunk of payload. A socket that waits for memory holds two.
const CHUNK_BYTES: u64 = 6 * 1024;
/// Maximum payload of a control frame.
const MAX_CONTROL_BYTES: u64 = 125;

/// What a client has sent.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Received {
    /// A part of a text or binary message.
    Chunk(Bytes),
    EndOfMessage,
    Control(Control, Bytes),
}

/// The receiving half of a socket.
pub(super) struct Reader<R> {
    io: R,
    /// The data frame that is being read.
    frame: Option<Payload>,
    is_in_message: bool,
}

/// The unread part of a frame.
struct Payload {
    left: u64,
    /// The masking key, rotated so that it starts at the next byte.
    mask: [u8; 4],
    is_final: bool,
}

impl Payload {
    fn unmask(&mut self, mut bytes: Vec<u8>) -> Bytes {
        for (byte, mask) in bytes.iter_mut().zip(self.mask.iter().cycle()) {
            *byte ^= mask;
        }
        self.mask.rotate_left(bytes.len() % 4);
        self.left -= bytes.len() as u64;
        bytes.into()
    }
}

fn protocol_error(reason: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_string())
}

impl<R: AsyncRead + Unpin> Reader<R> {
    /// Creates a reader. Headers are read byte by byte, so `io` should be buffered.
    pub const fn new(io: R) -> Self {
        Self {
            io,
            frame: None,
            is_in_message: false,
        }
    }

    pub async fn next(&mut self) -> io::Result<Received> {
        loop {
            if let Some(frame) = self.frame.as_mut().filter(|frame| frame.left > 0) {
                let limit = frame.left.min(CHUNK_BYTES);
                let mut chunk = Vec::with_capacity(limit as usize);
                if (&mut self.io).take(limit).read_buf(&mut chunk).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                return Ok(Received::Chunk(frame.unmask(chunk)));
            }
            if self.frame.take().is_some_and(|frame| frame.is_final) {
                self.is_in_message = false;
                return Ok(Received::EndOfMessage);
            }
            match self.header().await? {
                (OpCode::Data(kind), frame) if (kind == Data::Continue) == self.is_in_message => {
                    self.frame = Some(frame);
                    self.is_in_message = true;
                }
                (OpCode::Control(kind), mut frame)
                    if frame.is_final && frame.left <= MAX_CONTROL_BYTES =>
                {
                    let mut payload = vec![0; frame.left as usize];
                    self.io.read_exact(&mut payload).await?;
                    return Ok(Received::Control(kind, frame.unmask(payload)));
                }
                _ => return Err(protocol_error("unexpected frame")),
            }
        }
    }

    async fn header(&mut self) -> io::Result<(OpCode, Payload)> {
        let mut bytes = Vec::new();
        let (header, left) = loop {
            bytes.push(self.io.read_u8().await?);
            let parsed = FrameHeader::parse(&mut Cursor::new(&bytes));
            if let Some(parsed) = parsed.map_err(protocol_error)? {
                break parsed;
            }
        };
        let has_extension = header.rsv1 || header.rsv2 || header.rsv3;
        let mask = header.mask.filter(|_| !has_extension);
        let payload = Payload {
            left,
            mask: mask.ok_or_else(|| protocol_error("unmasked frame or unknown extension"))?,
            is_final: header.is_final,
        };
        Ok((header.opcode, payload))
    }
}

/// Sends one frame.
pub(super) async fn write(
    io: &mut (impl AsyncWrite + Unpin),
    opcode: OpCode,
    is_final: bool,
    payload: &[u8],
) -> io::Result<()> {
    begin(io, opcode, is_final, payload, payload.len()).await?;
    io.flush().await
}

/// Starts a frame whose payload has `length` bytes and begins with `first`. The caller writes the rest.
pub(super) async fn begin(
    io: &mut (impl AsyncWrite + Unpin),
    opcode: OpCode,
    is_final: bool,
    first: &[u8],
    length: usize,
) -> io::Result<()> {
    let header = FrameHeader {
        is_final,
        opcode,
        ..FrameHeader::default()
    };
    let mut head = Vec::new();
    let formatted = header.format(length as u64, &mut head);
    formatted.map_err(protocol_error)?;
    io.write_all_buf(&mut bytes::Buf::chain(&head[..], first))
        .await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn masked(first: u8, payload: &[u8]) -> Vec<u8> {
        let mask = [1, 2, 3, 4];
        let mut frame = vec![first, 0xfe];
        frame.extend((payload.len() as u16).to_be_bytes());
        frame.extend(mask);
        frame.extend(payload.iter().zip(mask.iter().cycle()).map(|(a, b)| a ^ b));
        frame
    }

    /// Reads until the first error, with a short read after `split` bytes.
    fn read_all(input: &[u8], split: usize) -> (Vec<Received>, io::ErrorKind) {
        let (first, rest) = input.split_at(split);
        let mut reader = Reader::new(tokio::io::AsyncReadExt::chain(first, rest));
        let mut all = Vec::new();
        loop {
            match reader.next().now_or_never().unwrap() {
                Ok(received) => all.push(received),
                Err(error) => return (all, error.kind()),
            }
        }
    }

    #[test]
    fn fragments_and_control_frames_interleave() {
        let input = [masked(1, b"hello"), masked(0x89, b"p"), masked(0x80, b"")].concat();
        let expected = [
            Received::Chunk("hel".into()),
            Received::Chunk("lo".into()),
            Received::Control(Control::Ping, "p".into()),
            Received::EndOfMessage,
        ];
        assert_eq!(
            read_all(&input, 11),
            (expected.into(), io::ErrorKind::UnexpectedEof)
        );
    }

    #[test]
    fn protocol_violations_are_errors() {
        let unmasked = vec![0x81, 0];
        let nested = [masked(1, b""), masked(0x81, b"")].concat();
        let orphan = masked(0x80, b"");
        let compressed = masked(0xc1, b"");
        for input in [
            unmasked,
            nested,
            orphan,
            compressed,
            masked(0x89, &[0; 126]),
        ] {
            assert_eq!(read_all(&input, 0), (vec![], io::ErrorKind::InvalidData));
        }
    }
}
