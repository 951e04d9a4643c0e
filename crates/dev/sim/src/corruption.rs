//! Corruption faults, and checks of how members react to them.
//!
//! A safeguard must act only on proof and never at the cost of the quorum, and must repair whatever
//! a peer can supply.

use std::error::Error;
use std::ops::ControlFlow;
use std::sync::Arc;

use backend::{Bucket, SnapshotImage};
use member::extension::Condition;
use member_api::{Maintenance as _, State as _};
use mvcc::CorruptRecord;

use crate::node::{Host, LogCopy};
use crate::world::{Event, MS, World};

/// Maximum number of records to try to corrupt. The newest ones may not be in the file yet.
const MAX_RECORDS_TRIED: usize = 8;
/// How long a leader may withhold a snapshot that its quorum needs, in microseconds.
const MAX_WITHHOLDING_TIME: u64 = 4000 * MS;

impl World {
    /// Corrupts a record in a member's database: the one written `ago` changes ago, or an older
    /// one. Any number of members may be hit, but each record on only one of them.
    pub fn damage(&mut self, member: usize, ago: usize, byte: usize) {
        let host = &self.hosts[member];
        let is_running = host.process.as_ref().is_some_and(|process| process.serves);
        if host.is_etcd || !is_running || self.operators.has_removed || self.operators.has_tampered
        {
            return;
        }
        let records = self.oracle.records();
        for record in records.iter().rev().skip(ago).take(MAX_RECORDS_TRIED) {
            if self
                .hosts
                .iter()
                .any(|host| host.damage.has_hit(record.mod_revision()))
            {
                continue;
            }
            match self.hosts[member].damage(record, byte) {
                Ok(false) => {}
                Ok(true) => return,
                Err(error) => self
                    .oracle
                    .report_violation(format!("cannot corrupt a record: {error}")),
            }
        }
    }

    /// Returns whether any member's data or log was ever tampered with or corrupted.
    pub fn has_corrupted_members(&self) -> bool {
        self.operators.has_tampered || self.hosts.iter().any(|host| host.damage.has_happened())
    }

    /// Stops a member and makes its history diverge. At least one initial member always keeps the
    /// cluster's history.
    pub fn diverge(&mut self, member: usize) {
        let host = &self.hosts[member];
        let is_running = host.process.as_ref().is_some_and(|process| process.serves);
        let keeps_history =
            |other: &Host| other.number != member && !other.is_diverged && !other.marked_corrupt;
        let has_other_faults = self.operators.has_removed
            || self.report.old_logs > 0
            || self.hosts.iter().any(|host| host.damage.has_happened());
        if host.is_etcd
            || host.is_diverged
            || !is_running
            || has_other_faults
            || !self.hosts[..self.initial_members].iter().any(keeps_history)
        {
            return;
        }
        self.stop(member);
        self.hosts[member].disk.clear_faults();
        self.operators.has_diverged = true;
        self.operators.has_tampered = true;
        if let Err(error) = self.hosts[member].diverge() {
            self.oracle
                .report_violation(format!("cannot make the data diverge: {error}"));
        }
    }

    /// Copies a member's log, and schedules its restoration for time `later`.
    pub fn copy_log(&mut self, member: usize, later: u64) {
        if let Some(copy) = self.hosts[member].copy_log() {
            self.schedule(later, Event::OldLog(member, copy));
        }
    }

    /// Kills a member and restores an older copy of its log, provided that a majority keeps
    /// everything it has acknowledged.
    pub fn restore_log(&mut self, member: usize, copy: &LogCopy) {
        let is_corrupted =
            |host: &Host| host.is_diverged || host.marked_corrupt || host.damage.has_happened();
        let may_lack_entries = |host: &&Host| {
            host.number == member
                || host.has_incomplete_log()
                || self.operators.rolled_back.contains(&host.number)
        };
        let incomplete_logs = self.hosts.iter().filter(may_lack_entries).count();
        let host = &self.hosts[member];
        if host.is_etcd
            || host.process.is_none()
            || self.operators.is_done
            || self.operators.has_removed
            || self.hosts.iter().any(is_corrupted)
            || incomplete_logs > (self.initial_members - 1) / 2
        {
            return;
        }
        self.terminate(member);
        self.hosts[member].disk.clear_faults();
        match self.hosts[member].restore_log(copy) {
            Ok(false) => {}
            Ok(true) => {
                self.operators.has_tampered = true;
                self.operators.rolled_back.push(member);
                self.report.old_logs += 1;
            }
            Err(error) => self
                .oracle
                .report_violation(format!("cannot restore the old log: {error}")),
        }
    }

