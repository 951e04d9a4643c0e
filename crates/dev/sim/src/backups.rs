//! Backups: faults of their store, and restores that are compared with the cluster's history.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use api::RawKv;
use backend::{Bucket, SnapshotImage, View};
use backup::read::{Leases, Reader};
use backup::store::{Fault, Memory};
use backup::write::Settings;
use backup::{History, Identities, Line, Target};
use backup_writer::BackupEnvironment;
use disk::{Fs as _, OpenOptions, RealFs};
use member_api::{Backup as _, State as _};
use testkit::checked::history::KeyState;

use crate::clients::Outcome;
use crate::script::{Action, Script, Step};
use crate::world::{Event, MS, World};

/// Number of revisions that are restored from each span, besides its ends.
const RESTORES_PER_SPAN: usize = 4;

/// What the backups of one or more runs went through.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupCounts {
    /// Histories at the end.
    pub histories: usize,
    /// Restores that were compared with the cluster's history.
    pub restores: usize,
    /// Restores whose leases had to be those of the entry that created their revision.
    pub exact_leases: usize,
    /// Gaps that writers recorded.
    pub gaps: usize,
    /// Failed steps of writers.
    pub failures: usize,
    /// Manifests that arrived after their upload had failed.
    pub late_uploads: usize,
    /// Branches besides the main lines at the end.
    pub branches: usize,
}

impl std::ops::AddAssign for BackupCounts {
    fn add_assign(&mut self, other: Self) {
        self.histories += other.histories;
        self.restores += other.restores;
        self.exact_leases += other.exact_leases;
        self.gaps += other.gaps;
        self.failures += other.failures;
        self.late_uploads += other.late_uploads;
        self.branches += other.branches;
    }
}

/// Returns a store if the script has backups.
pub(crate) fn store_for(script: &Script) -> Option<Memory> {
    let has_backups = script
        .steps
        .iter()
        .any(|step| step.action == Action::Backup);
    has_backups.then(Memory::default)
}

/// Returns a member's backup settings, with sizes and times that a run of a few seconds reaches.
pub(crate) fn environment(store: &Arc<Memory>, random: [u64; 3]) -> BackupEnvironment {
    let ms = Duration::from_millis;
    let mut seed = [0; 32];
    for (bytes, number) in seed.chunks_mut(8).zip(random) {
        bytes.copy_from_slice(&number.to_be_bytes());
    }
    let retention = [0, 0, 2000, 5000][random[2] as usize % 4];
    BackupEnvironment {
        url: "memory".to_owned(),
        store: Arc::clone(store) as _,
        settings: Settings {
            allows_plaintext: true,
            min_bytes_between_fulls: 2000,
            piece_bytes: 200,
            hold: ms(400),
            audit_interval: ms(700),
            grace: ms(300),
            stall_timeout: ms(400),
            peer_wait: ms(600),
            ..Settings::new(ms(150), ms(retention), ms(3000))
        },
        seed,
        cancelled: Arc::default(),
    }
}

/// Returns a checksum of the `lease` bucket.
pub(crate) fn lease_checksum(view: &View) -> Result<u32, backend::Error> {
    let mut sum = 0;
    view.for_each(Bucket::Lease, b"", None, &mut |_, value| {
        sum = crc32c::crc32c_append(sum, value);
        ControlFlow::Continue(())
    })?;
    Ok(sum)
}

impl World {
    /// Executes a step that concerns backups.
    pub(crate) fn backup_step(&mut self, member: usize, step: Step) {
        let fault = match step.action {
            Action::Outage if step.a % 2 == 1 => Fault::Silent,
            Action::Outage => Fault::Unreachable,
            Action::LateUploads => Fault::LatePuts,
            _ => return self.request_backup(member, step.b == 1),
        };
        let is_everywhere = step.action == Action::Outage && step.b == 1;
        for at in (0..self.hosts.len()).filter(|at| is_everywhere || *at == member) {
            if let Some(store) = &self.hosts[at].backup_store {
                store.set_fault(fault);
                self.schedule(self.now + step.a * MS, Event::StoreRecovers(at));
            }
        }
    }

    fn request_backup(&mut self, member: usize, full: bool) {
        if let Some(process) = self.serving(member) {
            let backups = Arc::clone(&process.standard.backups);
            let applied = process.member.header().revision;
            process.request(async move |_| {
                // It fails under many faults, but a success must cover the earlier writes.
                let saved = backups.back_up(full).await.ok()?.revision;
                (saved < applied).then_some(Outcome::StaleBackup(saved, applied))
            });
            self.settle(member);
        }
    }

    pub(crate) fn recover_store(&mut self, member: usize) {
        if let Some(store) = &self.hosts[member].backup_store {
            store.set_fault(Fault::None);
            self.report.backups.late_uploads += store.deliver_late_puts();
        }
    }

