//! The renewal of certificates.
//!
//! A renewed certificate keeps its key. Only one file of a pair then changes, by a rename, so the
//! pair matches at every moment. That matters for etcd, which reads both files at each handshake.
//!
//! A renewal also replaces the copies of the CA files with those in `admin`, which is how a CA is
//! added and retired.

use std::path::PathBuf;
use std::time::Duration;

use go_compat::quote;

use super::authority::Expiry;
use super::files::{list, replace};
use super::folder::{CLIENT_CA, Folder, PEER_CA};
use super::member::Member;
use super::{ADMIN, USERS, refuse};
use crate::{Error, Interrupt};

/// The outcome of a renewal.
pub struct Renewal {
    /// The renewed certificates, relative to the cluster folder.
    pub files: Vec<(PathBuf, Expiry)>,
    /// The members to which some of them belong.
    pub members: Vec<Member>,
}

/// A certificate in the cluster folder.
struct Certificate {
    /// The name of its member or user.
    owner: String,
    /// Its path in the cluster folder.
    path: PathBuf,
    /// The name of its CA.
    ca: &'static str,
}

impl Folder {
    /// Renews the certificates of the members and users with these names, or all without any name.
    pub fn renew(
        &self,
        names: &[String],
        validity: Duration,
        interrupt: &Interrupt,
    ) -> Result<Renewal, Error> {
        let is_selected = |name: &String| names.is_empty() || names.contains(name);
        let mut certificates = self.certificates()?;
        certificates.retain(|certificate| is_selected(&certificate.owner));
        let is_unknown = |name: &&String| certificates.iter().all(|it| it.owner != **name);
        if let Some(name) = names.iter().find(is_unknown) {
            let root = self.root.display();
            return refuse(format!("{root} has no member or user {}", quote(name)));
        }
        let (mut renewed, mut files) = (Vec::new(), Vec::new());
        for certificate in certificates {
            let ca = self.authority(certificate.ca, validity)?;
            let path = self.root.join(&certificate.path);
            let text = ca.renew(&path)?;
            renewed.extend(ca.outdated_copy(&disk::parent(&path)));
            renewed.push((path, text));
            files.push((certificate.path, ca.expiry));
        }
        replace(&renewed, interrupt)?;
        let mut members = self.members.clone();
        members.retain(|member| is_selected(&member.name));
        Ok(Renewal { files, members })
    }

    /// Returns the members that the settings list, but that have no folder.
    pub fn missing_members(&self) -> Vec<&str> {
        let listed = self.settings.get("ETCD_INITIAL_CLUSTER");
        let entries = listed.unwrap_or_default().split(',');
        let names = entries.filter_map(|entry| Some(entry.split_once('=')?.0));
        let is_missing = |name: &&str| self.members.iter().all(|member| member.name != *name);
        names.filter(is_missing).collect()
    }

    fn certificates(&self) -> Result<Vec<Certificate>, Error> {
        let certificate = |owner: &str, path: String, ca| Certificate {
            owner: owner.to_owned(),
            path: path.into(),
            ca,
        };
        let mut all = Vec::new();
        for Member { name, .. } in &self.members {
            all.push(certificate(name, format!("{name}/server.crt"), CLIENT_CA));
            all.push(certificate(name, format!("{name}/peer.crt"), PEER_CA));
        }
        all.push(certificate("root", format!("{ADMIN}/root.crt"), CLIENT_CA));
        for name in list(&self.root.join(USERS))? {
            let path = format!("{USERS}/{name}/{name}.crt");
            if self.root.join(&path).exists() {
                all.push(certificate(&name, path, CLIENT_CA));
            }
        }
        Ok(all)
    }
}
