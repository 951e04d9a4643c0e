//! Certificates and revocation lists with unusual or damaged encodings, compared with Go.
//!
//! `interop/chaincheck` generates each case and prints what `crypto/tls` makes of it. A listener
//! must reach the same verdict in a real handshake, and see the same common name and SANs.
//!
//! A failure names its case or seed. To get that case's certificates in hexadecimal DER, run
//! `go run . encodings` or `go run . mutations COUNT` in `interop/chaincheck`.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader};
use std::net::IpAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use go_compat::hex_bytes;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use testkit::{interop, need};
use tls::inspect::{Authorities, Chain};
use tls::{ConnAddrs, Identity, Protocol, ServerOptions, ServerTls, TlsFiles};
use tokio_rustls::TlsConnector;

use crate::common::{Ca, Dir, from_pem, to_pem};

/// The name that the generator requires of a server.
const HOST: &str = "a.corp.test";

type Verdict = Result<String, Box<dyn std::error::Error>>;

/// One line of the generator's output.
struct Case<'a> {
    name: &'a str,
    key: Vec<u8>,
    roots: Vec<Vec<u8>>,
    chain: Vec<Vec<u8>>,
    crl: Option<Vec<u8>>,
    go_as_server: &'a str,
    go_as_client: &'a str,
}

impl<'a> Case<'a> {
    fn parse(line: &'a str) -> Self {
        let decode = |hex: &str| -> Vec<u8> {
            let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            (0..hex.len()).step_by(2).map(byte).collect()
        };
        let fields: Vec<&str> = line.split('\t').collect();
        let list = |index: usize| fields[index].split_terminator(',').map(decode);
        Self {
            name: fields[0],
            key: list(1).next().unwrap(),
            roots: list(2).collect(),
            chain: list(3).collect(),
            crl: list(4).next(),
            go_as_server: fields[5],
            go_as_client: fields[6],
        }
    }
}

/// The listener's own certificate, which is the same in all cases.
struct Listener {
    dir: Dir,
    files: TlsFiles,
    issuer: Arc<RootCertStore>,
}

impl Listener {
    fn new() -> Self {
        let dir = Dir::new();
        let ca = Ca::new("ca");
        let mut issuer = RootCertStore::empty();
        issuer.add(from_pem(&ca.pem()).into()).unwrap();
        Self {
            files: dir.pair("server", &ca.server()),
            issuer: Arc::new(issuer),
            dir,
        }
    }

    fn write(&self, name: &str, certificates: &[Vec<u8>]) -> String {
        let blocks = certificates.iter().map(|der| to_pem("CERTIFICATE", der));
        self.dir.put(name, blocks.collect::<String>())
    }

    fn judge_as_server(&self, case: &Case<'_>, roots: &str) -> Verdict {
        let chain = Chain::from_file(&self.write("chain", &case.chain))?;
        chain.verify_server(&Authorities::from_file(roots)?)?;
        chain.check_host(HOST)?;
        Ok("ok".to_owned())
    }

    async fn judge_as_client(&self, case: &Case<'_>, roots: &str) -> Verdict {
        let crl = case.crl.as_ref().map(|der| self.dir.put("crl", der));
        let files = TlsFiles {
            trusted_ca: roots.to_owned(),
            crl: crl.unwrap_or_default(),
            ..self.files.clone()
        };
        let server = ServerTls::new(&files, &Protocol::default(), ServerOptions::client())?;
        let (server_io, client_io) = tokio::io::duplex(1 << 17);
        let addrs = ConnAddrs::default();
        let name = "localhost".try_into().unwrap();
        let (accepted, _client) = tokio::join!(
            server.accept(server_io, &addrs),
            self.connector(case).connect(name, client_io)
        );
        let accepted = accepted.map_err(|rejection| rejection.to_string())?;
        Ok(describe(&accepted.identity))
    }

    /// Returns a client that presents the chain without looking at it.
    fn connector(&self, case: &Case<'_>) -> TlsConnector {
        let mut provider = aws_lc_rs::default_provider();
        provider.kx_groups = vec![aws_lc_rs::kx_group::X25519];
        let key = PrivatePkcs8KeyDer::from(case.key.clone());
        let key = provider.key_provider.load_private_key(key.into()).unwrap();
        let chain = case.chain.iter().cloned().map(CertificateDer::from);
        let resolver = SingleCertAndKey::from(CertifiedKey::new(chain.collect(), key));
        let config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(Arc::clone(&self.issuer))
            .with_client_cert_resolver(Arc::new(resolver));
        TlsConnector::from(Arc::new(config))
    }
}

/// Formats an identity as the generator does.
fn describe(identity: &Identity) -> String {
    let mut text = format!("ok cn={}", hex_bytes(identity.common_name.as_bytes()));
    for name in &identity.dns_names {
        write!(text, " dns={}", hex_bytes(name.as_bytes())).unwrap();
    }
    for address in &identity.ip_addresses {
        let octets = match address {
            IpAddr::V4(address) => hex_bytes(&address.octets()),
            IpAddr::V6(address) => hex_bytes(&address.octets()),
        };
        write!(text, " ip={octets}").unwrap();
    }
    text
}

/// Returns whether the reference lists this difference from Go.
fn is_intended(ours: &Verdict) -> bool {
    matches!(ours, Err(error) if error.to_string().ends_with("in place of the entries"))
}

/// Checks every case that the generator prints for these arguments.
async fn compare(generator: &Path, args: &[&str]) {
    let mut command = Command::new(generator);
    let mut child = command.args(args).stdout(Stdio::piped()).spawn().unwrap();
    let listener = Listener::new();
    let mut count = 0;
    let mut accepted = 0;
    let mut differences = Vec::new();
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        let case = Case::parse(&line);
        let roots = listener.write("roots", &case.roots);
        let as_server = listener.judge_as_server(&case, &roots);
        let as_client = listener.judge_as_client(&case, &roots).await;
        count += 1;
        accepted += usize::from(as_client.is_ok());
        for (role, ours, go) in [
            ("server", as_server, case.go_as_server),
            ("client", as_client, case.go_as_client),
        ] {
            if ours.as_deref().ok() != go.starts_with("ok").then_some(go) && !is_intended(&ours) {
                differences.push(format!("{}, as a {role}: {ours:?}, Go: {go}", case.name));
            }
        }
    }
    assert!(child.wait().unwrap().success());
    assert!(
        differences.is_empty(),
        "{} differences in {count} cases:\n{}",
        differences.len(),
        differences.join("\n")
    );
    assert!(
        (count / 8..count * 7 / 8).contains(&accepted),
        "{accepted} of {count} clients were accepted"
    );
}

#[tokio::test]
async fn unusual_encodings_mean_what_they_mean_to_go() {
    let generator = need!(interop::build_go_binary("chaincheck"));
    compare(&generator, &["encodings"]).await;
}

#[tokio::test]
async fn signed_mutations_mean_what_they_mean_to_go() {
    let generator = need!(interop::build_go_binary("chaincheck"));
    let is_long = std::env::var_os("STELE_LONG").is_some();
    let count = if is_long { "50000" } else { "1500" };
    compare(&generator, &["mutations", count]).await;
}
