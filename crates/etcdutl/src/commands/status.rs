//! `etcdutl snapshot status`.

use std::path::Path;

use cli::{Command, Failure, Invocation};

use super::interruptible;
use super::print::{Format, OutputValue};
use crate::files;

pub(super) fn command() -> Command {
    Command::new(
        "status <filename>",
        "Shows the hash, revision, key count and size of a snapshot file",
    )
    .long(
        "Describes a snapshot file. The simple format is one comma-separated line with its hash, \
         revision, key count, size and storage version.",
    )
    .run(run)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let [file] = &call.string_args()[..] else {
        return Err(Failure::arguments(
            "snapshot status requires exactly one argument",
        ));
    };
    let path = Path::new(file);
    files::must_exist(path).map_err(Failure::error)?;
    let format = Format::from_flags(call)?;
    let status = interruptible(|interrupt| crate::status(path, interrupt))?;
    let columns = [
        OutputValue {
            text: format!("{:x}", status.hash),
            ..OutputValue::new("hash", "Hash", "hash", status.hash)
        },
        OutputValue::new("revision", "Revision", "revision", status.revision),
        OutputValue::new("total keys", "Keys", "totalKey", status.total_keys),
        OutputValue {
            text: go_compat::human_bytes(status.total_size),
            ..OutputValue::new("total size", "Size", "totalSize", status.total_size)
        },
        OutputValue::new("version", "Version", "version", status.version),
    ];
    format.print(call, columns)
}
