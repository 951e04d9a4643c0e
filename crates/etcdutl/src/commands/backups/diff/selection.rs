//! The keys that `backup diff` is asked about, read from one history.

use api::mvccpb::KeyValue;
use backup::Target;
use backup::read::{Difference, Moment};
use kube_objects::Pair;
use write_back::as_pair;

use crate::Error;
use crate::backups::Backups;

/// The meaning of `--prefix`, `--key`, `--deleted` and `--namespace`.
pub(super) struct Selection {
    pub prefix: Vec<u8>,
    /// Whether `prefix` is the whole key.
    pub is_exact: bool,
    pub only_deleted: bool,
    pub namespace: Option<String>,
}

impl Selection {
    /// Returns whether a key that has the prefix also satisfies `--key`.
    pub fn admits(&self, key: &[u8]) -> bool {
        !self.is_exact || key == self.prefix
    }
}

/// One history. Its reads fall back to an earlier full copy if one is corrupt.
pub(super) struct History<'i> {
    pub backups: Backups<'i>,
    /// Its position in `backups`.
    pub at: usize,
}

impl History<'_> {
    pub fn moment(&mut self, target: Target) -> Result<Moment, Error> {
        self.backups.moment(self.at, target)
    }

    /// Returns the selected keys that differ between two moments.
    pub fn differences(
        &mut self,
        from: &mut Moment,
        to: &mut Moment,
        selection: &Selection,
        with_values: bool,
    ) -> Result<Vec<Difference>, Error> {
        let with_values = with_values || selection.namespace.is_some();
        let mut all = loop {
            let bytes = from.bytes().saturating_add(to.bytes());
            let reader = &self.backups.reader;
            let found = if selection.only_deleted {
                let window = from.revision + 1..=to.revision;
                let line = self.line_without_gap(&window)?;
                self.deletions(&line, &window, selection)
            } else {
                self.backups.track("comparing", bytes, |progress| {
                    reader.differences(from, to, &selection.prefix, with_values, progress)
                })
            };
            match found {
                Ok(all) => break all,
                Err(error) => {
                    *from = self.backups.avoid(self.at, from.target(), error)?;
                    *to = self.moment(to.target())?;
                }
            }
        };
        all.retain(|difference| selection.admits(&difference.key));
        if let Some(namespace) = &selection.namespace {
            all.retain(|difference| earlier_pair(difference).is_in_namespace(namespace));
        }
        Ok(all)
    }

    /// Warns if `--prefix` or `--key` matches nothing at `moment`, because a typing error would look
    /// like keys that have not changed.
    pub fn warn_if_unmatched(
        &mut self,
        moment: &mut Moment,
        selection: &Selection,
    ) -> Result<(), Error> {
        if selection.prefix.is_empty() {
            return Ok(());
        }
        let mut is_matched = false;
        self.scan(moment, &selection.prefix, |kv| {
            is_matched |= selection.admits(&kv.key);
        })?;
        if !is_matched {
            tracing::warn!(
                key = go_compat::quote_bytes(&selection.prefix),
                "--prefix or --key matches no key at either moment; check its spelling, including a leading /"
            );
        }
        Ok(())
    }

    /// Calls `visit` with each live pair that has the prefix. A fallback repeats some of them.
    pub fn scan(
        &mut self,
        moment: &mut Moment,
        prefix: &[u8],
        mut visit: impl FnMut(KeyValue),
    ) -> Result<(), Error> {
        while let Err(error) = self.backups.track("checking", moment.bytes(), |progress| {
            self.backups
                .reader
                .each_live_key(moment, prefix, progress, &mut visit)
        }) {
            *moment = self.backups.avoid(self.at, moment.target(), error)?;
        }
        Ok(())
    }
}

/// Returns the pair at the first moment. That of a created key has no value.
pub(super) fn earlier_pair(difference: &Difference) -> Pair<'_> {
    let created = Pair {
        key: &difference.key,
        value: &[],
        mod_revision: 0,
    };
    difference.before.as_ref().map_or(created, as_pair)
}
