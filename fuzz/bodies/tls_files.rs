//! Fuzz body for TLS files. The input replaces in turn the certificate, the key, the CA bundle and
//! the revocation list of a valid configuration.

use std::sync::LazyLock;

use rcgen::{CertifiedKey, KeyPair};
use tls::{ClientOptions, ClientTls, Protocol, ServerOptions, ServerTls, TlsFiles};

use crate::files::{pem, write};

/// Generated, so that the seeds need no private key.
static PAIR: LazyLock<CertifiedKey<KeyPair>> =
    LazyLock::new(|| rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap());

/// Returns whether the input is accepted in any of these roles.
pub fn run(input: &[u8]) -> bool {
    let dir = tempfile::tempdir().unwrap();
    let valid = TlsFiles {
        cert: write(dir.path(), "cert", PAIR.cert.pem()),
        key: write(dir.path(), "key", PAIR.signing_key.serialize_pem()),
        trusted_ca: write(dir.path(), "ca", PAIR.cert.pem()),
        ..TlsFiles::default()
    };
    let load_as = |field: fn(&mut TlsFiles) -> &mut String, content: &[u8]| {
        let mut files = valid.clone();
        *field(&mut files) = write(dir.path(), "input", content);
        load(&files)
    };
    // An input of mostly zeros gives a key that is almost valid.
    let mut key = PAIR.signing_key.serialize_der();
    for (byte, mask) in key.iter_mut().zip(input) {
        *byte ^= mask;
    }
    let keys = [
        pem("PRIVATE KEY", &key),
        pem("EC PRIVATE KEY", input),
        pem("RSA PRIVATE KEY", input),
    ];
    let mut is_accepted = load_as(|files| &mut files.cert, input);
    for key in keys.iter().map(String::as_bytes).chain([input]) {
        is_accepted |= load_as(|files| &mut files.key, key);
    }
    is_accepted |= load_as(|files| &mut files.trusted_ca, input);
    // As in etcd, an invalid revocation list never prevents the start.
    assert!(load_as(|files| &mut files.crl, input));
    is_accepted
}

fn load(files: &TlsFiles) -> bool {
    let protocol = Protocol::default();
    let strict = ClientOptions {
        strict: true,
        ..ClientOptions::default()
    };
    let server = ServerTls::new(files, &protocol, ServerOptions::client());
    ClientTls::new(files, &protocol, strict).is_ok() && server.is_ok()
}
