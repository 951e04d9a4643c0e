//! Decides about each key of a slice, and writes it back. A preview does everything but the writes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use api::mvccpb::KeyValue;
use bytes::Bytes;
use client::Error;
use futures_util::{StreamExt as _, stream};
use kube_objects::Survey;
use write_back::{Rules, as_pair};

use super::cluster::{Cluster, MAX_BATCH_KEYS, Written, size};
use super::report::{Line, Outcome, Report};
use super::slice::{Deletion, Later, Slice};
use super::stop::Stop;

/// Number of batches in flight, so that their writes share the cluster's syncs.
const CONCURRENCY: usize = 8;
/// Bytes of Kubernetes objects at which they are checked and written without waiting for the others.
const MAX_HELD_BYTES: usize = 128 << 20;

pub(super) struct Restorer<'a> {
    pub cluster: &'a Cluster,
    pub rules: Rules,
    /// The first revision of the window.
    pub since: i64,
    pub applies: bool,
}

/// What has become of the keys that one revision has deleted.
#[derive(Default)]
pub(super) struct Remains {
    /// The keys that have stayed deleted, and that the rules admit.
    pub missing: u64,
    /// Whether a key has its old value again.
    pub is_partly_restored: bool,
}

/// A deleted key with the pair that would return.
struct Lost<'s> {
    key: &'s [u8],
    deletion: &'s Deletion,
    before: KeyValue,
}

impl<'s> Lost<'s> {
    const fn line(&self, outcome: Outcome) -> Line<'s> {
        Line {
            key: self.key,
            revision: self.deletion.revision,
            outcome,
        }
    }

    /// Copies the pair, which would otherwise keep its whole response in memory.
    fn detached(mut self) -> Self {
        self.before.key = Bytes::copy_from_slice(self.key);
        self.before.value = Bytes::copy_from_slice(&self.before.value);
        self
    }
}

