//! Verification by Go's rules for an HTTP client that makes its own connections.

use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};

use crate::formats::certificate::Usage;
use crate::formats::pem;
use crate::trust_file::now;
use crate::verify::presented::Presented;
use crate::verify::server_verifier::{check_tls12_signature, check_tls13_signature};
use crate::verify::trust::TrustStore;
use crate::verify::verify_error::VerifyError;
use crate::{Error, Protocol, files};

/// Returns a configuration that trusts the system's CAs and those in the file `ca_bundle`. Each
/// handshake reads that file again, and blocks meanwhile.
pub fn https_config(ca_bundle: Option<&str>) -> Result<ClientConfig, Error> {
    if let Some(path) = ca_bundle
        && load(path)?.certificates().is_empty()
    {
        return Err(Error::Malformed(format!("{path}: no valid certificate")));
    }
    let provider = Arc::clone(Protocol::default().provider());
    let verifier = Verifier {
        ca_bundle: ca_bundle.map(str::to_owned),
        system: OnceLock::new(),
        algorithms: provider.signature_verification_algorithms,
    };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Malformed(error.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

fn load(path: &str) -> Result<TrustStore, Error> {
    TrustStore::new(pem::ca_bundle(path, &files::read(path)?)?, now())
}

#[derive(Debug)]
struct Verifier {
    ca_bundle: Option<String>,
    system: OnceLock<TrustStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn check(
        &self,
        chain: &[CertificateDer<'_>],
        host: &str,
        time: UnixTime,
    ) -> Result<(), VerifyError> {
        let chain = Presented::parse(chain, Usage::Server)?;
        let verify = |trust: &TrustStore| trust.verify(&chain, time, &self.algorithms);
        let by_system = || verify(self.system.get_or_init(|| TrustStore::system(now())));
        match &self.ca_bundle {
            Some(path) => {
                let bundle = load(path).map_err(|error| VerifyError::Other(error.to_string()))?;
                verify(&bundle).or_else(|error| by_system().map_err(|_| error))?;
            }
            None => by_system()?,
        }
        chain.leaf.check_host(host)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        time: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let chain = [std::slice::from_ref(end_entity), intermediates].concat();
        match self.check(&chain, &server_name.to_str(), time) {
            Ok(()) => Ok(ServerCertVerified::assertion()),
            Err(error) => Err(rustls::Error::General(format!(
                "tls: failed to verify certificate: {error}"
            ))),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        check_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        check_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
