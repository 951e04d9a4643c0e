//! Per-connection verifier for client certificates.

use std::fmt;
use std::sync::Arc;

use primitives::Mutex;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::formats::certificate::{Certificate, Usage};
use crate::server::identity::Identity;
use crate::server::server_name;
use crate::verify::allowlist::Allowlist;
use crate::verify::hosts::SubjectAltNames;
use crate::verify::presented::Presented;
use crate::verify::server_verifier::{check_tls12_signature, check_tls13_signature};
use crate::verify::trust::TrustStore;
use crate::verify::verify_error::VerifyError;

/// Result of verifying a client certificate: its identity, or why it was rejected. rustls cannot
/// return either.
#[derive(Debug, Default)]
pub(crate) struct Verification {
    pub(crate) identity: Identity,
    /// The certificate's SANs. Set once a path to a trusted CA has been found.
    pub(crate) names: Option<SubjectAltNames>,
    /// Why etcd would reject the chain, if it is of a kind that only Stele accepts.
    pub(crate) rejected_by_etcd: Option<&'static str>,
    pub(crate) error: Option<String>,
}

/// Verifies the client certificate of one connection.
pub(crate) struct ConnectionVerifier {
    trust: Arc<TrustStore>,
    allowlist: Arc<Allowlist>,
    algorithms: WebPkiSupportedAlgorithms,
    verification: Mutex<Verification>,
}

impl ConnectionVerifier {
    pub(crate) fn new(
        trust: Arc<TrustStore>,
        allowlist: Arc<Allowlist>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        Self {
            trust,
            allowlist,
            algorithms,
            verification: Mutex::default(),
        }
    }

    /// Takes the verification result. Call this once, after the handshake.
    pub(crate) fn take_verification(&self) -> Verification {
        std::mem::take(&mut *self.verification.lock())
    }

    fn check(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> (Verification, Result<(), VerifyError>) {
        let mut verification = Verification::default();
        let result = self.verify_chain(chain, now, &mut verification);
        if let Err(error) = &result {
            verification.error.get_or_insert_with(|| error.to_string());
        }
        (verification, result)
    }

    fn verify_chain(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
        verification: &mut Verification,
    ) -> Result<(), VerifyError> {
        let presented = Presented::parse(chain, Usage::Client)?;
        if let Err(error) = self.trust.verify(&presented, now, &self.algorithms) {
            verification.error = Some(format!("tls: failed to verify certificate: {error}"));
            return Err(error);
        }
        let names = presented.leaf.names();
        let common_name = presented.leaf.common_name().to_owned();
        let permitted = self.allowlist.permits(&common_name, &names);
        verification.identity = Identity {
            chain: chain.iter().map(|der| der.clone().into_owned()).collect(),
            common_name,
            dns_names: names.dns.clone(),
            ip_addresses: names.addresses.clone(),
        };
        verification.names = Some(names);
        verification.rejected_by_etcd = presented
            .certificates()
            .find_map(Certificate::rejected_by_etcd);
        if permitted {
            return Ok(());
        }
        Err(VerifyError::Other(
            "client certificate authentication failed".to_owned(),
        ))
    }
}

impl fmt::Debug for ConnectionVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionVerifier").finish_non_exhaustive()
    }
}

impl ClientCertVerifier for ConnectionVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trust.hints()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let mut chain = Vec::with_capacity(1 + intermediates.len());
        chain.push(end_entity.clone());
        chain.extend_from_slice(intermediates);
        let (verification, result) = self.check(&chain, now);
        *self.verification.lock() = verification;
        result
            .map(|()| ClientCertVerified::assertion())
            .map_err(|error| error.alert())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // The client signed all messages as they were sent.
        let message = server_name::restored(message);
        check_tls12_signature(&message, cert, dss, &self.algorithms)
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
