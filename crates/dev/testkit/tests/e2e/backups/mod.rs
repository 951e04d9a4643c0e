//! Continuous backups and recovery, with real binaries and real stores.

mod age;
mod altered_stores;
mod bad_files;
mod directories;
mod histories;
mod load;
mod omissions;
mod plaintext;
mod prediction;
mod prune;
mod recover;
mod recover_forks;
mod recover_result;
mod recover_steps;
mod secrets;
mod stores;
mod tools;
mod undo;
mod unsafe_states;

use std::path::{Path, PathBuf};

use serde_json::Value;
use tempfile::TempDir;
use testkit::{Builder, Etcdctl, Output, Server, own, scrape, wait};

/// The flag that asks for unencrypted backups. A later value of the flag overrides it.
pub const PLAINTEXT: &str = "--backup-encryption-recipient=none";

/// A backup URL, with the variables that it needs and a scratch directory.
pub struct Backup {
    url: String,
    env: Vec<(String, String)>,
    home: TempDir,
}

impl Backup {
    pub fn directory() -> Self {
        Self::directory_in(TempDir::new().unwrap())
    }

    fn directory_in(home: TempDir) -> Self {
        let url = format!("file://{}/backups", home.path().display());
        std::fs::create_dir(home.path().join("backups")).unwrap();
        Self {
            url,
            env: Vec::new(),
            home,
        }
    }

