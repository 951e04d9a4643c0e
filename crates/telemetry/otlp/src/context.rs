//! Parser for the W3C Trace Context header `traceparent`.

/// The caller's span context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parent {
    /// The trace ID.
    pub trace_id: [u8; 16],
    /// The ID of the caller's span.
    pub span_id: [u8; 8],
    /// Whether the caller samples this trace.
    pub sampled: bool,
}

impl Parent {
    /// Parses a `traceparent` header: version, trace ID, span ID and flags, in lowercase
    /// hexadecimal. Returns `None` if it is malformed, which means that there is no parent.
    pub fn parse(header: &[u8]) -> Option<Self> {
        let mut parts = header.split(|byte| *byte == b'-');
        let [version] = hex(parts.next()?)?;
        let trace_id = hex(parts.next()?)?;
        let span_id = hex(parts.next()?)?;
        let [flags] = hex(parts.next()?)?;
        // Later versions may have more fields after the flags.
        let at_end = parts.next().is_none();
        let valid = version != 0xff && (version != 0 || at_end);
        (valid && trace_id != [0; 16] && span_id != [0; 8]).then_some(Self {
            trace_id,
            span_id,
            sampled: flags & 1 == 1,
        })
    }
}

fn hex<const N: usize>(digits: &[u8]) -> Option<[u8; N]> {
    let value = |digit: u8| match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    };
    let mut out = [0; N];
    if digits.len() != 2 * N {
        return None;
    }
    for (byte, pair) in out.iter_mut().zip(digits.as_chunks::<2>().0) {
        *byte = value(pair[0])? << 4 | value(pair[1])?;
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const VALID_HEADER: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn parses_valid_and_ignores_malformed_headers() {
        let parent = Parent::parse(VALID_HEADER.as_bytes()).unwrap();
        assert_eq!(parent.trace_id[..2], [0x4b, 0xf9]);
        assert_eq!(parent.span_id[6..], [0x02, 0xb7]);
        assert!(parent.sampled);
        let unsampled = VALID_HEADER.replace("-01", "-00");
        assert!(!Parent::parse(unsampled.as_bytes()).unwrap().sampled);
        let later = VALID_HEADER.replace("00-4", "cc-4") + "-more";
        assert!(Parent::parse(later.as_bytes()).is_some());
        for bad in [
            String::new(),
            VALID_HEADER.to_uppercase(),
            VALID_HEADER.replace("00-4", "ff-4"),
            format!("{VALID_HEADER}-more"),
            VALID_HEADER.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
            VALID_HEADER.replace("00f067aa0ba902b7", &"0".repeat(16)),
            VALID_HEADER.replace("-01", ""),
            VALID_HEADER[1..].to_owned(),
        ] {
            assert_eq!(Parent::parse(bad.as_bytes()), None, "{bad}");
        }
    }

    proptest! {
        #[test]
        fn parser_never_panics(bytes: Vec<u8>) {
            let _ = Parent::parse(&bytes);
        }
    }
}
