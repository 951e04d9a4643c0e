//! `etcdutl bbolt`: the commands of etcd's `bbolt` tool.

mod bench;
mod page;
mod surgery;

use core::fmt::NumBuffer;
use std::io::Write as _;
use std::path::Path;

use cli::{Command, Failure, Flag, Invocation};

use super::interruptible;
use crate::bolt::{self, inspect::BucketTree};
use crate::files::{self, Database};

const FORMATS: &[&str] = &["auto", "ascii-encoded", "hex", "bytes", "redacted"];
const FORMAT: Flag<String> = Flag::text(
    "format",
    "auto",
    "Encoding of the output: auto, ascii-encoded, hex, bytes or redacted",
)
.short('f')
.values(FORMATS);
const PARSE_FORMAT: Flag<String> = Flag::text(
    "parse-format",
    "ascii-encoded",
    "Encoding of the key argument: ascii-encoded or hex",
)
.values(&["ascii-encoded", "hex"]);
const OUTPUT: Flag<String> = Flag::text("output", "", "path to the new file")
    .short('o')
    .required();

/// Builds a command that takes exactly one argument, the database file.
fn file_command(
    usage: &'static str,
    short: &'static str,
    run: fn(&mut Invocation) -> Result<(), Failure>,
) -> Command {
    Command::new(usage, short).exactly(1).run(run)
}

pub(super) fn command() -> Command {
    Command::new(
        "bbolt <subcommand>",
        "Inspects and repairs bbolt database files",
    )
    .command(bench::command())
    .command(file_command(
        "buckets <bbolt-file>",
        "Lists the top-level buckets",
        buckets,
    ))
    .command(file_command(
        "check <bbolt-file>",
        "Checks all pages and reports each inconsistency",
        check,
    ))
    .command(
        file_command(
            "compact [options] -o <dst-bbolt-file> <src-bbolt-file>",
            "Copies all records into a new file without free space",
            compact,
        )
        .flag(&OUTPUT),
    )
    .command(
        Command::new(
            "dump <bbolt-file> pageid [pageid...]",
            "Shows the raw bytes of pages in hexadecimal",
        )
        .run(dump),
    )
    .command(
        Command::new(
            "get PATH [BUCKET..] KEY",
            "Reads one value from a bucket, which may be nested",
        )
        .flag(&FORMAT)
        .flag(&PARSE_FORMAT)
        .run(get),
    )
    .command(file_command(
        "info <bbolt-file>",
        "Shows the page size",
        info,
    ))
    .command(file_command(
        "inspect <bbolt-file>",
        "Shows the tree of buckets with their key counts",
        inspect,
    ))
    .command(
        Command::new(
            "keys <bbolt-file> <buckets>",
            "Lists the keys of a bucket, which may be nested",
        )
        .flag(&FORMAT)
        .run(keys),
    )
    .command(page::command())
    .command(page::item_command())
    .command(file_command(
        "pages <bbolt-file>",
        "Lists every page with its type, item count and overflow",
        pages,
    ))
    .command(
        Command::new(
            "stats <bbolt-file> [bucket prefix]",
            "Sums up the pages, keys and space use of buckets",
        )
        .run(stats),
    )
    .command(surgery::command())
    .command(
        Command::new(
            "version",
            "Shows the versions of the file format and of etcdutl",
        )
        .run(version),
    )
}

/// Fails with bbolt's message if the file does not exist.
fn must_exist(path: &str) -> Result<(), Failure> {
    if Path::new(path).exists() {
        return Ok(());
    }
    let path = go_compat::quote(path);
    Err(Failure::error(format!(
        "source database file {path} doesn't exist"
    )))
}

fn open(path: &str) -> Result<Database, Failure> {
    must_exist(path)?;
    Database::open(files::real(), Path::new(path), None).map_err(Failure::error)
}

fn check(call: &mut Invocation) -> Result<(), Failure> {
    let path = call.string_args().swap_remove(0);
    let database = open(&path)?;
    let pages = interruptible(|interrupt| crate::pages::check_pages(&database, false, interrupt))?;
    let errors = &pages.errors;
    for error in errors {
        writeln!(call.out, "{error}")?;
    }
    if errors.is_empty() {
        if let Some(warning) = pages.warning(Path::new(&path)) {
            writeln!(call.err, "Warning: {warning}")?;
        }
        writeln!(call.out, "OK")?;
        return Ok(());
    }
    writeln!(call.out, "{} errors found", errors.len())?;
    Err(Failure::error("invalid value"))
}

