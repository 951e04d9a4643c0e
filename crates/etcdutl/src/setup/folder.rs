//! An existing cluster folder, and the folders of members and users that are added to it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::authority::{Authority, Expiry, Holder};
use super::files::{Files, list, read};
use super::member::{Host, Member, check_cluster, check_name, endpoints};
use super::settings::{Settings, path_text, quoted};
use super::{
    ADMIN, AUTH_FILE, BACKUP_PUBLIC_KEY, CLIENT_SETTINGS, MEMBER_SETTINGS, Placement, USERS, refuse,
};
use crate::{Error, Interrupt};

/// The names of the CAs for clients and for peers.
pub(super) const CLIENT_CA: &str = "ca";
pub(super) const PEER_CA: &str = "peer-ca";

/// A cluster folder.
pub struct Folder {
    /// Its absolute path.
    pub(super) root: PathBuf,
    /// The members that have a folder. There is at least one.
    pub members: Vec<Member>,
    pub placement: Placement,
    /// The settings of the first member, which a new member inherits.
    pub(super) settings: Settings,
}

impl Folder {
    pub fn exists(root: &Path) -> bool {
        root.join(ADMIN).join(CLIENT_SETTINGS).exists()
    }

    pub fn open(root: &Path) -> Result<Self, Error> {
        let root = root.canonicalize().map_err(Error::file("open", root))?;
        let mut members = Vec::new();
        let mut first = None;
        for name in list(&root)? {
            let path = root.join(&name).join(MEMBER_SETTINGS);
            if !path.exists() {
                continue;
            }
            let settings = Settings(read(&path)?);
            let Some(member) = settings.member() else {
                return refuse(format!(
                    "{} lacks the member's name or URLs",
                    path.display()
                ));
            };
            // Otherwise the folder is a copy, such as `m1.old`.
            if member.name == name {
                check_name(&name)?;
                members.push(member);
                first.get_or_insert((path, settings));
            }
        }
        let Some((path, settings)) = first else {
            return refuse(format!("{} has no folder of a member", root.display()));
        };
        let Some(placement) = placement(&settings, &disk::parent(&path)) else {
            return refuse(format!("{} lacks the member's paths", path.display()));
        };
        Ok(Self {
            root,
            members,
            placement,
            settings,
        })
    }

    pub(super) fn authority(
        &self,
        name: &'static str,
        validity: Duration,
    ) -> Result<Authority, Error> {
        Authority::load(&self.root.join(ADMIN), name, validity)
    }

    /// Creates the folder of a client. Unless `is_user`, its certificate has no common name.
    pub fn add_client(
        &self,
        name: &str,
        is_user: bool,
        validity: Duration,
        interrupt: &Interrupt,
    ) -> Result<Expiry, Error> {
        let is_meant = |member: &Member| member.name == name || member.host.to_string() == name;
        if self.members.iter().any(is_meant) || matches!(Host::parse(name), Ok(Host::Address(_))) {
            return refuse(format!(
                "{name} names a member or a host, and not a user; to add a member, write NAME=HOST"
            ));
        }
        check_name(name)?;
        let ca = self.authority(CLIENT_CA, validity)?;
        let holder = if is_user {
            Holder::user(name)
        } else {
            Holder::anonymous(name)
        };
        let target = self.root.join(USERS).join(name);
        client_files(&ca, &holder, name, &self.members, &target)?.create(&target, interrupt)?;
        Ok(ca.expiry)
    }

    /// Creates the folder of a member that joins the running cluster.
    pub fn add_member(
        &mut self,
        member: &Member,
        validity: Duration,
        interrupt: &Interrupt,
    ) -> Result<Expiry, Error> {
        let first = &self.members[0];
        let members = [&self.members[..], std::slice::from_ref(member)].concat();
        check_cluster(&members, self.placement.is_local())?;
        let ca = self.authority(CLIENT_CA, validity)?;
        let (holder, _) = ca.read_issued(&self.root.join(&first.name).join("server.crt"))?;
        let mut aliases = holder.hosts;
        aliases.retain(|host| *host != first.host);
        let mut settings = self.settings.clone();
        settings.set("ETCD_INITIAL_CLUSTER_STATE", "existing")?;
        let admin = self.root.join(ADMIN);
        let backup_key = admin.join(BACKUP_PUBLIC_KEY);
        let common = Common {
            ca,
            peer_ca: self.authority(PEER_CA, validity)?,
            aliases,
            auth_file: read(&admin.join(AUTH_FILE))?,
            backup_key: backup_key.exists().then(|| read(&backup_key)).transpose()?,
            settings,
        };
        let files = common.member_files(member, &members, &self.placement, &self.root)?;
        files.create(&self.root.join(&member.name), interrupt)?;
        self.members = members;
        Ok(common.ca.expiry.min(common.peer_ca.expiry))
    }
}