    /// Returns whether a database transfer must be dropped.
    ///
    /// A member that has not yet detected its divergence sends its data, as etcd would. The
    /// operators block the transfer and move leadership, so that the cluster's history survives the
    /// run.
    pub fn withhold_database(&mut self, from: usize, to: usize) -> bool {
        let Some(sender) = self.hosts[from]
            .process
            .as_ref()
            .filter(|process| process.is_diverged())
        else {
            return false;
        };
        if sender.member.is_quarantined() {
            self.oracle.report_violation(format!(
                "member {from} sends a snapshot while it is quarantined"
            ));
        }
        let voters = self.oracle.conf_state().voters;
        let is_source = |host: &&Host| {
            host.number != to && !host.is_diverged && !host.gone && voters.contains(&host.id)
        };
        let sources: Vec<u64> = self
            .hosts
            .iter()
            .filter(is_source)
            .map(|host| host.id)
            .collect();
        let progress = sender.node.progress().unwrap_or_default();
        let first = sender.node.status().first_index;
        let mut candidates = progress
            .iter()
            .filter(|peer| sources.contains(&peer.id) && peer.next >= first);
        match candidates.next() {
            // This fails only if the node has stopped, and then it no longer leads.
            Some(source) => drop(sender.node.transfer_leader(source.id)),
            None => self.operators.lacks_healthy_source |= !progress.is_empty(),
        }
        true
    }

    /// Checks that a database has corrupt records only if `list` names them, and that it then goes to
    /// a voter.
    pub fn check_corrupt_records(
        &mut self,
        from: usize,
        to: usize,
        list: &[u8],
        database: &mut [u8],
    ) {
        self.hosts[from].damage.withheld_since = None;
        let damage = self.hosts[from].damage.clone();
        if !damage.has_happened() {
            return;
        }
        let is_listed = |position: &Vec<u8>| list.windows(position.len()).any(|at| at == position);
        // A read error of the sender's disk cuts the database short, and its transfer fails.
        let positions = corrupt_positions(&self.hosts[from], database).unwrap_or_default();
        if !positions.iter().all(is_listed) {
            self.oracle.report_violation(format!(
                "member {from} sends a corrupt record that it does not list"
            ));
        }
        if list.is_empty() {
            return;
        }
        let receiver = &mut self.hosts[to];
        if self.oracle.conf_state().learners.contains(&receiver.id) {
            self.oracle.report_violation(format!(
                "member {from} sends corrupt records to learner {to}"
            ));
        }
        if receiver.is_etcd {
            // etcd would serve the corrupt bytes, which no check of the history could tolerate.
            damage.restore_copy(database);
        } else {
            receiver.damage.inherit(&damage);
            receiver.is_damaged = true;
        }
    }

    /// Checks that a leader with corrupt records does not leave its quorum waiting for a snapshot.
    fn check_withholding(&mut self, member: usize) {
        let is_withholding = self.quorum_awaits_snapshot(member);
        let since = &mut self.hosts[member].damage.withheld_since;
        *since = is_withholding.then(|| since.unwrap_or(self.now));
        if since
            .take_if(|since| self.now - *since > MAX_WITHHOLDING_TIME)
            .is_some()
        {
            self.oracle.report_violation(format!(
                "member {member} withholds a snapshot at the cost of the quorum"
            ));
        }
    }