fn info(call: &mut Invocation) -> Result<(), Failure> {
    let database = open(&call.string_args()[0])?;
    writeln!(call.out, "Page Size: {}", database.page_size())?;
    Ok(())
}

fn buckets(call: &mut Invocation) -> Result<(), Failure> {
    let database = open(&call.string_args()[0])?;
    for name in database.tx.buckets() {
        call.out.write_all(name.map_err(Failure::error)?)?;
        writeln!(call.out)?;
    }
    Ok(())
}

fn pages(call: &mut Invocation) -> Result<(), Failure> {
    use ::bbolt::PageKind;
    let database = open(&call.string_args()[0])?;
    writeln!(call.out, "ID       TYPE       ITEMS  OVRFLW")?;
    writeln!(call.out, "======== ========== ====== ======")?;
    let mut line = Vec::new();
    let mut digits = NumBuffer::new();
    for page in database.tx.pages().map_err(Failure::error)? {
        let kind = match page.kind {
            PageKind::Meta => "meta",
            PageKind::Branch => "branch",
            PageKind::Leaf => "leaf",
            PageKind::Freelist => "freelist",
            PageKind::Free => "free",
        };
        line.clear();
        push_column(&mut line, page.id.format_into(&mut digits), 8, b' ');
        push_column(&mut line, kind, 10, b' ');
        let items = match page.kind {
            PageKind::Free => "",
            _ => page.items.format_into(&mut digits),
        };
        push_column(&mut line, items, 6, b' ');
        let overflow = match page.overflow {
            0 => "",
            pages => pages.format_into(&mut digits),
        };
        push_column(&mut line, overflow, 6, b'\n');
        call.out.write_all(&line)?;
    }
    Ok(())
}

/// Appends `text`, padded to `width` bytes, and then `separator`.
fn push_column(line: &mut Vec<u8>, text: &str, width: usize, separator: u8) {
    let end = line.len() + width.max(text.len());
    line.extend_from_slice(text.as_bytes());
    line.resize(end, b' ');
    line.push(separator);
}

/// Prints a key or a value as `--format` specifies.
fn print_formatted(call: &mut Invocation, bytes: &[u8]) -> Result<(), Failure> {
    let mut line = Vec::new();
    bolt::push_line(&mut line, bytes, &call.flags.get(&FORMAT)).map_err(Failure::error)?;
    Ok(call.out.write_all(&line)?)
}

fn keys(call: &mut Invocation) -> Result<(), Failure> {
    let args = call.string_args();
    let [path, names @ ..] = &args[..] else {
        return Err(Failure::usage(
            "requires at least 2 arg(s), only received 0",
        ));
    };
    if names.is_empty() {
        return Err(Failure::usage(
            "requires at least 2 arg(s), only received 1",
        ));
    }
    let database = open(path)?;
    let bucket = bolt::bucket(&database, names).map_err(Failure::error)?;
    let format = call.flags.get(&FORMAT);
    let mut line = Vec::new();
    let printed = bucket.try_for_each(|(key, _)| {
        line.clear();
        bolt::push_line(&mut line, key, &format)?;
        Ok::<_, crate::Error>(call.out.write_all(&line)?)
    });
    printed.map_err(Failure::error)
}

fn get(call: &mut Invocation) -> Result<(), Failure> {
    let args = call.string_args();
    let [path, names @ .., last] = &args[..] else {
        return Err(Failure::usage(
            "requires at least 3 arg(s), only received 0",
        ));
    };
    if names.is_empty() {
        let count = args.len();
        return Err(Failure::usage(format!(
            "requires at least 3 arg(s), only received {count}"
        )));
    }
    let key = match call.flags.get(&PARSE_FORMAT).as_str() {
        "ascii-encoded" => call.args[call.args.len() - 1].clone(),
        "hex" => bolt::unhex(last).map_err(Failure::error)?,
        other => {
            return Err(Failure::error(format!(
                "parseBytes: unsupported format: {other}"
            )));
        }
    };
    let database = open(path)?;
    let bucket = bolt::bucket(&database, names).map_err(Failure::error)?;
    let value = bucket.get(&key).map_err(Failure::error)?;
    let value = value.ok_or_else(|| {
        let text = go_compat::quote_bytes(&key);
        let hex = go_compat::hex_bytes(&key);
        Failure::error(format!(
            "Error key not found for key: {text} hex: \"{hex}\""
        ))
    })?;
    print_formatted(call, value)
}

