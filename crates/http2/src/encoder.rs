//! Headers and trailers of answers, compressed.
//!
//! What nearly every answer says is put into the client's table once and is a byte from then on. Nothing ever leaves
//! that table, because little enough is put there.

use http::{HeaderMap, StatusCode};

use crate::Usual;
use crate::hpack::static_name;

/// The size of a client's table unless it says otherwise.
const DEFAULT_TABLE: usize = 4096;
/// What is taken of it at most; clients with smaller tables are sent everything in full.
const USED: usize = 1024;
/// Fields of the table that everybody knows.
const STATIC: usize = 61;
/// What a field costs beside its bytes.
const OVERHEAD: usize = 32;

/// Names whose values repeat from answer to answer.
const REPEATED: [&str; 4] = [
    "content-type",
    "grpc-status",
    "grpc-message",
    "grpc-accept-encoding",
];

/// What a client's table holds of ours.
#[derive(Debug)]
pub(crate) struct Encoder {
    kept: Vec<(&'static str, Box<[u8]>)>,
    size: usize,
    /// How large the table is.
    limit: usize,
    /// The client has still to be told of that.
    is_resized: bool,
}

impl Default for Encoder {
    fn default() -> Self {
        Self {
            kept: Vec::new(),
            size: 0,
            limit: DEFAULT_TABLE,
            is_resized: false,
        }
    }
}

impl Encoder {
    /// The client says how large its table may be.
    pub fn limit_table(&mut self, size: usize) {
        if size >= self.limit {
            return;
        }
        (self.limit, self.is_resized) = (size, true);
        if size < USED {
            self.limit = 0;
            self.kept.clear();
        }
    }

    /// Headers of an answer.
    pub fn headers(&mut self, status: StatusCode, headers: &HeaderMap, out: &mut Vec<u8>) {
        self.begin(out);
        // The common ones have a place in the table that everybody knows.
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

    /// Trailers of an answer.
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

    /// Fields that go with the headers or trailers before them, or are all there is.
    pub fn usual(&mut self, fields: Usual, out: &mut Vec<u8>) {
        self.begin(out);
        for (name, value) in fields {
            self.field(name, value.as_bytes(), out);
        }
    }

    fn field(&mut self, name: &str, value: &[u8], out: &mut Vec<u8>) {
        let kept = |(n, v): &(&str, Box<[u8]>)| **v == *value && *n == name;
        if let Some(place) = self.kept.iter().position(kept) {
            // The newest has the lowest number.
            integer(STATIC + self.kept.len() - place, 0x80, 7, out);
            return;
        }
        let size = name.len() + value.len() + OVERHEAD;
        let room = self.size + size <= USED.min(self.limit);
        let mut repeated = REPEATED.into_iter();
        let repeated = repeated.find(|known| room && *known == name);
        let (mark, bits) = if repeated.is_some() {
            (0x40, 6)
        } else {
            (0, 4)
        };
        match static_name(name) {
            Some(place) => integer(place, mark, bits, out),
            None => {
                out.push(mark);
                string(name.as_bytes(), out);
            }
        }
        string(value, out);
        if let Some(name) = repeated {
            self.size += size;
            self.kept.push((name, value.into()));
        }
    }
}

fn string(text: &[u8], out: &mut Vec<u8>) {
    integer(text.len(), 0, 7, out);
    out.extend_from_slice(text);
}

/// A number in the last `bits` of a byte that begins with `mark`, and in what follows.
fn integer(number: usize, mark: u8, bits: u32, out: &mut Vec<u8>) {
    let most = (1usize << bits) - 1;
    if number < most {
        out.push(mark | number as u8);
        return;
    }
    out.push(mark | most as u8);
    let mut rest = number - most;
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
    fn what_repeats_becomes_a_byte_and_is_read_as_it_was() {
        let (mut encoder, mut decoder) = (Encoder::default(), Decoder::default());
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
    fn a_client_with_a_small_table_gets_everything_in_full() {
        let (mut encoder, mut decoder) = (Encoder::default(), Decoder::default());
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
        assert!(encoder.kept.is_empty());
    }

    /// nghttp2 ends a connection on which it is not (RFC 9113, section 4.3.1).
    #[test]
    fn a_smaller_table_is_confirmed_once() {
        let mut encoder = Encoder::default();
        let mut answer = |limit| {
            let mut block = Vec::new();
            encoder.limit_table(limit);
            encoder.headers(StatusCode::OK, &HeaderMap::new(), &mut block);
            block
        };
        assert_eq!(answer(65_536), [0x88]);
        assert_eq!(answer(2048), [0x3f, 0xe1, 0x0f, 0x88]);
        assert_eq!(answer(2048), [0x88]);
        assert_eq!(answer(100), [0x20, 0x88]);
    }
}
