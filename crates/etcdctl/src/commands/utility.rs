//! Commands that do not contact the cluster.

use cli::{Command, flag_lines};

use crate::globals;

pub(super) fn version() -> Command {
    Command::new("version", "Prints the version of etcdctl").run(|call| {
        use std::io::Write as _;
        let release = api::RELEASE;
        let (api, _) = release.rsplit_once('.').unwrap_or_default();
        writeln!(call.out, "etcdctl version: {release}\nAPI version: {api}")?;
        Ok(())
    })
}

pub(super) fn completion() -> Command {
    cli::completion("etcdctl")
}

pub(super) fn options() -> Command {
    Command::new("options", "Show the global command-line flags").run(|call| {
        use std::io::Write as _;
        let root = globals::add_to(Command::new("etcdctl", ""));
        let flags = flag_lines(root.shared_flags(), "");
        write!(
            call.out,
            "The following options can be passed to any command:\n\n{flags}"
        )?;
        Ok(())
    })
}