    /// Returns whether a member with corrupt records leads, and too few voters can follow its log.
    fn quorum_awaits_snapshot(&self, member: usize) -> bool {
        let host = &self.hosts[member];
        let is_able = host.damage.has_happened()
            && host.apply_until.max(host.paused_until) <= self.now
            && host.reads_until.iter().all(|until| *until <= self.now)
            && !host.has_hit_faults();
        if !is_able {
            return false;
        }
        let Some(leader) = host.process.as_ref() else {
            return false;
        };
        if !leader.member.is_leader() || !leader.member.store().corruption().exists() {
            return false;
        }
        let voters = leader.member.membership().conf_state().voters;
        let first = leader.node.status().first_index;
        let progress = leader.node.progress().unwrap_or_default();
        let following = self.running().filter(|(_, process)| {
            let id = process.member.id;
            let last = process.node.status().last_index;
            let is_active = progress.iter().any(|peer| peer.id == id && peer.active);
            is_active && voters.contains(&id) && last + 1 >= first
        });
        following.count() <= voters.len() / 2
    }

    /// Checks that a member reacts only to faults that it really has, and never raises an alarm.
    pub fn check_reactions(&mut self, member: usize) {
        self.check_withholding(member);
        self.check_withdrawal(member);
        if self.hosts[member].reports_divergence()
            && !self.operators.has_diverged
            && !self.hosts.iter().any(|host| host.damage.has_happened())
        {
            self.oracle.report_violation(format!(
                "member {member} reports a divergence that never happened"
            ));
        }
        let host = &mut self.hosts[member];
        let Some(process) = &host.process else {
            return;
        };
        let is_stopping = process.member.condition() == Condition::Stopping;
        host.stopping_since = is_stopping.then(|| host.stopping_since.unwrap_or(self.now));
        if process.serves {
            self.operators.rolled_back.retain(|other| *other != member);
        }
        let subject = &process.member;
        let is_damaged = host.damage.has_happened();
        let has_cause =
            is_damaged || host.is_diverged || host.has_hit_faults() || host.disk.killed();
        if !has_cause && (subject.is_quarantined() || subject.store().corruption().exists()) {
            let errors = subject.status().errors;
            self.oracle.report_violation(format!(
                "member {member} reports intact data as corrupt: {errors:?}"
            ));
        }
        if !subject.alarms().is_empty() {
            self.oracle.report_violation(format!(
                "member {member} has an alarm: {:?}",
                subject.alarms()
            ));
        }
        // As the leader, a member with an incomplete log could overwrite committed entries.
        if subject.is_leader() && subject.condition() == Condition::CatchingUp {
            self.oracle
                .report_violation(format!("member {member} leads with an incomplete log"));
        }
    }

    /// Returns, for each running peer that serves records, whether it has an intact copy of
    /// `record`.
    fn copies(&self, member: usize, record: &CorruptRecord) -> Vec<bool> {
        let Some(owner) = &self.hosts[member].process else {
            return Vec::new();
        };
        let checksum = record
            .expected
            .as_ref()
            .map_or(0, |expected| expected.checksum);
        let peers = self.running().filter(|(at, process)| {
            *at != member
                && !self.hosts[*at].is_etcd
                && owner
                    .member
                    .membership()
                    .member(process.member.id)
                    .is_some()
        });
        let has = |(_, peer): (usize, &crate::node::Process)| {
            peer.member
                .store()
                .corruption()
                .intact_record(&record.position, checksum)
                .is_some()
        };
        peers.map(has).collect()
    }

    fn unrepaired(&self, member: usize) -> Vec<CorruptRecord> {
        let process = self.hosts[member].process.as_ref();
        process.map_or_default(|process| process.member.store().corruption().unrepaired())
    }

