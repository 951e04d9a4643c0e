//! Differential tests against etcd 3.7's `etcdutl`: the same command lines on the same files must
//! give the same output, errors and exit codes. Of help texts, only the structure is compared.

#![allow(clippy::disallowed_methods)] // test files need not be durable

use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::diff::help_structure;
use testkit::interop::{self, Version};
use testkit::{Server, need};

/// A directory that contains a snapshot, a data directory, and a data directory without a WAL.
struct Fixture {
    home: tempfile::TempDir,
    real: PathBuf,
}

/// The exit code and output of a run.
#[derive(Debug, PartialEq, Eq)]
struct RunOutput {
    code: Option<i32>,
    out: String,
    err: String,
}

impl Fixture {
    fn new() -> Result<Self, testkit::Skip> {
        let real = interop::etcdutl(Version::V37)?;
        let etcdctl = interop::etcdctl(Version::V37)?;
        let home = tempfile::tempdir().expect("failed to create a temporary directory");
        let mut server = Server::fresh(interop::etcd(Version::V37)?);
        let tool = server.etcdctl(&etcdctl);
        for i in 0..30 {
            tool.ok(&["put", &format!("key{i}"), &"v".repeat(i * 50)]);
        }
        tool.ok(&["del", "key3"]);
        tool.ok(&["compact", "20"]);
        tool.ok(&["put", "key4", "again"]);
        tool.ok(&["snapshot", "save", "s.db"]);
        std::fs::copy(server.home().join("s.db"), home.path().join("s.db")).unwrap();
        server.stop();
        let member = home.path().join("m1");
        testkit::files::copy_dir(server.data_dir(), &member);
        truncate_preallocation(&testkit::files::last_wal(&member), 4096);
        truncate_preallocation(&member.join("member/snap/db"), 1 << 20);
        let no_log = home.path().join("no-log");
        testkit::files::copy_dir(&member, &no_log);
        std::fs::remove_dir_all(no_log.join("member/wal")).unwrap();
        Ok(Self { home, real })
    }

    /// Runs a tool in a copy of the fixture, so that runs are isolated.
    fn run(&self, binary: &Path, args: &[&str]) -> RunOutput {
        let dir = tempfile::tempdir().unwrap();
        testkit::files::copy_dir(self.home.path(), dir.path());
        let output = Command::new(binary)
            .args(args)
            .current_dir(dir.path())
            .output()
            .unwrap();
        RunOutput {
            code: output.status.code(),
            out: help_structure(&String::from_utf8_lossy(&output.stdout))
                .split_inclusive('\n')
                .filter(|line| !testkit::diff::names_the_build(line))
                .collect(),
            err: help_structure(&errors(&String::from_utf8_lossy(&output.stderr))),
        }
    }

    fn compare(&self, args: &[&str]) {
        let mut ours = self.run(Path::new(env!("CARGO_BIN_EXE_etcdutl")), args);
        ours.err = without_added_flags(args[0], &ours.err);
        let mut real = self.run(&self.real, args);
        // etcd's tool seeks to the end of a directory, which fails only on some file systems.
        real.err = real
            .err
            .replace("seek m1: invalid argument", "read m1: is a directory");
        assert_eq!(ours, real, "etcdutl {}", args.join(" "));
    }
}

/// Removes `migrate --wal-dir`, which the real tool lacks, from a usage text.
fn without_added_flags(command: &str, text: &str) -> String {
    let is_added = |line: &str| command == "migrate" && line.contains("--wal-dir string");
    let lines = text.split_inclusive('\n');
    lines.filter(|line| !is_added(line)).collect()
}

/// Truncates most of a file's preallocated trailing zeros, because the fixture is copied often.
fn truncate_preallocation(path: &Path, unit: usize) {
    let content = std::fs::read(path).unwrap();
    let used = testkit::files::without_trailing_zeros(&content).len();
    let file = std::fs::File::options().write(true).open(path).unwrap();
    file.set_len(used.next_multiple_of(unit) as u64).unwrap();
}

/// Returns standard error without timestamped log lines and their Go stack traces.
fn errors(text: &str) -> String {
    let is_logged = |line: &str| {
        line.starts_with("20") && line.contains("Z\t")
            || line.starts_with('\t') && line.contains(".go:")
            || line.starts_with("go.etcd.io/")
            || line.starts_with("github.com/")
            || line.starts_with("main.")
            || line.starts_with("runtime.")
    };
    text.lines()
        .filter(|line| !is_logged(line))
        .flat_map(|line| [line, "\n"])
        .collect()
}

