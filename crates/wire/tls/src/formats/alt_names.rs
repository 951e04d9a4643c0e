//! Subject alternative names (SANs), in the four forms that Go reads.

use std::net::{IpAddr, Ipv6Addr};

use go_compat::Url;

use crate::formats::der::{Reader, primitive};

// Tags of the forms, both in SANs and in name constraints.
pub(crate) const MAIL: u8 = primitive(1);
pub(crate) const DNS: u8 = primitive(2);
pub(crate) const URI: u8 = primitive(6);
pub(crate) const IP: u8 = primitive(7);

/// One subject alternative name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AltName<'a> {
    Dns(&'a str),
    Mail(&'a str),
    /// `host` includes the port, and is empty if the URI has no authority.
    Uri {
        text: &'a str,
        host: String,
    },
    Address(IpAddr),
}

/// Parses the extension's value. A name with any other tag is skipped, even if it has the number of
/// a known form.
pub(crate) fn parse(mut value: Reader<'_>) -> Result<Vec<AltName<'_>>, String> {
    let mut list = value
        .sequence()
        .ok_or("x509: invalid subject alternative names")?;
    let mut names = Vec::new();
    while !list.is_empty() {
        let name = list.any().ok_or("x509: invalid subject alternative name")?;
        let bytes = name.content;
        let text = |form| ascii(bytes).ok_or_else(|| format!("x509: SAN {form} is malformed"));
        names.push(match name.tag {
            MAIL => AltName::Mail(text("rfc822Name")?),
            DNS => AltName::Dns(text("dNSName")?),
            URI => {
                let text = text("uniformResourceIdentifier")?;
                let host = uri_host(text).ok_or("x509: cannot parse URI")?;
                AltName::Uri { text, host }
            }
            IP => AltName::Address(address(bytes).ok_or_else(|| {
                format!("x509: cannot parse IP address of length {}", bytes.len())
            })?),
            _ => continue,
        });
    }
    Ok(names)
}

pub(crate) fn ascii(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    text.is_ascii().then_some(text)
}

/// Decodes an IP address of 4 or 16 bytes.
pub(crate) fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

/// Returns whether `text` is empty or consists of printable, non-empty labels.
pub(crate) fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_graphic());
    text.is_empty() || text.split('.').all(is_label)
}

/// Returns the host and port of a valid URI. [`Url`] also parses the flags of old etcd releases, so
/// it lacks the rules on brackets and colons that Go has added since.
fn uri_host(text: &str) -> Option<String> {
    let Url { scheme, host, .. } = Url::parse(text).ok()?;
    let is_valid = match host.rfind('[') {
        None => !matches!(&*scheme, "http" | "https") || host.matches(':').count() <= 1,
        Some(0) => {
            let literal = host.get(1..host.rfind(']')?)?;
            let (address, zone) = literal.split_once('%').unzip();
            zone != Some("") && address.unwrap_or(literal).parse::<Ipv6Addr>().is_ok()
        }
        Some(_) => false,
    };
    (is_valid && is_domain(&host)).then_some(host)
}
