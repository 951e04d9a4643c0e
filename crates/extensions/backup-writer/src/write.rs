//! The writing task, which runs each blocking call of the writer on a low-priority thread, and the
//! task that watches over pinned views.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use backup::Error;
use backup::write::{Lineage, Outcome, Progress, Round, Settings, Writer, WriterParts};
use member::extension::MemberView;
use primitives::Mutex;

use super::first_history::PeerWait;
use super::plaintext::ObjectionReview;
use super::{Backups, coordinate, marker};

/// After this many consecutive failures, another member gets to try.
const FAILURES_BEFORE_HANDOVER: u32 = 3;
/// Minimum time between two warnings while backups keep failing.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The state of the writing task. Times are on the clock of [`MemberView::now`].
struct Driver {
    member: MemberView,
    backups: Arc<Backups>,
    /// Locked only by the one call that is in progress.
    writer: Arc<Mutex<Writer>>,
    /// The writer's state after its last call.
    state: WriterState,
    /// Whether the writer has worked since it last resigned.
    is_active: bool,
    peer_wait: PeerWait,
    objection_review: ObjectionReview,
    pacer: backend::Pacer,
    next_round: Duration,
    /// The duration of the longest step of upkeep since the last round.
    longest_upkeep: Duration,
    /// Whether the last call has completed a round.
    has_just_saved: bool,
    /// The start of the round in progress, if the member was up to date then.
    round_started: Option<Duration>,
    /// The last request that the round in progress satisfies.
    round_request: u64,
    /// The last request whose changes are uploaded.
    saved_request: u64,
    consecutive_failures: u32,
    next_warning: Duration,
}

#[allow(clippy::struct_excessive_bools)] // They are independent facts.
struct WriterState {
    is_busy: bool,
    can_begin: bool,
    needs_round: bool,
    was_copying: bool,
    is_changing_keys: bool,
    is_history_empty: bool,
    copy_error: Option<String>,
    audited_request: u64,
    progress: Progress,
}

impl WriterState {
    fn of(writer: &Writer) -> Self {
        Self {
            is_busy: writer.is_busy(),
            can_begin: writer.can_begin(),
            needs_round: writer.needs_round(),
            was_copying: writer.was_copying(),
            is_changing_keys: writer.is_changing_keys(),
            is_history_empty: writer.is_history_empty(),
            copy_error: writer.copy_error().map(Error::to_string),
            audited_request: writer.audited_request(),
            progress: writer.progress(),
        }
    }
}

/// Writes backups whenever this member is the writer, until it stops.
pub(super) async fn run(backups: Arc<Backups>) {
    let member = &backups.member;
    let cancelled = Arc::clone(&backups.cancelled);
    let clock = member.clone();
    let parts = WriterParts {
        settings: backups.settings.clone(),
        store: Arc::clone(&backups.store),
        source: Arc::clone(&backups.storage.store),
        journal: Arc::clone(&backups.journal),
        cluster: member.cluster_id,
        member: member.id,
        uptime: Box::new(move || clock.now()),
        cancel: Arc::new(move || cancelled.load(Ordering::Acquire)),
    };
    let writer = Writer::new(parts, backups.shared().ids.split());
    let mut driver = Driver {
        member: member.clone(),
        pacer: backups.storage.store.pacer(),
        backups,
        state: WriterState::of(&writer),
        writer: Arc::new(Mutex::new(writer)),
        is_active: false,
        peer_wait: PeerWait::default(),
        objection_review: ObjectionReview::default(),
        next_round: Duration::ZERO,
        longest_upkeep: Duration::ZERO,
        has_just_saved: false,
        round_started: None,
        round_request: 0,
        saved_request: 0,
        consecutive_failures: 0,
        next_warning: Duration::ZERO,
    };
    while !driver.member.is_stopping() {
        driver.turn().await;
    }
}

impl Driver {
    async fn turn(&mut self) {
        let (lineage, is_requested) = {
            let shared = self.backups.shared();
            let is_recorded = [shared.recorded, shared.unrecordable].contains(&shared.lineage);
            let is_announced = shared.unannounced_since.is_none();
            let objection = shared.objection(&self.backups.settings);
            let may_write = shared.is_writer && is_recorded && is_announced && objection.is_none();
            (
                shared.lineage.filter(|_| may_write),
                shared.status.requested > self.round_request,
            )
        };
        if self.member.condition().is_quarantined() {
            return self.stand_by().await;
        }
        let Some(lineage) = lineage else {
            return self.stand_by().await;
        };
        self.is_active = true;
        let now = self.member.now();
        // A round begins early if another step of upkeep would make it late.
        let lead = if self.state.is_busy {
            self.longest_upkeep
        } else {
            Duration::ZERO
        };
        let is_due = is_requested || self.state.needs_round || now + lead >= self.next_round;
        // Other work advances even if each round takes a whole interval.
        let owes_step = std::mem::take(&mut self.has_just_saved) && self.state.is_busy;
        let can_begin = self.state.can_begin && !owes_step;
        if can_begin && (self.backups.is_urgent.swap(false, Ordering::AcqRel) || is_due) {
            self.longest_upkeep = Duration::ZERO;
            self.begin(lineage).await;
        } else if self.state.is_busy {
            self.step(lineage).await;
        } else {
            let wake = self.backups.wake.notified();
            let pause = self.next_round.saturating_sub(now);
            self.rest(self.member.runtime.timeout(pause, wake)).await;
        }
    }

