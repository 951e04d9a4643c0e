//! The steps that remain after `init` and `cert`. Their commands are for a POSIX shell on this machine.

use std::fmt;
use std::path::Path;

use go_compat::shell_word;

use crate::recover::words::path_word;
use crate::setup::{
    ADMIN, Backups, CLIENT_SETTINGS, MEMBER_SETTINGS, Member, Placement, USERS, endpoints,
    initial_cluster,
};

const IF_STUCK: &str = "If that takes a minute, interrupt it, and read the members' logs:";

/// Numbered steps, each with a text and its commands.
pub(super) struct Steps<'a> {
    /// The cluster folder, as a word of a command.
    dir: String,
    placement: &'a Placement,
    list: Vec<(String, Vec<String>)>,
}

impl<'a> Steps<'a> {
    pub fn new(dir: &Path, placement: &'a Placement) -> Self {
        Self {
            dir: path_word(dir),
            placement,
            list: Vec::new(),
        }
    }

    /// Returns the steps that start a new cluster.
    pub fn form(mut self, members: &[Member], backups: Option<&Backups>) -> Self {
        if let Some(backups) = backups {
            self.prepare_backups(backups);
        }
        self.start(members);
        self.add(
            &format!("Point etcdctl at the cluster, and wait until it has formed.\n{IF_STUCK}"),
            vec![self.load_admin(), wait_until_healthy("")],
        );
        self.add(
            "Record that the cluster exists, so that members without data never form an empty one:",
            vec![self.edit_settings(members, "s/STATE=new/STATE=existing/")],
        );
        self.check();
        self
    }

    /// Returns the steps that add `member` to the others in `cluster`.
    pub fn join(mut self, member: &Member, cluster: &[Member]) -> Self {
        self.start(std::slice::from_ref(member));
        let only = format!("ETCDCTL_ENDPOINTS={} ", shell_word(&member.client_url()));
        self.add(
            &format!("Wait until it has joined the cluster and caught up.\n{IF_STUCK}"),
            vec![self.load_admin(), wait_until_healthy(&only)],
        );
        let assign = |variable: &str, value: String| format!("s|{variable}=.*|{variable}={value}|");
        let list = assign("ETCD_INITIAL_CLUSTER", initial_cluster(cluster));
        let endpoints = assign("ETCDCTL_ENDPOINTS", endpoints(cluster));
        let commands = vec![
            self.edit_settings(cluster, &list),
            format!("sed -i '{endpoints}' {}", self.admin_settings()),
            self.load_admin(),
        ];
        self.add(
            "Add it to the settings of the members and of etcdctl. No restart is needed:",
            commands,
        );
        self.check();
        self
    }

    /// Returns the steps that create a user with its own prefix.
    pub fn add_user(mut self, name: &str) -> Self {
        self.add(
            &format!(
                "If you manage the users with `etcdctl auth apply`, add this one to that file, because --prune deletes\n\
                 all others. Otherwise create it. This one may read and write the keys that start with /{name}/:"
            ),
            vec![
                self.load_admin(),
                format!("etcdctl user add {name} --no-password"),
                format!("etcdctl role add {name}"),
                format!("etcdctl role grant-permission {name} readwrite /{name}/ --prefix"),
                format!("etcdctl user grant-role {name} {name}"),
            ],
        );
        let settings = format!("{}/{USERS}/{name}/{CLIENT_SETTINGS}", self.dir);
        self.add(
            "Try the certificate:",
            vec![format!(
                "(. {settings} && etcdctl get /{name}/ --prefix --count-only -w fields)"
            )],
        );
        self
    }

    /// Returns the step for a certificate without a user name.
    pub fn add_password_user(mut self) -> Self {
        self.add(
            "The certificate only lets a client connect. Create a user with a password for it to log in as, with\n\
             `etcdctl user add NAME` and `etcdctl user grant-role NAME ROLE`, or with `etcdctl auth apply`.",
            Vec::new(),
        );
        self
    }

    /// Returns the steps that install renewed certificates.
    pub fn renew(mut self, members: &[Member], has_users: bool) -> Self {
        if let Placement::Hosts { config_dir, .. } = self.placement
            && !members.is_empty()
        {
            // A rename replaces each file, so that a member never reads half of it.
            let install = format!(
                "cd {} && mkdir -p .new && tar -xoC .new && chmod 644 .new/* && mv .new/* . && rmdir .new",
                path_word(config_dir)
            );
            self.add(
                "Install the members' certificates and CA files. They take effect without a restart:",
                vec![self.send(members, "ca.crt peer-ca.crt server.crt peer.crt", &install)],
            );
        }
        if has_users {
            self.add(
                "Give each client its new certificate and ca.crt. Its key stays the same.",
                Vec::new(),
            );
        }
        self
    }

