//! Certificate revocation lists.

use std::collections::HashSet;

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _};

use crate::formats::certificate::Certificate;
use crate::watched::Parsed;
use crate::{Error, formats::der, formats::pem};

/// The serial numbers in a CRL file. As in etcd, the list's issuer and expiry are ignored.
#[derive(Debug, Default)]
pub(crate) struct Revoked(HashSet<Box<[u8]>>);

impl Revoked {
    /// Parses a file in DER format, or in PEM format with any number of lists.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Parsed<Self>, Error> {
        let malformed = || Error::Malformed("x509: malformed crl".to_owned());
        let mut serials = HashSet::new();
        let mut next_update = None;
        let lists = pem::revocation_lists(bytes);
        if lists.is_empty() {
            return Err(malformed());
        }
        for list in lists {
            let Ok(([], list)) = CertificateRevocationList::from_der(&list) else {
                return Err(malformed());
            };
            for revoked in list.iter_revoked_certificates() {
                serials.insert(der::serial(revoked.raw_serial()).into());
            }
            if let Some(next) = list.next_update() {
                let next = next.timestamp();
                next_update =
                    Some(next_update.map_or(next, |next_update: i64| next_update.min(next)));
            }
        }
        Ok((Self(serials), next_update))
    }

    /// Checks that no certificate of the chain is revoked. Returns etcd's error message otherwise.
    pub(crate) fn check(&self, chain: &[CertificateDer<'_>]) -> Result<(), String> {
        for der in chain {
            let Ok(certificate) = Certificate::parse(der) else {
                return Err("x509: malformed certificate".to_owned());
            };
            let serial = der::serial(certificate.x509.raw_serial());
            if self.0.contains(serial) {
                return Err(format!(
                    "transport: certificate serial {} revoked",
                    go_compat::hex_bytes(serial)
                ));
            }
        }
        Ok(())
    }
}