fn dump(call: &mut Invocation) -> Result<(), Failure> {
    let args = call.string_args();
    let [path, ids @ ..] = &args[..] else {
        return Err(Failure::usage(
            "requires at least 2 arg(s), only received 0",
        ));
    };
    must_exist(path)?;
    for (i, id) in ids.iter().enumerate() {
        if i > 0 {
            writeln!(call.out, "===============================================")?;
        }
        let id = id
            .parse()
            .map_err(|_| Failure::error(format!("invalid page ID {id}")))?;
        bolt::dump_page(Path::new(path), id, &mut call.out).map_err(Failure::error)?;
    }
    Ok(())
}

fn compact(call: &mut Invocation) -> Result<(), Failure> {
    let from = call.string_args().remove(0);
    let to = call.flags.get(&OUTPUT);
    let (old, new) =
        interruptible(|interrupt| bolt::compact(Path::new(&from), Path::new(&to), interrupt))?;
    let gain = old as f64 / new as f64;
    writeln!(call.out, "{old} -> {new} bytes (gain={gain:.2}x)")?;
    Ok(())
}

fn inspect(call: &mut Invocation) -> Result<(), Failure> {
    let database = open(&call.string_args()[0])?;
    BucketTree::root(&database)
        .and_then(|root| root.print(&mut call.out))
        .map_err(Failure::error)
}

fn stats(call: &mut Invocation) -> Result<(), Failure> {
    let args = call.string_args();
    let (path, prefix) = match &args[..] {
        [path] => (path, ""),
        [path, prefix] => (path, prefix.as_str()),
        others => {
            let count = others.len();
            return Err(Failure::usage(format!(
                "accepts between 1 and 2 arg(s), received {count}"
            )));
        }
    };
    let database = open(path)?;
    let (count, stats) = bolt::stats(&database, prefix.as_bytes()).map_err(Failure::error)?;
    writeln!(call.out, "Aggregate statistics for {count} buckets\n")?;
    Ok(write!(call.out, "{}", format_stats(&stats))?)
}

fn format_stats(stats: &::bbolt::BucketStats) -> String {
    let ::bbolt::BucketStats {
        branches,
        branch_overflow,
        leaves,
        leaf_overflow,
        keys,
        depth,
        branch_allocated,
        leaf_allocated,
        buckets,
        ..
    } = *stats;
    let share = |part: u64, whole: u64| {
        format!("{part} ({}%)", (part * 100).checked_div(whole).unwrap_or(0))
    };
    let branch_used = share(stats.branch_used, branch_allocated);
    let leaf_used = share(stats.leaf_used, leaf_allocated);
    let inline_buckets = share(stats.inline_buckets, buckets);
    let inline_used = share(stats.inline_used, stats.leaf_used);
    format!(
        "Page count statistics\n\
         \tNumber of logical branch pages: {branches}\n\
         \tNumber of physical branch overflow pages: {branch_overflow}\n\
         \tNumber of logical leaf pages: {leaves}\n\
         \tNumber of physical leaf overflow pages: {leaf_overflow}\n\
         Tree statistics\n\
         \tNumber of keys/value pairs: {keys}\n\
         \tNumber of levels in B+tree: {depth}\n\
         Page size utilization\n\
         \tBytes allocated for physical branch pages: {branch_allocated}\n\
         \tBytes actually used for branch data: {branch_used}\n\
         \tBytes allocated for physical leaf pages: {leaf_allocated}\n\
         \tBytes actually used for leaf data: {leaf_used}\n\
         Bucket statistics\n\
         \tTotal number of buckets: {buckets}\n\
         \tTotal number on inlined buckets: {inline_buckets}\n\
         \tBytes used for inlined buckets: {inline_used}\n"
    )
}

fn version(call: &mut Invocation) -> Result<(), Failure> {
    writeln!(
        call.out,
        "bbolt file format: 2\netcdutl version: {}",
        membership::Version::RELEASE
    )?;
    Ok(())
}
