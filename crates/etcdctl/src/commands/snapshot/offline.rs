//! `snapshot status` and `snapshot restore`, which run `etcdutl`. etcd 3.6 removed them, but guides
//! and scripts still use them, and would take its usage text and exit code 0 for success.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;

use cli::{Command, Failure, Invocation};
use go_compat::os_error;

use crate::globals::WRITE_OUT;

pub(super) fn status() -> Command {
    Command::new(
        "status <filename>",
        "Runs 'etcdutl snapshot status' with the same arguments",
    )
    .run(|call| run_etcdutl(call, "status"))
}

pub(super) fn restore() -> Command {
    Command::new(
        "restore <filename>",
        "Runs 'etcdutl snapshot restore' with the same arguments; its help lists the flags",
    )
    .run(|call| run_etcdutl(call, "restore"))
}

/// Replaces this process, so that signals and the exit code are those of `etcdutl`. Of the global
/// flags, only the output format applies to a file.
fn run_etcdutl(call: &Invocation, subcommand: &str) -> Result<(), Failure> {
    let mut args = call.args.clone();
    if let Some(index) = call.dash {
        args.insert(index, b"--".to_vec());
    }
    let error = std::process::Command::new(etcdutl())
        .args(["snapshot", subcommand])
        .arg(format!("--write-out={}", call.flags.get(&WRITE_OUT)))
        .args(args.into_iter().map(OsString::from_vec))
        .exec();
    Err(Failure::error(format!(
        "snapshot {subcommand} needs etcdutl, next to etcdctl or in PATH: {}",
        os_error(&error)
    )))
}

/// Prefers the binary of the same installation to the one in `PATH`.
fn etcdutl() -> PathBuf {
    let sibling = std::env::current_exe().map(|own| own.with_file_name("etcdutl"));
    let sibling = sibling.ok().filter(|path| path.is_file());
    sibling.unwrap_or_else(|| "etcdutl".into())
}
