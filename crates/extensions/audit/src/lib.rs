//! The audit log (`--audit-log`): one JSON line for each change, login, denial and administrative
//! call. `docs/operating/audit.md` describes the records.
//!
//! The thread that finishes a call formats its record and appends it to a bounded queue. The `audit`
//! thread writes everything that is queued as one batch. The response to a change waits for that
//! write, so that a killed process loses no record of an acknowledged change.
//!
//! Architecture invariant: only the `audit` thread touches the output, and a request waits for it
//! for a bounded time. A record has only those fields of a message that the module `subject` names,
//! so a new field cannot leak a value or a secret.

mod entry;
mod fields;
mod output;
mod policy;
mod queue;
mod reserve;
mod subject;
mod writer;

use std::sync::Arc;

use config::AuditConfig;
use member::extension::{Extension, Inspector, MemberView};
use member_api::{AuditEntry, AuditedCall, Auditor};

use crate::entry::Entry;
pub use crate::output::Output;
use crate::queue::Queue;
pub use crate::writer::Writer;

/// The audit log of one member.
pub struct AuditLog {
    config: AuditConfig,
    view: MemberView,
    inspector: Inspector,
    queue: Arc<Queue>,
}

impl AuditLog {
    /// Creates the log. Its records stay queued until a [`Writer`] starts.
    pub fn new(config: AuditConfig, view: MemberView, inspector: Inspector) -> Self {
        let queue = Arc::new(Queue::new(view.id, Arc::clone(&view.metrics)));
        let mut record = queue.record("AuditStarted");
        record.flag("reads", config.records_reads);
        record.text("excluded_users", config.excluded_users.join(","));
        queue.push(&record);
        Self {
            config,
            view,
            inspector,
            queue,
        }
    }
}

impl Auditor for AuditLog {
    fn begin(self: Arc<Self>, call: AuditedCall) -> Box<dyn AuditEntry> {
        Box::new(Entry::new(self, call))
    }
}

impl Extension for AuditLog {
    fn lease_expired(&self, id: i64, revision: Option<i64>) {
        let mut record = self.queue.record("LeaseExpired");
        record.lease(id);
        match revision {
            Some(revision) => record.text("result", "ok").number("revision", revision),
            None => record.text("result", "unknown"),
        };
        self.queue.push(&record);
    }
}

impl std::fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.config.fmt(f)
    }
}
