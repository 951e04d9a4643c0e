//! HPACK encoder for response headers and trailers.
//!
//! Fields that nearly every response has are added to the dynamic table once and then take one byte
//! each. The encoder adds so little that nothing is ever evicted.

use http::{HeaderMap, StatusCode};

use crate::StaticHeaders;
use crate::hpack::static_name;

/// The protocol's default size of the dynamic table.
const DEFAULT_TABLE_BYTES: usize = 4096;
/// Maximum table space that the encoder uses. Clients with smaller tables get literals only.
const MAX_INDEXED_BYTES: usize = 1024;
/// Number of entries in the static table.
const STATIC_TABLE_LEN: usize = 61;
/// Per-entry overhead in the table size (RFC 7541, section 4.1).
const ENTRY_OVERHEAD_BYTES: usize = 32;

/// Names whose values repeat across responses and are worth indexing.
const INDEXED_NAMES: [&str; 4] = [
    "content-type",
    "grpc-status",
    "grpc-message",
    "grpc-accept-encoding",
];

/// The encoder's copy of the client's dynamic table.
#[derive(Debug)]
pub(crate) struct Encoder {
    entries: Vec<(&'static str, Box<[u8]>)>,
    size: usize,
    /// The maximum table size.
    limit: usize,
    /// Whether a table size update has yet to be sent.
    is_resized: bool,
}

impl Default for Encoder {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            size: 0,
            limit: DEFAULT_TABLE_BYTES,
            is_resized: false,
        }
    }
}

impl Encoder {
    /// Applies the client's `SETTINGS_HEADER_TABLE_SIZE`.
    pub fn limit_table(&mut self, size: usize) {
        if size >= self.limit {
            return;
        }
        self.limit = size;
        self.is_resized = true;
        if size < MAX_INDEXED_BYTES {
            self.limit = 0;
            self.entries.clear();
        }
    }

    /// Encodes the status and headers of a response.
    pub fn headers(&mut self, status: StatusCode, headers: &HeaderMap, out: &mut Vec<u8>) {
        self.begin(out);
        // Common statuses are in the static table.
        match status.as_u16() {
            200 => out.push(0x88),
            204 => out.push(0x89),
            400 => out.push(0x8c),
            404 => out.push(0x8d),
            500 => out.push(0x8e),
            _ => {
                out.push(0x08);
                string(status.as_str().as_bytes(), out);
            }
        }
        self.fields(headers, out);
    }

    /// Encodes the trailers of a response.
    pub fn trailers(&mut self, trailers: &HeaderMap, out: &mut Vec<u8>) {
        self.begin(out);
        self.fields(trailers, out);
    }

    fn begin(&mut self, out: &mut Vec<u8>) {
        if std::mem::take(&mut self.is_resized) {
            integer(self.limit, 0x20, 5, out);
        }
    }

    fn fields(&mut self, headers: &HeaderMap, out: &mut Vec<u8>) {
        for (name, value) in headers {
            self.field(name.as_str(), value.as_bytes(), out);
        }
    }

    /// Encodes constant fields, either appended to the current block or as a block of their own.
    pub fn static_fields(&mut self, fields: StaticHeaders, out: &mut Vec<u8>) {
        self.begin(out);
        for (name, value) in fields {
            self.field(name, value.as_bytes(), out);
        }
    }

