//! Findings about one member.

use go_compat::human_bytes;

use super::commands::shell_word;
use super::{Facts, Finding, Severity};
use crate::reporter::{SLOW_SYNC, SYNC_PERIOD};
use crate::statuses::MemberStatus;

/// A member that is more than this many entries behind is reported.
const MAX_LAG: u64 = 5000;
/// The share of its quota at which a database is reported.
pub(super) const FULL_SHARE: f64 = 0.8;
/// The free space at which a mostly empty database is reported.
const MIN_FREE_BYTES: u64 = 256 << 20;
/// Slow syncs are reported from this number on, if they are also a hundredth of all.
const MIN_SLOW_SYNCS: u64 = 3;
pub(super) const SECONDS_PER_DAY: i64 = 86_400;
/// A certificate is reported this many seconds before it expires.
pub(super) const EXPIRY_WARNING_SECONDS: i64 = 14 * SECONDS_PER_DAY;

impl Facts {
    pub(super) fn member_health(&self, status: &MemberStatus) -> Option<Finding> {
        let member = &status.member;
        let name = status.name();
        let membership = |verb: &str| self.on_cluster(&format!("member {verb} {:x}", member.id));
        let lag = self.lag(status).unwrap_or(0);
        Some(if status.version.is_none() && member.name.is_empty() {
            Severity::Warning.finding(
                format!("Member {name} was added but has not started"),
                "Start it, or remove it if it was added by mistake.",
                membership("remove"),
            )
        } else if status.version.is_none() {
            let urls = member.peer_urls.join(" or ");
            Severity::Warning.finding(
                format!("Member {name} is unreachable"),
                format!("It does not respond at {urls}. Start it if it is down, and otherwise check the network and the peer certificates. If its data is lost, replace it."),
                None,
            )
        } else if status.is_corrupt() {
            let mut others = self.voters().filter(|other| other.member.id != member.id);
            let is_safe = others.all(|other| other.version.is_some() && !other.is_corrupt());
            Severity::Critical.finding(
                format!("Member {name} has corrupt data"),
                "Unless it repairs itself, remove it while the other voters are healthy, and add it again with an empty data directory.",
                membership("remove").filter(|_| is_safe),
            )
        } else if lag > MAX_LAG {
            Severity::Warning.finding(
                format!("Member {name} is {lag} entries behind"),
                "Its disk or network may be slow. Look for the clients that write the most.",
                self.top(),
            )
        } else if member.is_learner {
            Severity::Note.finding(
                format!("Member {name} is a learner"),
                "It has no vote, so it does not add to the failures that the cluster survives.",
                membership("promote"),
            )
        } else {
            return None;
        })
    }

    pub(super) fn member_space(&self, status: &MemberStatus) -> Option<Finding> {
        let space = status.space?;
        let name = status.name();
        let share = if space.quota > 0 {
            space.size as f64 / space.quota as f64
        } else {
            0.0
        };
        let free = space.size.saturating_sub(space.in_use);
        let is_full = share >= FULL_SHARE;
        let is_mostly_empty = free >= MIN_FREE_BYTES.max(space.in_use.saturating_mul(3));
        let full = format!("Member {name} has used {:.0}% of its quota", share * 100.0);
        let reclaim = format!("A defragmentation frees {}.", human_bytes(free));
        Some(if is_full && free > space.size / 4 {
            Severity::Warning.finding(full, reclaim, self.defrag([status]))
        } else if is_full {
            let detail = "Writes stop at the quota. Find what takes the space, then delete keys or compact their history.";
            Severity::Warning.finding(full, detail, self.on_stele("du"))
        } else if is_mostly_empty && space.interval_millis == 0 {
            let title = format!("The database of member {name} is mostly empty");
            Severity::Note.finding(title, reclaim, self.defrag([status]))
        } else {
            return None;
        })
    }

    pub(super) fn member_syncs(&self, status: &MemberStatus) -> Option<Finding> {
        let all = status.vitals.syncs;
        let slow = status.vitals.slow_syncs;
        if !has_slow_syncs(status) {
            return None;
        }
        let successor = self
            .healthy_voters()
            .find(|other| !has_slow_syncs(other) && self.lag(other).unwrap_or(0) <= MAX_LAG)
            .filter(|_| status.member.id == self.leader);
        let (advice, command) = match successor {
            Some(other) => (
                "Until then, let another member lead.",
                self.on_each([status], &format!("move-leader {:x}", other.member.id)),
            ),
            None => ("Look also for the clients that write the most.", self.top()),
        };
        let minutes = SYNC_PERIOD.as_secs() / 60;
        let millis = SLOW_SYNC.as_millis();
        Some(Severity::Warning.finding(
            format!("Member {} has slow disk syncs", status.name()),
            format!("In the last {minutes} minutes, {slow} of {all} syncs of its log took over {millis} ms. Give it a faster disk, or one of its own. {advice}"),
            command,
        ))
    }

    pub(super) fn member_certificates(&self, status: &MemberStatus) -> Option<Finding> {
        let certificates = status.vitals.certificates.iter();
        let left = |expires_at: i64| expires_at.saturating_sub(self.now);
        let expiring: Vec<_> = certificates
            .filter(|file| left(file.expires_at) < EXPIRY_WARNING_SECONDS)
            .collect();
        let (severity, when) = match expiring.iter().map(|file| left(file.expires_at)).min()? {
            ..=0 => (Severity::Critical, "has expired".to_owned()),
            1..SECONDS_PER_DAY => (Severity::Critical, "expires within a day".to_owned()),
            seconds => {
                let days = (seconds as u64).div_ceil(SECONDS_PER_DAY as u64);
                (Severity::Warning, format!("expires within {days} days"))
            }
        };
        let purposes: Vec<_> = expiring.iter().map(|file| &*file.purpose).collect();
        let mut paths: Vec<_> = expiring.iter().map(|file| &file.path).collect();
        paths.retain(|path| !path.is_empty());
        paths.sort();
        paths.dedup();
        // Unlike `openssl x509`, this lists every certificate of a chain or a bundle.
        let list = |path: &&String| {
            let path = shell_word(path.as_bytes());
            format!(
                "openssl storeutl -noout -text -certs {path} | grep -E 'Issuer:|Subject:|Not After'"
            )
        };
        let commands: Vec<_> = paths.iter().map(list).collect();
        let hint = if self.are_paths_hidden {
            " Log in as root to see which files these are."
        } else if commands.is_empty() {
            " With automatic certificates, delete the folder fixtures in its data directory, and restart it."
        } else {
            " An unused CA only has to be removed from its file. To see what to reissue, run this on its host."
        };
        Some(severity.finding(
            format!("A certificate of member {} {when}", status.name()),
            format!(
                "New connections fail after the expiry. Replace its {}; the member reloads the files.{hint}",
                purposes.join(" and its ")
            ),
            Some(commands.join("\n")),
        ))
    }
}

fn has_slow_syncs(status: &MemberStatus) -> bool {
    status.vitals.slow_syncs >= MIN_SLOW_SYNCS.max(status.vitals.syncs / 100)
}
