//! The log lines of a member that waits.

use std::path::Path;
use std::time::{Duration, Instant};

use bootstrap::{DataDir, StartError};
use go_compat::shell_word;

use crate::decision::Obstacle;

/// Interval between two log lines with the same reason to wait.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);

/// Logs the obstacles that last. An undisturbed start passes several, for one round each.
#[derive(Default)]
pub(crate) struct WaitLog {
    /// The reason and the missing members of the last round.
    last: (String, String),
    /// Whether they have been logged.
    is_logged: bool,
    /// When a line was last logged, or else when the wait began.
    quiet_since: Option<Instant>,
}

impl WaitLog {
    pub fn record(&mut self, obstacle: &Obstacle, now: Instant) {
        let (missing, errors): (Vec<_>, Vec<_>) = obstacle.missing.iter().cloned().unzip();
        let current = (obstacle.reason.clone(), missing.join(","));
        let is_repeated = current == self.last;
        if !is_repeated {
            self.last = current.clone();
            self.is_logged = false;
        }
        // Obstacles that alternate must not keep the log silent.
        let is_overdue = now >= *self.quiet_since.get_or_insert(now) + REMINDER_INTERVAL;
        if !is_overdue && (!is_repeated || self.is_logged) {
            return;
        }
        self.is_logged = true;
        self.quiet_since = Some(now);
        let (reason, missing) = current;
        let errors = errors.join("; ");
        match &obstacle.restore {
            None => tracing::warn!(
                reason,
                missing,
                errors,
                hint = obstacle.hint,
                "waiting to form or join a cluster"
            ),
            Some((member, command)) => tracing::warn!(
                reason,
                missing,
                "restore-on" = member,
                restore = command,
                hint = "restore on that member only, with --identity if the backups are encrypted; the others then join it",
                "start-empty" = "to start without the data, restart all members with a --backup-url that holds no backups",
                "not forming an empty cluster, because backups exist"
            ),
        }
    }
}

/// Logs that a removed member does not join again.
pub fn log_idle() {
    tracing::warn!(
        hint = "stop it to keep it out of the cluster; its next start sets any data aside and joins as a new member, once a peer has proved that the cluster has its writes",
        "this member was removed from its cluster, and stays idle"
    );
}

/// Logs that a member waits because of a fork, with the `refusal` of its start and both remedies.
pub(crate) fn log_fork(dirs: &DataDir, refusal: &StartError) {
    let word = |dir: &Path| shell_word(&absolute(dir));
    let wal = dirs.has_separate_wal().then(|| word(&dirs.wal));
    let wal = wal.map_or_default(|dir| format!(" --wal-dir {dir}"));
    tracing::error!(
        error = %refusal,
        "keep-these-writes" = "stop all members, empty the directories of the other side, and start all members again; if this side then elects no leader, recover it with the command in 'recover'",
        recover = format!("etcdutl recover {}{wal}", word(&dirs.root)),
        "discard-these-writes" = "stop this member, move its data away, and start it on an empty directory",
        "{}",
        refusal.message()
    );
}

/// Returns a path for a command, since the operator has another working directory than the server.
pub(crate) fn absolute(dir: &Path) -> String {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    dir.display().to_string()
}
