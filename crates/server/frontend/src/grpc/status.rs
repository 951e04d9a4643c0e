//! Encoding of the gRPC status in headers and trailers.

use http::{HeaderMap, HeaderName, HeaderValue};
use tonic::{Code, Status};

const CODE: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// Writes the code and message of a status into headers or trailers.
pub fn write(status: &Status, headers: &mut HeaderMap) {
    if status.code() == Code::Ok {
        headers.insert(CODE, HeaderValue::from_static("0"));
        headers.insert(MESSAGE, HeaderValue::from_static(""));
        return;
    }
    headers.insert(CODE, HeaderValue::from(status.code() as i32));
    headers.insert(MESSAGE, escaped(status.message()));
}

/// Reads a status written by [`write`]. Returns `None` if there is none.
pub fn read(headers: &HeaderMap) -> Option<Status> {
    let code = headers.get(CODE)?.to_str().ok()?.parse().ok()?;
    let message = headers.get(MESSAGE).map(HeaderValue::as_bytes);
    Some(Status::new(
        Code::from_i32(code),
        unescaped(message.unwrap_or_default()),
    ))
}

fn unescaped(text: &[u8]) -> String {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((first, tail)) = rest.split_first() {
        let nibble = |at: usize| char::from(*tail.get(at)?).to_digit(16);
        match (first, nibble(0), nibble(1)) {
            (b'%', Some(high), Some(low)) => {
                out.push((high * 16 + low) as u8);
                rest = &tail[2..];
            }
            _ => {
                out.push(*first);
                rest = tail;
            }
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

/// Percent-encodes `%` and every byte that is not printable ASCII.
fn escaped(text: &str) -> HeaderValue {
    let plain = |byte: u8| (b' '..=b'~').contains(&byte) && byte != b'%';
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if plain(byte) {
            out.push(char::from(byte));
        } else {
            out.push('%');
            for nibble in [byte >> 4, byte & 15] {
                out.push(char::from(b"0123456789ABCDEF"[usize::from(nibble)]));
            }
        }
    }
    // The conversion cannot fail: only printable ASCII remains.
    HeaderValue::try_from(out).unwrap_or_else(|_| HeaderValue::from_static(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_only_what_is_required() {
        let cases = [
            ("etcdserver: no leader", "etcdserver: no leader"),
            ("type \"\" & <b>", "type \"\" & <b>"),
            ("100%\n\u{e9}", "100%25%0A%C3%A9"),
        ];
        for (text, expected) in cases {
            assert_eq!(escaped(text), expected);
            assert_eq!(unescaped(expected.as_bytes()), text);
        }
    }
}
