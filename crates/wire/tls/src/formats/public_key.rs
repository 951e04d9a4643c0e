//! Public keys in certificates, and the verification of signatures with them.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P384_SHA384_ASN1, ECDSA_P521_SHA512_ASN1, ParsedPublicKey,
};
use rustls::pki_types::{
    AlgorithmIdentifier, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, alg_id,
};

use crate::formats::algorithm::{Algorithm, ED25519, PKCS1};
use crate::formats::der::{self, INTEGER, Integer, NULL, Reader, SEQUENCE};

/// The largest RSA modulus, in bits, that Go accepts in a handshake and that AWS-LC verifies with.
pub(crate) const MAX_RSA_BITS: usize = 8192;
const UNSUPPORTED_CURVE: &str = "x509: unsupported elliptic curve";

/// The OID 1.2.840.10045.2.1.
const ELLIPTIC_CURVE: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
/// The OID 1.2.840.10040.4.1.
const DSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x38, 4, 1];

/// The type and size of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyKind {
    Rsa {
        bits: usize,
    },
    P224,
    P256,
    P384,
    P521,
    Ed25519,
    MlDsa(AlgorithmIdentifier),
    /// A key that may be in a certificate, but with which nothing is verified.
    Unusable,
}

/// A public key. Equal keys compare as equal, however they were encoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PublicKey<'a> {
    /// The OID of the key type, which is the same for all curves.
    pub(crate) oid: &'a [u8],
    pub(crate) kind: KeyKind,
    /// The key in the form that rustls expects.
    bytes: Vec<u8>,
}

impl<'a> PublicKey<'a> {
    /// Parses a `SubjectPublicKeyInfo`.
    pub(crate) fn parse(info: &'a [u8]) -> Result<Self, &'static str> {
        let mut fields = Reader(info).sequence().ok_or("x509: malformed spki")?;
        let algorithm = fields
            .sequence()
            .ok_or("x509: malformed public key algorithm identifier")?;
        let algorithm = Algorithm::parse(algorithm)?;
        let Algorithm { oid, parameters } = algorithm;
        let bits = fields.bits().ok_or("x509: malformed subjectPublicKey")?;
        let mut bytes = bits.right_aligned().into_owned();
        let kind = match oid {
            ELLIPTIC_CURVE => curve(parameters, &bytes)?,
            ED25519 if !parameters.is_empty() => {
                return Err("x509: Ed25519 key encoded with illegal parameters");
            }
            ED25519 if bytes.len() != 32 => return Err("x509: wrong Ed25519 public key size"),
            ED25519 => KeyKind::Ed25519,
            DSA => dsa(parameters, &bytes).ok_or("x509: invalid DSA public key")?,
            _ if matches!(oid.strip_prefix(PKCS1), Some([1])) => {
                let (kind, canonical) = rsa(parameters, &bytes)?;
                bytes = canonical;
                kind
            }
            _ => algorithm
                .ml_dsa_id()
                .map_or(KeyKind::Unusable, KeyKind::MlDsa),
        };
        Ok(Self { oid, kind, bytes })
    }

    fn id(&self) -> Option<AlgorithmIdentifier> {
        match self.kind {
            KeyKind::Rsa { .. } => Some(alg_id::RSA_ENCRYPTION),
            KeyKind::P256 => Some(alg_id::ECDSA_P256),
            KeyKind::P384 => Some(alg_id::ECDSA_P384),
            KeyKind::P521 => Some(alg_id::ECDSA_P521),
            KeyKind::Ed25519 => Some(alg_id::ED25519),
            KeyKind::MlDsa(id) => Some(id),
            KeyKind::P224 | KeyKind::Unusable => None,
        }
    }

    /// Returns the key as a `SubjectPublicKeyInfo` in its usual encoding, if it is supported.
    pub(crate) fn to_info(&self) -> Option<SubjectPublicKeyInfoDer<'static>> {
        Some(rustls::sign::public_key_to_spki(&self.id()?, &self.bytes))
    }

    /// Returns whether `algorithm` is one for this key, and finds the signature valid.
    pub(crate) fn verifies(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        self.id() == Some(algorithm.public_key_alg_id())
            && algorithm
                .verify_signature(&self.bytes, message, signature)
                .is_ok()
    }
}

/// Returns the size of an RSA key, and the key without any bytes that follow its two numbers.
fn rsa(parameters: &[u8], key: &[u8]) -> Result<(KeyKind, Vec<u8>), &'static str> {
    if parameters != NULL {
        return Err("x509: RSA key missing NULL parameters");
    }
    let mut fields = Reader(key)
        .sequence()
        .ok_or("x509: invalid RSA public key")?;
    let numbers = fields.0;
    let modulus = fields.integer(INTEGER).ok_or("x509: invalid RSA modulus")?;
    let exponent = fields
        .int64(INTEGER)
        .ok_or("x509: invalid RSA public exponent")?;
    if !modulus.is_positive() {
        return Err("x509: RSA modulus is not a positive number");
    }
    if exponent <= 0 {
        return Err("x509: RSA public exponent is not a positive number");
    }
    let digits = modulus.magnitude();
    let bits = digits.len() * 8 - digits.first().map_or(0, |top| top.leading_zeros() as usize);
    // Go parses a key with any exponent, but verifies only with these.
    let is_usable = (3..=i64::from(i32::MAX)).contains(&exponent);
    let used = &numbers[..numbers.len() - fields.0.len()];
    let canonical = is_usable.then(|| der::encode(SEQUENCE, used));
    Ok((KeyKind::Rsa { bits }, canonical.unwrap_or_default()))
}

/// Identifies the curve, and checks that `point` is an uncompressed point on it.
fn curve(parameters: &[u8], point: &[u8]) -> Result<KeyKind, &'static str> {
    let oid = Reader(parameters)
        .oid()
        .ok_or("x509: invalid ECDSA parameters")?;
    let (kind, coordinate_bytes, algorithm) = match &*der::oid_text(oid) {
        // AWS-LC's Rust API lacks this curve, so its points are neither checked nor used.
        "1.3.132.0.33" => (KeyKind::P224, 28, None),
        "1.2.840.10045.3.1.7" => (KeyKind::P256, 32, Some(&ECDSA_P256_SHA256_ASN1)),
        "1.3.132.0.34" => (KeyKind::P384, 48, Some(&ECDSA_P384_SHA384_ASN1)),
        "1.3.132.0.35" => (KeyKind::P521, 66, Some(&ECDSA_P521_SHA512_ASN1)),
        _ => return Err(UNSUPPORTED_CURVE),
    };
    let is_valid = matches!(point, [4, both @ ..] if both.len() == 2 * coordinate_bytes)
        && algorithm.is_none_or(|algorithm| ParsedPublicKey::new(algorithm, point).is_ok());
    is_valid.then_some(kind).ok_or("ecdsa: invalid public key")
}

/// Checks that a DSA key and its three parameters are positive numbers.
fn dsa(parameters: &[u8], key: &[u8]) -> Option<KeyKind> {
    let is_positive =
        |reader: &mut Reader<'_>| reader.integer(INTEGER).is_some_and(Integer::is_positive);
    let mut parameters = Reader(parameters).sequence()?;
    (is_positive(&mut Reader(key)) && (0..3).all(|_| is_positive(&mut parameters)))
        .then_some(KeyKind::Unusable)
}
