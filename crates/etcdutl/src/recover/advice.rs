//! The commands that lead to a working cluster.

use std::net::IpAddr;
use std::path::Path;

use backup::format_time;
use data_dir::{DataDir, Marker};
use go_compat::{Url, join_host_port, shell_word};
use membership::Member;

use super::identity::named;
use super::keep::{self, Staging, path_word};
use super::{BackupEnd, Method, Recovery};
use crate::check::Survivor;
use crate::restrictions::Login;

/// The bump of a restored database, which etcd's documentation advises.
pub(super) const DATABASE_BUMP: u64 = 1_000_000_000;
/// Number of times that a printed `etcdctl` command is tried, a second apart.
const MAX_ATTEMPTS: u32 = 30;
/// A cluster rejects a membership change until its members have been connected for this long.
const STABLE_CONNECTION_SECONDS: u32 = 5;
/// Where a member serves clients unless a flag says otherwise.
const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";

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
    /// Returns the steps that remain. `is_applied` means that the first member's directory is
    /// ready.
    pub fn steps(&self, is_applied: bool) -> Vec<Step> {
        let choices = self.newer().iter().map(|newer| {
            let id = newer.history.id;
            let text = format!(
                "If history {id} is your cluster's and not a drill's, stop here and run recover again with --history {id}."
            );
            step(text, [])
        });
        let mut steps: Vec<Step> = choices.collect();
        if self.method == Method::Restart {
            let members = self
                .startable()
                .filter_map(|survivor| Some(start(survivor, &self.member_of(survivor)?)));
            steps.push(step(
                "Start these members, each on its host and with its other usual flags.",
                members,
            ));
        } else if let Some(first) = self.first_member() {
            steps.extend(self.first_steps(&first, is_applied));
            steps.extend(self.later_steps(&first));
        } else {
            steps.push(self.identification());
            let placeholder = Member {
                name: "NAME".to_owned(),
                peer_urls: vec!["PEER_URL".to_owned()],
                ..Member::default()
            };
            steps.extend(self.first_steps(&placeholder, is_applied));
        }
        steps.extend(self.client_restart());
        if self.method != Method::Restart {
            steps.push(step(
                "Set --data-dir in each member's service or manifest to the absolute path of the directory used above. \
                 Otherwise its next start uses the old path, which can lose the quorum or create an empty cluster.",
                [],
            ));
        }
        steps
    }

    /// Returns the step for clients that remember a revision, unless no write is lost. Forcing
    /// replays the log, so it cannot bump the revision as a restore does.
    fn client_restart(&self) -> Option<Step> {
        let reason = match self.method {
            Method::Restart if self.lost_in_directories().is_empty() => return None,
            Method::Restart | Method::Force(_) => {
                "The revision may go back, and a client that has seen a later one would miss new writes without an error."
            }
            Method::Database(_) | Method::Backup => {
                "The restore bumps the revision, but a repeated restore needs a larger --bump-revision than the one before, \
                 or the revision may go back."
            }
        };
        let action =
            "Restart all clients that watch or cache keys, such as Kubernetes API servers.";
        Some(step(format!("{action} {reason}"), []))
    }

    fn identification(&self) -> Step {
        let names: Vec<String> = self.old_members().iter().map(|m| named(m).name).collect();
        let flags = match names[..] {
            [] if self.restored().is_some_and(BackupEnd::lacks_key) => {
                "--identity, or with --name and --initial-advertise-peer-urls,".to_owned()
            }
            [] => "--name and --initial-advertise-peer-urls".to_owned(),
            _ => format!("--name (one of {})", names.join(", ")),
        };
        let text = format!(
            "The files do not say which member this is. Run recover again with {flags} to fill in NAME and PEER_URL, \
             and to get the commands for the other members."
        );
        step(text, [])
    }

    /// Returns the steps to a single-member cluster.
    fn first_steps(&self, first: &Member, is_applied: bool) -> Vec<Step> {
        let (home, name) = (&self.survivors[self.home()], &first.name);
        let mut steps = vec![step(
            "Make sure that no other member of the old cluster can start again.",
            [],
        )];
        let usual = "with its other usual flags";
        if matches!(self.method, Method::Force(_)) && !is_applied {
            steps.push(step("Keep a copy.", keep::copy(home)));
            steps.extend(rearm_force(&home.dirs()));
            steps.push(step(
                format!("Start {name} as a single-member cluster, {usual}. Remove --force-new-cluster before its next start."),
                [format!("{} --force-new-cluster", start(home, first))],
            ));
            return steps;
        }
        if !is_applied {
            let aside = keep::move_aside(home);
            let text = match aside {
                Some(_) => "Move the old data aside, and restore.".to_owned(),
                None => format!("Restore on the host of {name}; --name selects another member."),
            };
            let restore = self.restore_command(home, first);
            steps.push(step(text, aside.into_iter().chain([restore])));
        }
        // The files do not show whether the WAL is lost, or `--wal-dir` was forgotten.
        let text = if home.lacks_wal && home.wal_dir.is_none() {
            format!(
                "Start {name}, {usual} except --wal-dir. If such a WAL still exists, it may hold newer writes: \
                 put the old data back instead, and run recover again with --wal-dir."
            )
        } else {
            format!("Start {name}, {usual}.")
        };
        steps.push(step(text, [start(home, first)]));
        steps
    }

    fn restore_command(&self, home: &Survivor, first: &Member) -> String {
        let restore = match self.restored() {
            Some(backup) => restore_backup(backup, home),
            None => format!(
                "etcdutl snapshot restore {} --skip-hash-check --bump-revision {DATABASE_BUMP} \
                 --mark-compacted",
                path_word(&DataDir::new(&keep::place(home), None).db())
            ),
        };
        let into = |place: &Survivor| {
            format!(
                "{restore} {} --initial-cluster {} --initial-cluster-token {}",
                identity_flags(place, first),
                shell_word(&initial_cluster([first])),
                self.token()
            )
        };
        match Staging::new(home) {
            Some(staging) => [staging.create, into(&staging.place), staging.finish].join(" && "),
            None => into(home),
        }
    }

    /// Returns a cluster token that differs from the old one, so that old members are rejected.
    pub(super) fn token(&self) -> String {
        format!("recovered-at-{}", self.kept_by(self.method).0)
    }

    /// Returns the steps that need the first member to run.
    fn later_steps(&self, first: &Member) -> Vec<Step> {
        let restrictions = self.restrictions();
        let mut steps = Vec::new();
        // The command disarms all alarms, and a CORRUPT alarm needs the operator's judgment.
        if restrictions.no_space && !restrictions.corrupt {
            steps.push(step(
                "Disarm the NOSPACE alarm. It returns if the database still exceeds its quota.",
                [self.etcdctl(first, "alarm disarm")],
            ));
        }
        steps.extend(self.additions(first));
        let mut needs = Vec::new();
        let uses_tls = first.client_urls.iter().any(|url| url.starts_with("https"));
        needs.extend(uses_tls.then_some(
            "ETCDCTL_CACERT, and ETCDCTL_CERT and ETCDCTL_KEY if the members require a client certificate",
        ));
        needs.extend(match restrictions.login {
            Login::None => None,
            Login::Password => Some(
                "root's password as ETCDCTL_PASSWORD (or type it when asked), or another administrator as ETCDCTL_USER",
            ),
            Login::Certificate => Some("root's certificate as ETCDCTL_CERT and ETCDCTL_KEY"),
        });
        if !steps.is_empty() && !needs.is_empty() {
            let text = format!("For etcdctl, export {}.", needs.join("; and "));
            steps.insert(0, step(text, []));
        }
        steps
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
        let mut others: Vec<&Member> = self.old_members().iter().collect();
        others.retain(|member| !is_first(member));
        others.sort_by_key(|member| (member.name.is_empty(), member.is_learner, &member.name));
        let mut cluster = vec![first.clone()];
        let add = |member: &Member| {
            cluster.push(named(member));
            self.addition(member, &cluster)
        };
        others.into_iter().map(add).collect()
    }

    /// Returns the step that adds `old`, the last member of `cluster`.
    fn addition(&self, old: &Member, cluster: &[Member]) -> Step {
        let (first, member) = (&cluster[0], named(old));
        // The addition of a voter that never starts may be what has cost the quorum.
        let has_started = !old.name.is_empty();
        let is_learner = member.is_learner || !has_started;
        let add = format!(
            "member add {} --peer-urls {}{}",
            shell_word(&member.name),
            shell_word(&member.peer_urls.join(",")),
            if is_learner { " --learner" } else { "" }
        );
        let mut commands = Vec::new();
        if cluster.len() > 2 {
            commands.push(format!("sleep {STABLE_CONNECTION_SECONDS}"));
        }
        commands.push(self.etcdctl(first, &add));
        commands.push(format!(
            "{} --initial-cluster {} --initial-cluster-state existing",
            start(&self.new_directory(&member.name), &member),
            shell_word(&initial_cluster(cluster))
        ));
        // The list is a linearizable read, which works also while an alarm fails a health check.
        if !is_learner && !member.client_urls.is_empty() {
            commands.push(self.etcdctl(&member, "member list"));
        }
        let name = &member.name;
        let text = if has_started {
            format!(
                "Add {name}, start it on its host with an empty data directory and its other usual flags, and wait until it has caught up."
            )
        } else {
            format!(
                "Skip this step unless you need {name}, which never started. Add it as a learner, start it, and promote it once it has caught up."
            )
        };
        step(text, commands)
    }

    /// Returns a command that sends `args` to `member`, and retries while the cluster is not ready.
    fn etcdctl(&self, member: &Member, args: &str) -> String {
        let endpoints = match &member.client_urls[..] {
            [] => DEFAULT_CLIENT_URL.to_owned(),
            urls => shell_word(&urls.join(",")),
        };
        // `etcdctl` fails if a flag is also set as a variable.
        let (prepare, user) = match self.restrictions().login {
            Login::Password => (
                r#"set --; [ -n "${ETCDCTL_USER-}" ] || { unset ETCDCTL_USER; set -- --user root; }; "#,
                r#" "$@""#,
            ),
            Login::None | Login::Certificate => ("", ""),
        };
        format!(
            "(unset ETCDCTL_ENDPOINTS; {prepare}for try in $(seq {MAX_ATTEMPTS}); do \
             etcdctl --endpoints {endpoints}{user} {args} && exit; sleep 1; done; exit 1)"
        )
    }
}

