//! CRC-32C concatenation: extends a checksum by data of which only the checksum and length are known.
//!
//! A CRC is the remainder of a polynomial division over GF(2). Appending `n` bytes multiplies the
//! remainder by x^(8n), and adds their own. The `crc32c` crate has this operation too, but computes
//! that power again in each call, which takes longer than reading a record.

/// The Castagnoli polynomial. As in the CRC itself, the highest bit is the coefficient of x^0.
const POLYNOMIAL: u32 = 0x82f6_3b78;
/// The polynomial 1.
const ONE: u32 = 1 << 31;

/// `POWERS[i][digit]` is x^(8n) for n = `digit` × 256^`i`.
static POWERS: [[u32; 256]; 4] = {
    let mut powers = [[ONE; 256]; 4];
    let mut base = ONE >> 8;
    let mut i = 0;
    while i < 4 {
        let mut digit = 1;
        while digit < 256 {
            powers[i][digit] = multiply(powers[i][digit - 1], base);
            digit += 1;
        }
        base = multiply(powers[i][255], base);
        i += 1;
    }
    powers
};

/// Returns the product of two polynomials, modulo [`POLYNOMIAL`].
const fn multiply(a: u32, mut b: u32) -> u32 {
    let mut product = 0;
    let mut degree = 0;
    while degree < 32 {
        product ^= b * ((a >> (31 - degree)) & 1);
        b = (b >> 1) ^ (POLYNOMIAL * (b & 1));
        degree += 1;
    }
    product
}

/// Returns the checksum of two pieces of data in a row. The second one has `second_len` bytes.
pub(crate) fn concatenate(first: u32, second: u32, second_len: u32) -> u32 {
    let digits = second_len.to_le_bytes().into_iter().zip(&POWERS);
    let factors = digits.filter(|(digit, _)| *digit != 0);
    let factors = factors.map(|(digit, powers)| powers[usize::from(digit)]);
    factors.fold(first, multiply) ^ second
}

#[cfg(test)]
mod tests {
    use crc32c::{crc32c, crc32c_combine};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::concatenate;

    proptest! {
        #[test]
        fn equals_the_checksum_of_the_joined_bytes(a in vec(any::<u8>(), 0..40), b in vec(any::<u8>(), 0..700)) {
            let joined = concatenate(crc32c(&a), crc32c(&b), b.len() as u32);
            prop_assert_eq!(joined, crc32c(&[a, b].concat()));
        }

        #[test]
        fn agrees_with_the_library_at_any_length(a: u32, b: u32, len in 1..=u32::MAX) {
            prop_assert_eq!(concatenate(a, b, len), crc32c_combine(a, b, len as usize));
        }
    }
}
