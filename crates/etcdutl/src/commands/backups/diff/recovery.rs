//! `--emit-puts` and `--emit-manifests`: reads what `kube_objects` needs for its checks.

use std::collections::{HashMap, HashSet};
use std::io::Write as _;

use api::mvccpb::KeyValue;
use backup::read::{Difference, Moment};
use backup::{Target, format_time};
use cli::{Failure, Invocation};
use kube_objects::{Change, Cluster, Manifests, Pair, Survey};
use write_back::{GuardedPut, HAD_LEASE, Rules, as_pair, script};

use super::selection::{History, Selection, earlier_pair};
use super::{FORCE, LEASED, Output};
use crate::Error;

/// The values that were lost between two moments, and the state that they return to.
#[derive(Default)]
pub(super) struct Recovery {
    /// The deleted and modified keys.
    lost: Vec<Difference>,
    /// The pairs of the modified ones at the second moment.
    after: HashMap<Vec<u8>, KeyValue>,
    cluster: Cluster,
    survey: Survey,
    /// Warnings that concern no single key.
    warnings: Vec<String>,
}

impl Recovery {
    pub fn read(
        history: &mut History<'_>,
        [mut from, mut to]: [Moment; 2],
        selection: &Selection,
        output: Output,
    ) -> Result<Self, Error> {
        let mut lost = |history: &mut History<'_>, from: &mut Moment| {
            let mut all = history.differences(from, &mut to, selection, true)?;
            all.retain(|difference| difference.before.is_some());
            Ok::<_, Error>(all)
        };
        let mut recovery = Self {
            lost: lost(history, &mut from)?,
            ..Self::default()
        };
        if output == Output::Manifests || selection.namespace.is_some() {
            recovery.select_cluster(selection)?;
            if selection.namespace.is_some()
                && let Some(namespace) = recovery.namespace()
                && let Some(mut earlier) = before_deletion(history, namespace)?
            {
                recovery.warnings.push(format!(
                    "the namespace was already being deleted at --from, so revision {} is used",
                    earlier.revision
                ));
                recovery.lost = lost(history, &mut earlier)?;
                recovery.select_cluster(selection)?;
            }
            recovery.read_remains(history, &mut to, selection)?;
        } else if recovery.overwrites_objects() {
            recovery.read_remains(history, &mut to, selection)?;
        }
        if recovery.lost.is_empty() && selection.namespace.is_none() {
            history.warn_if_unmatched(&mut to, selection)?;
        }
        recovery.read_present(history)?;
        Ok(recovery)
    }

    fn overwrites_objects(&self) -> bool {
        self.lost
            .iter()
            .any(|it| it.revision_after != 0 && earlier_pair(it).is_kubernetes())
    }

    fn select_cluster(&mut self, selection: &Selection) -> Result<(), Error> {
        let selected = Cluster::select(self.lost.iter().map(earlier_pair), &selection.prefix);
        self.cluster = selected.map_err(|error| Error::Other(error.to_string()))?;
        Ok(())
    }

    /// Returns the Namespace object at the first moment, if it has changed.
    fn namespace(&self) -> Option<Pair<'_>> {
        let mut pairs = self.lost.iter().map(earlier_pair);
        pairs.find(|pair| self.cluster.contains(pair.key) && pair.is_namespace())
    }

    /// Reads what is left at the second moment, and warns if the deletion may extend beyond it.
    fn read_remains(
        &mut self,
        history: &mut History<'_>,
        to: &mut Moment,
        selection: &Selection,
    ) -> Result<(), Error> {
        let mut others = HashSet::new();
        let mut exists = false;
        let mut is_terminating = false;
        history.scan(to, &selection.prefix, |kv| {
            let pair = as_pair(&kv);
            let is_lost = self
                .lost
                .binary_search_by(|it| it.key[..].cmp(pair.key))
                .is_ok();
            if let Some(namespace) = &selection.namespace
                && self.cluster.contains(pair.key)
                && pair.is_in_namespace(namespace)
            {
                exists = true;
                is_terminating |= pair.is_terminating_namespace();
                if !is_lost && selection.admits(pair.key) && !pair.is_namespace() {
                    others.insert(kv.key.clone());
                }
            }
            if is_lost {
                self.after.insert(kv.key.to_vec(), kv);
            }
        })?;
        let finding = match &selection.namespace {
            Some(name) if !exists && self.lost.is_empty() => {
                self.warnings.push(format!(
                    "there is no namespace {} at --from; check its name, --from and --prefix",
                    go_compat::quote(name)
                ));
                return Ok(());
            }
            _ if is_terminating => "the deletion of the namespace has not finished".to_owned(),
            _ if self.lost.is_empty() => "nothing has been deleted".to_owned(),
            _ if others.is_empty() => return Ok(()),
            _ => format!("the namespace has other objects ({})", others.len()),
        };
        self.warnings.push(format!(
            "{finding} at revision {}, {}. To include later deletions, run 'etcdctl backup now' and repeat this without --to",
            to.revision,
            format_time(to.time)
        ));
        Ok(())
    }

    /// Surveys the end of the backup, whatever `--to` and `--prefix` are: it is the best evidence
    /// of what the whole cluster contains now.
    fn read_present(&mut self, history: &mut History<'_>) -> Result<(), Error> {
        let mut survey = Survey::new(&self.changes());
        if !survey.is_needed() {
            return Ok(());
        }
        let latest = history.moment(Target::Latest);
        match latest.and_then(|mut it| history.scan(&mut it, b"", |kv| survey.add(as_pair(&kv)))) {
            Ok(()) => self.survey = survey,
            Err(Error::Interrupted) => return Err(Error::Interrupted),
            Err(error) => self.warnings.push(format!(
                "addresses, encryption keys and volumes are unchecked, because the end of the backup is unreadable: {error}"
            )),
        }
        Ok(())
    }

    fn changes(&self) -> Vec<Change<'_>> {
        let earlier = self.lost.iter().filter_map(|it| it.before.as_ref());
        let changes =
            earlier.map(|before| write_back::change(before, self.after.get(&before.key[..])));
        changes.collect()
    }

    pub fn print_manifests(mut self, call: &mut Invocation) -> Result<(), Failure> {
        let mut manifests = Manifests::new(
            std::mem::take(&mut self.cluster),
            std::mem::take(&mut self.survey),
        );
        for change in self.changes() {
            manifests.add_change(&change);
        }
        self.warn(call, manifests.warning())?;
        Ok(write!(call.out, "{manifests}")?)
    }

    pub fn print_puts(
        mut self,
        call: &mut Invocation,
        selection: &Selection,
    ) -> Result<(), Failure> {
        let rules = Rules {
            with_leased: call.flags.get(&LEASED),
            is_forced: call.flags.get(&FORCE),
            is_namespace: selection.namespace.is_some(),
        };
        self.omit_leased(call, rules)?;
        let survey = std::mem::take(&mut self.survey);
        let puts = rules.plan(&self.changes(), &self.cluster, survey);
        self.warn(call, puts.notes.warning())?;
        write!(call.out, "{}", puts.notes)?;
        let guarded = puts.order.iter().filter_map(|at| {
            Some(GuardedPut {
                before: self.lost[*at].before.as_ref()?,
                revision_after: self.lost[*at].revision_after,
            })
        });
        if puts.order.is_empty() {
            return Ok(());
        }
        let namespace_key = if rules.is_namespace {
            writeln!(call.out, "{}", script::NAMESPACE_ADVICE)?;
            self.namespace().map(|pair| pair.key)
        } else {
            None
        };
        Ok(script::print(&mut call.out, guarded, namespace_key)?)
    }

    /// Removes the keys that the rules do not admit, and names each in a comment.
    fn omit_leased(&mut self, call: &mut Invocation, rules: Rules) -> Result<(), Failure> {
        let is_refused =
            |it: &mut Difference| it.before.as_ref().is_some_and(|kv| !rules.admits(kv));
        let omitted: Vec<_> = self.lost.extract_if(.., is_refused).collect();
        for pair in omitted.iter().map(earlier_pair) {
            writeln!(call.out, "# omitted {}: {HAD_LEASE}", pair.printable_key())?;
        }
        // In a namespace they are Events, which nobody misses.
        if !omitted.is_empty() && !rules.is_namespace {
            self.warnings.push(format!(
                "omitted the keys that had a lease ({}); --leased includes them",
                omitted.len()
            ));
        }
        Ok(())
    }

    fn warn(&self, call: &mut Invocation, about_keys: Option<String>) -> Result<(), Failure> {
        let general = self.warnings.iter().map(|text| format!("Warning: {text}"));
        for warning in general.chain(about_keys) {
            writeln!(call.err, "{warning}")?;
        }
        Ok(())
    }
}

/// Returns the last moment before the deletion of a terminating namespace started, if the backup
/// has it. Any later moment may lack objects, and its Namespace would delete the others again.
fn before_deletion(
    history: &mut History<'_>,
    namespace: Pair<'_>,
) -> Result<Option<Moment>, Error> {
    if !namespace.is_terminating_namespace() {
        return Ok(None);
    }
    let mut revision = namespace.mod_revision;
    loop {
        let mut moment = match history.moment(Target::Revision(revision.saturating_sub(1))) {
            Ok(moment) => moment,
            Err(Error::Interrupted) => return Err(Error::Interrupted),
            Err(_) => return Ok(None),
        };
        let mut found = None;
        history.scan(&mut moment, namespace.key, |kv| {
            if kv.key == namespace.key && kv.mod_revision < revision {
                found = Some(kv);
            }
        })?;
        match found {
            Some(kv) if as_pair(&kv).is_terminating_namespace() => revision = kv.mod_revision,
            other => return Ok(other.map(|_| moment)),
        }
    }
}
