//! `etcdutl dump`.

use std::io::Write as _;
use std::path::Path;

use cli::{Command, Failure, Flag, Invocation};
use data_dir::DataDir;

use super::lock_timeout;
use crate::dump;
use crate::dump::decoder::Decoder;
use crate::files;

const LIMIT: Flag<u64> = Flag::uint("limit", 0, "Maximum number of records to show (0: all)");
const DECODE: Flag<bool> = Flag::switch("decode", "Decode records into a readable form");
const FROM_REVISION: Flag<i64> = Flag::int(
    "from-revision",
    0,
    "Show key changes starting at this revision",
);
const HASH: Flag<bool> = Flag::switch("hash", "Show the hash of the whole database");

const WAL_DIR: Flag<String> = Flag::text(
    "wal-dir",
    "",
    "Path to the WAL directory, if it is outside the data directory",
)
.directory();
const START_INDEX: Flag<u64> = Flag::uint(
    "start-index",
    0,
    "Index of the first entry to show (0: the first one after the latest snapshot)",
);
const END_INDEX: Flag<u64> = Flag::uint("end-index", 0, "Stop before this index (0: no limit)");
const ENTRY_TYPES: Flag<Vec<String>> = Flag::list(
    "entry-type",
    &[],
    "Show only these entry types: Normal, ConfigChange, or a request such as put, txn, lease_grant",
);
const START_SNAP: Flag<String> = Flag::text(
    "start-snap",
    "",
    "Start after this snapshot (TERM-INDEX.snap) instead of the latest one",
);
const DECODER: Flag<String> = Flag::text(
    "stream-decoder",
    "",
    "External decoder: reads one hex-encoded line per entry and writes STATUS|hex for each",
);
const RAW: Flag<bool> = Flag::switch(
    "raw",
    "Show every WAL record, including overwritten entries",
);

pub(super) fn command() -> Command {
    let db = Command::new(
        "db <data-dir or file> [bucket] [options]",
        "Lists the buckets of a database, or the records of one bucket",
    )
    .flag(&LIMIT)
    .flag(&DECODE)
    .flag(&FROM_REVISION)
    .flag(&HASH)
    .run(db);
    let wal = Command::new("wal <data-dir> [options]", "Shows the entries of a WAL")
        .flag(&WAL_DIR)
        .flag(&START_INDEX)
        .flag(&END_INDEX)
        .flag(&ENTRY_TYPES)
        .flag(&START_SNAP)
        .flag(&DECODER)
        .flag(&RAW)
        .run(wal);
    let snap = Command::new(
        "snap <data-dir or file>",
        "Shows the cluster membership in Raft snapshot (.snap) files",
    )
    .run(snap);
    let metrics = Command::new(
        "metrics <URL, file or ->",
        "Lists the metrics of a server with their descriptions",
    )
    .run(metrics);
    Command::new(
        "dump <subcommand>",
        "Shows the content of databases, WALs, snapshot files and metrics",
    )
    .command(db)
    .command(wal)
    .command(snap)
    .command(metrics)
}

fn db(call: &mut Invocation) -> Result<(), Failure> {
    let args = call.string_args();
    let (path, bucket) = match &args[..] {
        [path] => (path, None),
        [path, bucket] => (path, Some(bucket)),
        _ => {
            return Err(Failure::arguments(
                "dump db requires a data directory or a file",
            ));
        }
    };
    let path = Path::new(path);
    let database = dump::db::open(path, lock_timeout(call)).map_err(Failure::error)?;
    let flags = call.flags.clone();
    let result = if flags.get(&HASH) {
        let file = dump::db::resolve_file(path).map_err(Failure::error)?;
        let hash = backend::hash_database(&database.tx, false).map_err(Failure::error)?;
        writeln!(call.out, "db path: {}\nHash: {hash}", file.display())?;
        Ok(())
    } else if flags.is_given(&FROM_REVISION) {
        dump::db::scan(&database, flags.get(&FROM_REVISION), &mut call.out)
    } else if let Some(bucket) = bucket {
        dump::db::iterate(
            &database,
            bucket,
            flags.get(&LIMIT),
            flags.get(&DECODE),
            &mut call.out,
        )
    } else {
        let names = dump::db::buckets(&database).map_err(Failure::error)?;
        for name in names {
            writeln!(call.out, "{name}")?;
        }
        Ok(())
    };
    result.map_err(Failure::error)
}

fn wal(call: &mut Invocation) -> Result<(), Failure> {
    let [dir] = &call.string_args()[..] else {
        return Err(Failure::arguments("dump wal requires exactly one argument"));
    };
    let wal_dir = Some(call.flags.get(&WAL_DIR)).filter(|dir| !dir.is_empty());
    let dirs = DataDir::new(Path::new(dir), wal_dir.as_deref().map(Path::new));
    let fs = files::real();
    let result = if call.flags.get(&RAW) {
        dump::wal::show_raw(fs.as_ref(), &dirs, &mut call.out)
    } else {
        let selection = dump::wal::Selection {
            start: call.flags.get(&START_INDEX),
            end: call.flags.get(&END_INDEX),
            kinds: call.flags.get(&ENTRY_TYPES),
            snapshot: Some(call.flags.get(&START_SNAP)).filter(|name| !name.is_empty()),
        };
        let decoder = call.flags.get(&DECODER);
        let mut decoder = (!decoder.is_empty())
            .then(|| Decoder::start(&decoder))
            .transpose()
            .map_err(Failure::error)?;
        dump::wal::show(
            fs.as_ref(),
            &dirs,
            &selection,
            decoder.as_mut(),
            &mut call.out,
        )
    };
    result.map_err(Failure::error)
}

fn snap(call: &mut Invocation) -> Result<(), Failure> {
    let [path] = &call.string_args()[..] else {
        return Err(Failure::arguments(
            "dump snap requires exactly one argument",
        ));
    };
    let fs = files::real();
    let found = dump::snap::resolve_files(fs.as_ref(), Path::new(path)).map_err(Failure::error)?;
    for file in found {
        dump::snap::show(fs.as_ref(), &file, &mut call.out).map_err(Failure::error)?;
    }
    Ok(())
}

fn metrics(call: &mut Invocation) -> Result<(), Failure> {
    let [from] = &call.string_args()[..] else {
        return Err(Failure::arguments(
            "dump metrics requires exactly one argument",
        ));
    };
    let text = dump::metrics::read(from).map_err(Failure::error)?;
    dump::metrics::show(&text, &mut call.out).map_err(Failure::error)
}