/// Returns the step that lets a member force a cluster although its last start had the same flag.
fn rearm_force(dirs: &DataDir) -> Option<Step> {
    let text = "Delete the record that makes --auto-join ignore a repeated --force-new-cluster.";
    let command = format!("rm -f {}", path_word(&dirs.marker(Marker::AutoJoin)));
    dirs.local_state(&disk::RealFs)
        .is_force_spent()
        .then(|| step(text, [command]))
}

/// Returns the command that restores `backup` after the data of `home` has been moved aside.
fn restore_backup(backup: &BackupEnd, home: &Survivor) -> String {
    let source = &backup.source;
    let key = |path: &String| {
        let moved = keep::moved(home, Path::new(path));
        moved.map_or_else(|| shell_word(path), |path| path_word(&path))
    };
    let mut keys: Vec<String> = source.identities.iter().map(key).collect();
    keys.extend(backup.lacks_key().then(|| "KEY_FILE".to_owned()));
    let keys: String = keys.iter().flat_map(|key| [" --identity ", key]).collect();
    let moved = source.directory().and_then(|dir| keep::moved(home, &dir));
    format!(
        "etcdutl backup restore {} --history {} --to-time {}{keys}",
        moved.map_or_else(|| shell_word(&source.url), |dir| path_word(&dir)),
        shell_word(&source.history),
        format_time(backup.manifest.time)
    )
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
