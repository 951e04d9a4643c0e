//! The texts of a recovery: what is lost, and the commands that lead to a working cluster.

use std::net::IpAddr;
use std::path::Path;

use backup::format_time;
use go_compat::{Url, join_host_port, shell_word};
use membership::Member;

use super::apply::KEPT_SUFFIX;
use super::{Method, Recovery};
use crate::check::Survivor;

/// The bump of a restored database, which etcd's documentation advises.
pub(super) const DATABASE_BUMP: u64 = 1_000_000_000;

/// One step of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// What to do, and why.
    pub text: String,
    /// The shell commands.
    pub commands: Vec<String>,
}

fn step(text: impl Into<String>, commands: impl IntoIterator<Item = String>) -> Step {
    Step {
        text: text.into(),
        commands: commands.into_iter().collect(),
    }
}

fn path_word(path: &Path) -> String {
    shell_word(&path.components().as_path().to_string_lossy())
}

impl Recovery {
    /// Returns which copy holds the most.
    pub fn choice(&self) -> String {
        let dir = |at: usize| self.survivors[at].dir.display();
        let (index, revision) = self.kept_by(self.method);
        match self.method {
            Method::Restart => "the directories form a quorum; start their members".to_owned(),
            Method::Force(at) => format!(
                "{} holds the most: entries up to {index}, revision {revision} or later",
                dir(at)
            ),
            Method::Database(at) => {
                format!(
                    "the database in {} holds the most: entries up to {index}, revision {revision}",
                    dir(at)
                )
            }
            Method::Backup => {
                format!("the backup holds the most: entries up to {index}, revision {revision}")
            }
        }
    }

    /// Returns what the recovery loses.
    pub fn loss(&self) -> String {
        let (index, _) = self.kept_by(self.method);
        match (self.method, self.discarded_entries()) {
            (Method::Restart, _) => "nothing".to_owned(),
            (_, 0) => format!(
                "nothing that these copies have, but any writes that the lost members took after entry {index}"
            ),
            (_, count) => format!(
                "entries {} to {}, which may have been acknowledged but are uncommitted or unreadable here, and any later \
                 writes that the lost members took",
                index + 1,
                index + count
            ),
        }
    }

    /// Returns the first member of the recovered cluster. Without a record, it has etcd's defaults.
    pub(super) fn first_member(&self) -> Member {
        let data = self.survivors[self.home()].data.as_ref();
        data.and_then(|data| data.member()).map_or_else(
            || Member {
                name: "default".to_owned(),
                peer_urls: vec!["http://localhost:2380".to_owned()],
                client_urls: vec!["http://localhost:2379".to_owned()],
                ..Member::default()
            },
            named,
        )
    }

    /// Returns the steps that remain. `is_applied` means that the first member's directory is
    /// ready.
    pub fn steps(&self, is_applied: bool) -> Vec<Step> {
        if self.method == Method::Restart {
            let members = self
                .intact()
                .filter_map(|(survivor, data)| Some(start(survivor, &named(data.member()?))));
            return vec![step(
                "Start these members, each on its host and with its other usual flags.",
                members,
            )];
        }
        let (home, first) = (&self.survivors[self.home()], self.first_member());
        let mut steps = vec![step(
            "Make sure that no other member of the old cluster can start again.",
            [],
        )];
        let usual = "with its other usual flags";
        if matches!(self.method, Method::Force(_)) && !is_applied {
            let copies = directories(home).map(|dir| format!("cp -a {dir} {dir}{KEPT_SUFFIX}"));
            steps.push(step("Keep a copy.", copies));
            steps.push(step(
                format!("Start {} as a single-member cluster, {usual}. Remove --force-new-cluster before its next start.", first.name),
                [format!("{} --force-new-cluster", start(home, &first))],
            ));
        } else {
            if !is_applied {
                steps.push(step(
                    "Move the old data aside, and restore.",
                    self.restore_commands(home, &first),
                ));
            }
            steps.push(step(
                format!("Start {}, {usual}.", first.name),
                [start(home, &first)],
            ));
        }
        steps.extend(self.additions(&first));
        steps
    }

    fn restore_commands(&self, home: &Survivor, first: &Member) -> Vec<String> {
        let mut commands: Vec<String> = directories(home)
            .map(|dir| format!("mv {dir} {dir}{KEPT_SUFFIX}"))
            .collect();
        let restore = match self
            .backup
            .as_ref()
            .filter(|_| self.method == Method::Backup)
        {
            Some(backup) => {
                let source = &backup.source;
                let mut keys: Vec<String> = source
                    .identities
                    .iter()
                    .map(|path| shell_word(path))
                    .collect();
                if keys.is_empty() && backup.manifest.encrypted {
                    keys.push("KEY_FILE".to_owned());
                }
                let keys: String = keys.iter().flat_map(|key| [" --identity ", key]).collect();
                let (url, time) = (shell_word(&source.url), format_time(backup.manifest.time));
                format!(
                    "etcdutl backup restore {url} --history {} --to-time {time}{keys}",
                    shell_word(&source.history)
                )
            }
            None => format!(
                "etcdutl snapshot restore {}{KEPT_SUFFIX}/member/snap/db --skip-hash-check --bump-revision {DATABASE_BUMP} \
                 --mark-compacted",
                path_word(&home.dir)
            ),
        };
        commands.push(format!(
            "{restore} {} --initial-cluster {} --initial-cluster-token {}",
            identity_flags(home, first),
            shell_word(&initial_cluster([first])),
            self.token()
        ));
        commands
    }