/// Returns the placement of the member that has these settings in `folder`.
fn placement(settings: &Settings, folder: &Path) -> Option<Placement> {
    let config_dir = settings.config_dir()?.to_owned();
    let data_dir = PathBuf::from(settings.get("ETCD_DATA_DIR")?);
    let runs_from_folder = config_dir.canonicalize().is_ok_and(|it| it == folder);
    if runs_from_folder {
        let data_root = disk::parent(&data_dir);
        return Some(Placement::Local { data_root });
    }
    Some(Placement::Hosts {
        config_dir,
        data_dir,
    })
}

/// What the members of a cluster have in common.
pub(super) struct Common {
    pub ca: Authority,
    pub peer_ca: Authority,
    /// The further hosts by which clients reach any member.
    pub aliases: Vec<Host>,
    pub auth_file: String,
    /// The public key of the backups.
    pub backup_key: Option<String>,
    pub settings: Settings,
}

impl Common {
    /// Returns the folder of one member of `cluster`, for the cluster folder `root`.
    pub fn member_files(
        &self,
        member: &Member,
        cluster: &[Member],
        placement: &Placement,
        root: &Path,
    ) -> Result<Files, Error> {
        let mut files = Files::default();
        let own = [member.host.clone()];
        let server = Holder::member(&member.name, [&own[..], &self.aliases].concat());
        let peer = Holder::member(&member.name, own);
        self.ca.add_certificate(&mut files);
        self.ca.issue(&server, "server", &mut files)?;
        self.peer_ca.add_certificate(&mut files);
        self.peer_ca.issue(&peer, "peer", &mut files)?;
        self.add_shared(&mut files);
        let (config_dir, data_dir) = placement.directories(root, &member.name);
        let settings = self
            .settings
            .for_member(member, cluster, &config_dir, &data_dir)?;
        // The administrator may add credentials for the backups.
        files.private(MEMBER_SETTINGS, &settings.0);
        if !placement.is_local() {
            files.public("install.sh", include_str!("templates/install.sh"));
        }
        Ok(files)
    }

    /// Adds the files of which every member and the administrator have a copy.
    pub fn add_shared(&self, files: &mut Files) {
        files.public(AUTH_FILE, &self.auth_file);
        if let Some(key) = &self.backup_key {
            files.public(BACKUP_PUBLIC_KEY, key);
        }
    }
}

/// Returns what a client needs to reach `cluster`, for the folder `target`.
pub(super) fn client_files(
    ca: &Authority,
    holder: &Holder,
    name: &str,
    cluster: &[Member],
    target: &Path,
) -> Result<Files, Error> {
    if name == CLIENT_CA {
        return refuse("a client cannot be called ca, because ca.crt is the CA's certificate");
    }
    let mut files = Files::default();
    ca.add_certificate(&mut files);
    ca.issue(holder, name, &mut files)?;
    let folder = quoted(&path_text(target)?)?;
    let endpoints = endpoints(cluster);
    let settings = format!(
        "# Points etcdctl at the cluster, with the certificate {name}.crt. Load it with: . ./{CLIENT_SETTINGS}\n\
         # If you move this folder, change the paths.\n\
         export ETCDCTL_ENDPOINTS={endpoints}\n\
         export ETCDCTL_CACERT={folder}/ca.crt\n\
         export ETCDCTL_CERT={folder}/{name}.crt\n\
         export ETCDCTL_KEY={folder}/{name}.key\n"
    );
    files.public(CLIENT_SETTINGS, &settings);
    Ok(files)
}
