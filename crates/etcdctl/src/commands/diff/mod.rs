//! `etcdctl endpoint diff`: merges the keys of several members in key order, and prints those that differ.

mod cut;
mod members;
mod pages;

use api::etcdserverpb::RangeRequest;
use api::mvccpb::KeyValue;
use cli::{Command, Failure, Flag, exit};
use futures_util::future::try_join_all;

use self::cut::Cut;
use self::pages::Pages;
use crate::print::{DiffReport, DiffSummary, Difference, Holding};
use crate::range::open_range;
use crate::{Ctl, online};

const PREFIX: Flag<bool> = Flag::switch("prefix", "compare the keys that begin with the argument");
const REV: Flag<i64> = Flag::int(
    "rev",
    0,
    "compare at this revision; 0 means the latest that all members have",
);
const VALUES: Flag<bool> = Flag::switch("values", "also print the values of the keys that differ");

pub(super) fn command() -> Command {
    Command::new(
        "diff [options] [key]",
        "Names the keys that differ between members, and the members that agree",
    )
    .long(
        "Reads every key from each member at one revision, and prints those that differ. With one \
         endpoint or --cluster it compares all members, and otherwise the given endpoints. An \
         argument selects one key, or a prefix. If members that have the same log are at different \
         revisions, it compares the latest values and leases of each. The exit code is 0 if every \
         member was read, none lags, and they all agree. With authentication, reading a withdrawn member needs the root role.",
    )
    .flag(&PREFIX)
    .flag(&REV)
    .flag(&VALUES)
    .run(online(diff))
}

async fn diff(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let range = selected_range(ctl)?;
    ctl.config().await?;
    let mut report = DiffReport::new(ctl.style(), ctl.flag(&VALUES))?;
    let (mut members, unread) = members::connect(ctl, &range).await?;
    let cut = Cut::choose(&mut members, &range).await?;
    let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    let starts = members.iter().zip(&cut.revisions);
    let readers = starts.map(|(member, &revision)| Pages::new(member, &range, revision));
    let mut readers: Vec<Pages> = readers.collect();
    let is_same: Comparison = if cut.is_offset {
        has_same_content
    } else {
        Option::eq
    };
    // The members that have agreed on every key so far.
    let mut groups = vec![(0..members.len()).collect::<Vec<_>>()];
    let mut keys = 0;
    while let Some(pairs) = next_key(&mut readers).await? {
        keys += 1;
        if pairs.iter().all(|pair| is_same(pair, &pairs[0])) {
            continue;
        }
        let parts = groups.iter().flat_map(|it| split(it, &pairs, is_same));
        groups = parts.collect();
        report.difference(&mut ctl.call.out, &difference(&names, &pairs))?;
    }
    if keys == 0 && range.range_end.is_empty() {
        return Err(Failure::error(
            "no member has this key; a prefix needs --prefix",
        ));
    }
    groups.sort_by_key(|group| std::cmp::Reverse(group.len()));
    let summary = DiffSummary {
        revisions: names.iter().copied().zip(cut.revisions).collect(),
        is_offset: cut.is_offset,
        keys,
        groups: groups.iter().map(|it| names_of(it, &names)).collect(),
        behind: names_of(&cut.behind, &names),
        unread,
    };
    report.finish(&mut ctl.call.out, &summary)?;
    if summary.shows_agreement() {
        Ok(())
    } else {
        Err(Failure::silent(exit::ERROR))
    }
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

/// Returns whether two members have the same under a key.
type Comparison = fn(&Option<KeyValue>, &Option<KeyValue>) -> bool;

/// Ignores the revisions of the pairs, which an offset changes for every key that is written.
#[allow(clippy::ref_option, reason = "it is a Comparison")]
fn has_same_content(a: &Option<KeyValue>, b: &Option<KeyValue>) -> bool {
    a.as_ref().map(|it| (&it.value, it.lease)) == b.as_ref().map(|it| (&it.value, it.lease))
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

/// Splits a group of members into those that have the same pair.
fn split(group: &[usize], pairs: &[Option<KeyValue>], is_same: Comparison) -> Vec<Vec<usize>> {
    let mut parts: Vec<Vec<usize>> = Vec::new();
    for &member in group {
        match parts
            .iter_mut()
            .find(|it| is_same(&pairs[it[0]], &pairs[member]))
        {
            Some(part) => part.push(member),
            None => parts.push(vec![member]),
        }
    }
    parts
}

fn difference<'a>(names: &[&'a str], pairs: &'a [Option<KeyValue>]) -> Difference<'a> {
    let everyone: Vec<usize> = (0..names.len()).collect();
    let holdings = split(&everyone, pairs, Option::eq)
        .into_iter()
        .map(|group| Holding {
            members: names_of(&group, names),
            pair: pairs[group[0]].as_ref(),
        });
    Difference(holdings.collect())
}

fn names_of<'a>(group: &[usize], names: &[&'a str]) -> Vec<&'a str> {
    group.iter().map(|&member| names[member]).collect()
}
