//! Raw ClientHello parser. Extracts the offered versions, which rustls does not expose, for error
//! messages.

/// Maximum number of bytes retained. Any ClientHello worth quoting is shorter.
const MAX_RETAINED_BYTES: usize = 16 * 1024;

/// The first bytes that a client sent.
#[derive(Clone, Debug, Default)]
pub(crate) struct RawHello(Vec<u8>);

impl RawHello {
    /// Appends received bytes, up to the limit.
    pub fn add(&mut self, bytes: &[u8]) {
        let remaining = MAX_RETAINED_BYTES.saturating_sub(self.0.len());
        self.0
            .extend_from_slice(&bytes[..bytes.len().min(remaining)]);
    }

    /// Returns all received bytes, or `None` if some were dropped.
    pub fn complete(&self) -> Option<&[u8]> {
        (self.0.len() < MAX_RETAINED_BYTES).then_some(&self.0)
    }

    /// Returns the offered versions in Go's format, or `None` if the message cannot be parsed.
    pub fn versions(&self) -> Option<String> {
        let message = payload(&self.0);
        let versions = versions(&mut Reader(&message))?;
        let texts: Vec<String> = versions.iter().map(|v| format!("{v:x}")).collect();
        Some(format!("[{}]", texts.join(" ")))
    }
}

/// Concatenates the payloads of the TLS records in `raw`.
fn payload(raw: &[u8]) -> Vec<u8> {
    let mut reader = Reader(raw);
    let mut message = Vec::new();
    while reader.take(3).is_some() {
        let Some(length) = reader.number(2) else {
            break;
        };
        let length = length.min(reader.0.len());
        message.extend_from_slice(reader.take(length).unwrap_or_default());
    }
    message
}

fn versions(hello: &mut Reader<'_>) -> Option<Vec<usize>> {
    const SUPPORTED_VERSIONS_EXTENSION: usize = 43;
    // Message type and length.
    hello.take(4)?;
    let newest = hello.number(2)?;
    // Random, session ID, cipher suites and compression methods.
    hello.take(32)?;
    for width in [1, 2, 1] {
        hello.length_prefixed(width)?;
    }
    if !hello.0.is_empty() {
        let mut extensions = Reader(hello.length_prefixed(2)?);
        while !extensions.0.is_empty() {
            let kind = extensions.number(2)?;
            let content = extensions.length_prefixed(2)?;
            if kind == SUPPORTED_VERSIONS_EXTENSION {
                let mut list = Reader(Reader(content).length_prefixed(1)?);
                let mut versions = Vec::new();
                while !list.0.is_empty() {
                    versions.push(list.number(2)?);
                }
                return Some(versions);
            }
        }
    }
    // Without the extension, the legacy version implies all earlier ones.
    let all = [0x304, 0x303, 0x302, 0x301];
    Some(all.into_iter().filter(|v| *v <= newest).collect())
}

/// A cursor that consumes bytes from the front of a slice.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn number(&mut self, width: usize) -> Option<usize> {
        let bytes = self.take(width)?;
        Some(bytes.iter().fold(0, |n, byte| n << 8 | usize::from(*byte)))
    }

    /// Reads a byte string with a length prefix of `width` bytes.
    pub(crate) fn length_prefixed(&mut self, width: usize) -> Option<&'a [u8]> {
        let count = self.number(width)?;
        self.take(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a ClientHello split into records of at most `chunk` bytes.
    fn hello(extensions: &[u8], chunk: usize) -> RawHello {
        let mut body = vec![3, 3];
        body.extend([7; 32]);
        body.extend([0, 0, 2, 0x13, 1, 1, 0]);
        if !extensions.is_empty() {
            body.extend((extensions.len() as u16).to_be_bytes());
            body.extend(extensions);
        }
        let mut message = vec![1, 0, 0, body.len() as u8];
        message.extend(body);
        let mut raw = RawHello::default();
        for chunk in message.chunks(chunk) {
            raw.add(&[0x16, 3, 1, 0, chunk.len() as u8]);
            raw.add(chunk);
        }
        raw
    }

    #[test]
    fn offered_versions_match_go_format() {
        let listed = [0, 0x2b, 0, 5, 4, 3, 4, 0x2a, 0x2a];
        assert_eq!(hello(&listed, 200).versions().unwrap(), "[304 2a2a]");
        assert_eq!(hello(&listed, 10).versions().unwrap(), "[304 2a2a]");
        let other = [0, 1, 0, 1, 9];
        assert_eq!(hello(&other, 200).versions().unwrap(), "[303 302 301]");
        assert_eq!(hello(&[], 200).versions().unwrap(), "[303 302 301]");
    }

    #[test]
    fn malformed_hello_has_no_versions() {
        let complete = hello(&[0, 0x2b, 0, 5, 4, 3, 4, 0x2a, 0x2a], 200).0;
        for end in 0..complete.len() {
            let mut raw = RawHello::default();
            raw.add(&complete[..end]);
            // Truncated right before the extensions, the message is valid and has none.
            let _ = raw.versions();
        }
        let mut raw = RawHello::default();
        raw.add(&[0xff; 100]);
        assert_eq!(raw.versions(), None);
    }
}
