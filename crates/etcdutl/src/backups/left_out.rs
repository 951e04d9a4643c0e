//! The later changes that a restore leaves out although they have no revision. An operator who
//! chooses a revision cannot see them, and losing them can give clients their access back.

use std::collections::BTreeSet;

use backend::Bucket;
use backup::Target;
use backup::read::{Buckets, Moment};

use super::Backups;
use crate::Error;
use crate::restrictions::{Login, Restrictions};

/// Maximum number of users, and of roles, that are named.
const MAX_NAMES: usize = 20;

impl Backups<'_> {
    /// Describes how the end of the history at position `at` differs from `moment`, apart from its
    /// keys. An end that cannot be read must not prevent the restore, so only a signal is an error.
    pub(super) fn left_out(&self, at: usize, moment: &Moment) -> Result<Vec<String>, Error> {
        let compared = self.compare_with_end(at, moment);
        self.interrupt.check()?;
        let changes = compared.unwrap_or_else(|error| {
            vec![format!(
                "any later changes of users, roles and authentication, which could not be read: {error}"
            )]
        });
        if !changes.is_empty() {
            tracing::warn!(
                changes = changes.join("; "),
                hint = "repeat them in the restored cluster, or restore the latest moment by omitting --to-revision and --to-time",
                "the restore leaves out later changes that have no revision"
            );
        }
        Ok(changes)
    }

    fn compare_with_end(&self, at: usize, moment: &Moment) -> Result<Vec<String>, Error> {
        let line = self.line(&self.histories[at])?;
        let last = line.names().next_back();
        if last.is_none_or(|last| moment.target() == Target::Time(last.time)) {
            return Ok(Vec::new());
        }
        let read = |moment: &Moment| {
            self.track("reading users", 0, |progress| {
                self.reader.buckets(moment, progress)
            })
        };
        let end = self.track("reading manifests", 0, |progress| {
            self.reader.open(&line.plan(Target::Latest)?, progress)
        })?;
        let later = read(&end)?;
        let restored = read(moment)?;
        let mut changes = Vec::from_iter(change_of_authentication(&restored, &later)?);
        changes.extend(named_changes(&restored, &later, Bucket::AuthUsers, "user"));
        changes.extend(named_changes(&restored, &later, Bucket::AuthRoles, "role"));
        // Whoever gives up later revisions expects to lose their leases too.
        if end.revision == moment.revision {
            changes.extend(change_of_leases(&restored, &later));
        }
        Ok(changes)
    }
}

fn change_of_authentication(restored: &Buckets, later: &Buckets) -> Result<Option<String>, Error> {
    let is_on = |at: &Buckets| Restrictions::read(at).map(|it| it.login != Login::None);
    let text = match (is_on(restored)?, is_on(later)?) {
        (false, true) => {
            "the later 'auth enable', so the restored cluster has authentication disabled"
        }
        (true, false) => {
            "the later 'auth disable', so the restored cluster has authentication enabled"
        }
        _ => return Ok(None),
    };
    Ok(Some(text.to_owned()))
}

/// Describes the differences in a bucket whose keys are the names of a `kind` of record.
fn named_changes(restored: &Buckets, later: &Buckets, bucket: Bucket, kind: &str) -> Vec<String> {
    let old = restored.pairs(bucket);
    let new = later.pairs(bucket);
    let deleted = old.keys().filter(|name| !new.contains_key(*name));
    let changed = old
        .keys()
        .filter(|name| new.contains_key(*name) && new.get(*name) != old.get(*name));
    let added = new.keys().filter(|name| !old.contains_key(*name));
    // Deletions come first, because they matter most if the list is cut.
    let mut all = deleted
        .map(|name| ("deletion", name))
        .chain(changed.map(|name| ("change", name)))
        .chain(added.map(|name| ("addition", name)));
    let named = all.by_ref().take(MAX_NAMES).map(|(change, name)| {
        let name = go_compat::quote(&String::from_utf8_lossy(name));
        format!("the later {change} of {kind} {name}")
    });
    let mut changes: Vec<String> = named.collect();
    if let more @ 1.. = all.count() {
        changes.push(format!("later changes of further {kind}s: {more}"));
    }
    changes
}

fn change_of_leases(restored: &Buckets, later: &Buckets) -> Option<String> {
    let [old, new] =
        [restored, later].map(|at| at.pairs(Bucket::Lease).into_keys().collect::<BTreeSet<_>>());
    let count = old.symmetric_difference(&new).count();
    (count > 0).then(|| format!("later grants and revocations of leases without keys: {count}"))
}
