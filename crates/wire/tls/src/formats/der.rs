//! A strict reader of DER, the binary encoding of certificates.
//!
//! An element consists of a tag, a length and its content. Tags are compared as whole bytes, so an
//! element of another class, or a constructed one, never passes for a primitive one. Lengths,
//! integers and object identifiers (OIDs) must have their shortest form.

use std::borrow::Cow;

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const ENUMERATED: u8 = 0x0a;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
/// The whole encoding of a NULL element.
pub(crate) const NULL: &[u8] = &[0x05, 0];

/// Returns the tag of the primitive field `[number]`.
pub(crate) const fn primitive(number: u8) -> u8 {
    0x80 | number
}

/// Returns the tag of the field `[number]` that contains other elements.
pub(crate) const fn constructed(number: u8) -> u8 {
    0xa0 | number
}

/// One element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Element<'a> {
    pub(crate) tag: u8,
    pub(crate) content: &'a [u8],
    /// The element with its tag and length.
    pub(crate) raw: &'a [u8],
}

/// The input that has not been read yet. A method that returns `None` leaves it at an unspecified
/// position.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether the next element has this tag.
    pub(crate) fn is_at(&self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// Reads a tag and a length, and stops in front of the content.
    pub(crate) fn header(&mut self) -> Option<(u8, usize)> {
        let (&[tag, first], rest) = self.0.split_first_chunk()?;
        // This announces a tag of several bytes, which X.509 never needs.
        if tag & 0x1f == 0x1f {
            return None;
        }
        if first < 0x80 {
            self.0 = rest;
            return Some((tag, usize::from(first)));
        }
        let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
        if digits.len() > 4 || matches!(digits, [] | [0, ..] | [0..=0x7f]) {
            return None;
        }
        self.0 = rest;
        let push = |len: usize, digit: &u8| len << 8 | usize::from(*digit);
        Some((tag, digits.iter().fold(0, push)))
    }

    /// Reads an element with any tag.
    pub(crate) fn any(&mut self) -> Option<Element<'a>> {
        let start = self.0;
        let (tag, len) = self.header()?;
        let (content, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        let raw = &start[..start.len() - rest.len()];
        Some(Element { tag, content, raw })
    }

    pub(crate) fn element(&mut self, tag: u8) -> Option<Element<'a>> {
        self.any().filter(|element| element.tag == tag)
    }

    pub(crate) fn content(&mut self, tag: u8) -> Option<&'a [u8]> {
        Some(self.element(tag)?.content)
    }

    /// Reads an element, and returns a reader of the elements inside it.
    pub(crate) fn nested(&mut self, tag: u8) -> Option<Self> {
        self.content(tag).map(Self)
    }

    pub(crate) fn sequence(&mut self) -> Option<Self> {
        self.nested(SEQUENCE)
    }

    /// Like [`Self::nested`], but an absent element reads as an empty one.
    pub(crate) fn optional(&mut self, tag: u8) -> Option<Self> {
        if self.is_at(tag) {
            self.nested(tag)
        } else {
            Some(Self::default())
        }
    }

    /// Reads all remaining input as a list. `item` must read at least one element.
    pub(crate) fn list<T>(
        mut self,
        mut item: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut items = Vec::new();
        while !self.is_empty() {
            items.push(item(&mut self)?);
        }
        Some(items)
    }

    /// Reads a boolean that is false if it is absent.
    pub(crate) fn flag(&mut self) -> Option<bool> {
        if !self.is_at(BOOLEAN) {
            return Some(false);
        }
        match self.content(BOOLEAN)? {
            [0] => Some(false),
            [0xff] => Some(true),
            _ => None,
        }
    }

    /// Reads an integer of any size.
    pub(crate) fn integer(&mut self, tag: u8) -> Option<Integer<'a>> {
        match self.content(tag)? {
            [] | [0, 0..=0x7f, ..] | [0xff, 0x80..=0xff, ..] => None,
            bytes => Some(Integer(bytes)),
        }
    }

    pub(crate) fn int64(&mut self, tag: u8) -> Option<i64> {
        let integer = self.integer(tag)?;
        let sign = -i64::from(integer.is_negative());
        let push = |value: i64, byte: &u8| value << 8 | i64::from(*byte);
        (integer.0.len() <= 8).then(|| integer.0.iter().fold(sign, push))
    }

    /// Reads an OID whose numbers fit into 31 bits, which Go requires except of policies.
    pub(crate) fn oid(&mut self) -> Option<&'a [u8]> {
        let fits = |arc: &[u8]| arc.len() < 5 || (arc.len() == 5 && arc[0] < 0x88);
        self.large_oid().filter(|oid| arcs(oid).all(fits))
    }

    /// Reads an OID with numbers of any size.
    pub(crate) fn large_oid(&mut self) -> Option<&'a [u8]> {
        let oid = self.content(OID)?;
        (*oid.last()? < 0x80 && arcs(oid).all(|arc| arc[0] != 0x80)).then_some(oid)
    }

    pub(crate) fn bits(&mut self) -> Option<Bits<'a>> {
        let (&unused, bytes) = self.content(BIT_STRING)?.split_first()?;
        let zeros = bytes.last().map_or(0, |last| last.trailing_zeros().min(7));
        (u32::from(unused) <= zeros).then_some(Bits { bytes, unused })
    }
}

