//! The commands that lead to a working cluster.

use std::net::IpAddr;
use std::path::Path;

use data_dir::DataDir;
use data_dir::peer::shares_url;
use data_dir::recovery::startable;
use go_compat::{Url, join_host_port, shell_word};
use membership::Member;

use super::identity::named;
use super::words::{path_word, wal_flag};
use super::{BackupEnd, Method, NO_BACKUP, Recovery, service_user};
use crate::Bump;
use crate::restrictions::Login;

/// Number of times that a printed `etcdctl` command is tried, a second apart.
const MAX_ATTEMPTS: u32 = 30;
/// A cluster rejects a membership change until its members have been connected for this long.
const STABLE_CONNECTION_SECONDS: u32 = 5;
/// Where a member serves clients unless a flag says otherwise.
const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";
/// Stands for the file with the private key.
const KEY_PLACEHOLDER: &str = "KEY_FILE";
/// Stands for the members' `--backup-url`.
const URL_PLACEHOLDER: &str = "BACKUP_URL";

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
        let mut steps = Vec::new();
        for id in self.newer().iter().map(|newer| newer.history.id) {
            let text = format!(
                "If history {id} is your cluster's, and not that of a drill or of a recovery that you are undoing, stop here and run recover again with --history {id}."
            );
            steps.push(step(text, []));
        }
        if self.method == Method::Restart {
            let dirs = startable(&self.remnants)
                .into_iter()
                .map(|at| &self.survivors[at]);
            let starts = dirs.filter_map(|it| Some(start(&it.live, &self.member_of(it)?)));
            // The flag keeps members from forming an empty cluster on paths that their hosts lack.
            let starts =
                starts.map(|command| format!("{command} --initial-cluster-state existing"));
            let text = "Start these members, each on its host and with its other usual flags. \
                        If a directory is a copy from another host, use the original's path instead.";
            steps.push(step(text, starts));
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
            let text = "Set --data-dir in each member's service or manifest to the absolute path of the directory used above. \
                        Otherwise its next start uses the old path, which can lose the quorum or create an empty cluster.";
            steps.push(step(text, []));
        }
        steps
    }

    /// Returns the step for clients that remember a revision, if a restart loses writes.
    fn client_restart(&self) -> Option<Step> {
        let text = "Restart all clients that watch or cache keys, such as Kubernetes API servers. The revision may go back, \
                    and a client that has seen a later one would miss new writes without an error.";
        let goes_back = self.method == Method::Restart && !self.lost_in_directories().is_empty();
        goes_back.then(|| step(text, []))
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
        let home = self.home();
        let name = &first.name;
        let text = "Make sure that no other member of the old cluster can start again.";
        let mut steps = vec![step(text, [])];
        if !is_applied {
            let mut text = format!("Make {name} a single-member cluster. This keeps its old data.");
            if self.forgotten_history().is_some() {
                text = format!(
                    "{text} Replace {URL_PLACEHOLDER} with the members' --backup-url, or with '{NO_BACKUP}' if the backups are lost."
                );
            }
            steps.push(step(text, [self.apply_command(first)]));
        }
        let usual = "with its other usual flags";
        let mut text = format!("Start {name}, {usual}.");
        // The files do not show whether the WAL is lost, or `--wal-dir` was forgotten.
        if home.lacks_wal && wal_flag(&home.live).is_empty() {
            text = format!(
                "Start {name}, {usual} except --wal-dir. If such a WAL still exists, it may hold newer writes: \
                 put the old data back instead, and run recover again with --wal-dir."
            );
        }
        steps.push(step(text, [start(&home.live, first)]));
        steps
    }

    /// Returns the command that repeats this comparison, and applies its result.
    fn apply_command(&self, first: &Member) -> String {
        let mut words = vec!["etcdutl recover".to_owned()];
        words.extend(self.survivors.iter().map(|it| path_word(&it.dir)));
        let dirs = self.survivors.iter().map(|it| &it.live);
        if dirs.clone().any(|it| !wal_flag(it).is_empty()) {
            words.extend(dirs.map(|it| format!("--wal-dir {}", path_word(&it.wal))));
        }
        if let Some(backup) = &self.backup {
            words.push(backup_flags(backup, self.method == Method::Backup));
        } else if self.options.ignores_backups {
            words.push(format!("--backup {NO_BACKUP}"));
        } else if self.forgotten_history().is_some() {
            words.push(format!("--backup {URL_PLACEHOLDER}"));
        }
        if let Bump::By(amount) = self.options.bump {
            words.push(format!("--bump-revision {amount}"));
        }
        let name = shell_word(&first.name);
        let urls = shell_word(&first.peer_urls.join(","));
        words.push(format!(
            "--name {name} --initial-advertise-peer-urls {urls} --apply"
        ));
        words.join(" ")
    }

    /// Returns the steps that need the first member to run.
    fn later_steps(&self, first: &Member) -> Vec<Step> {
        let restrictions = self.restrictions();
        let mut steps = Vec::new();
        // The command disarms all alarms, and a CORRUPT alarm needs the operator's judgment.
        if restrictions.no_space && !restrictions.corrupt {
            let text =
                "Disarm the NOSPACE alarm. It returns if the database still exceeds its quota.";
            steps.push(step(text, [self.etcdctl(first, "alarm disarm")]));
        }
        let additions = self.additions(first);
        // The record outlasts the flag, so the additions must stay.
        if !additions.is_empty() && self.home().state.join.is_some() && self.has_learners() {
            let text = "If the other members have --auto-join, skip the steps that add them: move their old data aside, \
                        and start them with their usual configuration. They join by themselves.";
            steps.push(step(text, []));
        }
        steps.extend(additions);
        let uses_tls = first.client_urls.iter().any(|url| url.starts_with("https"));
        let needs = credentials(uses_tls, restrictions.login);
        if !steps.is_empty() && !needs.is_empty() {
            let text = format!("For etcdctl, export {}.", needs.join("; and "));
            steps.insert(0, step(text, []));
        }
        steps
    }

    /// Returns one step for each other member.
    fn additions(&self, first: &Member) -> Vec<Step> {
        // A member that has got other URLs keeps its ID.
        let is_first = |it: &Member| {
            it.id == first.id || it.name == first.name || shares_url(it, &first.peer_urls)
        };
        let mut others = self.old_members();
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
        let first = &cluster[0];
        let member = named(old);
        let name = shell_word(&member.name);
        let urls = shell_word(&member.peer_urls.join(","));
        // A voter that fails to start would cost the quorum again.
        let role = if self.has_learners() {
            " --learner"
        } else {
            ""
        };
        let add = format!("member add {name} --peer-urls {urls}{role}");
        let pause = (cluster.len() > 2).then(|| format!("sleep {STABLE_CONNECTION_SECONDS}"));
        let mut commands = Vec::from_iter(pause);
        commands.push(self.etcdctl(first, &add));
        let dir = self.new_directory(&member.name);
        let creation = service_user::create_for(&self.home().live, &dir);
        commands.extend(creation.clone());
        commands.push(format!(
            "{} --initial-cluster {} --initial-cluster-state existing",
            start(&DataDir::new(&dir, None), &member),
            shell_word(&initial_cluster(cluster))
        ));
        let is_promoted = self.has_learners() && !old.name.is_empty() && !old.is_learner;
        commands.extend(is_promoted.then(|| self.promotion(first, &member.name)));
        let mut text = addition_text(old, self.has_learners());
        if creation.is_some() {
            text.push_str(" Run 'install' on that host too, so that the directory belongs to the service's user.");
        }
        if self.home().live.has_separate_wal() {
            text.push_str(" If it has a --wal-dir, move the files in that aside before the start.");
        }
        step(text, commands)
    }

    /// Returns a command that makes `first` promote the learner `name`, once that has started.
    fn promotion(&self, first: &Member, name: &str) -> String {
        let program = self.program(first);
        let row = format!(", started, {name}, ");
        // The pipe would hide a prompt for the password.
        let id = format!(
            "{program} member list </dev/null | grep -F {} | cut -d, -f1",
            shell_word(&row)
        );
        self.retried(&format!(
            r#"id=$({id}); [ -n "$id" ] && {program} member promote "$id""#
        ))
    }

    /// Returns a command that sends `args` to `member`, and retries while the cluster is not ready.
    fn etcdctl(&self, member: &Member, args: &str) -> String {
        self.retried(&format!("{} {args}", self.program(member)))
    }

    /// Returns the call of `etcdctl` for `member`, for use in [`Self::retried`].
    fn program(&self, member: &Member) -> String {
        let endpoints = match &member.client_urls[..] {
            [] => DEFAULT_CLIENT_URL.to_owned(),
            urls => shell_word(&urls.join(",")),
        };
        let user = match self.restrictions().login {
            Login::Password => r#" "$@""#,
            Login::None | Login::Certificate => "",
        };
        format!("etcdctl --endpoints {endpoints}{user}")
    }

    /// Returns a subshell that repeats `command` until it succeeds.
    fn retried(&self, command: &str) -> String {
        // `etcdctl` fails if a flag is also set as a variable.
        let prepare = match self.restrictions().login {
            Login::Password => {
                r#"set --; [ -n "${ETCDCTL_USER-}" ] || { unset ETCDCTL_USER; set -- --user root; }; "#
            }
            Login::None | Login::Certificate => "",
        };
        format!(
            "(unset ETCDCTL_ENDPOINTS; {prepare}for try in $(seq {MAX_ATTEMPTS}); do \
             {command} && exit; sleep 1; done; exit 1)"
        )
    }
}