    fn field(&mut self, name: &str, value: &[u8], out: &mut Vec<u8>) {
        // `memcmp` is slow for the dangling pointer of an empty slice, as in `grpc-message`.
        let is_match = |(n, v): &(&str, Box<[u8]>)| {
            v.len() == value.len() && *n == name && (value.is_empty() || **v == *value)
        };
        if let Some(index) = self.entries.iter().position(is_match) {
            // The newest entry has the lowest index.
            integer(STATIC_TABLE_LEN + self.entries.len() - index, 0x80, 7, out);
            return;
        }
        let size = name.len() + value.len() + ENTRY_OVERHEAD_BYTES;
        let fits = self.size + size <= MAX_INDEXED_BYTES.min(self.limit);
        let mut repeated = INDEXED_NAMES.into_iter();
        let repeated = repeated.find(|known| fits && *known == name);
        let (pattern, bits) = if repeated.is_some() {
            (0x40, 6)
        } else {
            (0, 4)
        };
        match static_name(name) {
            Some(index) => integer(index, pattern, bits, out),
            None => {
                out.push(pattern);
                string(name.as_bytes(), out);
            }
        }
        string(value, out);
        if let Some(name) = repeated {
            self.size += size;
            self.entries.push((name, value.into()));
        }
    }
}

fn string(text: &[u8], out: &mut Vec<u8>) {
    integer(text.len(), 0, 7, out);
    out.extend_from_slice(text);
}

/// Encodes an HPACK integer with a `bits`-bit prefix. `pattern` supplies the high bits of the first
/// byte.
fn integer(number: usize, pattern: u8, bits: u32, out: &mut Vec<u8>) {
    let prefix_max = (1usize << bits) - 1;
    if number < prefix_max {
        out.push(pattern | number as u8);
        return;
    }
    out.push(pattern | prefix_max as u8);
    let mut rest = number - prefix_max;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::field::Value;
    use crate::hpack::Decoder;

    fn read(decoder: &mut Decoder, block: &[u8]) -> Vec<(String, Vec<u8>)> {
        let mut fields = Vec::new();
        decoder
            .decode(block, |field| {
                if let Value::Header(name, value) = &field.value {
                    fields.push((name.to_string(), value.as_bytes().to_vec()));
                }
            })
            .unwrap();
        fields
    }

    #[test]
    fn repeated_fields_are_indexed_and_round_trip() {
        let mut encoder = Encoder::default();
        let mut decoder = Decoder::default();
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", "0".parse().unwrap());
        trailers.insert("grpc-message", "".parse().unwrap());
        let mut lengths = Vec::new();
        for round in 0..4 {
            trailers.insert("x-other", "v".repeat(round * 60).parse().unwrap());
            let mut block = Vec::new();
            encoder.trailers(&trailers, &mut block);
            let mut expected: Vec<_> = trailers
                .iter()
                .map(|(name, value)| (name.to_string(), value.as_bytes().to_vec()))
                .collect();
            let mut found = read(&mut decoder, &block);
            expected.sort();
            found.sort();
            assert_eq!(found, expected);
            lengths.push(block.len() - round * 60);
        }
        assert!(
            lengths[1] < lengths[0] && lengths[1] <= 2 + 10,
            "{lengths:?}"
        );
    }

    #[test]
    fn small_table_disables_indexing() {
        let mut encoder = Encoder::default();
        let mut decoder = Decoder::default();
        let mut headers = HeaderMap::new();
        headers.insert("content-type", "application/grpc".parse().unwrap());
        for limit in [4096, 0, 0] {
            encoder.limit_table(limit);
            let mut block = Vec::new();
            encoder.headers(StatusCode::OK, &headers, &mut block);
            assert_eq!(
                read(&mut decoder, &block),
                [("content-type".to_owned(), b"application/grpc".to_vec())]
            );
        }
        assert!(encoder.entries.is_empty());
    }

    /// nghttp2 closes the connection if the size update is missing (RFC 9113, section 4.3.1).
    #[test]
    fn a_smaller_table_is_confirmed_once() {
        let mut encoder = Encoder::default();
        let mut encode = |limit| {
            let mut block = Vec::new();
            encoder.limit_table(limit);
            encoder.headers(StatusCode::OK, &HeaderMap::new(), &mut block);
            block
        };
        assert_eq!(encode(65_536), [0x88]);
        assert_eq!(encode(2048), [0x3f, 0xe1, 0x0f, 0x88]);
        assert_eq!(encode(2048), [0x88]);
        assert_eq!(encode(100), [0x20, 0x88]);
    }
}
