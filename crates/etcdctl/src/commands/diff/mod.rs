//! `etcdctl endpoint diff`: merges the keys of several members in key order, and prints those that differ.

mod members;
mod pages;

use std::io::Write as _;
use std::time::{Duration, Instant};

use api::etcdserverpb::RangeRequest;
use api::mvccpb::KeyValue;
use cli::{Command, Failure, Flag, exit};
use futures_util::future::try_join_all;

use self::members::Member;
use self::pages::Pages;
use crate::print::{DiffReport, Difference, Holding, UnsupportedFormat};
use crate::range::open_range;
use crate::{Ctl, online};

const PREFIX: Flag<bool> = Flag::switch("prefix", "compare the keys that begin with the argument");
const REV: Flag<i64> = Flag::int(
    "rev",
    0,
    "compare at this revision; 0 means the latest that all members have",
);
const VALUES: Flag<bool> = Flag::switch("values", "also print the values of the keys that differ");

/// How long a member gets to reach the revision of the others, before it counts as lagging.
const CATCH_UP: Duration = Duration::from_secs(1);
/// The pause between two requests for the revision of such a member.
const CATCH_UP_POLL: Duration = Duration::from_millis(20);

pub(super) fn command() -> Command {
    Command::new(
        "diff [options] [key]",
        "Names the keys that differ between members, and the members that agree",
    )
    .long(
        "Reads every key from each member at one revision, and prints those that differ. With one \
         endpoint or --cluster it compares all members, and otherwise the given endpoints. An \
         argument selects one key, or a prefix. The exit code is 0 if every member was read and \
         they all agree. With authentication, reading a withdrawn member needs the root role.",
    )
    .flag(&PREFIX)
    .flag(&REV)
    .flag(&VALUES)
    .run(online(diff))
}

async fn diff(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let mut range = selected_range(ctl)?;
    ctl.config().await?;
    let unsupported = |error: UnsupportedFormat| Failure::new(exit::BAD_FEATURE, error);
    let mut report = DiffReport::new(ctl.style(), ctl.flag(&VALUES)).map_err(unsupported)?;
    let (mut members, unread) = members::connect(ctl, &range).await?;
    if range.revision == 0 {
        range.revision = common_revision(ctl, &mut members, &range).await?;
    }
    let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    let mut readers: Vec<Pages> = members.iter().map(|it| Pages::new(it, &range)).collect();
    // The members that have agreed on every key so far.
    let mut groups = vec![(0..members.len()).collect::<Vec<_>>()];
    let mut keys = 0;
    while let Some(pairs) = next_key(&mut readers).await? {
        keys += 1;
        if pairs.iter().any(|pair| *pair != pairs[0]) {
            groups = groups.iter().flat_map(|it| split(it, &pairs)).collect();
            report.difference(&mut ctl.call.out, &difference(&names, &pairs))?;
        }
    }
    groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
    let named: Vec<_> = groups.iter().map(|it| names_of(it, &names)).collect();
    report.finish(&mut ctl.call.out, range.revision, keys, &named, &unread)?;
    if groups.len() > 1 || !unread.is_empty() {
        return Err(Failure::silent(exit::ERROR));
    }
    Ok(())
}

fn selected_range(ctl: &Ctl<'_>) -> Result<RangeRequest, Failure> {
    let (key, range_end) = match &ctl.call.args[..] {
        [] => open_range(Vec::new(), true),
        [prefix] if ctl.flag(&PREFIX) => open_range(prefix.clone(), true),
        [key] => (key.clone(), Vec::new()),
        _ => return Err(Failure::arguments("diff accepts at most one key or prefix")),
    };
    let revision = ctl.flag(&REV);
    if revision < 0 {
        return Err(Failure::arguments("--rev must not be negative"));
    }
    Ok(RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        revision,
        // Each member must respond from its own data, also without a quorum.
        serializable: true,
        ..Default::default()
    })
}

/// Returns the highest revision of the members, or that of a member which does not reach it.
async fn common_revision(
    ctl: &mut Ctl<'_>,
    members: &mut [Member],
    range: &RangeRequest,
) -> Result<i64, Failure> {
    let highest = members.iter().map(|it| it.revision).max().unwrap_or(0);
    let mut common = highest;
    for member in members {
        let deadline = Instant::now() + CATCH_UP;
        while member.revision < highest && Instant::now() < deadline {
            tokio::time::sleep(CATCH_UP_POLL).await;
            member.refresh(range).await?;
        }
        if member.revision < highest {
            writeln!(
                ctl.call.err,
                "{} is at revision {}, behind {highest}. Later changes are not compared.",
                member.name, member.revision
            )?;
        }
        common = common.min(member.revision);
    }
    Ok(common)
}

/// Returns what each member has under the next key that any of them has.
async fn next_key(readers: &mut [Pages<'_>]) -> Result<Option<Vec<Option<KeyValue>>>, Failure> {
    if readers.iter().any(Pages::needs_page) {
        try_join_all(readers.iter_mut().map(Pages::fill)).await?;
    }
    let Some(key) = readers.iter().filter_map(Pages::next_key).min().cloned() else {
        return Ok(None);
    };
    Ok(Some(readers.iter_mut().map(|it| it.take(&key)).collect()))
}

/// Splits a group of members into those that have equal pairs.
fn split(group: &[usize], pairs: &[Option<KeyValue>]) -> Vec<Vec<usize>> {
    let mut parts: Vec<Vec<usize>> = Vec::new();
    for &member in group {
        match parts.iter_mut().find(|it| pairs[it[0]] == pairs[member]) {
            Some(part) => part.push(member),
            None => parts.push(vec![member]),
        }
    }
    parts
}

fn difference<'a>(names: &[&'a str], pairs: &'a [Option<KeyValue>]) -> Difference<'a> {
    let everyone: Vec<usize> = (0..names.len()).collect();
    let holdings = split(&everyone, pairs).into_iter().map(|group| Holding {
        members: names_of(&group, names),
        pair: pairs[group[0]].as_ref(),
    });
    Difference(holdings.collect())
}

fn names_of<'a>(group: &[usize], names: &[&'a str]) -> Vec<&'a str> {
    group.iter().map(|&member| names[member]).collect()
}
