//! An incomplete log (docs/internals/safety.md#incomplete-log), with which the member does not
//! vote.

use std::sync::Arc;
use std::time::Duration;

use bootstrap::{Gap, Marker};

use crate::Member;

/// Interval between warnings while a member with an incomplete log waits for a leader.
const INCOMPLETE_LOG_WARN_INTERVAL: Duration = Duration::from_secs(10);

/// The advice of a member that knows no leader. Its cluster may be healthy all the same, and forcing or restoring a
/// healthy cluster splits it or loses writes.
const RECOVERY: &str = "first ask the other members for their leader, with 'etcdctl endpoint status'. If they have one, \
    the cluster needs no recovery: let this member catch up, or replace it. If they have none, start the members that \
    are down. Only if a quorum is lost for good, stop the survivors and run 'etcdutl recover' on their data directories. \
    In that case, and if this log has lost nothing that the member acknowledged, --integrity-report-only lets it vote";

/// Warns for as long as the member lacks both a complete log and a leader.
pub(crate) async fn remind(member: Arc<Member>) {
    while member.corruption.findings().catching_up {
        if member.log.leader() == 0 {
            tracing::warn!(
                recovery = RECOVERY,
                "the write-ahead log is incomplete; waiting for a leader without voting"
            );
        }
        member.runtime.sleep(INCOMPLETE_LOG_WARN_INTERVAL).await;
    }
}

/// Makes the ban on voting last across restarts, once a leader has revealed lost entries.
pub(crate) async fn record(member: &Arc<Member>) {
    member
        .corruption
        .update_findings(|findings| findings.catching_up = true);
    let files = member.files.clone();
    let save = move || files.update(|dirs, fs| dirs.record_gap(fs, Gap::LostVolume));
    let _ = member.runtime.blocking("marker", save).await;
    tracing::warn!(
        "the leader counts on entries that are missing here, so the data directory is an old copy; catching up \
         without voting"
    );
    member.spawn(remind);
}

/// Lets a member with an incomplete log vote again. To be called once an entry that it proposed during the recovery is
/// applied: that entry follows everything that the member can have acknowledged, and is durable here.
pub(crate) async fn finish_catching_up(member: &Arc<Member>) {
    if !member.corruption.findings().catching_up {
        return;
    }
    let files = member.files.clone();
    let remove = move || files.remove_marker(Marker::IncompleteLog);
    // If the marker stays, the next start catches up once more, which is safe.
    let _ = member.runtime.blocking("marker", remove).await;
    if member.log.resume_voting().is_ok() {
        member
            .corruption
            .update_findings(|findings| findings.catching_up = false);
        tracing::info!("caught up with the leader's log; voting again");
    }
}

#[cfg(test)]
mod tests {
    use super::RECOVERY;

    #[test]
    fn advice_begins_with_a_check_for_a_leader_and_names_no_forcing() {
        let steps = [
            "etcdctl endpoint status",
            "needs no recovery",
            "lost for good",
            "etcdutl recover",
            "--integrity-report-only",
        ];
        assert!(steps.map(|step| RECOVERY.find(step).unwrap()).is_sorted());
        assert!(!RECOVERY.contains("--force-new-cluster"));
    }
}