    /// Waits for `wake`. The watchdog does not count that time.
    async fn rest<T>(&self, wake: impl Future<Output = T>) {
        self.backups.shared().is_working = false;
        wake.await;
        let mut shared = self.backups.shared();
        shared.watchdog.reset(self.member.now());
        shared.is_working = true;
    }

    async fn stand_by(&mut self) {
        if std::mem::take(&mut self.is_active) {
            let resign = |writer: &mut Writer| {
                writer.resign();
                Ok(Outcome::Waiting)
            };
            // It fails only if the member is stopping.
            let _ = self.call(resign).await;
            self.next_round = Duration::ZERO;
            self.consecutive_failures = 0;
            self.round_request = self.backups.shared().status.completed;
            self.saved_request = self.round_request;
        }
        self.peer_wait.check(&self.backups).await;
        self.objection_review.check(&self.backups).await;
        self.rest(self.backups.wake.notified()).await;
    }

    async fn begin(&mut self, lineage: Lineage) {
        let now = self.member.now();
        let (request, is_forced, wants_full, is_closing) = {
            let shared = self.backups.shared();
            let is_requested = shared.status.requested > self.saved_request;
            let is_forced = is_requested && !shared.is_closing;
            (
                shared.status.requested,
                is_forced,
                shared.wants_full,
                shared.is_closing,
            )
        };
        // When a whole cluster stops, there is no quorum to wait for.
        let is_current = !is_closing && self.backups.confirm_current().await;
        // Only a round of a member that is up to date completes a request and resets the age.
        let Settings {
            interval,
            poll_interval,
            ..
        } = self.backups.settings;
        self.next_round = now
            + if is_current {
                interval
            } else {
                poll_interval.min(interval)
            };
        self.round_started = is_current.then_some(now);
        self.round_request = request;
        let ancestry = self.backups.shared().ancestry();
        let round = Round {
            ancestry,
            lineage,
            is_current,
            is_forced: is_forced && is_current,
            wants_full,
            suspects: self.backups.shared().suspects.iter().copied().collect(),
        };
        let begin = move |writer: &mut Writer| {
            if is_forced {
                writer.request_audit(request);
            }
            writer.begin(&round)
        };
        let outcome = self.call(begin).await;
        self.conclude(outcome, lineage).await;
    }

    async fn step(&mut self, lineage: Lineage) {
        let started = self.member.now();
        let uploaded = self.state.progress.uploaded_bytes;
        let is_between_rounds = self.state.can_begin;
        let outcome = self.call(Writer::step).await;
        let took = self.member.now().saturating_sub(started);
        if is_between_rounds && self.state.progress.uploaded_bytes == uploaded {
            self.longest_upkeep = self.longest_upkeep.max(took);
        }
        self.conclude(outcome, lineage).await;
        if self.state.was_copying && self.state.is_busy {
            let rest = self.pacer.rest_after(took);
            if !rest.is_zero() {
                self.member.runtime.sleep(rest).await;
            }
        }
    }

    /// Runs one call of the writer on its own thread, and publishes the progress.
    async fn call(
        &mut self,
        call: impl FnOnce(&mut Writer) -> Result<Outcome, Error> + Send + 'static,
    ) -> Result<Outcome, Error> {
        let writer = Arc::clone(&self.writer);
        let runtime = Arc::clone(&self.member.runtime);
        let work = move || {
            runtime.lower_priority();
            let mut writer = writer.lock();
            (call(&mut writer), WriterState::of(&writer))
        };
        let done = self.member.runtime.blocking("backup", work).await;
        let (outcome, state) = done.map_err(|error| Error::Store(error.to_string()))?;
        let after = state.progress;
        let before = std::mem::replace(&mut self.state, state).progress;
        let metrics = &self.member.metrics.backup;
        metrics.fulls.inc_by(after.fulls - before.fulls);
        metrics.gaps.inc_by(after.gaps - before.gaps);
        metrics
            .uploaded_bytes
            .inc_by(after.uploaded_bytes - before.uploaded_bytes);
        if let Some((point, _)) = after.head {
            metrics.revision.set(point.revision);
        }
        let mut shared = self.backups.shared();
        if after.fulls > before.fulls {
            shared.wants_full = false;
            shared.suspects.clear();
        }
        // The member may know of no backup, and be unable to add to those in the store.
        let now = self.member.now();
        if let Some((_, time)) = after.head
            && shared.age.known(now).is_none()
        {
            shared.age.note(now, self.backups.wall_time().since(time));
        }
        shared.status.progress = after;
        shared.copy_error.clone_from(&self.state.copy_error);
        // A member that has yielded still reports what it has found.
        if self.is_active {
            shared.status.is_empty = self.state.is_history_empty;
        }
        shared
            .watchdog
            .call_ended(self.member.now(), outcome.is_ok());
        outcome
    }

