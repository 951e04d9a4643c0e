//! Certificate authorities (CAs), and the certificates that they issue.
//!
//! A common name is a user name, so a member's certificates have none. They therefore stand for no
//! user, whatever the member is called.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType,
    SubjectPublicKeyInfo,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::Pem;

use super::files::{Files, read};
use super::member::Host;
use super::{random, refuse};
use crate::{Error, clock};

/// The shortest validity of a CA.
const CA_VALIDITY: Duration = Duration::from_hours(3650 * 24);
/// Certificates start this long before now, for hosts whose clocks are behind.
const BACKDATING: Duration = Duration::from_hours(1);

/// What a certificate says about its holder.
#[derive(Clone, Debug)]
pub struct Holder {
    subject: DistinguishedName,
    /// The hosts that it may serve as. Only members have any.
    pub hosts: Vec<Host>,
}

impl Holder {
    /// A member. Its certificate also lists the loopback addresses, because peers check the address
    /// that a connection comes from, and on one machine that is one of them.
    pub fn member(name: &str, hosts: impl IntoIterator<Item = Host>) -> Self {
        let loopback = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        let mut unique = Vec::new();
        for host in hosts.into_iter().chain(loopback.map(Host::Address)) {
            if !unique.contains(&host) {
                unique.push(host);
            }
        }
        Self {
            subject: subject("etcd members", DnType::OrganizationalUnitName, name),
            hosts: unique,
        }
    }

    /// A client that is the user `name`.
    pub fn user(name: &str) -> Self {
        Self {
            subject: subject("etcd clients", DnType::CommonName, name),
            hosts: Vec::new(),
        }
    }

    /// A client that may connect, but is no user until it logs in.
    pub fn anonymous(label: &str) -> Self {
        Self {
            subject: subject("etcd clients", DnType::OrganizationalUnitName, label),
            hosts: Vec::new(),
        }
    }

    /// Returns the holder of a certificate, unless that has names of a kind that is not issued here.
    fn of(certificate: &X509Certificate<'_>) -> Option<Self> {
        let mut subject = DistinguishedName::new();
        for attribute in certificate.subject().iter_attributes() {
            let oid: Vec<u64> = attribute.attr_type().iter()?.collect();
            subject.push(DnType::from_oid(&oid), attribute.as_str().ok()?);
        }
        let host = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) => Some(Host::Name(name.to_owned())),
            GeneralName::IPAddress(bytes) => address(bytes).map(Host::Address),
            _ => None,
        };
        let extension = certificate.subject_alternative_name().ok()?;
        let names = extension.iter().flat_map(|it| &it.value.general_names);
        let hosts = names.map(host).collect::<Option<_>>()?;
        Some(Self { subject, hosts })
    }
}

fn subject(organization: &str, kind: DnType, name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationName, organization);
    subject.push(kind, name);
    subject
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
    v4.or(v6).ok()
}

/// When new certificates expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry {
    pub time: SystemTime,
    /// Whether their CA expires then, which is earlier than was asked for.
    pub is_early: bool,
}

/// A CA, with the time for which its next certificates are valid.
pub struct Authority {
    /// The name of its files, without the extension.
    name: &'static str,
    issuer: Issuer<'static, KeyPair>,
    /// Its certificate file. While a CA is being replaced, that has both certificates.
    bundle: String,
    /// When the certificates that it issues now expire.
    pub expiry: Expiry,
}

impl Authority {
    /// Creates a CA. Its subject includes the cluster's token, so that a client can trust several clusters.
    pub fn create(name: &'static str, token: &str, validity: Duration) -> Result<Self, Error> {
        let now = clock::system_time();
        let subject = subject(token, DnType::CommonName, &format!("{token} {name}"));
        let mut params = params(subject, now + validity.max(CA_VALIDITY))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key()?;
        Ok(Self {
            name,
            bundle: params.self_signed(&key)?.pem(),
            issuer: Issuer::new(params, key),
            expiry: Expiry {
                time: now + validity,
                is_early: false,
            },
        })
    }

