//! Test CA and the certificates that it issues.

use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair,
    KeyUsagePurpose, RevokedCertParams, SanType, SerialNumber,
};

/// A self-signed CA.
pub struct Ca(CertifiedIssuer<'static, KeyPair>);

/// Paths of a certificate and its private key.
#[derive(Clone, Debug)]
pub struct CertPair {
    /// Path of the certificate.
    pub cert: String,
    /// Path of the private key.
    pub key: String,
    serial: Vec<u8>,
}

impl CertPair {
    /// Returns the `--cert` and `--key` flags for etcdctl.
    pub fn client_flags(&self) -> [String; 2] {
        [
            format!("--cert={}", self.cert),
            format!("--key={}", self.key),
        ]
    }

    /// Returns the `--cert-file` and `--key-file` flags; `prefix` is empty or `peer-`.
    pub fn server_flags(&self, prefix: &str) -> [String; 2] {
        [
            format!("--{prefix}cert-file={}", self.cert),
            format!("--{prefix}key-file={}", self.key),
        ]
    }
}

const GENERATION_SUCCEEDS: &str = "certificate generation succeeds";

fn params_with_common_name(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    if !name.is_empty() {
        params.distinguished_name.push(DnType::CommonName, name);
    }
    params
}

impl Ca {
    /// Creates a CA with `name` as its common name.
    ///
    /// # Panics
    /// Never in practice: its parameters are valid.
    pub fn new(name: &str) -> Self {
        let mut params = params_with_common_name(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect(GENERATION_SUCCEEDS);
        Self(CertifiedIssuer::self_signed(params, key).expect(GENERATION_SUCCEEDS))
    }

    /// Writes the CA certificate to a file in `dir` and returns its path.
    pub fn write(&self, dir: &Path, file: &str) -> String {
        write_atomically(&dir.join(file), self.0.pem().as_bytes())
    }

    /// Returns the CA certificate in PEM format.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate for `localhost` and 127.0.0.1, and writes it to `<file>.crt` and
    /// `<file>.key` in `dir`.
    pub fn issue(&self, dir: &Path, file: &str, common_name: &str) -> CertPair {
        self.issue_with(dir, file, common_name, |_| {})
    }

    /// Like [`Ca::issue`], but `change` adjusts the parameters before signing.
    ///
    /// # Panics
    /// If the parameters are invalid.
    pub fn issue_with(
        &self,
        dir: &Path,
        file: &str,
        common_name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> CertPair {
        let mut params = params_with_common_name(common_name);
        let mut serial = vec![0x0b];
        serial.extend(file.bytes().take(15));
        params.serial_number = Some(SerialNumber::from(serial.clone()));
        params.subject_alt_names = vec![dns("localhost"), ip("127.0.0.1")];
        // Python verifies certificates strictly, and demands this extension.
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        change(&mut params);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect(GENERATION_SUCCEEDS);
        let cert = params
            .signed_by(&key, &self.0)
            .expect(GENERATION_SUCCEEDS)
            .pem();
        CertPair {
            cert: write_atomically(&dir.join(format!("{file}.crt")), cert.as_bytes()),
            key: write_atomically(
                &dir.join(format!("{file}.key")),
                key.serialize_pem().as_bytes(),
            ),
            serial,
        }
    }

    /// Writes a DER-encoded CRL that revokes `pairs`, and returns its path.
    ///
    /// # Panics
    /// Never in practice: its parameters are valid.
    pub fn revoke(&self, dir: &Path, file: &str, pairs: &[&CertPair]) -> String {
        let revoked = |pair: &&CertPair| RevokedCertParams {
            serial_number: SerialNumber::from(pair.serial.clone()),
            revocation_time: rcgen::date_time_ymd(2024, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2024, 1, 1),
            next_update: rcgen::date_time_ymd(2034, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: pairs.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.0).expect(GENERATION_SUCCEEDS);
        write_atomically(&dir.join(file), list.der())
    }
}

/// Returns a DNS subject alternative name.
///
/// # Panics
/// If `name` is not a valid DNS name.
pub fn dns(name: &str) -> SanType {
    SanType::DnsName(name.try_into().expect("a host name"))
}

/// Returns an IP address subject alternative name.
///
/// # Panics
/// If `address` is not an IP address.
pub fn ip(address: &str) -> SanType {
    SanType::IpAddress(address.parse().expect("an address"))
}

/// Creates or replaces a file atomically and returns its path.
///
/// # Panics
/// If the file cannot be written.
pub fn write_atomically(path: &Path, content: &[u8]) -> String {
    let new = path.with_extension("new");
    std::fs::write(&new, content).expect("a test's directory is writable");
    std::fs::rename(&new, path).expect("a test's directory is writable");
    path.to_str().expect("test paths are UTF-8").to_owned()
}