/// An integer in big-endian two's complement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Integer<'a>(pub(crate) &'a [u8]);

impl Integer<'_> {
    pub(crate) fn is_negative(self) -> bool {
        matches!(self.0, [0x80..=0xff, ..])
    }

    pub(crate) fn is_positive(self) -> bool {
        !self.is_negative() && self.0 != [0]
    }

    /// Returns the absolute value without leading zeros.
    pub(crate) fn magnitude(self) -> Vec<u8> {
        let mut bytes = self.0.to_vec();
        if self.is_negative() {
            let mut carry = true;
            for byte in bytes.iter_mut().rev() {
                (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
            }
        }
        bytes.into_iter().skip_while(|byte| *byte == 0).collect()
    }
}

/// A bit string, whose last byte ends with `unused` zeros.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bits<'a> {
    pub(crate) bytes: &'a [u8],
    unused: u8,
}

impl<'a> Bits<'a> {
    /// Returns the bytes with the unused bits moved to the front, as Go reads keys and signatures.
    pub(crate) fn right_aligned(self) -> Cow<'a, [u8]> {
        if self.unused == 0 {
            return Cow::Borrowed(self.bytes);
        }
        let previous = [0].iter().chain(self.bytes);
        let shift = |(high, low): (&u8, &u8)| high << (8 - self.unused) | low >> self.unused;
        previous.zip(self.bytes).map(shift).collect()
    }
}

/// Splits an OID into its numbers, each of which has seven bits per byte.
fn arcs(oid: &[u8]) -> impl Iterator<Item = &[u8]> {
    oid.split_inclusive(|byte| *byte < 0x80)
}

/// Formats an OID from [`Reader::oid`] for a message. Any client can send one that fills its whole
/// certificate, so a long one is cut short.
pub(crate) fn oid_text(oid: &[u8]) -> String {
    const MAX_ARCS: usize = 24;
    let push = |value: u32, byte: &u8| value << 7 | u32::from(byte & 0x7f);
    let mut values = arcs(oid).map(|arc| arc.iter().fold(0, push));
    // The first two numbers share one value.
    let shared = values.next().unwrap_or(0);
    let top = (shared / 40).min(2);
    let all = [top, shared - top * 40].into_iter().chain(values);
    let parts: Vec<String> = all.take(MAX_ARCS).map(|arc| arc.to_string()).collect();
    parts.join(".")
}

/// Encodes an element.
pub(crate) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let len = content.len();
    if len < 0x80 {
        return [&[tag, len as u8], content].concat();
    }
    let digits = &len.to_be_bytes()[len.leading_zeros() as usize / 8..];
    [&[tag, 0x80 | digits.len() as u8], digits, content].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_must_be_in_bounds_and_in_their_shortest_form() {
        for len in [0, 127, 128, 255, 256, 70_000] {
            let content = vec![7; len];
            let rest = [9];
            let input = [&encode(SET, &content)[..], &rest].concat();
            let mut reader = Reader(&input);
            assert_eq!(reader.content(SET), Some(&content[..]));
            assert_eq!(reader.0, rest);
        }
        for bad in [
            &[][..],
            &[0x30],
            &[0x30, 3, 1, 2],
            &[0x30, 0x80, 0, 0],
            &[0x30, 0x81, 1, 0],
            &[0x30, 0x82, 0, 1, 0],
            &[0x30, 0x84, 0xff, 0xff, 0xff, 0xff],
            &[0x30, 0x82, 1],
            &[0x1f, 0],
        ] {
            assert_eq!(Reader(bad).any(), None, "{bad:?}");
        }
    }

    #[test]
    fn magnitudes_have_neither_sign_nor_leading_zeros() {
        assert_eq!(Integer(&[0, 0x90]).magnitude(), [0x90]);
        assert_eq!(Integer(&[0xff, 0]).magnitude(), [1, 0]);
        assert_eq!(Integer(&[0x80]).magnitude(), [0x80]);
        assert!(Integer(&[0]).magnitude().is_empty());
    }

    #[test]
    fn oids_are_printed_with_dots() {
        assert_eq!(oid_text(&[0x2a, 0x86, 0x48, 1]), "1.2.840.1");
        assert_eq!(oid_text(&[0x88, 0x37]), "2.999");
        assert!(oid_text(&[1; 1000]).len() < 100);
    }
}
