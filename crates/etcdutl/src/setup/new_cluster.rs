//! The creation of a cluster folder.

use std::path::Path;
use std::time::Duration;

use go_compat::hex_bytes;

use super::authority::{Authority, Expiry, Holder};
use super::files::Files;
use super::folder::{CLIENT_CA, Common, PEER_CA, client_files};
use super::member::{Host, Member, check_cluster};
use super::settings::{Backups, Settings};
use super::{ADMIN, Placement, random};
use crate::{Error, Interrupt};

/// The description of a new cluster.
pub struct NewCluster {
    pub members: Vec<Member>,
    pub placement: Placement,
    /// The further hosts by which clients reach any member, such as a load balancer.
    pub aliases: Vec<Host>,
    pub backups: Option<Backups>,
    /// How long the certificates of the members and of root are valid.
    pub validity: Duration,
}

impl NewCluster {
    /// Creates the cluster folder at the absolute path `root`.
    pub fn create(&self, root: &Path, interrupt: &Interrupt) -> Result<Expiry, Error> {
        check_cluster(&self.members, self.placement.is_local())?;
        let token = format!("etcd-{}", hex_bytes(&random::<6>()?));
        let backup_keys = self.backups.as_ref().map(|_| backup_keys()).transpose()?;
        let (private_key, public_key) = backup_keys.unzip();
        let mut aliases = self.aliases.clone();
        aliases.push(Host::Name("localhost".to_owned()));
        let common = Common {
            ca: Authority::create(CLIENT_CA, &token, self.validity)?,
            peer_ca: Authority::create(PEER_CA, &token, self.validity)?,
            aliases,
            auth_file: include_str!("templates/auth.yaml").to_owned(),
            backup_key: public_key,
            settings: Settings::new(&token, self.backups.as_ref())?,
        };

        let user = Holder::user("root");
        let mut admin = client_files(&common.ca, &user, "root", &self.members, &root.join(ADMIN))?;
        common.ca.add_key(&mut admin);
        common.peer_ca.add_certificate(&mut admin);
        common.peer_ca.add_key(&mut admin);
        common.add_shared(&mut admin);
        if let Some(key) = private_key {
            admin.private("backup.key", &key);
        }

        let mut files = Files::default();
        files.folder(ADMIN, admin);
        for member in &self.members {
            let folder = common.member_files(member, &self.members, &self.placement, root)?;
            files.folder(&member.name, folder);
        }
        files.create(root, interrupt)?;
        Ok(common.ca.expiry)
    }
}

/// Returns the files with a new private key for the backups, and with its public key.
#[cfg(feature = "backup-encryption")]
#[allow(deprecated)] // Every release of `age` reads X25519 keys.
#[allow(clippy::unnecessary_wraps)] // It fails without the feature.
fn backup_keys() -> Result<(String, String), Error> {
    use age::secrecy::ExposeSecret as _;

    let key = age::x25519::Identity::generate();
    let (secret, public) = (key.to_string(), key.to_public());
    let private = format!(
        "# Decrypts the backups, with `etcdutl backup restore --identity`. Keep a safe copy.\n\
         # public key: {public}\n{}\n",
        secret.expose_secret()
    );
    Ok((private, format!("{public}\n")))
}

#[cfg(not(feature = "backup-encryption"))]
fn backup_keys() -> Result<(String, String), Error> {
    super::refuse("this build does not support backup encryption")
}