    /// Loads a CA from the administrator's folder.
    pub fn load(admin: &Path, name: &'static str, validity: Duration) -> Result<Self, Error> {
        let path = admin.join(format!("{name}.crt"));
        let key_path = path.with_extension("key");
        let bundle = read(&path)?;
        if !key_path.exists() {
            return refuse(format!(
                "{} is missing, so nothing can be signed; if the cluster uses your own CA, issue the \
                 certificates there",
                key_path.display()
            ));
        }
        let Ok(key) = KeyPair::from_pem(&read(&key_path)?) else {
            return refuse(format!("{} has no private key", key_path.display()));
        };
        let public_key = key.subject_public_key_info();
        let own = blocks(&bundle).filter_map(|block| {
            let certificate = block.parse_x509().ok()?;
            let end = SystemTime::from(certificate.validity().not_after.to_datetime());
            let is_own = certificate.public_key().raw == public_key;
            is_own.then(|| (end, block.contents.clone()))
        });
        let Some((end, der)) = own.max() else {
            let (path, key_path) = (path.display(), key_path.display());
            return refuse(format!("{path} has no certificate for {key_path}"));
        };
        let now = clock::system_time();
        if end <= now {
            return refuse(format!("the CA {} has expired", path.display()));
        }
        Ok(Self {
            name,
            issuer: Issuer::from_ca_cert_der(&der.into(), key)?,
            bundle,
            expiry: Expiry {
                time: end.min(now + validity),
                is_early: end < now + validity,
            },
        })
    }

    /// Adds the CA's certificate to a folder.
    pub fn add_certificate(&self, files: &mut Files) {
        files.public(format!("{}.crt", self.name), &self.bundle);
    }

    /// Returns the path and the new text of the copy of the CA's certificate file in `folder`, if
    /// that is outdated.
    pub fn outdated_copy(&self, folder: &Path) -> Option<(PathBuf, String)> {
        let path = folder.join(format!("{}.crt", self.name));
        let is_outdated = read(&path).is_ok_and(|copy| copy != self.bundle);
        is_outdated.then(|| (path, self.bundle.clone()))
    }

    /// Adds the CA's private key to a folder.
    pub fn add_key(&self, files: &mut Files) {
        let key = self.issuer.key().serialize_pem();
        files.private(format!("{}.key", self.name), &key);
    }

    /// Adds a new key and its certificate to a folder, as `stem.key` and `stem.crt`.
    pub fn issue(&self, holder: &Holder, stem: &str, files: &mut Files) -> Result<(), Error> {
        let key = new_key()?;
        files.public(format!("{stem}.crt"), &self.sign(holder, &key)?);
        files.private(format!("{stem}.key"), &key.serialize_pem());
        Ok(())
    }

    /// Returns a new certificate with the holder and the key of the one in `path`.
    pub fn renew(&self, path: &Path) -> Result<String, Error> {
        let (holder, key) = self.read_issued(path)?;
        self.sign(&holder, &key)
    }

    /// Reads a certificate of this CA. Any other is rejected, because whoever has put it there would
    /// otherwise get a signature for a name of their choice.
    pub fn read_issued(&self, path: &Path) -> Result<(Holder, SubjectPublicKeyInfo), Error> {
        let invalid = |problem: &str| Error::Other(format!("{} {problem}", path.display()));
        let text = read(path)?;
        let block = blocks(&text).next();
        let certificate = block.as_ref().and_then(|block| block.parse_x509().ok());
        let certificate = certificate.ok_or_else(|| invalid("has no certificate"))?;
        let has_signed = |ca: Pem| {
            ca.parse_x509()
                .is_ok_and(|ca| certificate.verify_signature(Some(ca.public_key())).is_ok())
        };
        if !blocks(&self.bundle).any(has_signed) {
            return Err(invalid(&format!("was not issued by {}.crt", self.name)));
        }
        let holder = Holder::of(&certificate).ok_or_else(|| invalid("has an unsupported name"))?;
        let key = SubjectPublicKeyInfo::from_der(certificate.public_key().raw)?;
        Ok((holder, key))
    }

    fn sign(&self, holder: &Holder, key: &impl PublicKeyData) -> Result<String, Error> {
        let mut params = params(holder.subject.clone(), self.expiry.time)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // A member is a client too: of its peers, and in etcd also of itself, for the JSON gateway.
        params.insert_extended_key_usage(ExtendedKeyUsagePurpose::ClientAuth);
        for host in &holder.hosts {
            params.insert_extended_key_usage(ExtendedKeyUsagePurpose::ServerAuth);
            params.subject_alt_names.push(match host {
                Host::Address(address) => SanType::IpAddress(*address),
                Host::Name(name) => SanType::DnsName(name.as_str().try_into()?),
            });
        }
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }
}

/// Every TLS library supports P-256, and its handshakes are the cheapest.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// Returns the PEM blocks of a file, up to the first malformed one.
fn blocks(text: &str) -> impl Iterator<Item = Pem> {
    Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok)
}

fn params(subject: DistinguishedName, expiry: SystemTime) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = subject;
    params.not_before = (clock::system_time() - BACKDATING).into();
    params.not_after = expiry.into();
    // By default it is derived from the key, and would not change with a renewal.
    params.serial_number = Some(random::<16>()?.to_vec().into());
    Ok(params)
}

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Self::Other(format!("cannot create a certificate: {error}"))
    }
}
