//! Simulated hosts for the `sh` blocks of the manual: a directory and a loopback address each.
//!
//! A block runs unchanged, except that its absolute paths lead into the host's directory and its
//! addresses to loopback. `hosts.sh` supplies `systemctl` and the kubelet.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use testkit::{own, wait, web};

use super::shell::Shell;

/// The directories that the manual's commands change.
const SYSTEM_DIRECTORIES: [&str; 4] = ["/usr/bin/", "/opt/", "/etc/", "/var/"];

/// Prefixes every word that starts with a system directory with the host's root directory.
fn relocate(block: &str) -> String {
    let mut relocated = String::new();
    let mut is_in_word = false;
    for (index, c) in block.char_indices() {
        let starts_here = |directory: &&str| block[index..].starts_with(directory);
        if !is_in_word && SYSTEM_DIRECTORIES.iter().any(starts_here) {
            relocated.push_str("$ROOT");
        }
        relocated.push(c);
        is_in_word = c.is_alphanumeric() || "/._".contains(c);
    }
    relocated
}

/// Hosts, numbered from 1, on which an old etcd is installed as the members of one cluster.
pub struct Hosts {
    pub shell: Shell,
    count: usize,
}

impl Hosts {
    /// Installs `etcd`, and Stele's binaries in `./stele`. `settings` go into `/etc/default/etcd`,
    /// which does not end with a newline.
    pub fn install(count: usize, etcd: &Path, settings: &[&str]) -> Self {
        let mut hosts = Self {
            shell: Shell::start(),
            count,
        };
        for host in hosts.all() {
            hosts.link(host, "usr/bin/etcd", etcd);
            hosts.link(host, "usr/bin/etcdctl", &etcd.with_file_name("etcdctl"));
            hosts.link(host, "stele/etcd", &own::etcd());
            hosts.link(host, "stele/etcdctl", &own::etcdctl());
            hosts.link(host, "stele/etcdutl", &own::etcdutl());
            let variable = |(flag, value): (&str, String)| {
                format!("ETCD_{}={value}", flag.to_uppercase().replace('-', "_"))
            };
            let mut lines = hosts.flags(host).map(variable).to_vec();
            lines.extend(settings.iter().map(ToString::to_string));
            hosts.write(host, "etc/default/etcd", &lines.join("\n"));
        }
        let endpoints: Vec<String> = hosts.all().map(|host| hosts.endpoint(host)).collect();
        hosts.shell.run(include_str!("hosts.sh"));
        hosts
            .shell
            .run(&format!("export ETCDCTL_ENDPOINTS={}", endpoints.join(",")));
        hosts
    }

    /// Installs `etcd` and starts the cluster, which then has the version `minor`.
    pub fn start(count: usize, etcd: &Path, minor: &str, settings: &[&str]) -> Self {
        let mut hosts = Self::install(count, etcd, settings);
        for host in hosts.all() {
            hosts.ok(host, "systemctl start etcd");
        }
        hosts.wait_for_cluster_version(minor);
        hosts
    }

    pub fn all(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.count
    }

    pub fn root(&self, host: usize) -> PathBuf {
        self.shell.home().join(format!("host{host}"))
    }

    /// The `host:port` of a member's client URL.
    pub fn endpoint(&self, host: usize) -> String {
        format!("127.0.0.{host}:{}", self.shell.client_port.number())
    }

    /// The flags of a member, without their dashes.
    pub fn flags(&self, host: usize) -> [(&'static str, String); 7] {
        let peer = |host| format!("http://127.0.0.{host}:{}", self.shell.peer_port.number());
        let members: Vec<String> = self.all().map(|n| format!("m{n}={}", peer(n))).collect();
        let client = format!("http://{}", self.endpoint(host));
        let data = self.root(host).join("data");
        [
            ("name", format!("m{host}")),
            ("data-dir", data.display().to_string()),
            ("listen-client-urls", client.clone()),
            ("advertise-client-urls", client),
            ("listen-peer-urls", peer(host)),
            ("initial-advertise-peer-urls", peer(host)),
            ("initial-cluster", members.join(",")),
        ]
    }

    pub fn write(&self, host: usize, file: &str, text: &str) {
        let path = self.root(host).join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    pub fn read(&self, host: usize, file: &str) -> String {
        fs::read_to_string(self.root(host).join(file)).unwrap()
    }

    /// Installs a script that runs `binary`, because the procedures copy their binaries.
    fn link(&self, host: usize, file: &str, binary: &Path) {
        let script = format!("#!/bin/sh\nexec '{}' \"$@\"\n", binary.display());
        self.write(host, file, &script);
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(self.root(host).join(file), executable).unwrap();
    }

    /// Replaces the manual's addresses with those of these hosts.
    pub fn localize(&self, text: &str) -> String {
        let port = format!(":{}", self.shell.client_port.number());
        text.replace("10.0.0.", "127.0.0.").replace(":2379", &port)
    }

    /// Runs a block on a host. Returns whether its last command succeeded, and the output.
    pub fn run(&mut self, host: usize, block: &str) -> (bool, String) {
        let block = relocate(&self.localize(block));
        let script = format!("ROOT=~/host{host}; cd $ROOT\n{block}\necho \" $?\"");
        let output = self.shell.run(&script);
        let (output, code) = output.rsplit_once(' ').expect("the exit code is printed");
        (code == "0\n", output.to_owned())
    }

    /// Runs a block that must succeed, and returns its output.
    #[track_caller]
    pub fn ok(&mut self, host: usize, block: &str) -> String {
        let (succeeded, output) = self.run(host, block);
        assert!(succeeded, "{block}\n{output}\n{}", self.shell.log_tails());
        output
    }

    /// Repeats a block until it succeeds with `expected` in its output.
    #[track_caller]
    pub fn eventually(&mut self, host: usize, block: &str, expected: &str) {
        let mut last = (false, String::new());
        let matched = wait::until(wait::TIMEOUT, || {
            last = self.run(host, block);
            if last.0 && last.1.contains(expected) {
                return Some(());
            }
            std::thread::sleep(std::time::Duration::from_millis(200));
            None
        });
        let output = last.1;
        let logs = self.shell.log_tails();
        assert!(
            matched.is_some(),
            "{block}\nno {expected:?} in\n{output}\n{logs}"
        );
    }

    /// Waits until a member responds to `GET path` with `expected` in the body.
    #[track_caller]
    pub fn wait_for_http(&mut self, host: usize, path: &str, expected: &str) {
        let matched = wait::until(wait::TIMEOUT, || {
            let response = web::try_send(&self.endpoint(host), "GET", path, &[]).ok()?;
            response.text().contains(expected).then_some(())
        });
        let logs = self.shell.log_tails();
        assert!(
            matched.is_some(),
            "host {host}: no {expected} in {path}\n{logs}"
        );
    }

    #[track_caller]
    pub fn wait_for_cluster_version(&mut self, minor: &str) {
        for host in self.all() {
            self.wait_for_http(host, "/version", &format!("\"etcdcluster\":\"{minor}.0\""));
        }
    }
}
