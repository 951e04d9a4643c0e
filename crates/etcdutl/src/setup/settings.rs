//! A member's environment file. Both systemd and a shell read it, and the administrator may edit it.

use std::path::{Path, PathBuf};

use backup::store::Location;
use go_compat::{Url, quote, split_host_port};

use super::member::{Host, Member, Ports, initial_cluster};
use super::{AUTH_FILE, BACKUP_PUBLIC_KEY, refuse};
use crate::Error;

/// The variables that name a file of the member's folder.
const FILES: [(&str, &str); 8] = [
    ("ETCD_CERT_FILE", "server.crt"),
    ("ETCD_KEY_FILE", "server.key"),
    ("ETCD_TRUSTED_CA_FILE", "ca.crt"),
    ("ETCD_PEER_CERT_FILE", "peer.crt"),
    ("ETCD_PEER_KEY_FILE", "peer.key"),
    ("ETCD_PEER_TRUSTED_CA_FILE", "peer-ca.crt"),
    ("ETCD_INITIAL_AUTH_FILE", AUTH_FILE),
    ("ETCD_BACKUP_ENCRYPTION_RECIPIENT", BACKUP_PUBLIC_KEY),
];

/// The text of an environment file. Changes keep its comments and its order.
#[derive(Clone, Debug)]
pub struct Settings(pub String);

impl Settings {
    /// Returns what the members of a new cluster have in common.
    pub fn new(token: &str, backups: Option<&Backups>) -> Result<Self, Error> {
        let mut settings = Self(include_str!("templates/etcd.env").to_owned());
        settings.set("ETCD_INITIAL_CLUSTER_TOKEN", token)?;
        if let Some(backups) = backups {
            settings.0.push_str(include_str!("templates/backups.env"));
            if backups.directory.is_none() {
                settings.0.push_str(include_str!("templates/s3.env"));
            }
            settings.set("ETCD_BACKUP_URL", &backups.url)?;
        }
        Ok(settings)
    }

    pub fn get(&self, variable: &str) -> Option<&str> {
        let mut lines = self.0.lines().rev();
        let value = lines.find_map(|line| value_in(line, variable))?.trim();
        let unquoted = |mark: char| value.strip_circumfix(mark, mark);
        Some(unquoted('\'').or(unquoted('"')).unwrap_or(value))
    }

    /// Changes a variable, if the file has it.
    pub fn set(&mut self, variable: &str, value: &str) -> Result<(), Error> {
        let assignment = format!("{variable}={}", quoted(value)?);
        let lines = self.0.lines().map(|line| match value_in(line, variable) {
            Some(_) => assignment.as_str(),
            None => line,
        });
        self.0 = lines.flat_map(|line| [line, "\n"]).collect();
        Ok(())
    }

    /// Returns these settings for one member of `cluster`, which has its files in `config_dir`.
    pub fn for_member(
        &self,
        member: &Member,
        cluster: &[Member],
        config_dir: &Path,
        data_dir: &Path,
    ) -> Result<Self, Error> {
        let ports = member.ports;
        let listen = |scheme, port| member.listen_url(scheme, port);
        let mut settings = self.clone();
        for (variable, value) in [
            ("ETCD_NAME", member.name.clone()),
            ("ETCD_DATA_DIR", path_text(data_dir)?),
            ("ETCD_LISTEN_CLIENT_URLS", listen("https", ports.client)),
            ("ETCD_ADVERTISE_CLIENT_URLS", member.client_url()),
            ("ETCD_LISTEN_PEER_URLS", listen("https", ports.peer)),
            ("ETCD_INITIAL_ADVERTISE_PEER_URLS", member.peer_url()),
            ("ETCD_LISTEN_METRICS_URLS", listen("http", ports.metrics)),
            ("ETCD_INITIAL_CLUSTER", initial_cluster(cluster)),
        ] {
            settings.set(variable, &value)?;
        }
        for (variable, file) in FILES {
            // The administrator may have chosen another file, or another key for the backups.
            let current = self.get(variable).unwrap_or_default();
            if current.is_empty() || Path::new(current).ends_with(file) {
                settings.set(variable, &path_text(&config_dir.join(file))?)?;
            }
        }
        Ok(settings)
    }

    /// Returns the member that these settings describe, unless they lack its name or its URLs.
    pub fn member(&self) -> Option<Member> {
        let (host, peer) = self.address("ETCD_INITIAL_ADVERTISE_PEER_URLS")?;
        let (_, client) = self.address("ETCD_ADVERTISE_CLIENT_URLS")?;
        let metrics = self.address("ETCD_LISTEN_METRICS_URLS");
        Some(Member {
            name: self.get("ETCD_NAME")?.to_owned(),
            host: Host::parse(&host).ok()?,
            ports: Ports {
                client,
                peer,
                metrics: metrics.map_or(Ports::DEFAULT.metrics, |(_, port)| port),
            },
        })
    }

    /// Returns the host and the port of a variable's first URL.
    fn address(&self, variable: &str) -> Option<(String, u16)> {
        let url = Url::parse(self.get(variable)?.split(',').next()?).ok()?;
        let (host, port) = split_host_port(&url.host)?;
        Some((host.to_owned(), port.parse().ok()?))
    }

    /// Returns the directory in which the member finds its certificates.
    pub fn config_dir(&self) -> Option<&Path> {
        Path::new(self.get("ETCD_CERT_FILE")?).parent()
    }
}

fn value_in<'a>(line: &'a str, variable: &str) -> Option<&'a str> {
    line.trim_start().strip_prefix(variable)?.strip_prefix('=')
}

/// Returns a value in a form that means the same to systemd and to a shell.
pub fn quoted(value: &str) -> Result<String, Error> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "%+,-./:=@[]_".contains(c);
    if value.chars().all(is_plain) {
        return Ok(value.to_owned());
    }
    if value.contains(|c: char| c == '\'' || c.is_control()) {
        return refuse(format!(
            "{} cannot be a setting, because it has an apostrophe or a control character",
            quote(value)
        ));
    }
    Ok(format!("'{value}'"))
}

/// Returns a path for a setting. Some settings are lists, so it must have no comma.
pub fn path_text(path: &Path) -> Result<String, Error> {
    let path: PathBuf = path.components().collect();
    match path.to_str() {
        Some(text) if path.is_absolute() && !text.contains(',') => Ok(text.to_owned()),
        _ => refuse(format!(
            "{} must be an absolute path, in UTF-8 and without a comma",
            quote(&path.to_string_lossy())
        )),
    }
}

/// Where the members write their backups.
#[derive(Clone, Debug)]
pub struct Backups {
    url: String,
    /// `None` for a bucket.
    pub directory: Option<PathBuf>,
}

impl Backups {
    /// Parses a backup URL, or an absolute path.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let parse = |text: &str| match Location::parse_url_or_path(text) {
            Ok(location) => Ok(location.into_directory()),
            Err(error) => refuse(error),
        };
        let directory = parse(text)?;
        if directory.as_deref() == Some(Path::new("/")) {
            return refuse("the backups need a directory of their own");
        }
        // `install.sh` takes the path from the URL, and does not decode it.
        let url = match &directory {
            Some(directory) => format!("file://{}", path_text(directory)?),
            None => text.to_owned(),
        };
        if parse(&url)? != directory {
            return refuse("the path of the backups must not contain %, ? or #");
        }
        Ok(Self { url, directory })
    }
}