    /// Returns a cluster token that differs from the old one, so that old members are rejected.
    pub(super) fn token(&self) -> String {
        format!("recovered-at-{}", self.kept_by(self.method).0)
    }

    /// Returns one step for each other member.
    fn additions(&self, first: &Member) -> Vec<Step> {
        let data = self
            .survivors
            .iter()
            .filter_map(|survivor| survivor.data.as_ref());
        let members = data
            .max_by_key(|data| data.applied)
            .map(|data| &data.members[..]);
        let others = members
            .unwrap_or_default()
            .iter()
            .filter(|member| member.peer_urls != first.peer_urls);
        let (mut cluster, mut steps) = (vec![first.clone()], Vec::new());
        for member in others.map(named) {
            cluster.push(member.clone());
            let add = format!(
                "etcdctl --endpoints {} member add {} --peer-urls {}{}",
                shell_word(&first.client_urls.join(",")),
                shell_word(&member.name),
                shell_word(&member.peer_urls.join(",")),
                if member.is_learner { " --learner" } else { "" }
            );
            let place = Survivor {
                dir: format!("{}.recovered.etcd", member.name).into(),
                ..Survivor::default()
            };
            let cluster = shell_word(&initial_cluster(&cluster));
            let join = format!(
                "{} --initial-cluster {cluster} --initial-cluster-state existing",
                start(&place, &member)
            );
            let text = format!(
                "Add {}, start it on an empty data directory, and wait until it is healthy.",
                member.name
            );
            steps.push(step(text, [add, join]));
        }
        steps
    }
}

/// Returns a member with a name that can be printed. One that has never started has none.
fn named(member: &Member) -> Member {
    let name: String = member.name.chars().filter(|c| !c.is_control()).collect();
    Member {
        name: if name.is_empty() {
            format!("member-{:x}", member.id)
        } else {
            name
        },
        ..member.clone()
    }
}

/// Returns a survivor's data directory and its WAL directory, if that lies elsewhere.
fn directories(survivor: &Survivor) -> impl Iterator<Item = String> {
    let wal_dir = survivor
        .wal_dir
        .iter()
        .filter(|dir| !dir.starts_with(&survivor.dir));
    std::iter::once(&survivor.dir)
        .chain(wal_dir)
        .map(|dir| path_word(dir))
}

pub(super) fn initial_cluster<'m>(members: impl IntoIterator<Item = &'m Member>) -> String {
    let urls = |member: &'m Member| {
        member
            .peer_urls
            .iter()
            .map(move |url| format!("{}={url}", member.name))
    };
    members
        .into_iter()
        .flat_map(urls)
        .collect::<Vec<_>>()
        .join(",")
}

/// Returns the flags that the server and a restore have in common.
fn identity_flags(place: &Survivor, member: &Member) -> String {
    let wal_dir = place
        .wal_dir
        .as_ref()
        .map(|dir| format!(" --wal-dir {}", path_word(dir)));
    format!(
        "--name {} --data-dir {}{} --initial-advertise-peer-urls {}",
        shell_word(&member.name),
        path_word(&place.dir),
        wal_dir.unwrap_or_default(),
        shell_word(&member.peer_urls.join(","))
    )
}

/// Returns the command that starts a member.
fn start(place: &Survivor, member: &Member) -> String {
    let (flags, peers) = (
        identity_flags(place, member),
        listen_urls(&member.peer_urls),
    );
    if member.client_urls.is_empty() {
        return format!("etcd {flags} --listen-peer-urls {peers}");
    }
    let (advertised, clients) = (
        shell_word(&member.client_urls.join(",")),
        listen_urls(&member.client_urls),
    );
    format!(
        "etcd {flags} --listen-peer-urls {peers} --advertise-client-urls {advertised} --listen-client-urls {clients}"
    )
}

/// Returns the URLs on which to listen for advertised ones. A listener needs an address, not a
/// name.
fn listen_urls(advertised: &[String]) -> String {
    let listen = |text: &String| match Url::parse(text) {
        Ok(url)
            if !url.is_unix()
                && url.hostname() != "localhost"
                && url.hostname().parse::<IpAddr>().is_err() =>
        {
            format!("{}://{}", url.scheme, join_host_port("0.0.0.0", url.port()))
        }
        _ => text.clone(),
    };
    let mut urls: Vec<String> = advertised.iter().map(listen).collect();
    urls.dedup();
    shell_word(&urls.join(","))
}
