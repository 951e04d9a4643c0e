//! Name constraints (RFC 5280, section 4.2.1.10), as Go applies them: to DNS names, IP addresses,
//! URIs and mail addresses among the subject alternative names.

use std::net::IpAddr;

use go_compat::{Url, quote};
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::GeneralName;

use crate::formats::certificate::{Certificate, address};
use crate::formats::der::{self, SEQUENCE};
use crate::verify::verify_error::VerifyError;

// DER tags of the two lists and of the name forms.
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
const MAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const URI: u8 = 0x86;
const IP: u8 = 0x87;

/// The name constraints of one CA.
#[derive(Default)]
pub(crate) struct Constraints<'a> {
    permitted: Vec<Subtree<'a>>,
    excluded: Vec<Subtree<'a>>,
    /// Whether it also constrains a form that Go does not check, such as directory names.
    pub(crate) has_unchecked_forms: bool,
}

/// A set of names.
enum Subtree<'a> {
    Dns(&'a str),
    UriHost(&'a str),
    MailDomain(&'a str),
    Mailbox(&'a str, &'a str),
    Network { base: &'a [u8], mask: &'a [u8] },
}

/// The part of a subject alternative name that constraints apply to.
enum Name<'a> {
    Dns(&'a str),
    UriHost(String),
    Mailbox(&'a str, &'a str),
    Address(&'a [u8]),
}

/// Checks the constraints of each CA in `path`, which starts with the leaf, against all
/// certificates below it. `budget` is the number of comparisons that remain.
pub(crate) fn check(path: &[&Certificate<'_>], budget: &mut usize) -> Result<(), VerifyError> {
    for (index, ca) in path.iter().enumerate().skip(1) {
        let mut extensions = ca.x509.iter_extensions();
        let Some(extension) = extensions.find(|one| one.oid == OID_X509_EXT_NAME_CONSTRAINTS)
        else {
            continue;
        };
        let constraints = Constraints::parse(extension.value).ok_or_else(VerifyError::malformed)?;
        let cost = 1 + constraints.permitted.len() + constraints.excluded.len();
        for name in path[..index].iter().flat_map(|one| one.alternative_names()) {
            *budget = (budget.checked_sub(cost))
                .ok_or_else(|| VerifyError::unauthorized_name("too many names and constraints"))?;
            constraints.check(name)?;
        }
    }
    Ok(())
}

impl<'a> Constraints<'a> {
    /// Parses the extension's value. The X.509 parser is not used here, because it silently drops a
    /// list that it cannot read.
    pub(crate) fn parse(value: &'a [u8]) -> Option<Self> {
        let (lists, trailing) = der::take(value, SEQUENCE)?;
        let (permitted, lists) = der::take(lists, PERMITTED).unwrap_or((&[], lists));
        let (excluded, lists) = der::take(lists, EXCLUDED).unwrap_or((&[], lists));
        if !trailing.is_empty() || !lists.is_empty() || permitted.len() + excluded.len() == 0 {
            return None;
        }
        let mut parsed = Self::default();
        for (mut list, subtrees) in [
            (permitted, &mut parsed.permitted),
            (excluded, &mut parsed.excluded),
        ] {
            while !list.is_empty() {
                let (subtree, rest) = der::take(list, SEQUENCE)?;
                let (base, _, _) = der::element(subtree)?;
                match *subtree.first()? {
                    IP => subtrees.push(Subtree::network(base)?),
                    tag @ (MAIL | DNS | URI) => subtrees.push(Subtree::textual(tag, base)?),
                    _ => parsed.has_unchecked_forms = true,
                }
                list = rest;
            }
        }
        Some(parsed)
    }

    fn check(&self, name: &GeneralName<'_>) -> Result<(), VerifyError> {
        let (form, text, name) = match *name {
            GeneralName::DNSName(text) => {
                let name = is_domain(text).then_some(Name::Dns(text));
                ("DNS name", text.to_owned(), name)
            }
            GeneralName::URI(text) => ("URI", text.to_owned(), uri_host(text).map(Name::UriHost)),
            GeneralName::RFC822Name(text) => {
                let name = mailbox(text).map(|(local, domain)| Name::Mailbox(local, domain));
                ("email address", text.to_owned(), name)
            }
            GeneralName::IPAddress(bytes) => {
                let ip = address(bytes).ok_or_else(VerifyError::malformed)?;
                // An IPv4-mapped address is valid for an IPv4 host, but is in no IPv4 network.
                let is_ambiguous = ip != ip.to_canonical() && self.has_networks();
                let name = (!is_ambiguous).then_some(Name::Address(bytes));
                ("IP address", ip.to_string(), name)
            }
            _ => return Ok(()),
        };
        let fault = match name {
            None => "cannot be matched against constraints",
            Some(name) if !self.permits(&name) => "is not permitted by any constraint",
            Some(name) if self.excludes(&name) => "is excluded by constraint",
            Some(_) => return Ok(()),
        };
        let detail = format!("{form} {} {fault}", quote(&text));
        Err(VerifyError::unauthorized_name(&detail))
    }

    fn has_networks(&self) -> bool {
        let mut subtrees = self.permitted.iter().chain(&self.excluded);
        subtrees.any(|subtree| matches!(subtree, Subtree::Network { .. }))
    }

    /// A form of name without permitted subtrees is unrestricted.
    fn permits(&self, name: &Name<'_>) -> bool {
        (self.permitted.iter())
            .filter_map(|subtree| subtree.matches(name, is_within))
            .reduce(|a, b| a || b)
            .unwrap_or(true)
    }

    fn excludes(&self, name: &Name<'_>) -> bool {
        (self.excluded.iter()).any(|subtree| subtree.matches(name, overlaps) == Some(true))
    }
}

impl<'a> Subtree<'a> {
    fn network(bytes: &'a [u8]) -> Option<Self> {
        let (base, mask) = bytes.split_at(bytes.len() / 2);
        let bits = match address(mask)? {
            IpAddr::V4(mask) => u128::from(mask.to_bits()) << 96,
            IpAddr::V6(mask) => mask.to_bits(),
        };
        let is_prefix = bits.leading_ones() == bits.count_ones();
        (is_prefix && base.len() == mask.len()).then_some(Self::Network { base, mask })
    }

    fn textual(tag: u8, bytes: &'a [u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?;
        if tag == MAIL && text.contains('@') {
            return mailbox(text).map(|(local, domain)| Self::Mailbox(local, domain));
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

    /// Returns whether `name` is in this subtree, or `None` if it has another form.
    fn matches(&self, name: &Name<'_>, in_domain: fn(&str, &str) -> bool) -> Option<bool> {
        Some(match (self, name) {
            (Self::Dns(domain), Name::Dns(host))
            | (Self::MailDomain(domain), Name::Mailbox(_, host)) => in_domain(host, domain),
            (Self::UriHost(domain), Name::UriHost(host)) => in_domain(host, domain),
            (Self::Mailbox(wanted, domain), Name::Mailbox(local, host)) => {
                wanted == local && domain.eq_ignore_ascii_case(host)
            }
            (Self::Network { base, mask }, Name::Address(bytes)) => {
                let mut octets = bytes.iter().zip(*base).zip(*mask);
                bytes.len() == base.len() && octets.all(|((a, b), mask)| (a ^ b) & mask == 0)
            }
            _ => return None,
        })
    }
}

/// Returns whether `host` is `domain` or below it. A leading dot leaves out the domain itself, and
/// the empty domain contains every host.
fn is_within(host: &str, domain: &str) -> bool {
    let start = host.len().checked_sub(domain.len());
    let Some((front, suffix)) = start.and_then(|start| host.split_at_checked(start)) else {
        return false;
    };
    let is_whole_label = front.is_empty() || front.ends_with('.') || domain.starts_with('.');
    domain.is_empty() || (is_whole_label && suffix.eq_ignore_ascii_case(domain))
}

/// Like [`is_within`], but also true for a wildcard that can stand for `domain`.
fn overlaps(host: &str, domain: &str) -> bool {
    let have_same_parent = || {
        let splits = host.split_once('.').zip(domain.split_once('.'));
        splits.is_some_and(|((_, a), (_, b))| a.eq_ignore_ascii_case(b))
    };
    is_within(host, domain) || (host.starts_with('*') && have_same_parent())
}

/// Returns whether `text` is empty or consists of printable, non-empty labels.
pub(crate) fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_graphic());
    text.is_empty() || text.split('.').all(is_label)
}

/// Returns the host of a URI, if that is a domain name.
fn uri_host(uri: &str) -> Option<String> {
    let url = Url::parse(uri).ok()?;
    let host = url.hostname();
    let is_address =
        url.host.contains(['[', ']']) || host.contains(':') || host.parse::<IpAddr>().is_ok();
    (!host.is_empty() && !is_address && is_domain(host)).then(|| host.to_owned())
}

/// Splits a mail address into its local part and domain. Quotes and escapes are rejected, because
/// they give one mailbox several spellings.
fn mailbox(text: &str) -> Option<(&str, &str)> {
    let (local, domain) = text.split_once('@')?;
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-/=?^_`{|}~".contains(&b);
    let is_atom = |atom: &str| !atom.is_empty() && atom.bytes().all(is_plain);
    (local.split('.').all(is_atom) && is_domain(domain)).then_some((local, domain))
}
