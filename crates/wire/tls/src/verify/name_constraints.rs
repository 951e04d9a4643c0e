//! Name constraints (RFC 5280, section 4.2.1.10), as Go applies them: to DNS names, IP addresses,
//! URIs and mail addresses among the subject alternative names.

use std::net::IpAddr;

use go_compat::{quote, split_host_port};

use crate::formats::alt_names::{AltName, is_domain};
use crate::formats::certificate::Certificate;
use crate::formats::constraints::{Constraints, Mailbox, Subtree, leading_bits};
use crate::verify::verify_error::VerifyError;

/// The part of a subject alternative name that constraints apply to.
enum Name<'a> {
    Dns(&'a str),
    UriHost(&'a str),
    Mailbox(Mailbox<'a>),
    Address(IpAddr),
}

/// Checks the constraints of each CA in `path`, which starts with the leaf, against all
/// certificates below it. `budget` is the number of comparisons that remain.
pub(crate) fn check(path: &[&Certificate<'_>], budget: &mut usize) -> Result<(), VerifyError> {
    for (index, ca) in path.iter().enumerate().skip(1) {
        let Some(constraints) = &ca.extensions.constraints else {
            continue;
        };
        let cost = 1 + constraints.permitted.len() + constraints.excluded.len();
        for name in path[..index]
            .iter()
            .flat_map(|one| &one.extensions.alt_names)
        {
            *budget = budget
                .checked_sub(cost)
                .ok_or_else(|| VerifyError::unauthorized_name("too many names and constraints"))?;
            constraints.check(name)?;
        }
    }
    Ok(())
}

impl Constraints<'_> {
    fn check(&self, name: &AltName<'_>) -> Result<(), VerifyError> {
        let (form, text, name) = match name {
            AltName::Dns(text) => {
                let name = is_domain(text).then_some(Name::Dns(text));
                ("DNS name", (*text).to_owned(), name)
            }
            AltName::Uri { text, host } => {
                let name = domain_of(host).map(Name::UriHost);
                ("URI", (*text).to_owned(), name)
            }
            AltName::Mail(text) => {
                let name = Mailbox::parse(text).map(Name::Mailbox);
                ("email address", (*text).to_owned(), name)
            }
            AltName::Address(ip) => {
                // An IPv4-mapped address is valid for an IPv4 host, but is in no IPv4 network.
                let is_ambiguous = *ip != ip.to_canonical() && self.has_networks();
                let name = (!is_ambiguous).then_some(Name::Address(*ip));
                ("IP address", ip.to_string(), name)
            }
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
        self.permitted
            .iter()
            .filter_map(|subtree| subtree.matches(name, is_within))
            .reduce(|a, b| a || b)
            .unwrap_or(true)
    }

    fn excludes(&self, name: &Name<'_>) -> bool {
        self.excluded
            .iter()
            .any(|subtree| subtree.matches(name, overlaps) == Some(true))
    }
}

impl Subtree<'_> {
    /// Returns whether `name` is in this subtree, or `None` if it has another form.
    fn matches(&self, name: &Name<'_>, in_domain: fn(&str, &str) -> bool) -> Option<bool> {
        Some(match (self, name) {
            (Self::Dns(domain), Name::Dns(host)) | (Self::UriHost(domain), Name::UriHost(host)) => {
                in_domain(host, domain)
            }
            (Self::MailDomain(domain), Name::Mailbox(mailbox)) => in_domain(mailbox.domain, domain),
            (Self::Mailbox(wanted), Name::Mailbox(mailbox)) => {
                wanted.local == mailbox.local && wanted.domain.eq_ignore_ascii_case(mailbox.domain)
            }
            (Self::Network { base, prefix_bits }, Name::Address(ip)) => {
                let equal_bits = (leading_bits(*base) ^ leading_bits(*ip)).leading_zeros();
                base.is_ipv4() == ip.is_ipv4() && equal_bits >= *prefix_bits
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

/// Returns the host of a URI without its port, if that is a domain name.
fn domain_of(host: &str) -> Option<&str> {
    if host.is_empty() || host.starts_with('[') {
        return None;
    }
    let name = if host.contains(':') {
        split_host_port(host)?.0
    } else {
        host
    };
    (name.parse::<IpAddr>().is_err() && is_domain(name)).then_some(name)
}
