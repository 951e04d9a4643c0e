//! `etcdutl version`.

use std::io::Write as _;

use cli::{Command, Failure};
use membership::Version;

pub(super) fn command() -> Command {
    Command::new(
        "version",
        "Shows the release and API version of this binary",
    )
    .run(|call| {
        let release = Version::RELEASE;
        writeln!(call.out, "etcdutl version: {release}")?;
        writeln!(call.out, "API version: {}", release.short())?;
        writeln!(call.out, "{}", build_info::LINES)?;
        Ok::<(), Failure>(())
    })
}
