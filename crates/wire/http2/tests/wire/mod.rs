//! Encoders for raw client frames.

/// Encodes one frame.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

/// Encodes the client preface and an empty SETTINGS frame.
pub fn client_preface() -> Vec<u8> {
    [&http2::PREFACE[..], &frame(4, 0, 0, &[])].concat()
}
