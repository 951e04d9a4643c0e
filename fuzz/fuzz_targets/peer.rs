//! Fuzz target for the decoders of both peer streams. The result must not depend on how the input
//! is split into chunks.
#![no_main]

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use peer_transport::codec::{
    CodecError, Decoded, Frame, MessageDecoder, MsgAppDecoder, MsgAppEncoder, encode_message,
};

fuzz_target!(|input: &[u8]| {
    let Some((first, bytes)) = input.split_first() else {
        return;
    };
    let piece = usize::from(*first) + 1;
    let whole = bytes.len().max(1);
    let messages = read(&mut MessageDecoder::default(), bytes, whole);
    assert_eq!(read(&mut MessageDecoder::default(), bytes, piece), messages);
    let entries = read(&mut MsgAppDecoder::new(1, 2), bytes, whole);
    assert_eq!(read(&mut MsgAppDecoder::new(1, 2), bytes, piece), entries);

    let _ = peer_transport::codec::decode_message(bytes);
    let mut encoder = MsgAppEncoder::default();
    for frame in messages.0.iter().chain(&entries.0) {
        if let Some(message) = &frame.message {
            let mut out = BytesMut::new();
            encode_message(message, &mut out);
            let mut decoder = MessageDecoder::default();
            decoder.push(&out);
            assert!(matches!(decoder.decode(), Ok(Some(_))));
            encoder.encode(message, &mut out);
        }
    }
});

/// Common interface of the two decoders.
trait Stream {
    fn take(&mut self, bytes: &[u8]);
    fn next(&mut self) -> Decoded;
}

impl Stream for MessageDecoder {
    fn take(&mut self, bytes: &[u8]) {
        self.push(bytes);
    }
    fn next(&mut self) -> Decoded {
        self.decode()
    }
}

impl Stream for MsgAppDecoder {
    fn take(&mut self, bytes: &[u8]) {
        self.push(bytes);
    }
    fn next(&mut self) -> Decoded {
        self.decode()
    }
}

/// Decodes frames until the end of the input or the first error.
fn read(stream: &mut impl Stream, bytes: &[u8], piece: usize) -> (Vec<Frame>, Option<CodecError>) {
    let mut frames = Vec::new();
    for part in bytes.chunks(piece) {
        stream.take(part);
        loop {
            match stream.next() {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(error) => return (frames, Some(error)),
            }
        }
    }
    (frames, None)
}
