//! Certificate revocation lists.

use std::collections::HashSet;

use rustls::pki_types::CertificateDer;

use crate::formats::certificate::Certificate;
use crate::formats::der::{Reader, SEQUENCE};
use crate::formats::revocation_list::RevocationList;
use crate::watched::Parsed;
use crate::{Error, formats::revocation_text};

/// The number of arbitrary bytes, such as a terminator, that may follow the last DER list.
const MAX_TRAILER_BYTES: usize = 7;

/// The serial numbers in a CRL file. As in etcd, the list's issuer and expiry are ignored.
#[derive(Debug, Default)]
pub(crate) struct Revoked(HashSet<Vec<u8>>);

impl Revoked {
    /// Parses a file with any number of lists, in DER or PEM format.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Parsed<Self>, Error> {
        // DER comes first, because a name inside it could look like a PEM block.
        let lists = match RevocationList::read(&mut Reader(bytes)) {
            Ok(_) => der_lists(bytes)?,
            Err(error) => {
                let blocks = match revocation_text::lists(bytes) {
                    Ok(blocks) if !blocks.is_empty() => blocks,
                    Err(damage) if !Reader(bytes).is_at(SEQUENCE) => return Err(malformed(damage)),
                    _ => return Err(Error::Malformed(error)),
                };
                let mut lists = Vec::new();
                for block in blocks {
                    lists.extend(der_lists(&block)?);
                }
                lists
            }
        };
        let next_update = lists.iter().filter_map(|list| list.next_update).min();
        let serials = lists.into_iter().flat_map(|list| list.serials);
        Ok((Self(serials.collect()), next_update))
    }

    /// Checks that no certificate of the chain is revoked. Returns etcd's error message otherwise.
    pub(crate) fn check(&self, chain: &[CertificateDer<'_>]) -> Result<(), String> {
        for der in chain {
            let number = Certificate::parse(der)?.serial;
            let serial = number.magnitude();
            // A negative serial number usually comes from a CA that omits the leading zero of a
            // positive one. Its lists may have that positive number.
            if self.0.contains(&serial) || (number.is_negative() && self.0.contains(number.0)) {
                return Err(format!(
                    "transport: certificate serial {} revoked",
                    go_compat::hex_bytes(&serial)
                ));
            }
        }
        Ok(())
    }
}

fn malformed(text: &str) -> Error {
    Error::Malformed(text.to_owned())
}

/// Reads one list or more. Go ignores whatever follows the first. Ignoring another list, even a
/// damaged one, would admit the certificates that it revokes.
fn der_lists(bytes: &[u8]) -> Result<Vec<RevocationList>, Error> {
    let mut input = Reader(bytes);
    let mut lists = vec![RevocationList::read(&mut input).map_err(Error::Malformed)?];
    // Text can begin with the tag of a sequence too, which is the digit 0, but not with a long length.
    while let rest @ ([SEQUENCE] | [SEQUENCE, 0 | 0x80.., ..]) = input.0.trim_ascii_start() {
        input.0 = rest;
        if input
            .any()
            .is_none_or(|next| Certificate::parse(next.raw).is_err())
        {
            input.0 = rest;
            lists.push(RevocationList::read(&mut input).map_err(Error::Malformed)?);
        }
    }
    let rest = input.0;
    // etcd accepts a list that is padded with zeros.
    let is_padding = rest.iter().all(|byte| *byte == 0);
    if rest.len() > MAX_TRAILER_BYTES
        && !is_padding
        && !revocation_text::lists(rest).map_err(malformed)?.is_empty()
    {
        return Err(malformed("x509: malformed crl: the file mixes DER and PEM"));
    }
    Ok(lists)
}