    async fn conclude(&mut self, outcome: Result<Outcome, Error>, lineage: Lineage) {
        match outcome {
            Ok(Outcome::Working) => return self.complete_requests(),
            Ok(Outcome::Saved) => return self.saved(lineage).await,
            Ok(Outcome::Yielded(reason)) => {
                self.member.metrics.backup.failures.inc();
                let mut shared = self.backups.shared();
                shared.yielded = Some(reason);
                shared.status.failures += 1;
                return;
            }
            Ok(Outcome::Waiting) | Err(Error::Cancelled) => {}
            Ok(Outcome::Forked(reason)) => {
                let mut shared = self.backups.shared();
                if shared.lineage == Some(lineage) {
                    shared.start_history(&self.member, Some(&lineage), reason);
                }
            }
            Err(error) => self.failed(&error),
        }
        self.next_round = Duration::ZERO;
        self.member
            .runtime
            .sleep(self.backups.settings.poll_interval)
            .await;
    }

    async fn saved(&mut self, lineage: Lineage) {
        let is_news = {
            let mut shared = self.backups.shared();
            let encrypts = self.backups.settings.encrypts();
            let is_news =
                shared.stored != Some(lineage.history) || shared.was_encrypted != encrypts;
            self.backups.note_stored(&mut shared, lineage.history);
            shared.was_encrypted = encrypts;
            is_news
        };
        // A restart or a takeover right after a completed request must already know both.
        if is_news {
            marker::store(&self.backups).await;
            coordinate::wait_for_peers(&self.backups).await;
        }
        if std::mem::take(&mut self.consecutive_failures) > 0 && self.state.copy_error.is_none() {
            tracing::info!("backups work again");
        }
        self.next_warning = Duration::ZERO;
        self.has_just_saved = true;
        let mut shared = self.backups.shared();
        if let Some(started) = self.round_started {
            shared.age.note(started, Duration::ZERO);
            self.saved_request = self.round_request;
        }
        shared.flushed_request = self.round_request;
        shared.status.error.clear();
        shared.failing_until = Duration::ZERO;
        shared.watchdog.reset(self.member.now());
        drop(shared);
        self.complete_requests();
    }

    /// Completes the requests whose changes are uploaded, once an audit has found the rest of the
    /// chain. Its files may have been deleted since the periodic audit. After a change of the keys,
    /// the requests also wait for the full copy that the new key alone can restore.
    fn complete_requests(&self) {
        if self.state.progress.full.is_some() && !self.state.is_changing_keys {
            let request = self.saved_request.min(self.state.audited_request);
            let status = &mut self.backups.shared().status;
            status.completed = status.completed.max(request);
        }
    }

    fn failed(&mut self, error: &Error) {
        let now = self.member.now();
        self.consecutive_failures += 1;
        self.member.metrics.backup.failures.inc();
        if now >= self.next_warning {
            self.next_warning = now + WARNING_INTERVAL;
            tracing::warn!(%error, "failed to write a backup");
        }
        let mut shared = self.backups.shared();
        // The client that asked for a full copy gets the error.
        shared.wants_full = false;
        shared.status.failures += 1;
        shared.status.error = logging::redact_userinfo(&error.to_string()).into_owned();
        if self.consecutive_failures >= FAILURES_BEFORE_HANDOVER {
            shared.failing_until = now + self.backups.settings.hold;
        }
    }
}

/// Releases the views that have been held for too long.
pub(super) fn limit_pins(backups: &Backups) {
    let member = &backups.member;
    let released = backups
        .journal
        .expire_holds(member.space(), backups.settings.hold);
    if !released.is_empty() {
        // The last view of a replaced file unmaps it. If no thread starts, that happens here.
        let _ = member
            .runtime
            .spawn_blocking("backup", Box::new(move || drop(released)));
    }
}
