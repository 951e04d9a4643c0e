//! `etcdutl bbolt page` and `page-item`.

use std::io::Write as _;
use std::path::Path;

use cli::{Command, Failure, Flag, Invocation};

use super::{FORMAT, FORMATS, must_exist, print_formatted};
use crate::bolt::page::Pages;

const ALL: Flag<bool> = Flag::switch("all", "Show every page of the file");
const VALUE_FORMAT: Flag<String> = Flag::text(
    "format-value",
    "auto",
    "Encoding of the values on leaf pages: auto, ascii-encoded, hex, bytes or redacted",
)
.values(FORMATS);
const KEY_ONLY: Flag<bool> = Flag::switch("key-only", "Omit the item's value");
const VALUE_ONLY: Flag<bool> = Flag::switch("value-only", "Omit the item's key");

const SEPARATOR: &str = "===============================================";

pub(super) fn command() -> Command {
    Command::new(
        "page <bbolt-file> [pageid...]",
        "Decodes pages and shows their headers and items",
    )
    .flag(&ALL)
    .flag(&VALUE_FORMAT)
    .run(show)
}

pub(super) fn item_command() -> Command {
    Command::new(
        "page-item [options] <bbolt-file> pageid itemid",
        "Shows one item of a leaf page",
    )
    .flag(&FORMAT)
    .flag(&KEY_ONLY)
    .flag(&VALUE_ONLY)
    .exactly(3)
    .run(item)
}

fn number(text: &str) -> Result<u64, Failure> {
    go_compat::parse_uint(text, 10, 64).map_err(Failure::usage)
}

/// Prints the pages. A page that cannot be printed is reported and skipped.
fn show(call: &mut Invocation) -> Result<(), Failure> {
    let args = call.string_args();
    let [path, ids @ ..] = &args[..] else {
        return Err(Failure::usage(
            "requires at least 1 arg(s), only received 0",
        ));
    };
    must_exist(path)?;
    let ids: Result<Vec<u64>, Failure> = ids.iter().map(|id| number(id)).collect();
    let ids = ids?;
    let all = call.flags.get(&ALL);
    if ids.is_empty() && !all {
        return Err(Failure::usage("page id required"));
    }
    let pages = Pages::open(Path::new(path)).map_err(Failure::error)?;
    let end = pages.high_water().map_err(Failure::error)?;
    let values = call.flags.get(&VALUE_FORMAT);
    let mut ids = ids.into_iter();
    let mut next = if all { Some(0) } else { ids.next() };
    let mut first = true;
    while let Some(id) = next {
        if !std::mem::take(&mut first) {
            writeln!(call.out, "{SEPARATOR}")?;
        }
        let shown = pages.show(id, &values, &mut call.out);
        let length = match shown {
            Ok(length) => length,
            Err(error) => {
                writeln!(
                    call.out,
                    "Printing page {id} failed: {error}. Continuing..."
                )?;
                1
            }
        };
        next = if all {
            Some(id + length).filter(|id| *id < end)
        } else {
            ids.next()
        };
    }
    Ok(())
}

fn item(call: &mut Invocation) -> Result<(), Failure> {
    let key_only = call.flags.get(&KEY_ONLY);
    let value_only = call.flags.get(&VALUE_ONLY);
    if key_only && value_only {
        return Err(Failure::usage(
            "the --key-only or --value-only flag may be set, but not both",
        ));
    }
    let args = call.string_args();
    must_exist(&args[0])?;
    let page = number(&args[1])?;
    let index = number(&args[2])?;
    let pages = Pages::open(Path::new(&args[0])).map_err(Failure::error)?;
    let (key, value) = pages.leaf_item(page, index).map_err(Failure::error)?;
    for (part, skip) in [(key, value_only), (value, key_only)] {
        if !skip {
            print_formatted(call, &part)?;
        }
    }
    Ok(())
}
