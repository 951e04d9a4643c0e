//! Safeguards against corrupt data (docs/operating/corruption.md).
//!
//! * `scrubber` finds corruption in records that are rarely read.
//! * `repair` replaces a record that fails its checksum by a peer's copy.
//! * `monitor` compares digests with the peers, and decides on quarantine, leadership and shutdown by
//!   the rules in `survey`.
//! * `fingerprints` reports divergence in a cluster that writes too little for digests.
//! * `withdrawal` stops serving data while a majority agrees on other fingerprints.
//! * `last_resort` decides whether a leader sends corrupt records in a snapshot.
//! * `notices` notifies the peers of a shutdown.
//! * `split` reports a second cluster with the same ID.
//! * `routes` has the peer protocol of all these.
//!
//! Architecture invariant: a safeguard may always report. It changes data or shuts the member
//! down only on proof, and never acts at the cost of the quorum.

mod fingerprints;
mod last_resort;
mod monitor;
mod notices;
mod repair;
mod routes;
mod scrubber;
mod split;
mod survey;
mod withdrawal;

use std::sync::Arc;
use std::time::Duration;

use go_compat::Hex;
use member::extension::{
    Extension, LeaderTransfer, MemberView, Peers, Quarantine, Repair, Shutdown, Storage,
};
use member_api::ShutdownNotice;
use peer_transport::BoxFuture;
use peer_transport::routes::{Route, RouteRequest, RouteResponse};
use primitives::Mutex;

pub use routes::RECORDS as RECORD_ROUTE;
pub use scrubber::Scrubber;
pub use split::SplitDetector;

use fingerprints::Comparisons;
use notices::Notices;
use survey::Mismatch;

/// The timing of the safeguards.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Interval between digest comparisons, and the shortest one between checks for a split.
    pub digests: Duration,
    /// Interval between scrubber steps. The default covers 11 million records or 11 GB a day, at
    /// less than 0.1% of a core.
    pub scrub_step: Duration,
    /// Minimum time between the starts of two passes of the scrubber.
    pub scrub_pass: Duration,
    /// Start position of the scrubber, from 0 to 1.
    pub scrub_offset: f64,
}

impl Settings {
    /// Returns the defaults. `random` must be fresh for every start.
    pub fn new(random: u64) -> Self {
        Self {
            digests: Duration::from_secs(5),
            scrub_step: Duration::from_secs(1),
            scrub_pass: Duration::from_secs(15),
            scrub_offset: random as f64 / u64::MAX as f64,
        }
    }
}

/// The changes that the safeguards may make.
pub struct Powers {
    /// Writes back intact copies of records.
    pub repair: Repair,
    /// Stops serving data.
    pub quarantine: Quarantine,
    /// Hands leadership to a member with better data.
    pub transfer: LeaderTransfer,
    /// Stops the member for good.
    pub shutdown: Shutdown,
}

/// The extension that compares, repairs and quarantines a member's data.
pub struct Integrity {
    member: MemberView,
    storage: Storage,
    peers: Peers,
    powers: Powers,
    digest_interval: Duration,
    /// A disagreement on digests in which this member is not part of a majority.
    mismatch: Mutex<Option<Mismatch>>,
    comparisons: Mutex<Comparisons>,
    /// The peers that responded to the last repair attempt, and so have none of the unrepaired
    /// records.
    lacking: Mutex<Vec<u64>>,
    notices: Mutex<Notices>,
}

impl Integrity {
    /// Creates the extension.
    pub fn new(
        settings: Settings,
        member: MemberView,
        storage: Storage,
        peers: Peers,
        powers: Powers,
    ) -> Self {
        Self {
            member,
            storage,
            peers,
            powers,
            digest_interval: settings.digests,
            mismatch: Mutex::default(),
            comparisons: Mutex::default(),
            lacking: Mutex::default(),
            notices: Mutex::default(),
        }
    }

    fn set_mismatch(&self, mismatch: Option<Mismatch>) {
        let mut current = self.mismatch.lock();
        let index = mismatch.as_ref().map(|mismatch| mismatch.index);
        let index = index.or_else(|| self.difference_index()).unwrap_or(0);
        self.member
            .metrics
            .own
            .digest_mismatch_index
            .set(index as i64);
        *current = mismatch;
    }
}

impl Extension for Integrity {
    fn start(self: Arc<Self>) {
        self.member.spawn(repair::run(Arc::clone(&self)));
        self.member.spawn(monitor::run(Arc::clone(&self)));
    }

    fn routes(&self) -> &'static [Route] {
        &routes::ALL
    }

    fn serve(&self, request: RouteRequest) -> BoxFuture<'_, RouteResponse> {
        Box::pin(self.respond(request))
    }

    fn database_replaced(&self) {
        self.comparisons.lock().clear();
        self.set_mismatch(None);
        self.lacking.lock().clear();
    }

    fn status_errors(&self) -> Vec<String> {
        let mut errors = Vec::from_iter(self.mismatch.lock().as_ref().map(Mismatch::to_string));
        errors.extend(self.differences().iter().map(ToString::to_string));
        if self.powers.quarantine.findings().is_catching_up() {
            errors.push("the write-ahead log is incomplete: not voting until caught up".to_owned());
        }
        for ShutdownNotice { id, reason, .. } in self.current_notices() {
            errors.push(format!(
                "member {} shut down on corruption: {reason}",
                Hex(id)
            ));
        }
        errors
    }

    fn shutdown_notices(&self) -> Vec<ShutdownNotice> {
        self.current_notices()
    }

    fn differing_peers(&self) -> Vec<u64> {
        self.differences().iter().map(|it| it.peer).collect()
    }

    fn suspects_peer(&self, id: u64) -> BoxFuture<'_, bool> {
        Box::pin(self.is_suspect(id))
    }

    fn needs_corrupt_snapshot(&self, to: u64) -> BoxFuture<'_, bool> {
        Box::pin(self.must_send_corrupt_records(to))
    }
}
