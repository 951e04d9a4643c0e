//! `etcdutl bbolt surgery`: edits a copy of a file that no longer opens.

use std::io::Write as _;
use std::path::Path;

use ::bbolt::MetaFields;
use cli::{Command, Failure, Flag, Invocation};

use super::{OUTPUT, file_command, must_exist};
use crate::Error;
use crate::bolt::surgery;

const FROM_PAGE: Flag<u64> = Flag::uint("from-page", 0, "Page to read").required();
const TO_PAGE: Flag<u64> = Flag::uint("to-page", 0, "Page to overwrite").required();
const PAGE: Flag<u64> = Flag::uint("pageId", 0, "Page to change").required();
const FROM_INDEX: Flag<i64> =
    Flag::int("from-index", 0, "First element to remove, counted from 0").required();
const TO_INDEX: Flag<i64> = Flag::int(
    "to-index",
    0,
    "First element to keep after the removed ones; -1 removes all the rest",
)
.required();
const FIELDS: Flag<Vec<String>> = Flag::list(
    "fields",
    &[],
    "New values as name:value,name:value; the names are pageSize, root, freelist and pgid",
);
const META_PAGE: Flag<u32> = Flag::uint32("meta-page", 0, "Meta page to change: 0 or 1");

const ADVICE: &str = "Please consider executing `etcdutl bbolt surgery freelist abandon ...`";

pub(super) fn command() -> Command {
    let freelist = Command::new(
        "freelist <subcommand>",
        "Drops or recreates the stored list of free pages",
    )
    .command(
        file_command(
            "abandon <bbolt-file>",
            "Drops the stored freelist, so that the next open scans for free pages",
            abandon_freelist,
        )
        .flag(&OUTPUT),
    )
    .command(
        file_command(
            "rebuild <bbolt-file>",
            "Scans for free pages and stores a freelist in a file that has none",
            rebuild_freelist,
        )
        .flag(&OUTPUT),
    );
    let meta = Command::new("meta <subcommand>", "Checks or edits the two meta pages")
        .command(
            file_command(
                "update <bbolt-file>",
                "Overwrites values in one meta page",
                update_meta,
            )
            .flag(&OUTPUT)
            .flag(&FIELDS)
            .flag(&META_PAGE),
        )
        .command(file_command(
            "validate <bbolt-file>",
            "Reports for each meta page whether it is intact",
            validate_metas,
        ));
    Command::new(
        "surgery <subcommand>",
        "Edits the pages of a corrupt file, in a copy",
    )
    .command(
        file_command(
            "clear-page <bbolt-file>",
            "Empties a branch or leaf page",
            clear_page,
        )
        .flag(&OUTPUT)
        .flag(&PAGE),
    )
    .command(
        file_command(
            "clear-page-elements <bbolt-file>",
            "Removes a range of elements from a branch or leaf page",
            clear_elements,
        )
        .flag(&OUTPUT)
        .flag(&PAGE)
        .flag(&FROM_INDEX)
        .flag(&TO_INDEX),
    )
    .command(
        file_command(
            "copy-page <bbolt-file>",
            "Overwrites one page with the content of another",
            copy_page,
        )
        .flag(&OUTPUT)
        .flag(&FROM_PAGE)
        .flag(&TO_PAGE),
    )
    .command(freelist)
    .command(meta)
    .command(
        file_command(
            "revert-meta-page <bbolt-file>",
            "Undoes the last commit by making the older meta page current",
            revert_meta_page,
        )
        .flag(&OUTPUT),
    )
}

/// Runs an operation with the input file and the `--output` path.
fn operate<T>(
    call: &Invocation,
    operation: impl FnOnce(&Path, &Path) -> Result<T, Error>,
) -> Result<T, Failure> {
    let from = &call.string_args()[0];
    must_exist(from)?;
    let to = call.flags.get(&OUTPUT);
    operation(Path::new(from), Path::new(&to)).map_err(Failure::error)
}

fn revert_meta_page(call: &mut Invocation) -> Result<(), Failure> {
    operate(call, surgery::revert_meta_page)?;
    Ok(writeln!(call.out, "The meta page is reverted.")?)
}

fn abandon_freelist(call: &mut Invocation) -> Result<(), Failure> {
    operate(call, surgery::abandon_freelist)?;
    writeln!(
        call.out,
        "The freelist was abandoned in both meta pages.\nIt may cause some delay on next startup because bbolt needs to \
         scan the whole db to reconstruct the free list."
    )?;
    Ok(())
}

fn rebuild_freelist(call: &mut Invocation) -> Result<(), Failure> {
    operate(call, surgery::rebuild_freelist)?;
    Ok(writeln!(
        call.out,
        "The freelist was successfully rebuilt."
    )?)
}

