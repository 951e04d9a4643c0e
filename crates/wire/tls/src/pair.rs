//! Certificate and key pairs.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SigningKey};

use crate::formats::certificate::{Certificate, earliest_expiry};
use crate::formats::public_key::PublicKey;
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
    let paths = [cert, key].map(str::to_owned);
    let watched = Watched::new(material, &[cert, key], observer, move |bytes| {
        let (pair, expiry) = parse(&paths, &bytes[0], &bytes[1], &provider)?;
        Ok((Arc::new(pair), expiry))
    });
    watched.get()?;
    Ok(watched)
}

/// Returns the common name of the certificate in `file`, or an empty string if it has none.
pub fn common_name(file: &str) -> Result<String, Error> {
    let chain = pem::chain(file, &crate::files::read(file)?)?;
    let leaf = Certificate::parse(&chain[0]).map_err(Error::Malformed)?;
    Ok(leaf.common_name().to_owned())
}

fn parse(
    [path, key_path]: &[String; 2],
    cert: &[u8],
    key: &[u8],
    provider: &CryptoProvider,
) -> Result<Parsed<CertifiedKey>, Error> {
    let chain = pem::chain(path, cert)?;
    let keys = pem::keys(key_path, key)?;
    let leaf = Certificate::parse(&chain[0]).map_err(Error::Malformed)?;
    let key = matching_key(&keys, &leaf, provider);
    let key = key.map_err(|text| Error::Malformed(text.to_owned()))?;
    // etcd starts with an invalid intermediate, because it parses only the leaf.
    let mut intermediates = chain[1..].iter();
    if let Some(fault) = intermediates.find_map(|der| Certificate::parse(der).err()) {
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
    leaf: &Certificate<'_>,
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
            check_key(leaf, &public)?;
        }
        Ok(key)
    };
    let mut loaded = keys.iter().map(load);
    let first = loaded.next().unwrap_or(Err(UNREADABLE));
    first.or_else(|error| loaded.find_map(Result::ok).ok_or(error))
}

/// Checks that the public key of `leaf` equals `public`, the `SubjectPublicKeyInfo` of a private
/// key. Returns Go's error message otherwise.
fn check_key(leaf: &Certificate<'_>, public: &[u8]) -> Result<(), &'static str> {
    match PublicKey::parse(public) {
        Ok(key) if leaf.key.oid != key.oid => {
            Err("tls: private key type does not match public key type")
        }
        Ok(key) if leaf.key == key => Ok(()),
        _ => Err("tls: private key does not match public key"),
    }
}
