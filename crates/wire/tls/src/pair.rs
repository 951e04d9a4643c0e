//! Certificate and key pairs.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SigningKey};

use crate::formats::certificate::Certificate;
use crate::formats::loadable::{Loadable, earliest_expiry};
use crate::observer::{Material, Observer};
use crate::watched::{Parsed, Watched};
use crate::{Error, formats::pem, portability};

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
    let path = cert.to_owned();
    let watched = Watched::new(material, &[cert, key], observer, move |bytes| {
        let (pair, expiry) = parse(&path, &bytes[0], &bytes[1], &provider)?;
        Ok((Arc::new(pair), expiry))
    });
    watched.get()?;
    Ok(watched)
}

fn parse(
    path: &str,
    cert: &[u8],
    key: &[u8],
    provider: &CryptoProvider,
) -> Result<Parsed<CertifiedKey>, Error> {
    let chain = pem::chain(cert)?;
    let keys = pem::keys(key)?;
    let leaf = Loadable::parse(&chain[0])?;
    // Go reports a fault of the certificate before any of the key.
    let error = |text: &str| Error::Malformed(leaf.fault.as_deref().unwrap_or(text).to_owned());
    let key = matching_key(&keys, &leaf, provider).map_err(error)?;
    if let Some(fault) = chain.iter().find_map(|der| Certificate::parse(der).err()) {
        tracing::warn!(
            path = %path,
            error = %fault,
            "the certificate file has an invalid certificate; members and Go clients will reject it"
        );
    }
    portability::warn_about_file(path, &chain);
    let expiry = earliest_expiry(&chain);
    Ok((CertifiedKey::new(chain, key), expiry))
}

/// Returns the key that belongs to `leaf`. An error is about the first key, which Go reads.
fn matching_key(
    keys: &[Vec<u8>],
    leaf: &Loadable<'_>,
    provider: &CryptoProvider,
) -> Result<Arc<dyn SigningKey>, &'static str> {
    const UNREADABLE: &str = "tls: failed to parse private key";
    let load = |der: &Vec<u8>| {
        let encodings = [
            PrivateKeyDer::Pkcs8(der.clone().into()),
            PrivateKeyDer::Pkcs1(der.clone().into()),
            PrivateKeyDer::Sec1(der.clone().into()),
        ];
        let parse = |key| provider.key_provider.load_private_key(key).ok();
        let key = encodings.into_iter().find_map(parse).ok_or(UNREADABLE)?;
        if let Some(public) = key.public_key() {
            leaf.check_key(&public)?;
        }
        Ok(key)
    };
    let mut loaded = keys.iter().map(load);
    let first = loaded.next().unwrap_or(Err(UNREADABLE));
    first.or_else(|error| loaded.find_map(Result::ok).ok_or(error))
}
