//! Per-connection verifier for server certificates, and handshake signature checks for both sides.

use std::fmt;
use std::sync::Arc;

use primitives::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerMisbehaved, SignatureScheme};

use crate::formats::certificate::{Certificate, Usage};
use crate::verify::allowlist::Allowlist;
use crate::verify::dialed_host::DialedHost;
use crate::verify::presented::Presented;
use crate::verify::trust::TrustStore;

/// Verifies the server certificate of one connection.
pub(crate) struct ConnectionVerifier {
    /// The host that the certificate must be valid for.
    host: DialedHost,
    /// `None` accepts any certificate.
    trust: Option<Arc<TrustStore>>,
    allowlist: Arc<Allowlist>,
    algorithms: WebPkiSupportedAlgorithms,
    error: Mutex<Option<String>>,
}

/// Error message for a valid certificate that is not on the allowlist.
const NOT_ALLOWED: &str = "client certificate authentication failed";

impl ConnectionVerifier {
    pub(crate) fn new(
        host: DialedHost,
        trust: Option<Arc<TrustStore>>,
        allowlist: Arc<Allowlist>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        Self {
            host,
            trust,
            allowlist,
            algorithms,
            error: Mutex::default(),
        }
    }

    /// Takes the reason why the certificate was rejected, if it was.
    pub(crate) fn take_error(&self) -> Option<String> {
        self.error.lock().take()
    }

    /// Verifies the chain, the host name and the allowlist. Returns Go's error message otherwise.
    fn check(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), String> {
        let chain = Presented::parse(chain, Usage::Server).map_err(|error| error.to_string())?;
        let (Some(trust), leaf) = (&self.trust, &chain.leaf) else {
            return Ok(());
        };
        trust
            .verify(&chain, now, &self.algorithms)
            .and_then(|()| self.host.check(leaf))
            .map_err(|error| format!("tls: failed to verify certificate: {error}"))?;
        if self.allowlist.permits(leaf.common_name(), &leaf.names()) {
            return Ok(());
        }
        Err(NOT_ALLOWED.to_owned())
    }
}

impl fmt::Debug for ConnectionVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionVerifier").finish_non_exhaustive()
    }
}

impl ServerCertVerifier for ConnectionVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let mut chain = Vec::with_capacity(1 + intermediates.len());
        chain.push(end_entity.clone());
        chain.extend_from_slice(intermediates);
        let Err(error) = self.check(&chain, now) else {
            return Ok(ServerCertVerified::assertion());
        };
        *self.error.lock() = Some(error);
        // Go clients send the alert `bad_certificate` for any verification error.
        Err(CertificateError::BadEncoding.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Verifies a TLS 1.3 handshake signature. rustls's own check requires a version 3 certificate.
pub(crate) fn check_tls13_signature(
    message: &[u8],
    cert: &CertificateDer<'_>,
    dss: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let leaf = Certificate::parse(cert).map_err(|_| CertificateError::BadEncoding)?;
    let key = leaf.key.to_info().ok_or(CertificateError::BadSignature)?;
    verify_tls13_signature_with_raw_key(message, &key, dss, algorithms)
}

/// Verifies a TLS 1.2 handshake signature. A TLS 1.2 scheme does not determine the curve, so all of
/// its algorithms are tried.
pub(crate) fn check_tls12_signature(
    message: &[u8],
    cert: &CertificateDer<'_>,
    dss: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let unadvertised = || Error::from(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme);
    let (_, candidates) = algorithms
        .mapping
        .iter()
        .find(|(scheme, _)| *scheme == dss.scheme)
        .ok_or_else(unadvertised)?;
    let leaf = Certificate::parse(cert).map_err(|_| CertificateError::BadEncoding)?;
    let valid = candidates
        .iter()
        .any(|algorithm| leaf.key.verifies(*algorithm, message, dss.signature()));
    if !valid {
        return Err(CertificateError::BadSignature.into());
    }
    Ok(HandshakeSignatureValid::assertion())
}