#[test]
fn commands_and_formats_match_etcd() {
    let fixture = need!(Fixture::new());
    for format in ["simple", "json", "fields", "table", "protobuf", "foo", ""] {
        fixture.compare(&["snapshot", "status", "s.db", "-w", format]);
        fixture.compare(&["-w", format, "hashkv", "s.db"]);
        fixture.compare(&["snapshot", "status", "missing", "-w", format]);
        fixture.compare(&["hashkv", "missing", "-w", format]);
    }
    for revision in [
        "0", "1", "19", "20", "21", "25", "30", "31", "32", "1000", "-1", "0x1a",
    ] {
        fixture.compare(&["hashkv", "--rev", revision, "s.db"]);
        fixture.compare(&["hashkv", "--rev", revision, "m1/member/snap/db"]);
    }
    for line in [
        "snapshot status m1/member/snap/db",
        "snapshot status",
        "snapshot status a b",
        "snapshot status m1",
        "snapshot stat s.db",
        "snapshot restore",
        "snapshot restore a b",
        "snapshot restore s.db",
        "snapshot restore s.db --data-dir new",
        "snapshot restore s.db --data-dir m1",
        "snapshot restore s.db --data-dir s.db",
        "snapshot restore s.db --data-dir new --wal-dir m1",
        "snapshot restore s.db --data-dir new --wal-dir wal",
        "snapshot restore missing --data-dir new",
        "snapshot restore m1 --data-dir new",
        "snapshot restore m1/member/snap/db --data-dir new",
        "snapshot restore m1/member/snap/db --data-dir new --skip-hash-check",
        "snapshot restore s.db --data-dir new --bump-revision 5",
        "snapshot restore s.db --data-dir new --mark-compacted",
        "snapshot restore s.db --data-dir new --mark-compacted --bump-revision 5",
        "snapshot restore s.db --bump-revision x",
        "snapshot restore s.db --bump-revision -1",
        "snapshot restore s.db --name foo",
        "snapshot restore s.db --initial-cluster foo",
        "snapshot restore s.db --initial-cluster default=foo",
        "snapshot restore s.db --initial-advertise-peer-urls foo",
        "snapshot restore s.db --initial-advertise-peer-urls http://127.0.0.1:99",
        "snapshot restore s.db --initial-advertise-peer-urls http://localhost:2380,http://localhost:2381",
        "snapshot restore s.db --initial-cluster default=http://localhost:2380,b=http://localhost:2380",
        "hashkv",
        "hashkv a b",
        "hashkv --rev x s.db",
        "hashkv --foo s.db",
        "defrag",
        "defrag --data-dir m1",
        "defrag --data-dir missing",
        "defrag --data-dir",
        "defrag --timeout 5",
        "migrate",
        "migrate --data-dir m1",
        "migrate --data-dir m1 --target-version 3.7",
        "migrate --data-dir m1 --target-version 3.6",
        "migrate --data-dir m1 --target-version 3.5",
        "migrate --data-dir m1 --target-version 3.4",
        "migrate --data-dir m1 --target-version 3.8",
        "migrate --data-dir m1 --target-version 3.8 --force",
        "migrate --data-dir m1 --target-version 4.0",
        "migrate --data-dir m1 --target-version 3.7.0",
        "migrate --data-dir m1 --target-version 3",
        "migrate --data-dir m1 --target-version x.y",
        "migrate --data-dir missing --target-version 3.6",
        "migrate --data-dir no-log --target-version 3.6",
        "migrate --data-dir no-log --target-version 3.6 --force",
        "version",
        "version foo",
        "completion",
        "completion foo",
        "completion bash zsh",
        "vers",
        "--timeout x version",
        "snapshot status -w",
        "defrag -x",
    ] {
        fixture.compare(&line.split(' ').collect::<Vec<_>>());
    }
}

#[test]
fn help_has_etcds_commands_and_flags() {
    let real = need!(interop::etcdutl(Version::V37));
    let run = |binary: &Path, args: &[&str]| {
        let output = Command::new(binary).args(args).output().unwrap();
        help_structure(&String::from_utf8_lossy(&output.stdout))
    };
    for line in [
        "snapshot --help",
        "snapshot restore --help",
        "snapshot status --help",
        "help snapshot restore",
        "defrag --help",
        "hashkv -h",
        "migrate --help",
        "version --help",
    ] {
        let args: Vec<&str> = line.split(' ').collect();
        let ours = run(Path::new(env!("CARGO_BIN_EXE_etcdutl")), &args);
        let ours = without_added_flags(args[0], &ours);
        assert_eq!(ours, run(&real, &args), "etcdutl {line}");
    }
}
