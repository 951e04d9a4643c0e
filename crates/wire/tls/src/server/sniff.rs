//! Detection of TLS by the first byte of a connection.

/// Returns whether `first` starts a TLS handshake record. Neither an HTTP/1 request nor the HTTP/2
/// preface starts with that byte.
pub const fn looks_like_tls(first: u8) -> bool {
    first == 0x16
}