    /// Handles a member's shutdown on corruption, and checks that it was justified.
    pub fn shut_down(&mut self, member: usize) {
        let is_repairable = |record: &CorruptRecord| {
            let copies = self.copies(member, record);
            copies.len() > 1 && copies.iter().all(|has| *has)
        };
        let records = self.unrepaired(member);
        if !records.is_empty() && records.iter().all(is_repairable) {
            self.oracle.report_violation(format!(
                "member {member} shuts down although its peers have its corrupt records"
            ));
        }
        let host = &mut self.hosts[member];
        // If a disk fault prevented writing the marker file, the member may start again.
        host.marked_corrupt = !host.has_hit_faults();
        // A voter that has been down since before the announcement cannot have been counted.
        let announced = host.stopping_since.unwrap_or(self.now);
        let voters = self.oracle.conf_state().voters;
        let remaining = self.hosts.iter().filter(|host| {
            let was_up = host.process.is_some() || host.exited_at >= announced;
            was_up && host.number != member && !host.marked_corrupt && voters.contains(&host.id)
        });
        if voters.contains(&self.hosts[member].id) && remaining.count() <= voters.len() / 2 {
            self.oracle.report_violation(format!(
                "member {member} shuts down at the cost of the quorum"
            ));
        }
        self.report.corruption_shutdowns += 1;
        self.terminate(member);
    }

    /// Checks the safeguards after the faults have stopped and before operators intervene:
    /// repairable records get repaired, a diverged member that a majority contradicts serves
    /// nothing, and the cluster is available if a majority has its data.
    pub fn check_safeguards(&mut self) {
        self.operators.is_done = true;
        self.wait_until(
            "every corrupt record that a peer has is repaired",
            |world| {
                let is_lost =
                    |member, record: &CorruptRecord| !world.copies(member, record).contains(&true);
                world.running().all(|(at, _)| {
                    world
                        .unrepaired(at)
                        .iter()
                        .all(|record| is_lost(at, record))
                })
            },
        );
        let voters = self.oracle.conf_state().voters;
        let has_data = |host: &&Host| {
            let is_intact = self.unrepaired(host.number).is_empty()
                && !host.is_diverged
                && !host.marked_corrupt;
            is_intact && voters.contains(&host.id)
        };
        let intact: Vec<&Host> = self.hosts.iter().filter(has_data).collect();
        let intact_stele_members = intact.iter().filter(|host| !host.is_etcd).count();
        // Corruption that no read has hit yet may still turn out to be unrepairable.
        let may_block = self.hosts.iter().any(|host| host.is_damaged) && self.initial_members < 3;
        if intact.len() > voters.len() / 2 && !may_block {
            self.require_write();
        }
        if intact_stele_members > voters.len() / 2 {
            self.require_withdrawals();
            self.expose_diverged_members();
        }
    }

    /// Writes until every diverged member has proof of its divergence.
    fn expose_diverged_members(&mut self) {
        let unaware = |world: &Self| {
            let mut running = world.running();
            running
                .find(|(_, process)| {
                    process.is_diverged() && !process.member.condition().is_fatal()
                })
                .map(|(at, _)| at)
        };
        for _ in 0..400 {
            if unaware(self).is_none()
                || self.operators.lacks_healthy_source
                || !self.oracle.is_clean()
            {
                return;
            }
            if let Some(member) = self.healthy_voter() {
                self.send_put(member, "probe".to_owned(), 0);
            }
            self.run_until(self.now + 30 * MS);
        }
        self.oracle.report_violation(format!(
            "member {:?} ignores that the majority contradicts its digests",
            unaware(self)
        ));
    }
}

/// Returns the positions of the corrupted records in a copy of a host's database. Those up to its
/// last compaction are left out, because they may only await their deletion.
fn corrupt_positions(host: &Host, database: &[u8]) -> Result<Vec<Vec<u8>>, Box<dyn Error>> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, database)?;
    let view = SnapshotImage::open(Arc::new(disk::RealFs), file.path())?.view()?;
    let start = mvcc::Revision::new(mvcc::compacted_revision(&view)? + 1, 0).plain_key();
    let mut positions = Vec::new();
    view.for_each(
        Bucket::Key,
        start.as_ref(),
        None,
        &mut |position, record| {
            positions.extend(host.damage.is_corrupted(record).then(|| position.to_vec()));
            ControlFlow::Continue(())
        },
    )?;
    Ok(positions)
}