fn copy_page(call: &mut Invocation) -> Result<(), Failure> {
    let source = call.flags.get(&FROM_PAGE);
    let target = call.flags.get(&TO_PAGE);
    if source == target {
        return Err(Failure::usage(format!(
            "'--from-page' and '--to-page' have the same value: {source}"
        )));
    }
    let has_freelist = operate(call, |from, to| {
        surgery::copy_page(from, to, source, target)
    })?;
    if has_freelist {
        writeln!(
            call.out,
            "WARNING: the free list might have changed.\n{ADVICE}"
        )?;
    }
    writeln!(
        call.out,
        "The page {source} was successfully copied to page {target}"
    )?;
    Ok(())
}

fn page(call: &Invocation) -> Result<u64, Failure> {
    match call.flags.get(&PAGE) {
        id @ 0..2 => Err(Failure::usage(format!(
            "the pageId must be at least 2, but got {id}"
        ))),
        id => Ok(id),
    }
}

/// Clears elements of a page. `command` is the name used in error messages.
fn clear(
    call: &mut Invocation,
    command: &str,
    id: u64,
    start: i64,
    end: i64,
) -> Result<(), Failure> {
    let leaked_pages = operate(call, |from, to| {
        surgery::clear(from, to, id, start, end)
            .map_err(|error| Error::Other(format!("{command} command failed: {error}")))
    })?;
    if leaked_pages {
        writeln!(
            call.out,
            "WARNING: The clearing has abandoned some pages that are not yet referenced from free list.\n{ADVICE}"
        )?;
    }
    Ok(())
}

fn clear_page(call: &mut Invocation) -> Result<(), Failure> {
    let id = page(call)?;
    clear(call, "clear-page", id, 0, -1)?;
    Ok(writeln!(call.out, "The page ({id}) was cleared")?)
}

fn clear_elements(call: &mut Invocation) -> Result<(), Failure> {
    let id = page(call)?;
    let start = call.flags.get(&FROM_INDEX);
    let end = call.flags.get(&TO_INDEX);
    clear(call, "clear-page-element", id, start, end)?;
    writeln!(
        call.out,
        "All elements in [{start}, {end}) in page {id} were cleared"
    )?;
    Ok(())
}

fn validate_metas(call: &mut Invocation) -> Result<(), Failure> {
    let path = &call.string_args()[0];
    must_exist(path)?;
    let metas = surgery::check_metas(Path::new(path)).map_err(Failure::error)?;
    for (id, valid) in metas.iter().enumerate() {
        match valid {
            Ok(()) => writeln!(call.out, "The meta page {id} is valid!")?,
            Err(error) => writeln!(
                call.out,
                "WARNING: The meta page {id} isn't valid: {error}!"
            )?,
        }
    }
    Ok(())
}

/// A meta page field and its new value.
enum Field {
    PageSize(u32),
    Root(u64),
    Freelist(u64),
    HighWater(u64),
}

impl Field {
    /// Parses `name:value`.
    fn parse(text: &str) -> Result<Self, Failure> {
        let Some((name, value)) = text.split_once(':') else {
            return Err(Failure::usage(format!("invalid key-value pair: {text}")));
        };
        let number = || {
            go_compat::parse_uint(value, 10, 64).map_err(|_| {
                let name = go_compat::quote(name);
                let value = go_compat::quote(value);
                Failure::usage(format!("invalid value {value} for field {name}"))
            })
        };
        Ok(match name {
            "pageSize" => Self::PageSize(number()? as u32),
            "root" => Self::Root(number()?),
            "freelist" => Self::Freelist(number()?),
            "pgid" => Self::HighWater(number()?),
            _ => {
                let name = go_compat::quote(name);
                return Err(Failure::usage(format!(
                    "field {name} isn't allowed to be updated"
                )));
            }
        })
    }

    fn apply(&self, meta: &mut MetaFields) {
        match *self {
            Self::PageSize(size) => meta.page_size = size,
            Self::Root(page) => meta.root = page,
            Self::Freelist(page) => meta.freelist = page,
            Self::HighWater(page) => meta.high_water = page,
        }
    }
}

fn update_meta(call: &mut Invocation) -> Result<(), Failure> {
    let id = call.flags.get(&META_PAGE);
    if id > 1 {
        return Err(Failure::usage(format!("invalid meta page id: {id}")));
    }
    let fields = call.flags.get(&FIELDS);
    let fields: Result<Vec<Field>, Failure> = fields.iter().map(|f| Field::parse(f)).collect();
    let fields = fields?;
    operate(call, |from, to| {
        surgery::update_meta(from, to, id.into(), &|meta| {
            for field in &fields {
                field.apply(meta);
            }
        })
    })?;
    Ok(writeln!(call.out, "The meta page {id} has been updated!")?)
}
