//! The texts of a recovery: what is lost, and the commands that lead to a working cluster.

use std::net::IpAddr;

use backup::format_time;
use go_compat::{Url, join_host_port, shell_word};
use membership::Member;

use super::identity::named;
use super::keep::{self, path_word};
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
        if self.method == Method::Restart {
            return "nothing".to_owned();
        }
        let (index, _) = self.kept_by(self.method);
        let mut parts = Vec::new();
        if let count @ 1.. = self.discarded_entries() {
            parts.push(format!(
                "entries {} to {}, which may have been acknowledged but are uncommitted or unreadable here",
                index + 1,
                index + count
            ));
        }
        let lacks_wal =
            |survivor: &&Survivor| !survivor.has_wal && survivor.dir.join("member").exists();
        parts.extend(self.survivors.iter().filter(lacks_wal).map(|survivor| {
            format!(
                "any later entries in the WAL of {}, which was not found (if it is elsewhere, pass --wal-dir)",
                survivor.dir.display()
            )
        }));
        let later = format!("any writes that the lost members took after entry {index}");
        if parts.is_empty() {
            return format!("nothing that these copies have, but {later}");
        }
        format!("{}, and {later}", parts.join(", "))
    }

    /// Returns the steps that remain. `is_applied` means that the first member's directory is
    /// ready.
    pub fn steps(&self, is_applied: bool) -> Vec<Step> {
        if self.method == Method::Restart {
            let members = self
                .intact()
                .filter_map(|(survivor, _)| Some(start(survivor, &self.member_of(survivor)?)));
            return vec![step(
                "Start these members, each on its host and with its other usual flags.",
                members,
            )];
        }
        let (home, known) = (&self.survivors[self.home()], self.first_member());
        let first = known.clone().unwrap_or_else(|| Member {
            name: "NAME".to_owned(),
            peer_urls: vec!["PEER_URL".to_owned()],
            ..Member::default()
        });
        let mut steps = vec![step(
            "Make sure that no other member of the old cluster can start again.",
            [],
        )];
        let usual = "with its other usual flags";
        if matches!(self.method, Method::Force(_)) && !is_applied {
            steps.push(step("Keep a copy.", keep::copy(home)));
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
        if known.is_some() {
            steps.extend(self.additions(&first));
        } else {
            let text = "The files do not say which member this is. Run recover again with --name and \
                        --initial-advertise-peer-urls to fill in NAME and PEER_URL, and to get the commands for the other members.";
            steps.insert(0, step(text, []));
        }
        steps
    }

    fn restore_commands(&self, home: &Survivor, first: &Member) -> Vec<String> {
        let mut commands: Vec<String> = keep::move_aside(home).into_iter().collect();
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
                "etcdutl snapshot restore {}/member/snap/db --skip-hash-check --bump-revision {DATABASE_BUMP} \
                 --mark-compacted",
                path_word(&keep::place(home))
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
        // A member that has got other URLs keeps its ID.
        let is_first = |member: &Member| {
            member.id == first.id
                || member.name == first.name
                || member
                    .peer_urls
                    .iter()
                    .any(|url| first.peer_urls.contains(url))
        };
        let others = self.old_members().iter().filter(|member| !is_first(member));
        let endpoints = match &first.client_urls[..] {
            [] => "CLIENT_URL".to_owned(),
            urls => shell_word(&urls.join(",")),
        };
        let (mut cluster, mut steps) = (vec![first.clone()], Vec::new());
        for member in others.map(named) {
            cluster.push(member.clone());
            let add = format!(
                "etcdctl --endpoints {endpoints} member add {} --peer-urls {}{}",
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
                && !url.hostname().is_empty()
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
