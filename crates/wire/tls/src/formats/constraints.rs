//! The name constraints extension (RFC 5280, section 4.2.1.10), with which a CA limits the subject
//! alternative names of the certificates below it.

use std::net::IpAddr;

use crate::formats::alt_names::{DNS, IP, MAIL, URI, address, ascii, is_domain};
use crate::formats::der::{Reader, constructed};

/// The name constraints of one CA.
#[derive(Default)]
pub(crate) struct Constraints<'a> {
    pub(crate) permitted: Vec<Subtree<'a>>,
    pub(crate) excluded: Vec<Subtree<'a>>,
    /// Whether it also constrains a form that Go does not check, such as directory names.
    pub(crate) has_unchecked_forms: bool,
}

/// A set of names.
pub(crate) enum Subtree<'a> {
    Dns(&'a str),
    UriHost(&'a str),
    MailDomain(&'a str),
    Mailbox(Mailbox<'a>),
    Network { base: IpAddr, prefix_bits: u32 },
}

/// A mail address. The local part is without quotes and escapes, so it has only one spelling.
pub(crate) struct Mailbox<'a> {
    pub(crate) local: String,
    pub(crate) domain: &'a str,
}

impl<'a> Constraints<'a> {
    /// Parses the extension's value.
    pub(crate) fn parse(mut value: Reader<'a>) -> Option<Self> {
        let mut lists = value.sequence()?;
        let permitted = lists.optional(constructed(0))?;
        let excluded = lists.optional(constructed(1))?;
        if !value.is_empty() || !lists.is_empty() || (permitted.is_empty() && excluded.is_empty()) {
            return None;
        }
        let mut parsed = Self::default();
        for (mut list, subtrees) in [
            (permitted, &mut parsed.permitted),
            (excluded, &mut parsed.excluded),
        ] {
            while !list.is_empty() {
                let base = list.sequence()?.any()?;
                match base.tag {
                    IP => subtrees.push(Subtree::network(base.content)?),
                    MAIL | DNS | URI => subtrees.push(Subtree::textual(base.tag, base.content)?),
                    _ => parsed.has_unchecked_forms = true,
                }
            }
        }
        Some(parsed)
    }
}

impl<'a> Subtree<'a> {
    fn network(bytes: &[u8]) -> Option<Self> {
        let (base, mask) = bytes.split_at(bytes.len() / 2);
        let base = address(base)?;
        let mask = leading_bits(address(mask)?);
        let prefix_bits = mask.leading_ones();
        (prefix_bits == mask.count_ones()).then_some(Self::Network { base, prefix_bits })
    }

    fn textual(tag: u8, bytes: &'a [u8]) -> Option<Self> {
        let text = ascii(bytes)?;
        if tag == MAIL && text.contains('@') {
            return Mailbox::parse(text).map(Self::Mailbox);
        }
        if text == "." || !is_domain(text.strip_prefix('.').unwrap_or(text)) {
            return None;
        }
        match tag {
            MAIL => Some(Self::MailDomain(text)),
            DNS => Some(Self::Dns(text)),
            URI if text.parse::<IpAddr>().is_err() => Some(Self::UriHost(text)),
            _ => None,
        }
    }
}

/// Returns an address of either family in the most significant bits of a number.
pub(crate) fn leading_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl<'a> Mailbox<'a> {
    /// Parses an ASCII address as RFC 2821 defines it. Like Go, this also accepts a backslash as an
    /// escape outside quotes.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (local, domain) = match text.strip_prefix('"') {
            Some(quoted) => quoted_local_part(quoted)?,
            None => plain_local_part(text)?,
        };
        is_domain(domain).then_some(Self { local, domain })
    }
}

/// Splits what follows an opening quote into the local part and the domain.
fn quoted_local_part(text: &str) -> Option<(String, &str)> {
    let mut local = String::new();
    let mut rest = text.chars();
    loop {
        local.push(match rest.next()? {
            '"' => break,
            '\\' => rest.next()?,
            '\t' => return None,
            other => other,
        });
    }
    let domain = rest.as_str().strip_prefix('@')?;
    (!local.contains(['\0', '\n', '\r'])).then_some((local, domain))
}

/// Splits an address without quotes into the local part and the domain.
fn plain_local_part(text: &str) -> Option<(String, &str)> {
    let mut local = String::new();
    let mut rest = text.chars();
    loop {
        local.push(match rest.next()? {
            '@' => break,
            '\\' => rest.next()?,
            c if c.is_ascii_alphanumeric() || "!#$%&'*+-./=?^_`{|}~".contains(c) => c,
            _ => return None,
        });
    }
    let has_empty_atom = local.split('.').any(str::is_empty);
    (!has_empty_atom).then_some((local, rest.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::der::{NULL, SEQUENCE, encode};

    #[test]
    fn trailing_bytes_and_empty_lists_are_rejected() {
        let parses = |lists: &[u8], after: &[u8]| {
            let value = [&encode(SEQUENCE, lists)[..], after].concat();
            Constraints::parse(Reader(&value)).is_some()
        };
        let subtree = encode(SEQUENCE, &encode(DNS, b"corp.test"));
        for number in [0, 1] {
            let list = encode(constructed(number), &subtree);
            assert!(parses(&list, &[]));
            assert!(!parses(&list, NULL));
            assert!(!parses(&[&list[..], NULL].concat(), &[]));
            assert!(!parses(&encode(constructed(number), &[]), &[]));
        }
    }
}
