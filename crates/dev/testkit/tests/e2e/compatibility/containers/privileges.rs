//! Members with few capabilities and few system calls.

use std::fs::{File, FileTimes};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;

use rustix::io::Errno;
use testkit::{Server, Skip, cache, own, wait};

use super::require_wrapper;

const TIMEOUT: &str = "--command-timeout=60s";

/// Writes enough for a commit in several chunks, defragments, and reads back after a restart.
fn assert_works(server: &mut Server) {
    let ctl = server.etcdctl(own::etcdctl());
    for key in ["a", "b", "c"] {
        ctl.run_with_input([TIMEOUT, "put", key], &vec![b'x'; 1_400_000])
            .ok();
    }
    ctl.ok(&[TIMEOUT, "put", "small", "1"]);
    ctl.ok(&[TIMEOUT, "defrag"]);
    server.stop();
    server.restart().unwrap();
    assert_eq!(ctl.ok(&[TIMEOUT, "get", "small"]), "small\n1\n");
}

#[test]
fn root_with_few_capabilities_keeps_access_to_its_files() {
    let none = ["setpriv", "--inh-caps=-all", "--bounding-set=-all"];
    need_kernel!(require_wrapper(&none));
    for (kept, mode) in [("+chown", 0o770), ("+chown,+dac_override", 0o777)] {
        let volume = tempfile::tempdir().unwrap();
        let changed = chown(volume.path(), Some(1001), Some(0));
        need_kernel!(changed.map_err(|_| Skip::new("needs CAP_CHOWN")));
        std::fs::set_permissions(volume.path(), std::fs::Permissions::from_mode(mode)).unwrap();
        let builder = || Server::builder(own::etcd()).data_dir(volume.path());
        let some = [none[0], none[1], &format!("{},{kept}", none[2])];
        need_kernel!(require_wrapper(&some));
        let mut server = builder().wrapper(&some).start().unwrap();
        assert_works(&mut server);
        server.stop();
        // Neither may an offline tool with all capabilities lock the member out.
        let etcdutl = testkit::Etcdctl::offline(own::etcdutl());
        etcdutl.ok(&["defrag", "--data-dir", volume.path().to_str().unwrap()]);
        builder().wrapper(&none).start().unwrap();
    }
}

/// Compiles `deny.c` in `dir`. Returns `None`, and reports a skip, if the kernel lacks seccomp.
fn build_filter(dir: &Path) -> Option<PathBuf> {
    let source = dir.join("deny.c");
    let deny = dir.join("deny");
    std::fs::write(&source, include_str!("deny.c")).unwrap();
    let mut compiler = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()));
    assert!(
        compiler
            .arg("-o")
            .args([&deny, &source])
            .status()
            .unwrap()
            .success()
    );
    if !Command::new(&deny)
        .args(["1", "true"])
        .status()
        .unwrap()
        .success()
    {
        testkit::skip::report(&Skip::new("needs seccomp"));
        return None;
    }
    Some(deny)
}

/// An update of the access time would make a frontend thread wait for the file system's journal.
#[test]
fn hardened_unit_reads_without_forbidden_calls_or_access_times() {
    let dir = tempfile::tempdir_in(cache::dir("deny")).unwrap();
    let Some(deny) = build_filter(dir.path()) else {
        return;
    };
    let mut server = Server::builder(own::etcd())
        .data_dir(dir.path().join("data"))
        .wrapper(&[deny.to_str().unwrap(), "0"])
        .env("INVOCATION_ID", "1")
        .start()
        .unwrap();
    let ctl = server.etcdctl(own::etcdctl());
    for value in ["old", "new"] {
        ctl.ok(&[TIMEOUT, "put", "key", value]);
    }
    server.stop();
    server.restart().unwrap();
    let file = File::open(server.data_dir().join("member/snap/db")).unwrap();
    file.set_times(FileTimes::new().set_accessed(UNIX_EPOCH))
        .unwrap();
    // The value cache has no old revisions.
    assert_eq!(ctl.ok(&[TIMEOUT, "get", "key", "--rev=2"]), "key\nold\n");
    assert_eq!(file.metadata().unwrap().accessed().unwrap(), UNIX_EPOCH);
}

#[test]
fn member_runs_without_optional_system_calls() {
    let dir = tempfile::tempdir_in(cache::dir("deny")).unwrap();
    let Some(deny) = build_filter(dir.path()) else {
        return;
    };
    for errno in [Errno::NOSYS, Errno::PERM, Errno::OPNOTSUPP, Errno::INVAL] {
        let wrapper = [deny.to_str().unwrap(), &errno.raw_os_error().to_string()];
        let builder = || Server::builder(own::etcd()).wrapper(&wrapper);
        let mut server = builder().start().unwrap();
        assert_works(&mut server);
        // The WAL is still locked against a second member.
        let wal = format!("--wal-dir={}/member/wal", server.data_dir().display());
        let mut second = builder().arg(wal).spawn();
        assert!(
            second.wait_exit(wait::TIMEOUT).is_some(),
            "{}",
            second.log()
        );
    }
}
