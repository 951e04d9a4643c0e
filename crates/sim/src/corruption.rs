//! Faults in members' data, and the checks of how members react to them: a safeguard acts only on proof, never at the cost of
//! the quorum, and repairs what a peer can supply.

use mvcc::CorruptRecord;
use peer::Condition;
use service::{Maintenance as _, State as _};

use crate::node::{Host, LogCopy};
use crate::world::{Event, MS, World};

/// How many records are tried before a corruption is given up. The newest ones are not in the file yet.
const MAX_RECORDS_TRIED: usize = 8;

impl World {
    /// Corrupts a record in a member's database: the one that was written `ago` changes ago, or an older one. Any number of
    /// members may be hit, but each record on one of them only.
    pub fn damage(&mut self, member: usize, ago: usize, byte: usize) {
        let host = &self.hosts[member];
        let is_running = host.process.as_ref().is_some_and(|process| process.serves);
        if host.is_etcd || !is_running || self.operators.has_removed || self.operators.has_tampered
        {
            return;
        }
        let records = self.witness.records();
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
                Err(error) => self.witness.accuse(format!("no damage: {error}")),
            }
        }
    }

    /// Whether any member's data or log was ever tampered with or corrupted.
    pub fn has_spoiled_members(&self) -> bool {
        self.operators.has_tampered || self.hosts.iter().any(|host| host.damage.has_happened())
    }

    /// Stops a member and gives it another history. One initial member always keeps the cluster's.
    pub fn diverge(&mut self, member: usize) {
        let host = &self.hosts[member];
        let is_running = host.process.as_ref().is_some_and(|process| process.serves);
        let keeps_truth =
            |other: &Host| other.number != member && !other.is_diverged && !other.condemned;
        let has_other_faults = self.operators.has_removed
            || self.report.old_logs > 0
            || self.hosts.iter().any(|host| host.damage.has_happened());
        if host.is_etcd
            || host.is_diverged
            || !is_running
            || has_other_faults
            || !self.hosts[..self.founders].iter().any(keeps_truth)
        {
            return;
        }
        self.stop(member);
        self.hosts[member].disk.clear_faults();
        self.operators.has_tampered = true;
        if let Err(error) = self.hosts[member].diverge() {
            self.witness.accuse(format!("no divergence: {error}"));
        }
    }

    /// Copies a member's log, which it gets back at `later`.
    pub fn copy_log(&mut self, member: usize, later: u64) {
        if let Some(copy) = self.hosts[member].copy_log() {
            self.plan(later, Event::OldLog(member, copy));
        }
    }

    /// Kills a member and gives it an older log, as long as a majority keeps everything that it has acknowledged.
    pub fn restore_log(&mut self, member: usize, copy: &LogCopy) {
        let is_spoiled =
            |host: &Host| host.is_diverged || host.condemned || host.damage.has_happened();
        let is_forgetful = |host: &&Host| {
            host.number == member
                || host.has_incomplete_log()
                || self.operators.forgetful.contains(&host.number)
        };
        let forgetful = self.hosts.iter().filter(is_forgetful).count();
        let host = &self.hosts[member];
        if host.is_etcd
            || host.process.is_none()
            || self.operators.is_done
            || self.operators.has_removed
            || self.hosts.iter().any(is_spoiled)
            || forgetful > (self.founders - 1) / 2
        {
            return;
        }
        self.end(member);
        self.hosts[member].disk.clear_faults();
        match self.hosts[member].restore_log(copy) {
            Ok(false) => {}
            Ok(true) => {
                self.operators.has_tampered = true;
                self.operators.forgetful.push(member);
                self.report.old_logs += 1;
            }
            Err(error) => self.witness.accuse(format!("no old log: {error}")),
        }
    }

    /// Whether a database must not arrive. A diverged member that has not found out sends its data, as etcd would; the
    /// operators prevent that and move leadership, so that the cluster's history survives the run.
    pub fn withhold_database(&mut self, from: usize, to: usize) -> bool {
        let Some(sender) = self.hosts[from]
            .process
            .as_ref()
            .filter(|process| process.is_diverged())
        else {
            return false;
        };
        if sender.member.is_quarantined() {
            self.witness.accuse(format!(
                "member {from} sends a snapshot while it is quarantined"
            ));
        }
        let voters = self.witness.conf_state().voters;
        let is_source = |host: &&Host| {
            host.number != to && !host.is_diverged && !host.gone && voters.contains(&host.id)
        };
        let sources: Vec<u64> = self
            .hosts
            .iter()
            .filter(is_source)
            .map(|host| host.id)
            .collect();
        let progress = sender.member.node().progress().unwrap_or_default();
        let first = sender.member.node().status().first_index;
        let mut able = progress
            .iter()
            .filter(|peer| sources.contains(&peer.id) && peer.next >= first);
        match able.next() {
            // A node that has stopped leads no more.
            Some(source) => drop(sender.member.node().transfer_leader(source.id)),
            None => self.operators.lacks_healthy_source |= !progress.is_empty(),
        }
        true
    }

    /// A member acts only on a fault that it has, and never raises an alarm.
    pub fn check_reactions(&mut self, member: usize) {
        let host = &mut self.hosts[member];
        let Some(process) = &host.process else {
            return;
        };
        let is_stopping = process.member.condition() == Condition::Stopping;
        host.stopping_since = is_stopping.then(|| host.stopping_since.unwrap_or(self.now));
        if process.serves {
            self.operators
                .forgetful
                .retain(|forgetful| *forgetful != member);
        }
        let (subject, is_damaged) = (&process.member, host.damage.has_happened());
        let has_cause =
            is_damaged || host.is_diverged || host.has_met_faults() || host.disk.killed();
        if !has_cause && (subject.is_quarantined() || subject.store().has_corrupt_records()) {
            let errors = subject.status().errors;
            self.witness.accuse(format!(
                "member {member} takes intact data for corrupt: {errors:?}"
            ));
        }
        if !subject.alarms().is_empty() {
            self.witness.accuse(format!(
                "member {member} has an alarm: {:?}",
                subject.alarms()
            ));
        }
        // A member in that state that wins an election could overwrite committed entries.
        if subject.is_leader() && subject.condition() == Condition::CatchingUp {
            self.witness
                .accuse(format!("member {member} leads with an incomplete log"));
        }
    }

    /// For each running peer that serves records: whether it has an intact copy.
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
                .intact_record(&record.position, checksum)
                .is_some()
        };
        peers.map(has).collect()
    }

    fn unrepaired(&self, member: usize) -> Vec<CorruptRecord> {
        let process = self.hosts[member].process.as_ref();
        process
            .map(|process| process.member.store().unrepaired_records())
            .unwrap_or_default()
    }

    /// A member shuts down because its data is corrupt.
    pub fn shut_down(&mut self, member: usize) {
        let is_repairable = |record: &CorruptRecord| {
            let copies = self.copies(member, record);
            copies.len() > 1 && copies.iter().all(|has| *has)
        };
        let records = self.unrepaired(member);
        if !records.is_empty() && records.iter().all(is_repairable) {
            self.witness.accuse(format!(
                "member {member} shuts down although its peers have its corrupt records"
            ));
        }
        let host = &mut self.hosts[member];
        // If the disk did not take the marker, the member may start again.
        host.condemned = !host.has_met_faults();
        // A voter that has been down since before the announcement cannot have been counted.
        let announced = host.stopping_since.unwrap_or(self.now);
        let voters = self.witness.conf_state().voters;
        let remaining = self.hosts.iter().filter(|host| {
            let was_up = host.process.is_some() || host.ended_at >= announced;
            was_up && host.number != member && !host.condemned && voters.contains(&host.id)
        });
        if voters.contains(&self.hosts[member].id) && remaining.count() <= voters.len() / 2 {
            self.witness.accuse(format!(
                "member {member} shuts down at the cost of the quorum"
            ));
        }
        self.report.condemned += 1;
        self.end(member);
    }

    /// After the faults have stopped, and before operators step in: what can be repaired is, a diverged member that a
    /// majority contradicts serves nothing, and the cluster is available if a majority has its data.
    pub fn check_safeguards(&mut self) {
        self.operators.is_done = true;
        self.come_right(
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
        let voters = self.witness.conf_state().voters;
        let has_data = |host: &&Host| {
            let is_intact =
                self.unrepaired(host.number).is_empty() && !host.is_diverged && !host.condemned;
            is_intact && voters.contains(&host.id)
        };
        let intact: Vec<&Host> = self.hosts.iter().filter(has_data).collect();
        let witnesses = intact.iter().filter(|host| !host.is_etcd).count();
        // Corruption that no read has met yet may still turn out to be beyond repair.
        let may_block = self.hosts.iter().any(|host| host.is_damaged) && self.founders < 3;
        if intact.len() > voters.len() / 2 && !may_block {
            self.change_something();
        }
        if witnesses > voters.len() / 2 {
            self.expose_diverged_members();
        }
    }

    /// Writes until every diverged member has found out.
    fn expose_diverged_members(&mut self) {
        let unaware = |world: &Self| {
            let mut running = world.running();
            running
                .find(|(_, process)| process.is_diverged() && !process.member.is_quarantined())
                .map(|(at, _)| at)
        };
        for _ in 0..400 {
            if unaware(self).is_none()
                || self.operators.lacks_healthy_source
                || !self.witness.is_content()
            {
                return;
            }
            if let Some(member) = self.healthy_voter() {
                self.ask_put(member, "probe".to_owned(), 0);
            }
            self.run_until(self.now + 30 * MS);
        }
        self.witness.accuse(format!(
            "member {:?} serves data that the majority contradicts",
            unaware(self)
        ));
    }
}
