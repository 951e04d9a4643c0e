//! Algorithm identifiers, and the signature algorithms that they name.
//!
//! Tools encode the parameters of one algorithm in several ways. rustls knows each algorithm by a
//! single encoding, so this module maps every encoding that Go accepts to that one.

use rustls::pki_types::{AlgorithmIdentifier, alg_id};

use crate::formats::der::{self, INTEGER, NULL, Reader, constructed};

/// The OID 1.2.840.113549.1.1, below which the RSA algorithms are.
pub(crate) const PKCS1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1];
/// The OID 1.3.101.112, for both keys and signatures.
pub(crate) const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
/// The OID 1.2.840.10045.4, below which the ECDSA signature algorithms are.
const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4];
/// The OID 2.16.840.1.101.3.4.2, below which the SHA-2 hashes are.
const SHA2: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2];
/// The OID 2.16.840.1.101.3.4.3, below which the ML-DSA parameter sets are.
const NIST_SIGNATURES: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 3];

/// An OID with optional parameters.
#[derive(Clone, Copy)]
pub(crate) struct Algorithm<'a> {
    pub(crate) oid: &'a [u8],
    /// The encoded parameters, which are empty if there are none.
    pub(crate) parameters: &'a [u8],
}

impl<'a> Algorithm<'a> {
    /// Parses the content of an `AlgorithmIdentifier`.
    pub(crate) fn parse(mut fields: Reader<'a>) -> Result<Self, &'static str> {
        let oid = fields.oid().ok_or("x509: malformed OID")?;
        let parameters: &[u8] = if fields.is_empty() {
            &[]
        } else {
            fields.any().ok_or("x509: malformed parameters")?.raw
        };
        Ok(Self { oid, parameters })
    }

    pub(crate) fn is_rsa(&self) -> bool {
        self.oid.starts_with(PKCS1)
    }

    pub(crate) fn is_ecdsa(&self) -> bool {
        self.oid.starts_with(ECDSA)
    }

    /// Returns rustls's identifier if this is ML-DSA, whose keys and signatures share one.
    pub(crate) fn ml_dsa_id(&self) -> Option<AlgorithmIdentifier> {
        match (self.oid.strip_prefix(NIST_SIGNATURES)?, self.parameters) {
            ([17], []) => Some(alg_id::ML_DSA_44),
            ([18], []) => Some(alg_id::ML_DSA_65),
            ([19], []) => Some(alg_id::ML_DSA_87),
            _ => None,
        }
    }

    /// Returns rustls's identifier of this signature algorithm, or `None` if it is not accepted in
    /// a chain. Go ignores the parameters of ECDSA and of RSA with PKCS #1 padding.
    pub(crate) fn signature_id(&self) -> Option<AlgorithmIdentifier> {
        match (self.oid.strip_prefix(PKCS1), self.oid.strip_prefix(ECDSA)) {
            (Some([10]), _) => pss_id(self.parameters),
            (Some([11]), _) => Some(alg_id::RSA_PKCS1_SHA256),
            (Some([12]), _) => Some(alg_id::RSA_PKCS1_SHA384),
            (Some([13]), _) => Some(alg_id::RSA_PKCS1_SHA512),
            (_, Some([3, 2])) => Some(alg_id::ECDSA_SHA256),
            (_, Some([3, 3])) => Some(alg_id::ECDSA_SHA384),
            (_, Some([3, 4])) => Some(alg_id::ECDSA_SHA512),
            _ if self.oid == ED25519 && self.parameters.is_empty() => Some(alg_id::ED25519),
            _ => self.ml_dsa_id(),
        }
    }

    /// Names a signature algorithm that is not supported.
    pub(crate) fn describe(&self) -> String {
        let oid = der::oid_text(self.oid);
        match &*oid {
            "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" | "1.3.14.3.2.29" => "SHA-1".to_owned(),
            "1.2.840.113549.1.1.4" => "MD5".to_owned(),
            _ => oid,
        }
    }
}

/// Identifies RSA-PSS with one SHA-2 hash for both the message and the mask, and with a salt that
/// is as long as the hash.
fn pss_id(parameters: &[u8]) -> Option<AlgorithmIdentifier> {
    const MGF1: &[u8] = &[8];
    let mut fields = Reader(parameters).sequence()?;
    let hash = hash_oid(enter(&mut fields, 0)?)?;
    let mask = Algorithm::parse(enter(&mut fields, 1)?.sequence()?).ok()?;
    let salt_bytes = enter(&mut fields, 2)?.int64(INTEGER)?;
    if mask.oid.strip_prefix(PKCS1) != Some(MGF1)
        || hash_oid(&mut Reader(mask.parameters))? != hash
        || trailer(fields)? != 1
    {
        return None;
    }
    match (hash.strip_prefix(SHA2)?, salt_bytes) {
        ([1], 32) => Some(alg_id::RSA_PSS_SHA256),
        ([2], 48) => Some(alg_id::RSA_PSS_SHA384),
        ([3], 64) => Some(alg_id::RSA_PSS_SHA512),
        _ => None,
    }
}

/// Steps into the field `[number]` of the PSS parameters. Go expects the next field right after
/// this one's first element, whatever length this one claims.
fn enter<'r, 'a>(fields: &'r mut Reader<'a>, number: u8) -> Option<&'r mut Reader<'a>> {
    let (tag, len) = fields.header()?;
    (tag == constructed(number) && len > 0).then_some(fields)
}

/// Reads a hash algorithm. RFC 4055 allows its parameters to be NULL or absent.
fn hash_oid<'a>(reader: &mut Reader<'a>) -> Option<&'a [u8]> {
    let hash = Algorithm::parse(reader.sequence()?).ok()?;
    (hash.parameters.is_empty() || hash.parameters == NULL).then_some(hash.oid)
}

/// Returns the last PSS parameter, which defaults to 1. Go skips any other element in its place,
/// unless the input ends with that element's header.
fn trailer(mut rest: Reader<'_>) -> Option<i64> {
    if rest.is_at(constructed(3)) {
        enter(&mut rest, 3)?;
        if rest.is_at(INTEGER) {
            return rest.int64(INTEGER);
        }
        return rest.header().map(|_| 1);
    }
    if rest.is_empty() {
        return Some(1);
    }
    (rest.header()? != (der::primitive(3), 0) && !rest.is_empty()).then_some(1)
}
