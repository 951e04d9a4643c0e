//! Limits on the keys and live bytes under a prefix (docs/operating/prefix-limits.md).
//!
//! * `file` reads and reloads `--prefix-limits-file`.
//! * `rules` maps a key to its *scopes*: the prefixes whose limits it counts towards.
//! * `growth` calculates what a write adds to each scope.
//! * `guard` refuses or reports a write before it is proposed.
//! * `survey` finds the fullest scopes, for the metrics, `etcdctl du` and the console.
//!
//! Architecture invariant: nothing here runs in apply, proposes an entry or stores anything. All
//! sums come from the index, so there is nothing to recount after a start or a snapshot.

mod file;
mod growth;
mod guard;
mod rules;
mod survey;

use std::sync::Arc;

use api::stelepb::LimitUsage;
use arc_swap::ArcSwap;
use member::extension::{Extension, Inspector, MemberView};
use primitives::Mutex;

pub use file::LimitsFile;
pub use survey::NEARLY_FULL;

use rules::Rules;

/// The extension that checks the writes of this member's clients against the limits.
pub struct PrefixLimits {
    member: MemberView,
    inspector: Inspector,
    path: String,
    rules: ArcSwap<Rules>,
    status: Mutex<Status>,
}

/// The state of a member's limits.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The fullest prefixes of each rule at the last survey.
    pub limits: Vec<LimitUsage>,
    /// Why the file cannot be reloaded.
    pub file_error: Option<String>,
}

impl PrefixLimits {
    /// Creates the extension.
    pub fn new(file: LimitsFile, member: MemberView, inspector: Inspector) -> Self {
        Self {
            member,
            inspector,
            path: file.path,
            rules: ArcSwap::from_pointee(file.rules),
            status: Mutex::default(),
        }
    }

    /// Returns the use of the limits, and any problem with their file.
    pub fn status(&self) -> Status {
        self.status.lock().clone()
    }
}

impl Extension for PrefixLimits {
    fn start(self: Arc<Self>) {
        self.member.spawn(file::reload(Arc::clone(&self)));
        self.member.spawn(survey::run(Arc::clone(&self)));
    }
}
