//! Certificate inspection: predicts whether members would accept a certificate, before a rejected
//! handshake shows it.

use std::sync::Arc;

use primitives::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{AlertDescription, ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::client::to_handshake_error;
use crate::files::read;
use crate::formats::certificate::{Certificate, Usage, earliest_expiry};
use crate::formats::pem;
use crate::formats::public_key::{KeyKind, MAX_RSA_BITS};
use crate::trust_file::now;
use crate::verify::allowlist::Allowlist;
use crate::verify::dialed_host::DialedHost;
use crate::verify::presented::Presented;
use crate::verify::trust::TrustStore;
use crate::verify::verify_error::VerifyError;
use crate::{Error, Protocol, TlsFiles, portability};

const SUPPORTED_RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=MAX_RSA_BITS;
/// The longest ECDSA signature by a P-224 key. One by a P-256 key is as short once in 2^48 times.
const MAX_P224_SIGNATURE_BYTES: usize = 64;

/// A certificate, followed by the intermediates that are presented with it.
#[derive(Clone, Debug)]
pub struct Chain(Vec<CertificateDer<'static>>);

/// The CAs against which a [`Chain`] is verified. The default has none.
#[derive(Debug, Default)]
pub struct Authorities(TrustStore);

/// Why a listener presented no certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotPresented {
    /// It supports none of the TLS versions, cipher suites or key types that this crate offers.
    Incompatible(String),
    /// The handshake failed for another reason.
    Failed(String),
}

/// Why a [`Chain`] could not be verified.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unverified {
    /// Nothing in the chain is wrong, but none of the given CAs has issued it.
    #[error("{}", VerifyError::UnknownAuthority)]
    UnknownAuthority,
    /// Members reject it.
    #[error("{0}")]
    Rejected(String),
}

impl Authorities {
    /// Loads a PEM bundle.
    pub fn from_file(path: &str) -> Result<Self, Error> {
        TrustStore::new(pem::ca_bundle(path, &read(path)?)?, now()).map(Self)
    }

    /// Returns whether there is no certificate.
    pub fn is_empty(&self) -> bool {
        self.0.certificates().is_empty()
    }

    /// Returns why etcd 3.7 rejects one of the CAs, if it is of a kind that only Stele accepts.
    pub fn rejected_by_etcd(&self) -> Option<&'static str> {
        portability::rejected_by_etcd(self.0.certificates())
    }
}

impl Chain {
    /// Loads a PEM certificate file.
    pub fn from_file(path: &str) -> Result<Self, Error> {
        pem::chain(path, &read(path)?).map(Self)
    }

    /// Returns the chain that a listener presents to a client that dials `host`. The handshake is
    /// aborted once the chain has arrived, so it needs no client certificate. It has no timeout.
    pub async fn presented_by<IO>(io: IO, host: &str) -> Result<Self, NotPresented>
    where
        IO: AsyncRead + AsyncWrite + Unpin,
    {
        let recorder = Arc::new(Recorder::default());
        let config =
            ClientConfig::builder_with_provider(Arc::clone(Protocol::default().provider()))
                .with_safe_default_protocol_versions()
                .map_err(|error| NotPresented::Failed(error.to_string()))?
                .dangerous()
                .with_custom_certificate_verifier(Arc::clone(&recorder) as _)
                .with_no_client_auth();
        let name = DialedHost::new(host).server_name();
        let connector = TlsConnector::from(Arc::new(config));
        let error = connector.connect(name, io).await.err();
        let mut recorded = recorder.0.lock();
        match (recorded.take(), error) {
            (Some(chain), _) => Ok(chain),
            (None, Some(error)) => Err(not_presented(&error)),
            (None, None) => Err(NotPresented::Failed("no certificate".to_owned())),
        }
    }

    /// Returns whether this is a certificate from `--auto-tls` or `--peer-auto-tls`. Members with
    /// those flags do not verify each other.
    pub fn is_automatic(&self) -> bool {
        self.leaf()
            .is_ok_and(|leaf| leaf.is_self_issued() && leaf.subject.is_organization("etcd"))
    }