/// Explains the step that adds the `old` member again.
fn addition_text(old: &Member, has_learners: bool) -> String {
    let name = named(old).name;
    let start = "start it on its host with an empty data directory and its other usual flags";
    let skip = format!("Skip this step unless you need {name}, which never started.");
    let risk = "Clusters before 3.4 have no learners, so the quorum can be lost until it runs.";
    match (has_learners, old.name.is_empty()) {
        (false, true) => format!("{skip} Add it as a voter, and start it. {risk}"),
        (false, false) => format!("Add {name} as a voter, and {start}. {risk}"),
        (true, true) => {
            format!("{skip} Add it as a learner, start it, and promote it once it has caught up.")
        }
        (true, false) if old.is_learner => format!("Add {name} as a learner, and {start}."),
        (true, false) => format!(
            "Add {name} as a learner, and {start}. Then promote it; repeat that command until it has caught up."
        ),
    }
}

/// Returns the variables that `etcdctl` needs.
fn credentials(uses_tls: bool, login: Login) -> Vec<&'static str> {
    let tls = match login {
        Login::Certificate => "ETCDCTL_CACERT",
        Login::None | Login::Password => {
            "ETCDCTL_CACERT, and ETCDCTL_CERT and ETCDCTL_KEY if the members require a client certificate"
        }
    };
    let user = match login {
        Login::None => None,
        Login::Password => Some(
            "root's password as ETCDCTL_PASSWORD, or another administrator as ETCDCTL_USER=NAME:PASSWORD",
        ),
        Login::Certificate => Some("root's certificate as ETCDCTL_CERT and ETCDCTL_KEY"),
    };
    uses_tls.then_some(tls).into_iter().chain(user).collect()
}