    fn prepare_backups(&mut self, backups: &Backups) {
        let Some(directory) = &backups.directory else {
            let text = format!(
                "Create the bucket, and put its region and credentials into each member's {MEMBER_SETTINGS}."
            );
            return self.add(&text, Vec::new());
        };
        let directory = path_word(directory);
        if self.placement.is_local() {
            let create = format!("mkdir -p {directory}");
            return self.add("Create the directory for the backups:", vec![create]);
        }
        let text = format!(
            "On every host, mount the shared volume for {directory}. The user etcd needs the same ID on all."
        );
        self.add(&text, Vec::new());
    }

    fn start(&mut self, members: &[Member]) {
        let dir = &self.dir;
        if self.placement.is_local() {
            let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
            let start = format!(
                "(set -a; . {dir}/$m/{MEMBER_SETTINGS}; exec etcd) > {dir}/$m/etcd.log 2>&1 &"
            );
            let command = format!("for m in {}; do\n  {start}\ndone", names.join(" "));
            return self.add("Start each new member:", vec![command]);
        }
        let install = "mkdir -p etcd-init && tar -xoC etcd-init && sh etcd-init/install.sh && rm -r etcd-init";
        self.add(
            "With Stele installed on each new host, install its folder and start its member. If the package has\n\
             started a single member there that has no keys, install.sh stops it and moves its data aside:",
            vec![self.send(members, ".", install)],
        );
    }

    fn check(&mut self) {
        self.add("Check the cluster:", vec!["etcdctl status".to_owned()]);
    }

    /// Returns a loop that pipes an archive of `files` from each member's folder into `command` on its host.
    fn send(&self, members: &[Member], files: &str, command: &str) -> String {
        let (dir, command) = (&self.dir, shell_word(command));
        let body =
            format!("tar -cC {dir}/${{m%=*}} {files} | ssh root@${{m#*=}} \\\n    {command}");
        for_each(members, &body)
    }

    /// Returns the command that runs a `sed` script on the members' settings, here and on their hosts.
    fn edit_settings(&self, members: &[Member], script: &str) -> String {
        let (dir, sed) = (&self.dir, format!("sed -i {}", shell_word(script)));
        if self.placement.is_local() {
            return format!("{sed} {dir}/*/{MEMBER_SETTINGS}");
        }
        let here = format!("{sed} {dir}/${{m%=*}}/{MEMBER_SETTINGS}");
        let there = format!("ssh root@${{m#*=}} \"{sed} /etc/default/etcd\"");
        for_each(members, &format!("{here} &&\n    {there}"))
    }

    fn admin_settings(&self) -> String {
        format!("{}/{ADMIN}/{CLIENT_SETTINGS}", self.dir)
    }

    fn load_admin(&self) -> String {
        format!(". {}", self.admin_settings())
    }

    fn add(&mut self, text: &str, commands: Vec<String>) {
        self.list.push((text.to_owned(), commands));
    }
}

/// Returns a loop that runs `body` with `$m` as `NAME=HOST` of each member, up to the first failure.
fn for_each(members: &[Member], body: &str) -> String {
    let pair = |member: &Member| format!("{}={}", member.name, member.host);
    let pairs: Vec<String> = members.iter().map(pair).collect();
    format!("for m in {}; do\n  {body} || break\ndone", pairs.join(" "))
}

/// The errors are hidden, because they would bury the error of an earlier step.
fn wait_until_healthy(variables: &str) -> String {
    format!("until {variables}etcdctl endpoint health 2>/dev/null; do sleep 1; done")
}

/// Indents the commands by five spaces, and no other line by as many.
impl fmt::Display for Steps<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, (text, commands)) in (1..).zip(&self.list) {
            writeln!(f, "\n{number}. {}", text.replace('\n', "\n   "))?;
            if !commands.is_empty() {
                writeln!(f)?;
            }
            for line in commands.iter().flat_map(|command| command.lines()) {
                writeln!(f, "     {line}")?;
            }
        }
        Ok(())
    }
}
