//! The restart of a member from its data directory: the IDs come from the WAL, and the members from
//! the database.

use std::sync::Arc;
use std::time::Instant;

use api::etcdserverpb::Metadata;
use backend::Backend;
use config::ClusterState;
use consensus::Start;
use data_dir::{LogSurvey, Run, members_after};
use go_compat::Hex;
use membership::{Member, Membership, Version};
use prost::Message as _;
use wal::{Recovered, Wal};

use super::compat::v2_keys::{LastUser, V2Content};
use super::files::{Database, Files, applied};
use super::identity::{cluster_id, write_initial_members};
use super::members::load_membership;
use super::{Boot, Marker, compat};
use crate::StartError;

/// The fatal log message for a corrupt WAL.
const UNREADABLE_WAL: &str = "failed to read WAL, cannot be repaired";

impl Files<'_> {
    /// Opens the WAL, checks it against the database, and executes the plan.
    pub fn restart(&self, database: Database) -> Result<Boot, StartError> {
        let began = Instant::now();
        let (wal, mut log) = self.open_log(&database.0)?;
        let ids = Metadata::decode(&log.metadata[..]);
        let ids = ids.map_err(|error| StartError::fatal(UNREADABLE_WAL, error))?;
        let mut boot = self.empty_member(&ids, database, wal);
        if let Some(members) = self.interrupted_bootstrap(&boot, &log)? {
            let run = self.plan(LogSurvey::New { has_run: false })?;
            write_initial_members(&mut boot, &members)?;
            return self.settle_vote(boot, run);
        }
        let has_v2_keys = self.load_members(&mut boot, &log)?;
        let index = applied(&boot.backend);
        let run = self.plan(LogSurvey::Open {
            is_sole_voter: is_sole_voter(&boot, &log),
            logged: members_after(&boot.membership, &log.entries, index, u64::MAX),
        })?;
        self.force_or_continue(&mut boot, &mut log, run)?;
        let has_new_snapshot = self.shorten_log(&mut boot, &mut log, run, has_v2_keys)?;
        tracing::debug!(took = ?began.elapsed(), entries = log.entries.len(), "read WAL");
        boot.membership.log_recovered();
        boot.is_sole_voter = is_sole_voter(&boot, &log);
        boot.start = Start::recovered(log, boot.membership.conf_state(), index);
        if has_new_snapshot {
            // The earlier entries are kept only for followers, and cannot be read back any more.
            boot.start.applied = index;
        }
        if run.forces {
            boot.start.forced_out = boot.membership.members().map(|it| it.id).collect();
        } else if boot.is_sole_voter {
            // `etcdutl recover`, or a start that was cut short, may have logged the removals.
            boot.start.forced_out = boot.membership.conf_state().voters;
        }
        self.skip_failed_entries(&mut boot.start, index)?;
        self.settle_vote(boot, run)
    }

    fn open_log(&self, backend: &Backend) -> Result<(Wal, Recovered), StartError> {
        let fs = self.bootstrap.fs;
        let open = |options| Wal::open(Arc::clone(fs), &self.dirs.wal, &self.snapshot, options);
        let mut options = self.wal_options(backend);
        let mut opened = open(options.clone());
        if let Err(error @ wal::Error::MissingAppliedEntries { .. }) = &opened {
            self.accept_short_log(backend, error)?;
            options.accepts_stale = true;
            opened = open(options);
        }
        opened.map_err(|error| match error {
            torn if torn.is_unexpected_eof() => StartError::fatal("failed to repair WAL", torn),
            other => StartError::fatal(UNREADABLE_WAL, other),
        })
    }

    /// Returns the initial members to write again, if a bootstrap was interrupted after creating
    /// the WAL and before its first entries were durable. Such a WAL has no members, so no leader
    /// could ever be elected.
    ///
    /// A joining member that has not received anything yet has an empty WAL too, but with other
    /// IDs.
    fn interrupted_bootstrap(
        &self,
        boot: &Boot,
        log: &Recovered,
    ) -> Result<Option<Vec<Member>>, StartError> {
        let untouched = log.snapshot.index == 0
            && log.hard_state.commit == 0
            && boot.backend.position().is_none();
        if !untouched || self.config.initial_cluster_state == ClusterState::Existing {
            return Ok(None);
        }
        let members = (self.bootstrap.initial_members)()?;
        let is_listed = members.iter().any(|member| member.id == boot.member_id);
        Ok((is_listed && cluster_id(&members) == boot.cluster_id).then_some(members))
    }

    /// Loads and repairs the membership, after the checks for data of old releases. Returns whether
    /// the files have v2 keys that the operator has not asked to drop.
    fn load_members(&self, boot: &mut Boot, log: &Recovered) -> Result<bool, StartError> {
        let stored = load_membership(boot.membership.settings(), boot.backend.as_ref())?;
        let has_v2_keys = self.check_v2_content(boot, &stored, log)?;
        boot.oldest_release = self.bootstrap.oldest_release(&boot.backend, &stored, log)?;
        if boot.oldest_release < Version::V3_5 {
            boot.early_alarms = compat::alarms::raised_after(applied(&boot.backend), log);
        }
        boot.membership = self.repair_members(&boot.backend, stored, log)?;
        boot.peers = boot.membership.members().cloned().collect();
        Ok(has_v2_keys)
    }

    /// Fails if starting would drop v2 keys without the operator's consent, and returns whether any
    /// stay. Schedules the snapshot that removes v2 content from the files: keys that are to be
    /// dropped, or requests that etcd 3.6 and later cannot replay.
    fn check_v2_content(
        &self,
        boot: &mut Boot,
        stored: &Membership,
        log: &Recovered,
    ) -> Result<bool, StartError> {
        let content = V2Content::find(self.file.as_ref(), &log.entries);
        let storage = membership::detect_storage_version(boot.backend.as_ref()).ok();
        let is_upgraded = storage.max(stored.version()) >= Some(Version::V3_6);
        let last_user = match log.tag {
            _ if is_upgraded => LastUser::Upgraded,
            Some(_) => LastUser::Stele,
            None => LastUser::OldRelease,
        };
        content.check(self.config, last_user)?;
        let needs_snapshot = match content.keys {
            0 => is_upgraded && content.requests > 0,
            _ => self.config.drop_v2_data,
        };
        boot.snapshot_at = needs_snapshot.then_some(content.last);
        Ok(content.keys > 0 && !self.config.drop_v2_data)
    }

    /// Forces a new cluster if the plan says so, and otherwise continues in the old one.
    fn force_or_continue(
        &self,
        boot: &mut Boot,
        log: &mut Recovered,
        run: Run,
    ) -> Result<(), StartError> {
        if run.forces {
            let index = applied(&boot.backend);
            self.dirs
                .force_new_cluster(self.fs, &mut boot.wal, log, &boot.membership, index)?;
        } else {
            tracing::info!(
                "cluster-id" = %Hex(boot.cluster_id),
                "local-member-id" = %Hex(boot.member_id),
                "commit-index" = log.hard_state.commit,
                "restarting local member"
            );
            // Forcing keeps these files: after the loss of the others, one may have the newest data.
            self.bootstrap
                .remove_unrecorded_databases(&self.dirs, self.snapshot.index);
        }
        if self.config.discovery.is_used() {
            tracing::warn!(
                "wal-dir" = %self.dirs.wal.display(),
                "discovery token is ignored since cluster already initialized; valid logs are found"
            );
        }
        Ok(())
    }

    /// Removes from Raft's log the entries that this member failed as a single member: a new member
    /// would apply them successfully, and diverge. `index` is the database's consistent index.
    fn skip_failed_entries(&self, start: &mut Start, index: u64) -> Result<(), StartError> {
        match self.state.failed_entry {
            Some(failed) if failed > self.snapshot.index => start.skip_to(failed.min(index)),
            Some(_) => self.dirs.remove_marker(self.fs, Marker::FailedEntry)?,
            None => {}
        }
        Ok(())
    }
}

/// Returns whether this member is the only voter once all committed entries are applied.
fn is_sole_voter(boot: &Boot, log: &Recovered) -> bool {
    let index = applied(&boot.backend);
    let commit = log.hard_state.commit;
    members_after(&boot.membership, &log.entries, index, commit).is_last_voter(boot.member_id)
}