    /// Checks that the backup catches up with revision `last`, and that what it restores is true.
    pub(crate) fn check_backups(&mut self, last: i64) {
        let Some(store) = &self.backup_store else {
            return;
        };
        let reader = Reader {
            store: Arc::new(store.client()),
            identities: Identities::default(),
        };
        for member in 0..self.hosts.len() {
            self.recover_store(member);
        }
        if self
            .running()
            .any(|(at, _)| self.hosts[at].backup_store.is_some())
        {
            self.wait_until("the backup has the last revision", |_| {
                let all = History::list_all(reader.store.as_ref()).unwrap_or_default();
                all.iter()
                    .any(|history| history.line().plan(Target::Revision(last)).is_ok())
            });
        }
        if let Err(violation) = self.check_histories(&reader) {
            self.oracle.report_violation(format!("backup: {violation}"));
        }
        for host in &self.hosts {
            self.report.backups.gaps += host.metrics.backup.gaps.get() as usize;
            self.report.backups.failures += host.metrics.backup.failures.get() as usize;
        }
    }

    fn check_histories(&mut self, reader: &Reader) -> Result<(), Box<dyn std::error::Error>> {
        let histories = History::list_all(reader.store.as_ref())?;
        self.report.backups.histories = histories.len();
        for history in &histories {
            let line = history.line();
            let problems = reader.verify(history, &|_| Ok(()))?.problems;
            if let Some(problem) = problems.first() {
                return Err(problem.clone().into());
            }
            let times: Vec<_> = line.names().map(|name| name.time).collect();
            if !times.is_sorted_by(|a, b| a < b) {
                return Err(format!("times run backwards: {times:?}").into());
            }
            self.report.backups.branches += history.tips().len().saturating_sub(1);
            for span in line.spans() {
                let first = span.first.revision;
                let last = span.last.revision;
                let inner: Vec<i64> = (0..RESTORES_PER_SPAN)
                    .map(|_| self.rng.between(first, last))
                    .collect();
                for revision in inner.into_iter().chain([first, last]) {
                    self.check_restore(reader, history, &line, revision)?;
                }
            }
        }
        // A writer leaves a history that is more than an hour ahead of its clock.
        let shifts = self.hosts.iter().map(|host| host.clocks.wall_shifts);
        if shifts.sum::<Duration>() > Duration::from_hours(1) {
            return Ok(());
        }
        // The cluster never went back, so every later history is due to an unannounced or lost ID.
        let forked = histories.iter().filter_map(|history| history.tips().pop());
        for tip in forked {
            if backup::Manifest::read(reader.store.as_ref(), &tip)?
                .parent
                .is_some()
            {
                return Err(
                    format!("history {} has split off without a reason", tip.history).into(),
                );
            }
        }
        Ok(())
    }

    fn check_restore(
        &mut self,
        reader: &Reader,
        history: &History,
        line: &Line,
        revision: i64,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let moment = reader.open(&line.plan(Target::Revision(revision))?, &|_| Ok(()))?;
        reader.reject_fork(history, line, &moment)?;
        let path = self.dir.join("restored.db");
        let file = RealFs.open(&path, OpenOptions::create())?;
        file.set_len(0)?;
        reader.restore(&moment, Leases::Keep, &file, &|_| Ok(()))?;
        let view = SnapshotImage::open(Arc::new(RealFs), &path)?.view()?;
        let mut expected = BTreeMap::new();
        for change in self
            .oracle
            .reference_log()
            .changes
            .into_iter()
            .filter(|c| c.revision <= revision)
        {
            match change.after {
                Some(state) => expected.insert(change.key, state),
                None => expected.remove(&change.key),
            };
        }
        let keys = live_keys(&view)?;
        if keys != expected {
            return Err(
                format!("revision {revision} is restored as {keys:?}, not {expected:?}").into(),
            );
        }
        for (key, state) in keys.iter().filter(|(_, state)| state.lease != 0) {
            if view
                .get(Bucket::Lease, &state.lease.to_be_bytes())?
                .is_none()
            {
                return Err(format!("at revision {revision}, {key} has no lease").into());
            }
        }
        self.report.backups.restores += 1;
        let (sums, is_to_end) = self.oracle.leases_at(revision);
        let sum = lease_checksum(&view)?;
        let is_noted = moment.target() == Target::Revision(revision)
            && revision > moment.manifest().exact_from;
        if is_noted && is_to_end {
            self.report.backups.exact_leases += 1;
            if sums.last() != Some(&sum) {
                return Err(format!(
                    "revision {revision} is restored with the leases of another moment"
                )
                .into());
            }
        }
        Ok(())
    }
}

fn live_keys(view: &View) -> Result<BTreeMap<String, KeyState>, backend::Error> {
    let mut keys = BTreeMap::new();
    view.for_each(Bucket::Key, b"", None, &mut |position, value| {
        let (key, state) = KeyState::from_kv(&RawKv::from_encoded(value.to_vec().into()));
        if mvcc::Revision::parse(position).is_ok_and(|(_, is_tombstone)| is_tombstone) {
            keys.remove(&key);
        } else {
            keys.insert(key, state);
        }
        ControlFlow::Continue(())
    })?;
    Ok(keys)
}