    /// Returns why etcd 3.7 rejects the chain, if it is of a kind that only Stele accepts.
    pub fn rejected_by_etcd(&self) -> Option<&'static str> {
        portability::rejected_by_etcd(&self.0)
    }

    /// Returns the Unix time at which the first of its certificates expires.
    pub fn expires_at(&self) -> Option<i64> {
        earliest_expiry(&self.0)
    }

    /// Checks that a member can load the certificate's private key.
    pub fn check_key(&self) -> Result<(), String> {
        match self.leaf()?.key.kind {
            KeyKind::Rsa { bits } => check_rsa_bits("it", bits),
            KeyKind::P224 => Err("it has a P-224 key, which is not supported".to_owned()),
            _ => Ok(()),
        }
    }

    /// Checks that the certificate is valid for `host`, as a client that dials `host` does.
    pub fn check_host(&self, host: &str) -> Result<(), String> {
        let checked = DialedHost::new(host).check(&self.leaf()?);
        checked.map_err(|error| error.to_string())
    }

    /// Verifies the chain as that of a server, except for its names.
    pub fn verify_server(&self, authorities: &Authorities) -> Result<(), Unverified> {
        self.verify(authorities, Usage::Server)
    }

    /// Verifies the chain as that of a client.
    pub fn verify_client(&self, authorities: &Authorities) -> Result<(), Unverified> {
        self.verify(authorities, Usage::Client)
    }

    fn verify(&self, authorities: &Authorities, usage: Usage) -> Result<(), Unverified> {
        let chain = Presented::parse(&self.0, usage)
            .map_err(|error| Unverified::Rejected(error.to_string()))?;
        match authorities.0.verify(&chain, UnixTime::now(), &algorithms()) {
            Ok(()) => Ok(()),
            // Verification reports an unsupported signature as an unknown authority.
            Err(VerifyError::UnknownAuthority) => {
                let checked = chain.certificates().try_for_each(check_signature);
                Err(checked.map_or_else(Unverified::Rejected, |()| Unverified::UnknownAuthority))
            }
            Err(VerifyError::IncompatibleUsage) => Err(Unverified::Rejected(match usage {
                Usage::Server => "its extended key usage lacks serverAuth".to_owned(),
                Usage::Client => "its extended key usage lacks clientAuth".to_owned(),
            })),
            Err(error) => Err(Unverified::Rejected(error.to_string())),
        }
    }

    fn check_allowed(&self, files: &TlsFiles) -> Result<(), String> {
        let leaf = self.leaf()?;
        if Allowlist::new(files).permits(leaf.common_name(), &leaf.names()) {
            return Ok(());
        }
        Err("it has none of the allowed common names or host names".to_owned())
    }

    fn leaf(&self) -> Result<Certificate<'_>, String> {
        Certificate::parse(self.0.first().map_or(&[][..], AsRef::as_ref))
    }
}

/// Returns the certificate files among a member's peer `files` that another member with the same
/// settings would reject, each with the reason. `hosts` are the names that the other member expects.
pub fn rejected_by_peers(files: &TlsFiles, hosts: &[String]) -> Vec<(String, String)> {
    if files.insecure_skip_verify || files.is_empty() || hosts.is_empty() {
        return Vec::new();
    }
    let authorities = match &*files.trusted_ca {
        "" => Ok(Authorities(TrustStore::system(now()))),
        path => Authorities::from_file(path),
    };
    let check = |file: &str, usage| {
        let authorities = authorities.as_ref().map_err(ToString::to_string)?;
        let chain = Chain::from_file(file).map_err(|error| error.to_string())?;
        if usage == Usage::Server {
            hosts.iter().try_for_each(|host| chain.check_host(host))?;
        }
        let verified = chain.verify(authorities, usage);
        verified.map_err(|error| error.to_string())?;
        chain.check_allowed(files)
    };
    let as_client = (files.client_pair().0, Usage::Client);
    let uses = [(&*files.cert, Usage::Server)].into_iter();
    let mut rejected: Vec<(String, String)> = uses
        .chain(files.verifies_clients().then_some(as_client))
        .filter_map(|(file, usage)| Some((file.to_owned(), check(file, usage).err()?)))
        .collect();
    rejected.dedup();
    rejected
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    Protocol::default()
        .provider()
        .signature_verification_algorithms
}

fn check_rsa_bits(owner: &str, bits: usize) -> Result<(), String> {
    if SUPPORTED_RSA_BITS.contains(&bits) {
        return Ok(());
    }
    let (min, max) = SUPPORTED_RSA_BITS.into_inner();
    Err(format!(
        "{owner} has a {bits}-bit RSA key, but {min} to {max} bits are required"
    ))
}

/// Checks that a certificate's signature can be verified. This needs no CA certificate, because the
/// length of a signature reveals the size of the key.
fn check_signature(certificate: &Certificate<'_>) -> Result<(), String> {
    // The signature of a trusted certificate is never verified.
    if certificate.is_self_issued() {
        return Ok(());
    }
    let algorithm = &certificate.algorithm;
    let issuer = format!("the CA \"{}\"", certificate.issuer);
    if algorithm.signature_id().is_none() {
        let name = algorithm.describe();
        return Err(format!(
            "{issuer} has signed with {name}, which is not supported"
        ));
    }
    let bytes = certificate.signature.len();
    if algorithm.is_rsa() {
        check_rsa_bits(&issuer, bytes * 8)
    } else if algorithm.is_ecdsa() && bytes <= MAX_P224_SIGNATURE_BYTES {
        Err(format!("{issuer} has a P-224 key, which is not supported"))
    } else {
        Ok(())
    }
}

fn not_presented(error: &std::io::Error) -> NotPresented {
    use AlertDescription::{HandshakeFailure, InsufficientSecurity, ProtocolVersion};
    let text = to_handshake_error(error, None).to_string();
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(
            rustls::Error::PeerIncompatible(_)
            | rustls::Error::AlertReceived(HandshakeFailure | InsufficientSecurity | ProtocolVersion),
        ) => NotPresented::Incompatible(text),
        _ => NotPresented::Failed(text),
    }
}

/// A verifier that records the chain and rejects it.
#[derive(Debug, Default)]
struct Recorder(Mutex<Option<Chain>>);

fn abort<T>() -> Result<T, rustls::Error> {
    Err(rustls::CertificateError::ApplicationVerificationFailure.into())
}

impl ServerCertVerifier for Recorder {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let chain = std::iter::once(end_entity).chain(intermediates);
        let chain = Chain(chain.map(|der| der.clone().into_owned()).collect());
        *self.0.lock() = Some(chain);
        abort()
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        abort()
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        abort()
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        algorithms().supported_schemes()
    }
}
