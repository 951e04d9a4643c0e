//! HPACK Huffman decoding (RFC 7541, appendix B).
//!
//! The code is canonical: codes of equal length are consecutive and ordered by symbol, and shorter
//! codes come first. The code lengths therefore define it completely.

use std::sync::LazyLock;

/// Code length in bits of each byte value.
const LENGTHS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28,
    28, 28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5,
    5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6,
    6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22,
    23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22,
    21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20,
    22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19,
    21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22,
    22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
];

/// Length of the longest code. The EOS symbol is as long, and must not occur.
const MAX_CODE_BITS: usize = 30;
/// Codes up to this length, which cover all common characters, are decoded with one table lookup.
const FAST_BITS: u32 = 9;

/// Decoding tables, built on first use.
struct Table {
    /// The symbol and its code length, indexed by the next [`FAST_BITS`] bits. Length 0 means a
    /// longer code.
    fast: [(u8, u8); 1 << FAST_BITS],
    /// For each code length: the first code, the number of codes, and their offset in `bytes`.
    lengths: [(u32, u32, usize); MAX_CODE_BITS + 1],
    /// All symbols, ordered by code.
    bytes: Vec<u8>,
}

static TABLE: LazyLock<Table> = LazyLock::new(|| {
    let mut table = Table {
        fast: [(0, 0); 1 << FAST_BITS],
        lengths: [(0, 0, 0); MAX_CODE_BITS + 1],
        bytes: Vec::with_capacity(256),
    };
    let mut code = 0u32;
    for length in 1..=MAX_CODE_BITS {
        code <<= 1;
        let start = table.bytes.len();
        let first = code;
        for byte in 0..=u8::MAX {
            if usize::from(LENGTHS[usize::from(byte)]) != length {
                continue;
            }
            table.bytes.push(byte);
            if length as u32 <= FAST_BITS {
                let spare = FAST_BITS - length as u32;
                let from = (code << spare) as usize;
                table.fast[from..from + (1 << spare)].fill((byte, length as u8));
            }
            code += 1;
        }
        table.lengths[length] = (first, code - first, start);
    }
    table
});

/// Decodes `coded` and appends the result to `out`. Returns `None` if the input is invalid.
pub(crate) fn decode(coded: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let table = &*TABLE;
    // The undecoded bits are left-aligned in `bits`.
    let mut bits = 0u64;
    let mut count = 0u32;
    let mut rest = coded.iter();
    loop {
        while count <= 56 {
            let Some(byte) = rest.next() else { break };
            bits |= u64::from(*byte) << (56 - count);
            count += 8;
        }
        if count == 0 {
            return Some(());
        }
        let (byte, length) = table.fast[(bits >> (64 - FAST_BITS)) as usize];
        let (byte, length) = if length > 0 {
            (byte, u32::from(length))
        } else {
            match decode_long_code(table, bits) {
                Some(found) => found,
                // Only a prefix of EOS remains, which is valid as padding of up to seven bits.
                None => return (count < 8 && is_padding(bits, count)).then_some(()),
            }
        };
        if length > count {
            return (count < 8 && is_padding(bits, count)).then_some(());
        }
        out.push(byte);
        bits <<= length;
        count -= length;
    }
}

fn is_padding(bits: u64, count: u32) -> bool {
    bits >> (64 - count) == (1 << count) - 1
}

/// Decodes a symbol whose code is longer than [`FAST_BITS`] bits.
fn decode_long_code(table: &Table, bits: u64) -> Option<(u8, u32)> {
    for length in FAST_BITS as usize + 1..=MAX_CODE_BITS {
        let code = (bits >> (64 - length)) as u32;
        let (first, count, start) = table.lengths[length];
        if code.checked_sub(first).is_some_and(|nth| nth < count) {
            return Some((table.bytes[start + (code - first) as usize], length as u32));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(coded: &[u8]) -> Option<String> {
        let mut out = Vec::new();
        decode(coded, &mut out)?;
        Some(String::from_utf8(out).unwrap())
    }

    /// The strings from appendix C of RFC 7541.
    #[test]
    fn decodes_rfc_examples() {
        let cases: [(&[u8], &str); 5] = [
            (
                &[
                    0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff,
                ],
                "www.example.com",
            ),
            (&[0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf], "no-cache"),
            (
                &[0x25, 0xa8, 0x49, 0xe9, 0x5b, 0xa9, 0x7d, 0x7f],
                "custom-key",
            ),
            (&[0x64, 0x02], "302"),
            (
                &[
                    0xd0, 0x7a, 0xbe, 0x94, 0x10, 0x54, 0xd4, 0x44, 0xa8, 0x20, 0x05, 0x95, 0x04,
                    0x0b, 0x81, 0x66, 0xe0, 0x82, 0xa6, 0x2d, 0x1b, 0xff,
                ],
                "Mon, 21 Oct 2013 20:13:21 GMT",
            ),
        ];
        for (coded, text) in cases {
            assert_eq!(decoded(coded).as_deref(), Some(text));
        }
    }

    #[test]
    fn rejects_bad_padding_and_eos() {
        assert_eq!(decoded(&[]).as_deref(), Some(""));
        // "a" padded with zeros, "302" padded with a whole byte of ones, and EOS.
        assert_eq!(decoded(&[0x18]), None);
        assert_eq!(decoded(&[0x64, 0x02, 0xff]), None);
        assert_eq!(decoded(&[0xff, 0xff, 0xff, 0xff]), None);
        assert_eq!(decoded(&[0xff]), None);
    }
}
