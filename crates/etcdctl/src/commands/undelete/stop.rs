//! Why `undelete` ends early, and what the user can do then.

use std::io;

use api::stelepb::BackupStatusRequest;
use cli::Failure;
use go_compat::{human_bytes, quote_bytes};

use super::Undelete;
use super::slice::Window;
use crate::Ctl;

pub(super) enum Stop {
    Request(client::Error),
    /// The history has no deletion since its compaction at this revision.
    NoneSinceCompaction(i64),
    /// The user may not read this prefix, which the checks of Kubernetes objects need.
    Unchecked(Vec<u8>),
    /// The keys need more bytes than the quota has left.
    NoRoom {
        needed: u64,
        free: u64,
    },
    /// The NOSPACE alarm is active.
    Alarm,
    Failed(Failure),
}

impl From<client::Error> for Stop {
    fn from(error: client::Error) -> Self {
        if error.is(&api::Error::NoSpace) {
            return Self::Alarm;
        }
        Self::Request(error)
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.into())
    }
}

impl Undelete {
    pub fn nothing_in(&self, Window { since, until }: Window) -> Stop {
        self.nothing(&match until {
            Some(until) if until == since => format!("at revision {since}"),
            Some(until) => format!("in revisions {since} to {until}"),
            None => format!("since revision {since}"),
        })
    }

    pub fn nothing(&self, when: &str) -> Stop {
        let message = format!("the cluster has {} {when}", self.selection.no_deletion());
        Stop::Failed(Failure {
            advice: self.prefix_hint(),
            ..Failure::error(message)
        })
    }

    fn prefix_hint(&self) -> Vec<String> {
        if self.selection.is_prefix {
            return Vec::new();
        }
        vec!["Hint: for a prefix, add --prefix.".to_owned()]
    }

    pub async fn explain(&self, ctl: &Ctl<'_>, stop: Stop) -> Failure {
        let (message, advice) = match stop {
            Stop::Failed(failure) => return failure,
            Stop::NoneSinceCompaction(revision) => (
                format!(
                    "the history before revision {revision} is compacted, and the rest has {}",
                    self.selection.no_deletion()
                ),
                [self.prefix_hint(), self.backups(ctl).await].concat(),
            ),
            Stop::Unchecked(prefix) => (
                format!(
                    "permission denied: the Kubernetes objects cannot be checked for conflicts without reading the prefix {}",
                    quote_bytes(&prefix)
                ),
                Vec::new(),
            ),
            Stop::NoRoom { needed, free } => (
                format!(
                    "the keys can need {}, but the quota has room for only {}; nothing was written",
                    human_bytes(needed),
                    human_bytes(free)
                ),
                self.window
                    .map_or_default(|it| self.advice.make_room(it, false)),
            ),
            Stop::Alarm => (
                api::Error::NoSpace.text().to_owned(),
                self.window
                    .map_or_default(|it| self.advice.make_room(it, true)),
            ),
            Stop::Request(error) if error.is(&api::Error::Compacted) => {
                (error.to_string(), self.after_compaction(ctl).await)
            }
            Stop::Request(error) => (error.to_string(), self.after_failure(&error)),
        };
        Failure {
            advice,
            ..Failure::error(message)
        }
    }

    fn after_failure(&self, error: &client::Error) -> Vec<String> {
        if error
            .to_string()
            .contains(api::Error::PermissionDenied.text())
        {
            let hint = "Hint: undelete needs permission to read the whole key range, and with --apply to write the deleted keys.";
            return vec![hint.to_owned()];
        }
        match self.window {
            Some(window) if self.applies && !error.is(&api::Error::FutureRev) => vec![
                "To continue, run:".to_owned(),
                format!("  {}", self.advice.apply(window)),
            ],
            _ => Vec::new(),
        }
    }

    /// Names the part of the window that the cluster still has, and then the backups.
    async fn after_compaction(&self, ctl: &Ctl<'_>) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(window) = self.window
            && let Ok(readable) = self.cluster.readable(&self.range).await
            && *readable.start() < window.until.unwrap_or(*readable.end())
        {
            let since = window.since.max(readable.start() + 1);
            lines.push(format!(
                "The cluster still has the deletions from revision {since} on. To list those, run:"
            ));
            lines.push(format!(
                "  {}",
                self.advice.preview(Window { since, ..window })
            ));
        }
        lines.extend(self.backups(ctl).await);
        lines
    }

    /// Returns the lines that lead to the backups. Only a Stele member names them, and only to root.
    pub async fn backups(&self, ctl: &Ctl<'_>) -> Vec<String> {
        let client = self.cluster.client.with_timeout(ctl.timeout());
        let status = client.backup_status(BackupStatusRequest {}).await.ok();
        let status = status.filter(|status| !status.url.is_empty());
        self.advice.backups(status.as_ref(), self.window)
    }
}
