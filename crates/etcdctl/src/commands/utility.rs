//! Commands that do not contact the cluster.

use cli::{Command, flag_lines};

use crate::globals;

pub(super) fn version() -> Command {
    Command::new(
        "version",
        "Shows the release and API version of this binary",
    )
    .run(|call| {
        use std::io::Write as _;
        let release = api::RELEASE;
        let (api, _) = release.rsplit_once('.').unwrap_or_default();
        writeln!(call.out, "etcdctl version: {release}\nAPI version: {api}")?;
        writeln!(call.out, "{}", build_info::LINES)?;
        Ok(())
    })
}

pub(super) fn completion() -> Command {
    cli::completion("etcdctl")
}

pub(super) fn options() -> Command {
    Command::new("options", "Lists the flags that all commands accept").run(|call| {
        use std::io::Write as _;
        let root = globals::add_to(Command::new("etcdctl", ""));
        let flags = flag_lines(root.shared_flags(), "");
        write!(call.out, "These flags work with every command:\n\n{flags}")?;
        Ok(())
    })
}
