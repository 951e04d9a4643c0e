//! Shared test helpers: a small PKI, and client-server connections over loopback.

#![allow(dead_code, clippy::disallowed_methods)]

use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, RevokedCertParams, SanType,
    SerialNumber, SigningKey as _,
};
use tls::{
    ClientOptions, ClientTls, ConnAddrs, Identity, Protocol, ServerOptions, ServerTls, TlsFiles,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// A certificate and its key, in PEM format.
pub struct Leaf {
    pub cert: String,
    pub key: String,
    pub serial: Vec<u8>,
}

/// A certificate authority.
pub struct Ca(CertifiedIssuer<'static, KeyPair>);

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn ca_params(name: &str, constraints: BasicConstraints) -> CertificateParams {
    let mut params = params(name);
    params.is_ca = IsCa::Ca(constraints);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

impl Ca {
    pub fn new(name: &str) -> Self {
        Self::limited(name, BasicConstraints::Unconstrained)
    }

    pub fn limited(name: &str, constraints: BasicConstraints) -> Self {
        let params = ca_params(name, constraints);
        Self(
            CertifiedIssuer::self_signed(
                params,
                KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            )
            .unwrap(),
        )
    }

    pub fn with_key(name: &str, key: KeyPair) -> Self {
        let params = ca_params(name, BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, key).unwrap())
    }

    pub fn expired(name: &str) -> Self {
        let mut params = ca_params(name, BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        Self(
            CertifiedIssuer::self_signed(
                params,
                KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            )
            .unwrap(),
        )
    }

    /// Issues an intermediate CA.
    pub fn intermediate(&self, name: &str) -> Self {
        self.intermediate_with(name, |_| {})
    }

    pub fn intermediate_with(
        &self,
        name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let mut params = ca_params(name, BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Self(CertifiedIssuer::signed_by(params, key, &self.0).unwrap())
    }

    /// Issues an intermediate CA, and a second certificate with its name and key in PEM format.
    pub fn intermediate_and_twin(&self, name: &str) -> (Self, String) {
        let ca = self.intermediate(name);
        let params = ca_params(name, BasicConstraints::Constrained(99));
        let twin = params.signed_by(ca.0.key(), &self.0).unwrap();
        (ca, twin.pem())
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate for both server and client use, after applying `change` to its
    /// parameters.
    pub fn issue(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Leaf {
        self.issue_for(
            &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            name,
            change,
        )
    }

    /// Like [`Self::issue`], for a given key.
    pub fn issue_for(
        &self,
        key: &KeyPair,
        name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Leaf {
        let mut params = params(name);
        let mut serial = vec![0x0a];
        serial.extend(name.bytes().take(15));
        params.serial_number = Some(SerialNumber::from(serial.clone()));
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        change(&mut params);
        Leaf {
            cert: params.signed_by(key, &self.0).unwrap().pem(),
            key: key.serialize_pem(),
            serial,
        }
    }

    /// Issues a server certificate for the loopback interface.
    pub fn server(&self) -> Leaf {
        self.issue("server", |params| {
            params.subject_alt_names = vec![dns("localhost"), ip("127.0.0.1")];
        })
    }

    /// Issues a version 1 certificate by removing the version and the extensions and signing it
    /// again.
    pub fn issue_v1(&self, name: &str) -> Leaf {
        let leaf = self.issue(name, |_| {});
        let der = from_pem(&leaf.cert);
        let (content, _) = content(&der);
        let (tbs, _) = content_of_first(content);
        let mut old = Vec::new();
        let mut rest = tbs;
        while !rest.is_empty() {
            let (_, len) = self::content(rest);
            // [0] is the version, [3] the extensions.
            if !matches!(rest[0], 0xa0 | 0xa3) {
                old.extend_from_slice(&rest[..len]);
            }
            rest = &rest[len..];
        }
        self.sign_again(leaf, sequence(&old))
    }

    /// Replaces bytes in a certificate with as many others, for encodings that rcgen never writes.
    pub fn patch(&self, leaf: Leaf, from: &[u8], to: &[u8]) -> Leaf {
        let der = from_pem(&leaf.cert);
        let mut tbs = content_of_first(content(&der).0).0.to_vec();
        let at = tbs.windows(from.len()).position(|bytes| bytes == from);
        tbs[at.unwrap()..][..from.len()].copy_from_slice(to);
        self.sign_again(leaf, sequence(&tbs))
    }

    /// Issues a server certificate with the serial number -0x6fff, which is encoded as 0x9001.
    pub fn issue_negative(&self, name: &str) -> Leaf {
        let leaf = self.issue(name, |params| {
            params.serial_number = Some(SerialNumber::from(vec![0x10, 1]));
            params.subject_alt_names = vec![ip("127.0.0.1")];
        });
        self.patch(leaf, &[2, 2, 0x10, 1], &[2, 2, 0x90, 1])
    }

    /// Gives a certificate another signed part.
    fn sign_again(&self, leaf: Leaf, tbs: Vec<u8>) -> Leaf {
        let der = from_pem(&leaf.cert);
        let (_, after_tbs) = content_of_first(content(&der).0);
        let (_, algorithm_len) = self::content(after_tbs);
        let signature = self.0.key().sign(&tbs).unwrap();
        let mut bits = vec![0x03];
        bits.extend(length(signature.len() + 1));
        bits.push(0);
        bits.extend(signature);
        let mut all = tbs;
        all.extend_from_slice(&after_tbs[..algorithm_len]);
        all.extend(bits);
        Leaf {
            cert: to_pem("CERTIFICATE", &sequence(&all)),
            ..leaf
        }
    }

    /// Returns a revocation list in DER and PEM format.
    pub fn revoke(&self, leaves: &[&Leaf]) -> (Vec<u8>, String) {
        let list = CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2024, 1, 1),
            next_update: rcgen::date_time_ymd(2024, 2, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: leaves
                .iter()
                .map(|leaf| RevokedCertParams {
                    serial_number: SerialNumber::from(leaf.serial.clone()),
                    revocation_time: rcgen::date_time_ymd(2024, 1, 1),
                    reason_code: None,
                    invalidity_date: None,
                })
                .collect(),
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.0).unwrap();
        (list.der().to_vec(), list.pem().unwrap())
    }
}

pub fn dns(name: &str) -> SanType {
    SanType::DnsName(name.try_into().unwrap())
}

pub fn ip(address: &str) -> SanType {
    SanType::IpAddress(address.parse().unwrap())
}

pub fn from_pem(text: &str) -> Vec<u8> {
    use rustls::pki_types::pem::PemObject as _;
    rustls::pki_types::CertificateDer::from_pem_slice(text.as_bytes())
        .unwrap()
        .to_vec()
}

pub fn to_pem(label: &str, der: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::new();
    for (index, three) in der.chunks(3).enumerate() {
        if index % 16 == 0 {
            text.push('\n');
        }
        let mut word = [0; 4];
        word[1..=three.len()].copy_from_slice(three);
        let word = u32::from_be_bytes(word);
        for digit in 0..4 {
            let at = (word >> (18 - 6 * digit) & 63) as usize;
            text.push(if digit <= three.len() {
                DIGITS[at] as char
            } else {
                '='
            });
        }
    }
    format!("-----BEGIN {label}-----{text}\n-----END {label}-----\n")
}

/// Returns the content of a DER element and its total length.
fn content(der: &[u8]) -> (&[u8], usize) {
    let (len, header) = match der[1] {
        short if short < 0x80 => (usize::from(short), 2),
        0x81 => (usize::from(der[2]), 3),
        _ => (usize::from(der[2]) << 8 | usize::from(der[3]), 4),
    };
    (&der[header..header + len], header + len)
}

fn content_of_first(der: &[u8]) -> (&[u8], &[u8]) {
    let (first, len) = content(der);
    (first, &der[len..])
}

fn length(len: usize) -> Vec<u8> {
    match len {
        0..0x80 => vec![len as u8],
        0x80..0x100 => vec![0x81, len as u8],
        _ => vec![0x82, (len >> 8) as u8, len as u8],
    }
}

fn sequence(content: &[u8]) -> Vec<u8> {
    let mut all = vec![0x30];
    all.extend(length(content.len()));
    all.extend_from_slice(content);
    all
}

/// A temporary directory for a test's files.
pub struct Dir(tempfile::TempDir);

impl Dir {
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn at(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Writes a file atomically and returns its path.
    pub fn put(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        let path = self.at(name);
        let new = self.at(&format!("{name}.new"));
        std::fs::write(&new, content).unwrap();
        std::fs::rename(&new, &path).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// Writes a key pair and returns its paths.
    pub fn pair(&self, name: &str, leaf: &Leaf) -> TlsFiles {
        TlsFiles {
            cert: self.put(&format!("{name}.crt"), &leaf.cert),
            key: self.put(&format!("{name}.key"), &leaf.key),
            ..TlsFiles::default()
        }
    }

    /// Writes a key pair and a trusted CA, and returns their paths.
    pub fn trusting(&self, name: &str, leaf: &Leaf, ca: &Ca) -> TlsFiles {
        TlsFiles {
            trusted_ca: self.put(&format!("{name}-ca.crt"), ca.pem()),
            ..self.pair(name, leaf)
        }
    }
}

pub fn server(files: &TlsFiles) -> ServerTls {
    ServerTls::new(files, &Protocol::default(), ServerOptions::client()).unwrap()
}

pub fn client(files: &TlsFiles) -> ClientTls {
    ClientTls::new(files, &Protocol::default(), ClientOptions::default()).unwrap()
}

/// Returns a client that trusts `ca` and presents no certificate.
pub fn anonymous_client(dir: &Dir, ca: &Ca) -> ClientTls {
    client(&TlsFiles {
        trusted_ca: dir.put("nobody-ca.crt", ca.pem()),
        ..TlsFiles::default()
    })
}

/// The result of a connection on both sides.
#[derive(Debug)]
pub struct Outcome {
    /// The client's identity, or why it was rejected.
    pub server: Result<Identity, String>,
    /// The data that the client received, or its error.
    pub client: Result<String, String>,
}

impl Outcome {
    /// Returns the server's rejection message.
    pub fn rejection(self) -> String {
        self.server.unwrap_err()
    }

    /// Asserts that the connection succeeded and returns the client's identity.
    pub fn identity(self) -> Identity {
        assert_eq!(self.client.as_deref(), Ok("hello"), "{:?}", self.server);
        self.server.unwrap()
    }
}

/// Opens a loopback connection and returns the server's and the client's socket.
pub async fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (client_io, server_io) = tokio::join!(TcpStream::connect(address), listener.accept());
    (server_io.unwrap().0, client_io.unwrap())
}

/// Connects `client` to `server` once.
pub async fn handshake(server: &ServerTls, client: &ClientTls) -> Outcome {
    handshake_with_host(server, client, "127.0.0.1").await
}

pub async fn handshake_with_host(server: &ServerTls, client: &ClientTls, host: &str) -> Outcome {
    let (server_io, client_io) = connection().await;
    let addrs = ConnAddrs::of(&server_io);
    let serve = async {
        let mut accepted = server
            .accept(server_io, &addrs)
            .await
            .map_err(|rejection| rejection.to_string())?;
        accepted.stream.write_all(b"hello").await.unwrap();
        let _ = accepted.stream.shutdown().await;
        Ok(accepted.identity)
    };
    let call = async {
        let mut stream = client
            .connect(client_io, host)
            .await
            .map_err(|error| error.to_string())?;
        let mut text = String::new();
        stream
            .read_to_string(&mut text)
            .await
            .map_err(|error| error.to_string())?;
        Ok(text)
    };
    let (server, client) = tokio::join!(serve, call);
    Outcome { server, client }
}
