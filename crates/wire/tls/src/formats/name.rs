//! Distinguished names: the subject and the issuer of a certificate.
//!
//! A name is a sequence of sets, called relative distinguished names (RDNs), and each set holds
//! attributes such as the common name. The subject's common name is a user name in etcd.

use std::fmt;

use crate::formats::der::{self, Element, Reader, SET};

// Attribute types below 2.5.4.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const COUNTRY: &[u8] = &[0x55, 4, 6];
const LOCALITY: &[u8] = &[0x55, 4, 7];
const STATE: &[u8] = &[0x55, 4, 8];
const ORGANIZATION: &[u8] = &[0x55, 4, 10];
const UNIT: &[u8] = &[0x55, 4, 11];

// Tags of the string types that Go reads.
const UTF8: u8 = 12;
const NUMERIC: u8 = 18;
const PRINTABLE: u8 = 19;
const TELETEX: u8 = 20;
const IA5: u8 = 22;
const BMP: u8 = 30;

/// A distinguished name.
pub(crate) struct Name<'a> {
    /// The encoded name. Like Go, this crate compares names bytewise.
    pub(crate) raw: &'a [u8],
    /// The type and the value of each attribute, in the order of the encoding.
    attributes: Vec<(&'a [u8], String)>,
}

impl<'a> Name<'a> {
    pub(crate) fn parse(name: Element<'a>) -> Result<Self, String> {
        let mut attributes = Vec::new();
        let mut sets = Reader(name.content);
        while !sets.is_empty() {
            let mut set = sets.nested(SET).ok_or("x509: invalid RDNSequence")?;
            while !set.is_empty() {
                let invalid = |part| format!("x509: invalid RDNSequence: invalid {part}");
                attributes.push(attribute(&mut set).map_err(invalid)?);
            }
        }
        Ok(Self {
            raw: name.raw,
            attributes,
        })
    }

    /// Returns the last common name, as Go does, or an empty string if there is none.
    pub(crate) fn common_name(&self) -> &str {
        let last = self.attributes.iter().rfind(|(id, _)| *id == COMMON_NAME);
        last.map_or("", |(_, value)| value.as_str())
    }

    /// Returns whether the name consists of this organization and nothing else.
    pub(crate) fn is_organization(&self, name: &str) -> bool {
        matches!(&self.attributes[..], [(id, value)] if *id == ORGANIZATION && value == name)
    }
}

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (id, value)) in self.attributes.iter().enumerate() {
            let label = match *id {
                COMMON_NAME => "CN".to_owned(),
                COUNTRY => "C".to_owned(),
                LOCALITY => "L".to_owned(),
                STATE => "ST".to_owned(),
                ORGANIZATION => "O".to_owned(),
                UNIT => "OU".to_owned(),
                other => der::oid_text(other),
            };
            let separator = if index == 0 { "" } else { ", " };
            write!(f, "{separator}{label}={}", value.escape_debug())?;
        }
        Ok(())
    }
}

/// Reads an attribute's type and value. The error names the part that is invalid.
fn attribute<'a>(set: &mut Reader<'a>) -> Result<(&'a [u8], String), &'static str> {
    let mut fields = set.sequence().ok_or("attribute")?;
    let id = fields.oid().ok_or("attribute type")?;
    let value = fields.any().ok_or("attribute value")?;
    Ok((id, text(value).ok_or("attribute value")?))
}

/// Decodes a string, unless it has an unknown type or a character that its type does not allow.
fn text(value: Element<'_>) -> Option<String> {
    let is_allowed: fn(&u8) -> bool = match value.tag {
        UTF8 => return String::from_utf8(value.content.to_vec()).ok(),
        BMP => return ucs2(value.content),
        // Go reads it as Latin-1. Older CAs use it for names with `_` or `@`.
        TELETEX => |_| true,
        IA5 => u8::is_ascii,
        NUMERIC => |byte| byte.is_ascii_digit() || *byte == b' ',
        // The standard has neither `&` nor `*`, but CAs use them.
        PRINTABLE => |byte| byte.is_ascii_alphanumeric() || b" &'()*+,-./:=?".contains(byte),
        _ => return None,
    };
    let decode = |byte: &u8| is_allowed(byte).then_some(char::from(*byte));
    value.content.iter().map(decode).collect()
}

/// Decodes two bytes per character, without surrogates or noncharacters. A final NUL is dropped.
fn ucs2(bytes: &[u8]) -> Option<String> {
    let decode = |pair: &[u8]| match u16::from_be_bytes(pair.try_into().ok()?) {
        0xfdd0..=0xfdef | 0xfffe.. => None,
        unit => char::from_u32(u32::from(unit)),
    };
    let terminated = bytes.strip_suffix(&[0, 0]);
    terminated.unwrap_or(bytes).chunks(2).map(decode).collect()
}
