//! `etcdctl du`.

use std::cmp::Reverse;
use std::io::Write as _;

use api::stelepb::{Usage, UsageRequest};
use bytes::Bytes;
use cli::{Command, Failure, Flag};
use client::{Client, Error};

use super::targets::{client_of, is_unsupported};
use crate::print::{Format, PrefixUsage};
use crate::{Ctl, online};

const LIMIT: Flag<u64> = Flag::uint(
    "limit",
    1000,
    "maximum number of children of each prefix; 0 means all",
);
const DEPTH: Flag<u32> = Flag::uint32("depth", 1, "number of levels to show, at most 100");
/// Maximum number of levels. They are fetched and printed recursively.
const MAX_DEPTH: u32 = 100;
const SORT_BY: Flag<String> = Flag::text(
    "sort-by",
    "name",
    "order of the children: name, or the largest first by keys, bytes or history",
)
.values(&["name", "keys", "bytes", "history"]);

/// The measure by which children are ordered, largest first.
type Measure = fn(&Usage) -> u64;

/// Which children of each prefix are shown.
#[derive(Clone, Copy)]
struct Selection {
    /// Without a measure, children are in the order of their names.
    measure: Option<Measure>,
    limit: usize,
}

pub(super) fn command() -> Command {
    Command::new(
        "du [options] [prefix]",
        "Prints the keys and bytes under each child of a prefix, live and in the history",
    )
    .long(
        "Prints the number of keys and their bytes for each child of a prefix, and the same for \
         the old versions that a compaction would delete. A child ends at the next slash. With \
         --depth, each child is followed by its own children, which its figures include. Needs \
         a Stele member and, with authentication, the root role. If the member has \
         --prefix-limits-file, the use of the limits that concern the prefix follows.",
    )
    .flag(&DEPTH)
    .flag(&LIMIT)
    .flag(&SORT_BY)
    .run(online(du))
}

async fn du(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let prefix = match &ctl.call.args[..] {
        [] => Bytes::new(),
        [prefix] => Bytes::from(prefix.clone()),
        _ => {
            return Err(Failure::arguments(
                "du command accepts at most one argument as prefix",
            ));
        }
    };
    let measure: Option<Measure> = match ctl.flag(&SORT_BY).to_lowercase().as_str() {
        "name" => None,
        "keys" => Some(|child| child.keys),
        "bytes" => Some(|child| child.bytes),
        "history" => Some(|child| child.history_bytes),
        _ => {
            return Err(Failure::arguments(
                "--sort-by must be name, keys, bytes or history",
            ));
        }
    };
    let limit = match ctl.flag(&LIMIT) {
        0 => usize::MAX,
        limit => limit.try_into().unwrap_or(usize::MAX),
    };
    let depth = ctl.flag(&DEPTH);
    if !(1..=MAX_DEPTH).contains(&depth) {
        let message = format!("--depth must be between 1 and {MAX_DEPTH}");
        return Err(Failure::arguments(message));
    }
    let selection = Selection { measure, limit };
    // All members store the same keys, so the first one that responds will do.
    let all = ctl.config().await?.endpoints;
    let mut failure = None;
    for endpoint in &all {
        let client = client_of(ctl, endpoint, &all).await?;
        match async { tree(&client?, &prefix, Bytes::new(), selection, depth).await }.await {
            Ok(usage) => return print(ctl, &usage),
            Err(error) if is_unsupported(&error) => {}
            Err(error) => failure = Some(Failure::error(error)),
        }
    }
    Err(failure.unwrap_or_else(|| {
        Failure::error("du needs a Stele member, and no endpoint is one: name it with --endpoints")
    }))
}

/// Fetches `depth` levels below `prefix`, starting at the key `from`.
async fn tree(
    client: &Client,
    prefix: &Bytes,
    from: Bytes,
    selection: Selection,
    depth: u32,
) -> Result<PrefixUsage, Error> {
    let mut usage = list(client, prefix, from, selection).await?;
    for (child, below) in &mut usage.level.children {
        if child.is_prefix && depth > 1 {
            // With a start key, the member does not work out the prefix limits again.
            let from = child.name.clone();
            let subtree = Box::pin(tree(client, &child.name, from, selection, depth - 1));
            *below = Some(subtree.await?.level);
        }
    }
    Ok(usage)
}

/// Fetches pages until the selected children of one prefix are known.
async fn list(
    client: &Client,
    prefix: &Bytes,
    mut from: Bytes,
    Selection { measure, limit }: Selection,
) -> Result<PrefixUsage, Error> {
    let mut usage = PrefixUsage::default();
    loop {
        let children = &mut usage.level.children;
        let wanted = measure.map_or(limit - children.len(), |_| usize::MAX);
        let request = UsageRequest {
            prefix: prefix.clone(),
            from,
            limit: wanted.try_into().unwrap_or(u32::MAX),
        };
        let page = client.usage(request).await?;
        usage.revision = page.header.map_or(0, |header| header.revision);
        usage.total = page.total.unwrap_or_default();
        usage.limits.extend(page.limits);
        children.extend(page.children.into_iter().map(|child| (child, None)));
        // Sorting after every page would take quadratic time without a limit.
        if let Some(measure) = measure
            && (children.len() > limit || page.next.is_empty())
        {
            children.sort_by_key(|(child, _)| Reverse(measure(child)));
        }
        usage.level.more |= children.len() > limit;
        children.truncate(limit);
        if page.next.is_empty() || measure.is_none() && children.len() == limit {
            usage.level.more |= !page.next.is_empty();
            return Ok(usage);
        }
        from = page.next;
    }
}

fn print(ctl: &mut Ctl<'_>, usage: &PrefixUsage) -> Result<(), Failure> {
    ctl.print(usage)?;
    if usage.limits.iter().any(|limit| limit.is_partial) && ctl.style().format != Format::Json {
        writeln!(
            ctl.call.err,
            "A limit has too many children to compare them all, so others may be fuller."
        )?;
    }
    if usage.level.omits_children() && ctl.style().format != Format::Json {
        let shown = match ctl.flag(&LIMIT) {
            1 => "1 child of a prefix is".to_owned(),
            count => format!("{count} children of a prefix are"),
        };
        writeln!(ctl.call.err, "Only {shown} shown; --limit 0 shows all.")?;
    }
    Ok(())
}