impl Restorer<'_> {
    pub async fn restore(&self, slice: &Slice, report: &mut Report) -> Result<(), Stop> {
        tokio::select! {
            biased;
            error = slice.follow(self.cluster), if self.applies => Err(error.into()),
            result = self.restore_batches(slice, report) => result,
        }
    }

    /// Adds the keys of a slice to `all`, by the revision of their deletion.
    pub async fn tally(
        &self,
        slice: &Slice,
        all: &mut BTreeMap<i64, Remains>,
    ) -> Result<(), Error> {
        let keys: Vec<_> = slice.keys.iter().map(|(key, it)| (&key[..], it)).collect();
        for mut batch in keys.chunks(MAX_BATCH_KEYS) {
            while !batch.is_empty() {
                let mut existing = Vec::new();
                for lost in self.read_some(&mut batch).await? {
                    let remains = all.entry(lost.deletion.revision).or_default();
                    match lost.deletion.later.get() {
                        _ if !self.rules.admits(&lost.before) => {}
                        Later::Nothing => remains.missing += 1,
                        Later::Written if !remains.is_partly_restored => existing.push(lost),
                        Later::Written | Later::DeletedAgain => {}
                    }
                }
                for line in self.compare(existing.iter().collect()).await? {
                    let remains = all.entry(line.revision).or_default();
                    remains.is_partly_restored |= matches!(line.outcome, Outcome::AlreadyRestored);
                }
            }
        }
        Ok(())
    }

    async fn restore_batches(&self, slice: &Slice, report: &mut Report) -> Result<(), Stop> {
        let keys = slice.keys.iter().map(|(key, it)| (&key[..], it));
        let batches = stream::iter(keys).chunks(MAX_BATCH_KEYS);
        let results = batches.map(|batch| self.restore_batch(batch));
        let mut results = results.buffered(CONCURRENCY);
        let mut held = Vec::new();
        let mut held_bytes = 0;
        while let Some(result) = results.next().await {
            let (lines, objects) = result?;
            report.add(&lines)?;
            held_bytes += objects.iter().map(|it| size(&it.before)).sum::<usize>();
            held.extend(objects);
            if held_bytes > MAX_HELD_BYTES {
                self.restore_objects(&std::mem::take(&mut held), report)
                    .await?;
                held_bytes = 0;
            }
        }
        self.restore_objects(&held, report).await
    }

    /// Returns the finished keys, and the Kubernetes objects, which are checked together.
    async fn restore_batch<'s>(
        &self,
        batch: Vec<(&'s [u8], &'s Deletion)>,
    ) -> Result<(Vec<Line<'s>>, Vec<Lost<'s>>), Error> {
        let mut lines = Vec::new();
        let mut objects = Vec::new();
        let mut rest = &batch[..];
        while !rest.is_empty() {
            let lost = self.read_some(&mut rest).await?;
            let admitted = self.screen(lost, &mut lines).await?.into_iter();
            let (found, plain): (Vec<_>, Vec<_>) =
                admitted.partition(|it| as_pair(&it.before).is_stored_object());
            objects.extend(found.into_iter().map(Lost::detached));
            lines.extend(self.write(plain.iter()).await?);
        }
        lines.sort_by_key(|line| line.key);
        Ok((lines, objects))
    }

    /// Removes some of the first keys, and returns them with their values.
    async fn read_some<'s>(
        &self,
        keys: &mut &[(&'s [u8], &'s Deletion)],
    ) -> Result<Vec<Lost<'s>>, Error> {
        let reads: Vec<_> = keys
            .iter()
            .map(|(key, it)| (*key, it.revision - 1))
            .collect();
        let pairs = self.cluster.read_some(&reads).await?;
        let (read, rest) = keys.split_at(pairs.len());
        *keys = rest;
        let mut lost = Vec::new();
        for (&(key, deletion), before) in read.iter().zip(pairs) {
            if let Some(before) = before {
                let before = self.before_termination(before).await?;
                lost.push(Lost {
                    key,
                    deletion,
                    before,
                });
            }
        }
        Ok(lost)
    }

    /// Kubernetes marks an object before it deletes it, and would delete a marked one again. If that
    /// has happened within the window, this returns the version without the mark.
    async fn before_termination(&self, mut kv: KeyValue) -> Result<KeyValue, Error> {
        while kv.mod_revision >= self.since.max(2)
            && as_pair(&kv).is_terminating()
            && let Some(earlier) = self.cluster.read(&kv.key, kv.mod_revision - 1).await?
        {
            kv = earlier;
        }
        Ok(kv)
    }

    /// Returns the revision at which Kubernetes has first marked an object, as far as the history goes.
    async fn marked_at(&self, mut kv: KeyValue) -> Result<Option<i64>, Error> {
        let mut marked = None;
        while as_pair(&kv).is_terminating() && kv.mod_revision > 1 {
            marked = Some(kv.mod_revision);
            kv = match self.cluster.read(&kv.key, kv.mod_revision - 1).await {
                Ok(Some(earlier)) => earlier,
                Err(error) if !error.is(&api::Error::Compacted) => return Err(error),
                _ => break,
            };
        }
        Ok(marked.filter(|revision| *revision < self.since))
    }

    /// Returns the keys that may return, and adds the others to `lines`.
    async fn screen<'s>(
        &self,
        all: Vec<Lost<'s>>,
        lines: &mut Vec<Line<'s>>,
    ) -> Result<Vec<Lost<'s>>, Error> {
        let mut admitted = Vec::new();
        let mut existing = Vec::new();
        let mut leases = BTreeMap::new();
        for lost in all {
            match lost.deletion.later.get() {
                Later::Written => existing.push(lost),
                Later::DeletedAgain => lines.push(lost.line(Outcome::DeletedAgain)),
                Later::Nothing => match self.lease_obstacle(&lost.before, &mut leases).await? {
                    Some(outcome) => lines.push(lost.line(outcome)),
                    None => admitted.push(lost),
                },
            }
        }
        lines.extend(self.compare(existing.iter().collect()).await?);
        Ok(admitted)
    }

    /// `known` caches which leases are alive.
    async fn lease_obstacle(
        &self,
        before: &KeyValue,
        known: &mut BTreeMap<i64, bool>,
    ) -> Result<Option<Outcome>, Error> {
        if before.lease == 0 {
            return Ok(None);
        }
        let is_alive = match known.entry(before.lease) {
            Entry::Occupied(entry) => *entry.get(),
            Entry::Vacant(entry) => *entry.insert(self.cluster.is_lease_alive(before.lease).await?),
        };
        if !is_alive {
            return Ok(Some(Outcome::LeaseEnded));
        }
        Ok((!self.rules.admits(before)).then_some(Outcome::HadLease))
    }

    /// Tells the keys that have their old value again from those that have another.
    async fn compare<'s>(&self, existing: Vec<&Lost<'s>>) -> Result<Vec<Line<'s>>, Error> {
        let reads: Vec<_> = existing.iter().map(|lost| (lost.key, 0)).collect();
        let mut lines = Vec::new();
        while lines.len() < reads.len() {
            let pairs = self.cluster.read_some(&reads[lines.len()..]).await?;
            for (lost, now) in existing[lines.len()..].iter().zip(pairs) {
                lines.push(lost.line(match now {
                    Some(now) if now.value == lost.before.value => Outcome::AlreadyRestored,
                    Some(_) => Outcome::Written,
                    None => Outcome::DeletedAgain,
                }));
            }
        }
        Ok(lines)
    }

    async fn write<'l, 's: 'l>(
        &self,
        all: impl Iterator<Item = &'l Lost<'s>>,
    ) -> Result<Vec<Line<'s>>, Error> {
        if !self.applies {
            let lines = all.map(|lost| lost.line(Outcome::WouldRestore(size(&lost.before))));
            return Ok(lines.collect());
        }
        let (untouched, mut touched): (Vec<_>, Vec<_>) =
            all.partition(|lost| lost.deletion.later.get() == Later::Nothing);
        let pairs: Vec<_> = untouched.iter().map(|lost| &lost.before).collect();
        let results = self.cluster.create(&pairs).await?;
        let mut lines = Vec::new();
        for (lost, written) in untouched.into_iter().zip(results) {
            match written {
                Written::Yes => lines.push(lost.line(Outcome::Restored)),
                Written::LeaseEnded => lines.push(lost.line(Outcome::LeaseEnded)),
                Written::TooLarge => lines.push(lost.line(Outcome::TooLarge)),
                Written::KeyExists => touched.push(lost),
            }
        }
        lines.extend(self.compare(touched).await?);
        Ok(lines)
    }

    /// Checks Kubernetes objects against the live ones, and writes them in the planned order.
    async fn restore_objects(&self, objects: &[Lost<'_>], report: &mut Report) -> Result<(), Stop> {
        let changes = objects
            .iter()
            .map(|it| write_back::change(&it.before, None));
        let changes: Vec<_> = changes.collect();
        let mut survey = Survey::new(&changes);
        for prefix in survey.prefixes() {
            let scan = self.cluster.scan(&prefix, |kv| survey.add(as_pair(kv)));
            match scan.await {
                Err(error) if error.is(&api::Error::PermissionDenied) => {
                    return Err(Stop::Unchecked(prefix));
                }
                result => result?,
            }
        }
        let any_cluster = kube_objects::Cluster::default();
        let puts = self.rules.plan(&changes, &any_cluster, survey);
        for check in puts.notes.checks() {
            report.warn(check)?;
        }
        let mut marks = Vec::new();
        for lost in objects {
            marks.extend(self.marked_at(lost.before.clone()).await?);
        }
        if let Some(first) = marks.iter().min() {
            report.warn(&format!(
                "Kubernetes began to delete at revision {first}; with --since {first}, the objects return as they were before that"
            ))?;
        }
        for (at, harm) in puts.harmful {
            report.add(&[objects[at].line(Outcome::Conflict(harm))])?;
        }
        for batch in puts.order.chunks(MAX_BATCH_KEYS) {
            report.add(&self.write(batch.iter().map(|at| &objects[*at])).await?)?;
        }
        Ok(())
    }
}
