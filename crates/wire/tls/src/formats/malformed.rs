//! Go's error messages for malformed certificates.

use crate::formats::der::{SEQUENCE, take};

const INTEGER: u8 = 0x02;
/// Tag of the optional version element.
const VERSION: u8 = 0xa0;

/// Returns the first error that Go's parser would report for an invalid certificate. The message
/// differs for keys, certificate requests and CRLs.
pub(crate) fn go_parse_error(bytes: &[u8]) -> &'static str {
    const OTHER: &str = "x509: malformed certificate";
    let Some((certificate, _)) = take(bytes, SEQUENCE) else {
        return OTHER;
    };
    let Some((signed, after)) = take(certificate, SEQUENCE) else {
        return "x509: malformed tbs certificate";
    };
    let signed = take(signed, VERSION).map_or(signed, |(_, after)| after);
    let Some((_, signed)) = take(signed, INTEGER) else {
        return "x509: malformed serial number";
    };
    let Some((inner, _)) = take(signed, SEQUENCE) else {
        return "x509: malformed signature algorithm identifier";
    };
    match take(after, SEQUENCE) {
        None => "x509: malformed algorithm identifier",
        Some((outer, _)) if outer != inner => {
            "x509: inner and outer signature algorithm identifiers don't match"
        }
        Some(_) => OTHER,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_first_missing_element() {
        let sequence = |parts: &[&[u8]]| {
            let content = parts.concat();
            [&[SEQUENCE, content.len() as u8], &content[..]].concat()
        };
        let (number, text) = ([INTEGER, 1, 7], [0x0c, 1, b'a']);
        let algorithm = sequence(&[&text]);
        let signed = sequence(&[&number, &algorithm]);
        for (bytes, expected) in [
            (text.to_vec(), "malformed certificate"),
            (sequence(&[&number]), "malformed tbs certificate"),
            (sequence(&[&algorithm]), "malformed serial number"),
            (
                sequence(&[&sequence(&[&number])]),
                "malformed signature algorithm identifier",
            ),
            (sequence(&[&signed]), "malformed algorithm identifier"),
            (
                sequence(&[&signed, &signed]),
                "inner and outer signature algorithm identifiers don't match",
            ),
            (sequence(&[&signed, &algorithm]), "malformed certificate"),
        ] {
            assert_eq!(go_parse_error(&bytes), format!("x509: {expected}"));
        }
    }
}
