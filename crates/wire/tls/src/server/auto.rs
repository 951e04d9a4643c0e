//! Self-signed certificates generated at startup for `--auto-tls` and `--peer-auto-tls`.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use disk::{Fs, OpenOptions};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P521_SHA512, SanType, SerialNumber,
};

use crate::{Error, TlsFiles, go};

const CERT_FILE: &str = "cert.pem";
const KEY_FILE: &str = "key.pem";

/// Parameters of a self-signed certificate.
#[derive(Clone, Debug)]
pub struct AutoTls<'a> {
    /// Directory for the certificate and key: `<data-dir>/fixtures/client` or `…/peer`.
    pub dir: &'a Path,
    /// Hosts of the listener's URLs, with or without a port.
    pub hosts: &'a [String],
    /// `--self-signed-cert-validity`, in years of 365 days.
    pub years: u64,
}

impl AutoTls<'_> {
    /// Returns whether [`self_signed`] finds its files, and so writes nothing.
    pub fn exists(&self, fs: &dyn Fs) -> bool {
        [CERT_FILE, KEY_FILE]
            .iter()
            .all(|name| fs.exists(&self.dir.join(name)))
    }

    /// Fails if no certificate can be generated with these parameters. Writes nothing.
    pub fn check(&self) -> Result<(), Error> {
        self.check_years()?;
        generate(self.hosts, self.years).map(drop)
    }

    fn check_years(&self) -> Result<(), Error> {
        if self.years == 0 {
            return Err(Error::Validity(
                "selfSignedCertValidity is invalid,it should be greater than 0",
            ));
        }
        Ok(())
    }
}

/// Returns the certificate and key in a directory, and generates both if either is missing.
///
/// The pair is also used as the client certificate, with server verification disabled, because the
/// members of such a cluster do not know each other's certificates.
pub fn self_signed(fs: &dyn Fs, options: &AutoTls<'_>) -> Result<TlsFiles, Error> {
    let log_error = |error: Error| {
        tracing::warn!(error = %error, "cannot generate cert");
        error
    };
    options.check_years().map_err(log_error)?;
    let dir = std::path::absolute(options.dir).unwrap_or_else(|_| options.dir.to_owned());
    create_dir(fs, &dir)?;
    let cert = dir.join(CERT_FILE);
    let key = dir.join(KEY_FILE);
    if !options.exists(fs) {
        let (cert_pem, key_pem) = generate(options.hosts, options.years).map_err(log_error)?;
        write_atomically(fs, &cert, &cert_pem, 0o644)?;
        tracing::info!(path = %cert.display(), "created cert file");
        write_atomically(fs, &key, &key_pem, 0o600)?;
        tracing::info!(path = %key.display(), "created key file");
        let _ = fs.sync_dir(&dir);
    }
    let cert = path_string(&cert);
    let key = path_string(&key);
    Ok(TlsFiles {
        client_cert: cert.clone(),
        client_key: key.clone(),
        cert,
        key,
        insecure_skip_verify: true,
        ..TlsFiles::default()
    })
}

fn path_string(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn create_dir(fs: &dyn Fs, dir: &Path) -> Result<(), Error> {
    fs.create_dir_all(dir, 0o700)
        .map_err(|error| Error::file("mkdir", &path_string(dir), &error))
}

/// Writes a file atomically through a temporary name, so that a partial key is never loaded.
fn write_atomically(fs: &dyn Fs, path: &Path, text: &str, mode: u32) -> Result<(), Error> {
    let temporary: PathBuf = path.with_extension("tmp");
    let options = OpenOptions {
        truncate: true,
        mode,
        ..OpenOptions::create()
    };
    let written = fs.open(&temporary, options).and_then(|file| {
        file.write_all_at(text.as_bytes(), 0)?;
        file.sync_all()
    });
    written
        .and_then(|()| fs.rename(&temporary, path))
        .map_err(|error| Error::file("open", &path_string(path), &error))
}

/// Generates a self-signed certificate and its key, in PEM format.
fn generate(hosts: &[String], years: u64) -> Result<(String, String), Error> {
    const YEAR_SECONDS: u64 = 365 * 24 * 60 * 60;
    /// 10000-01-01 as a Unix time. X.509 has four digits for the year.
    const END_OF_TIME: u64 = 253_402_300_800;
    let now = SystemTime::now();
    let from = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let until = Some(from.saturating_add(years.saturating_mul(YEAR_SECONDS)))
        .filter(|until| *until < END_OF_TIME)
        .ok_or(Error::Validity(
            "selfSignedCertValidity is invalid,it should end before the year 10000",
        ))?;
    tracing::warn!(
        "certificate-validity-bound-not-after" = %go::rfc3339(until as i64),
        "automatically generate certificates"
    );
    let failed = |error: rcgen::Error| Error::Malformed(format!("cannot generate cert: {error}"));
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::OrganizationName, "etcd");
    params.not_before = now.into();
    params.not_after = (UNIX_EPOCH + Duration::from_secs(until)).into();
    params.serial_number = Some(SerialNumber::from(serial()?.to_vec()));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyEncipherment,
        KeyUsagePurpose::CrlSign,
    ];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // An address such as `:23790` has no host to name.
    let is_named = |host: &&String| !matches!(go_compat::split_host_port(host), Some(("", _)));
    for host in hosts.iter().filter(is_named) {
        let san = subject_alt_name(host).map_err(failed)?;
        if !params.subject_alt_names.contains(&san) {
            params.subject_alt_names.push(san);
        }
    }
    let key = KeyPair::generate_for(&PKCS_ECDSA_P521_SHA512).map_err(failed)?;
    let certificate = params.self_signed(&key).map_err(failed)?;
    Ok((certificate.pem(), key.serialize_pem()))
}

/// Returns the SAN for `host`, `host:port` or `[address]:port`.
fn subject_alt_name(host: &str) -> Result<SanType, rcgen::Error> {
    let bare = go_compat::split_host_port(host).map_or(host, |(host, _)| host);
    let bare = bare.trim_start_matches('[').trim_end_matches(']');
    match bare.parse::<IpAddr>() {
        Ok(address) => Ok(SanType::IpAddress(address)),
        Err(_) => Ok(SanType::DnsName(bare.try_into()?)),
    }
}

/// Returns a positive serial number of 127 random bits.
fn serial() -> Result<[u8; 16], Error> {
    let mut serial = [0; 16];
    rustls::crypto::aws_lc_rs::default_provider()
        .secure_random
        .fill(&mut serial)
        .map_err(|_| Error::Malformed("cannot generate cert: no random numbers".to_owned()))?;
    serial[0] &= 0x7f;
    Ok(serial)
}
