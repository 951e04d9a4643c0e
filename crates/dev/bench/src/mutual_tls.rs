//! Mutual TLS for clients and peers, as most production clusters have it.

use std::path::Path;
use std::sync::Arc;

use client::{Client, Config};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;
use testkit::certs::{Ca, CertPair};
use testkit::{Builder, Cluster, Server};

use crate::Error;
use crate::socket::Socket;
use crate::wire::Connection;

/// The certificates of a cluster and its client. Their files last as long as this value.
pub struct MutualTls {
    ca: String,
    member: CertPair,
    client: CertPair,
    config: Arc<ClientConfig>,
    _dir: TempDir,
}

impl MutualTls {
    /// Issues the certificates.
    pub fn issue() -> Result<Self, Error> {
        let dir = tempfile::tempdir()?;
        let issuer = Ca::new("bench");
        let ca = issuer.write(dir.path(), "ca.crt");
        let client = issuer.issue(dir.path(), "client", "apiserver");
        let config = client_config(&ca, &client).map_err(std::io::Error::other)?;
        Ok(Self {
            ca,
            member: issuer.issue(dir.path(), "member", "localhost"),
            client,
            config: Arc::new(config),
            _dir: dir,
        })
    }

    /// Starts a cluster that requires a certificate on both ports.
    pub fn start(&self, binaries: &[&Path], flags: &[&str]) -> Cluster {
        let own = [self.server_flags(""), self.server_flags("peer-")].concat();
        let mut flags = flags.to_vec();
        flags.extend(own.iter().map(String::as_str));
        Cluster::start_secure_with(binaries, &flags, Builder::secure_clients)
    }

    /// Returns the flags for a member's client port, or with the prefix `peer-` for its peer port.
    pub fn server_flags(&self, prefix: &str) -> [String; 4] {
        let [cert, key] = self.member.server_flags(prefix);
        let ca = format!("--{prefix}trusted-ca-file={}", self.ca);
        [cert, key, ca, format!("--{prefix}client-cert-auth")]
    }

    /// Returns the flags of a Go client.
    pub fn client_flags(&self) -> [String; 3] {
        self.client_files().flags()
    }

    /// Returns the paths of a client's files.
    pub fn client_files(&self) -> ClientFiles {
        ClientFiles {
            ca: self.ca.clone(),
            cert: self.client.cert.clone(),
            key: self.client.key.clone(),
        }
    }
}

/// The paths of the files that a client needs.
#[derive(Debug, Deserialize, Serialize)]
pub struct ClientFiles {
    ca: String,
    cert: String,
    key: String,
}

impl ClientFiles {
    /// Returns the flags of `etcdctl` and of Go clients.
    pub fn flags(&self) -> [String; 3] {
        [
            format!("--cert={}", self.cert),
            format!("--key={}", self.key),
            format!("--cacert={}", self.ca),
        ]
    }

    /// Returns the settings of the Rust client.
    pub fn config(&self) -> client::Tls {
        client::Tls {
            ca_file: self.ca.clone(),
            cert_file: self.cert.clone(),
            key_file: self.key.clone(),
            ..client::Tls::default()
        }
    }
}

fn client_config(
    ca: &str,
    pair: &CertPair,
) -> Result<ClientConfig, Box<dyn std::error::Error + Send + Sync>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca)?)?;
    let chain = vec![CertificateDer::from_pem_file(&pair.cert)?];
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    // Both servers must do the same work, so offer only the suite that Go prefers.
    let preferred = rustls::CipherSuite::TLS13_AES_128_GCM_SHA256;
    provider.cipher_suites.retain(|it| it.suite() == preferred);
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(&pair.key)?)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// A member's client port, and the certificates that it needs.
pub struct Endpoint<'a> {
    address: String,
    tls: Option<&'a MutualTls>,
}

impl<'a> Endpoint<'a> {
    /// Returns the endpoint of `server`.
    pub fn of(server: &Server, tls: Option<&'a MutualTls>) -> Self {
        let address = server.endpoint();
        Self { address, tls }
    }

    /// Opens a connection of the light generator.
    pub fn open(&self) -> Result<Connection, Error> {
        let socket = Socket::connect(&self.address, self.tls.map(|it| &it.config))?;
        Connection::over(socket, &self.address)
    }

    /// Creates an ordinary client, which connects at its first call.
    pub async fn client(&self) -> Result<Client, Error> {
        let mut config = Config::new([self.address.as_str()]);
        config.tls = self.tls.map(|it| it.client_files().config());
        Ok(Client::new(config).await?)
    }
}