/// Returns the flags with which another command reads the same `backup`. Only a restore needs its key.
fn backup_flags(backup: &BackupEnd, is_restored: bool) -> String {
    let source = &backup.source;
    let keys = source.identities.iter().map(|it| {
        if can_read_again(Path::new(it)) {
            shell_word(it)
        } else {
            KEY_PLACEHOLDER.to_owned()
        }
    });
    let lacks_key = is_restored && backup.lacks_key();
    let keys = keys.chain(lacks_key.then(|| KEY_PLACEHOLDER.to_owned()));
    let mut keys: String = keys.flat_map(|key| [" --identity ".into(), key]).collect();
    if !source.identities.is_empty() && !source.requires_encryption {
        keys.push_str(" --require-encryption=false");
    }
    let url = shell_word(&source.url);
    let history = shell_word(&source.history);
    format!("--backup {url} --history {history}{keys}")
}

/// Returns whether another command finds the same content at `path`.
fn can_read_again(path: &Path) -> bool {
    let descriptors = ["/dev/stdin", "/dev/fd", "/proc/self"];
    path.is_file() && !descriptors.iter().any(|it| path.starts_with(it))
}

fn initial_cluster<'m>(members: impl IntoIterator<Item = &'m Member>) -> String {
    let mut pairs = Vec::new();
    for Member {
        name, peer_urls, ..
    } in members
    {
        pairs.extend(peer_urls.iter().map(|url| format!("{name}={url}")));
    }
    pairs.join(",")
}

/// Returns the command that starts a member.
fn start(dirs: &DataDir, member: &Member) -> String {
    let name = shell_word(&member.name);
    let dir = path_word(&dirs.root);
    let wal = wal_flag(dirs);
    let urls = shell_word(&member.peer_urls.join(","));
    let flags = format!("--name {name} --data-dir {dir}{wal} --initial-advertise-peer-urls {urls}");
    let peers = listen_urls(&member.peer_urls);
    let command = format!("etcd {flags} --listen-peer-urls {peers}");
    if member.client_urls.is_empty() {
        return command;
    }
    let advertised = shell_word(&member.client_urls.join(","));
    let clients = listen_urls(&member.client_urls);
    format!("{command} --advertise-client-urls {advertised} --listen-client-urls {clients}")
}

/// Returns the URLs on which to listen for advertised ones. A listener needs an address, not a
/// name.
fn listen_urls(advertised: &[String]) -> String {
    let is_name =
        |host: &str| !["", "localhost"].contains(&host) && host.parse::<IpAddr>().is_err();
    let listen = |text: &String| match Url::parse(text) {
        Ok(url) if !url.is_unix() && is_name(url.hostname()) => {
            format!("{}://{}", url.scheme, join_host_port("0.0.0.0", url.port()))
        }
        _ => text.clone(),
    };
    let mut urls: Vec<String> = advertised.iter().map(listen).collect();
    urls.dedup();
    shell_word(&urls.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_certificate_variables_are_named_once() {
        for login in [Login::None, Login::Password, Login::Certificate] {
            let text = credentials(true, login).join("; ");
            assert_eq!(text.matches("ETCDCTL_KEY").count(), 1, "{text}");
        }
    }
}
