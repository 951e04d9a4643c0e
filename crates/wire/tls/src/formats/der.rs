//! DER helpers for fields that the X.509 parser does not expose.

pub(crate) const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;

/// Splits off the first element of `input`. Returns its content, the element including its header,
/// and the remaining input.
pub(crate) fn element(input: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (&first, rest) = input.get(1..)?.split_first()?;
    let (len, header) = if first < 0x80 {
        (usize::from(first), 2)
    } else {
        // Certificates in a handshake are shorter than 2^24 bytes, so longer lengths are invalid.
        let count = usize::from(first & 0x7f);
        if count == 0 || count > 3 {
            return None;
        }
        let len = rest
            .get(..count)?
            .iter()
            .fold(0, |len, byte| len << 8 | usize::from(*byte));
        (len, 2 + count)
    };
    let end = header + len;
    Some((
        input.get(header..end)?,
        input.get(..end)?,
        input.get(end..)?,
    ))
}

/// Returns the content of the first element and the remaining input, if that element has the given
/// tag.
pub(crate) fn take(input: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (content, _, rest) = element(input)?;
    (input[0] == tag).then_some((content, rest))
}

/// Returns a certificate's `signatureAlgorithm` without its header, which is how webpki identifies
/// algorithms, and its signature.
pub(crate) fn signature(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let (content, _) = take(certificate, SEQUENCE)?;
    let (_, after_tbs) = take(content, SEQUENCE)?;
    let (algorithm, rest) = take(after_tbs, SEQUENCE)?;
    match take(rest, BIT_STRING)? {
        // The first byte counts the unused bits.
        ([0, signature @ ..], []) => Some((algorithm, signature)),
        _ => None,
    }
}

/// Strips leading zeros from a serial number, so that equal numbers have equal bytes.
pub(crate) fn serial(raw: &[u8]) -> &[u8] {
    let zeros = raw.iter().take_while(|byte| **byte == 0).count();
    &raw[zeros..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn element_parsing_stays_in_bounds() {
        assert_eq!(
            element(&[0x30, 2, 7, 8, 9]),
            Some((&[7, 8][..], &[0x30, 2, 7, 8][..], &[9][..]))
        );
        let mut long = vec![0x04, 0x82, 0x01, 0x00];
        long.extend([5; 256]);
        assert_eq!(element(&long).unwrap().0.len(), 256);
        for bad in [
            &[][..],
            &[0x30],
            &[0x30, 3, 1, 2],
            &[0x30, 0x80, 0, 0],
            &[0x30, 0x84, 0xff, 0xff, 0xff, 0xff],
            &[0x30, 0x82, 1],
        ] {
            assert_eq!(element(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn serials_are_normalized() {
        assert_eq!(serial(&[0, 0, 1, 0]), [1, 0]);
        assert_eq!(go_compat::hex_bytes(&[0x0a, 0x12]), "0a12");
        assert_eq!(go_compat::hex_bytes(serial(&[0])), "");
    }
}
