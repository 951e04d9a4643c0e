//! Certificate and key pairs.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;

use crate::formats::certificate::{self, Certificate};
use crate::observer::{Material, Observer};
use crate::watched::{Parsed, Watched};
use crate::{Error, formats::malformed, formats::pem};

/// A certificate and key whose files are checked for changes at every handshake.
pub(crate) type WatchedPair = Watched<Arc<CertifiedKey>>;

/// Watches a certificate file and a key file. Loads them immediately, so that errors are reported
/// early.
pub(crate) fn watch(
    material: Material,
    cert: &str,
    key: &str,
    provider: &Arc<CryptoProvider>,
    observer: &Arc<dyn Observer>,
) -> Result<WatchedPair, Error> {
    let provider = Arc::clone(provider);
    let watched = Watched::new(material, &[cert, key], observer, move |bytes| {
        let (pair, expiry) = parse(&bytes[0], &bytes[1], &provider)?;
        Ok((Arc::new(pair), expiry))
    });
    watched.get()?;
    Ok(watched)
}

fn parse(
    cert: &[u8],
    key: &[u8],
    provider: &CryptoProvider,
) -> Result<Parsed<CertifiedKey>, Error> {
    let malformed_error = |text: &str| Error::Malformed(text.to_owned());
    let chain = pem::chain(cert)?;
    let key = pem::key(key)?;
    let leaf = Certificate::parse(&chain[0])
        .map_err(|_| malformed_error(malformed::go_parse_error(&chain[0])))?;
    leaf.check_curve().map_err(malformed_error)?;
    let key = provider
        .key_provider
        .load_private_key(key)
        .map_err(|_| malformed_error("tls: failed to parse private key"))?;
    if let Some(public) = key.public_key() {
        leaf.check_key(&public).map_err(malformed_error)?;
    }
    let expiry = certificate::earliest_expiry(&chain);
    Ok((CertifiedKey::new(chain, key), expiry))
}