    fn bucket(env: Vec<(String, String)>) -> Self {
        let url = format!("s3://{}/some/prefix", testkit::s3::BUCKET);
        Self {
            url,
            env,
            home: TempDir::new().unwrap(),
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Returns the flags for unencrypted backups.
    pub fn flags(&self) -> [String; 3] {
        let [url, interval] = self.undecided_flags();
        [url, interval, PLAINTEXT.to_owned()]
    }

    /// Returns the flags without a choice of encryption.
    pub fn undecided_flags(&self) -> [String; 2] {
        [
            format!("--backup-url={}", self.url),
            "--backup-interval=200ms".to_owned(),
        ]
    }

    /// Returns a single member that writes here, by default without encryption.
    fn member(&self) -> Builder {
        self.undecided_member().arg(PLAINTEXT)
    }

    /// Returns a single member with this URL, but without a choice of encryption.
    fn undecided_member(&self) -> Builder {
        let flags = self.undecided_flags().into_iter();
        let builder = flags.fold(Server::builder(own::etcd()), Builder::arg);
        self.env
            .iter()
            .fold(builder, |builder, (name, value)| builder.env(name, value))
    }

    /// Returns a member that has formed its cluster before it got these backups and `flag`.
    fn existing_member(&self, flag: &str) -> Server {
        let mut server = Server::builder(own::etcd()).start().unwrap();
        self.flags().iter().for_each(|flag| server.add_arg(flag));
        server.add_arg(flag);
        server.restart().unwrap();
        server
    }

    /// Returns `etcdutl`, which runs in the scratch directory.
    fn etcdutl(&self) -> Etcdctl {
        Etcdctl {
            env: self.env.clone(),
            dir: Some(self.home.path().to_path_buf()),
            ..Etcdctl::offline(own::etcdutl())
        }
    }

    /// Runs `etcdutl backup COMMAND URL ARGS`.
    pub fn run(&self, command: &str, args: &[&str]) -> Output {
        self.etcdutl()
            .run(["backup", command, &self.url].iter().chain(args))
    }

    pub fn json(&self, command: &str, args: &[&str]) -> Value {
        serde_json::from_str(&self.run(command, &[args, &["-w", "json"]].concat()).ok()).unwrap()
    }

    /// Asserts that a command fails with a message that contains `part`.
    fn fails(&self, command: &str, args: &[&str], part: &str) {
        let output = self.run(command, args);
        assert!(
            output.code != 0 && output.err().contains(part),
            "{command} {args:?}: {}",
            output.err()
        );
    }

    /// Returns the files of a `file://` backup whose paths contain `part`, sorted.
    fn files(&self, part: &str) -> Vec<PathBuf> {
        let mut dirs = vec![self.path("backups")];
        let mut files = Vec::new();
        while let Some(dir) = dirs.pop() {
            for path in std::fs::read_dir(dir)
                .unwrap()
                .map(|entry| entry.unwrap().path())
            {
                if path.is_dir() { &mut dirs } else { &mut files }.push(path);
            }
        }
        files.retain(|path| path.to_string_lossy().contains(part));
        files.sort();
        files
    }

    /// Restores a snapshot with these flags, turns it into a data directory with `etcdutl`, and
    /// starts `etcd` on that.
    pub fn serve(&self, flags: &[&str], etcdutl: &Path, etcd: &Path) -> Server {
        self.run("restore", &[flags, &["--output", "restored.db"]].concat())
            .ok();
        let dir = TempDir::new_in(self.home.path())
            .unwrap()
            .keep()
            .join("data");
        let snapshot = self.path("restored.db");
        let args = [
            "snapshot",
            "restore",
            snapshot.to_str().unwrap(),
            "--data-dir",
            dir.to_str().unwrap(),
        ];
        Etcdctl::offline(etcdutl).ok(&[&args[..], &IDENTITY].concat());
        Server::builder(etcd).data_dir(dir).start().unwrap()
    }
}

/// The flags that restore a data directory with the member and cluster ID of a test server.
const IDENTITY: [&str; 3] = [
    "--name=m1",
    "--initial-cluster=m1=http://127.0.0.1:2380",
    "--initial-advertise-peer-urls=http://127.0.0.1:2380",
];

fn ctl(server: &Server) -> Etcdctl {
    server.etcdctl(own::etcdctl())
}

/// Runs `etcdctl backup now` until it succeeds, and returns the status.
pub fn back_up(server: &Server, flags: &[&str]) -> Value {
    let mut last = String::new();
    let done = wait::until(wait::TIMEOUT, || {
        let output = ctl(server).run(
            ["backup", "now", "-w", "json", "--command-timeout=30s"]
                .iter()
                .chain(flags),
        );
        last = output.err();
        (output.code == 0).then(|| serde_json::from_str(&output.out()).unwrap())
    });
    done.unwrap_or_else(|| panic!("no backup: {last}"))
}

/// Waits until a metric without labels satisfies `is_reached`.
fn wait_for_metric(server: &Server, name: &str, is_reached: impl Fn(f64) -> bool) {
    let value = || {
        scrape::scrape(&server.endpoint())[name]
            .samples
            .values()
            .next()
            .copied()
    };
    let reached = wait::until(wait::TIMEOUT, || value().filter(|value| is_reached(*value)));
    assert!(reached.is_some(), "{name} is {:?}", value());
}

/// Corrupts the database in `dir`, and marks the member so that its WAL cannot stand in for it.
fn ruin(dir: &Path) {
    std::fs::write(dir.join("member/snap/db"), "garbage").unwrap();
    std::fs::write(dir.join("member/quarantined"), "a test").unwrap();
}

/// Returns the `value` of a key as `etcdctl` prints it.
fn value(server: &Server, key: &str) -> String {
    ctl(server)
        .ok(&["get", key, "--print-value-only"])
        .trim_end()
        .to_owned()
}

/// Runs a shell script in which `etcdctl` talks to `server`.
fn shell(script: &str, server: &Server) -> String {
    let mut bash = Etcdctl::offline("bash");
    let bin = own::etcdctl().parent().unwrap().display().to_string();
    bash.env = vec![
        (
            "PATH".to_owned(),
            format!("{bin}:{}", std::env::var("PATH").unwrap()),
        ),
        ("ETCDCTL_ENDPOINTS".to_owned(), server.endpoint()),
    ];
    bash.run_with_input(["-e"], script.as_bytes()).ok()
}
