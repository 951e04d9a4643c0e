//! Certificates in a program's own files.
//!
//! etcd does not start if its certificate or one of its CAs is invalid by Go's rules. Stele starts
//! and warns as long as the lenient `x509-parser` can read the certificate, because an upgrade must
//! not stop a member that ran before. Such a certificate is never trusted and never names a user.

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::Error;
use crate::formats::certificate::Certificate;
use crate::formats::public_key::PublicKey;

/// Returns the common name of the program's own certificate in `file`, or an empty string if it has
/// none. For an invalid certificate, that is the name that a member of an earlier release may see.
pub fn common_name(file: &str) -> Result<String, Error> {
    let chain = crate::formats::pem::chain(&crate::files::read(file)?)?;
    Ok(Loadable::parse(&chain[0])?.common_name)
}

/// What is needed to load a certificate from a file.
pub(crate) struct Loadable<'a> {
    /// The encoded `SubjectPublicKeyInfo`.
    pub(crate) key_info: &'a [u8],
    /// The encoded subject.
    pub(crate) subject: Vec<u8>,
    common_name: String,
    pub(crate) not_after: i64,
    /// Why Go rejects the certificate, if it does.
    pub(crate) fault: Option<String>,
}

impl<'a> Loadable<'a> {
    /// Fails with Go's message if `der` is not a certificate at all.
    pub(crate) fn parse(der: &'a [u8]) -> Result<Self, Error> {
        let fault = match Certificate::parse(der) {
            Ok(certificate) => {
                return Ok(Self {
                    key_info: certificate.key_info,
                    subject: certificate.subject.raw.to_vec(),
                    common_name: certificate.common_name().to_owned(),
                    not_after: certificate.not_after,
                    fault: None,
                });
            }
            Err(fault) => fault,
        };
        let Ok(([], lenient)) = X509Certificate::from_der(der) else {
            return Err(Error::Malformed(fault));
        };
        let name = lenient.subject().iter_common_name().last();
        let name = name.map(|name| String::from_utf8_lossy(name.attr_value().data).into_owned());
        Ok(Self {
            common_name: name.unwrap_or_default(),
            key_info: lenient.tbs_certificate.subject_pki.raw,
            subject: lenient.subject().as_raw().to_vec(),
            not_after: lenient.validity().not_after.timestamp(),
            fault: Some(fault),
        })
    }

    /// Checks that the certificate's public key equals `public`, the `SubjectPublicKeyInfo` of a
    /// private key. Returns Go's error message otherwise.
    pub(crate) fn check_key(&self, public: &[u8]) -> Result<(), &'static str> {
        match (PublicKey::parse(self.key_info), PublicKey::parse(public)) {
            (Ok(own), Ok(key)) if own.oid != key.oid => {
                Err("tls: private key type does not match public key type")
            }
            (Ok(own), Ok(key)) if own == key => Ok(()),
            _ => Err("tls: private key does not match public key"),
        }
    }
}

/// Returns the earliest expiry time in a chain.
pub(crate) fn earliest_expiry(chain: &[CertificateDer<'_>]) -> Option<i64> {
    let expiry = |der: &CertificateDer<'_>| Some(Loadable::parse(der).ok()?.not_after);
    chain.iter().filter_map(expiry).min()
}
