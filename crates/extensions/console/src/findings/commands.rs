//! The command lines of findings. Each addresses only members that can carry it out: `etcdctl`
//! waits for a member that is down, and a learner rejects most requests.

use super::Facts;
use crate::statuses::MemberStatus;

/// Defragmentation and physical compaction outlast the default timeout on a large database.
pub(super) const LONG_TIMEOUT: &str = "--command-timeout=5m";

impl Facts {
    /// Returns the members that respond and have a client URL, this one first.
    pub(super) fn reachable(&self) -> impl Iterator<Item = &MemberStatus> {
        let is_local = |status: &&MemberStatus| status.member.id == self.id;
        let others = self.members.iter().filter(move |status| !is_local(status));
        let all = self.members.iter().filter(is_local).chain(others);
        all.filter(|status| status.version.is_some() && !status.member.client_urls.is_empty())
    }

    /// Returns the reachable voters with intact data.
    pub(super) fn healthy_voters(&self) -> impl Iterator<Item = &MemberStatus> {
        self.reachable()
            .filter(|status| !status.member.is_learner && !status.is_corrupt())
    }

    /// Returns the reachable learners.
    pub(super) fn learners(&self) -> impl Iterator<Item = &MemberStatus> {
        self.reachable().filter(|status| status.member.is_learner)
    }

    /// Returns a command that goes to each of `members`, if it can succeed.
    pub(super) fn on_each<'a>(
        &'a self,
        members: impl IntoIterator<Item = &'a MemberStatus>,
        arguments: &str,
    ) -> Option<String> {
        let mut members: Vec<_> = members.into_iter().collect();
        // A login needs a quorum, and a voter among the endpoints.
        if members.is_empty() || self.is_auth_enabled && self.leader == 0 {
            return None;
        }
        if self.is_auth_enabled && members.iter().all(|status| status.member.is_learner) {
            members.push(self.healthy_voters().next()?);
        }
        let urls = members.iter().map(|status| {
            let url = status.member.client_urls.first()?;
            Some(shell_word(url.as_bytes()))
        });
        let urls = urls.collect::<Option<Vec<_>>>()?.join(",");
        Some(format!("etcdctl --endpoints={urls} {arguments}"))
    }

    /// Returns a command that needs a quorum, if there is one.
    pub(super) fn on_cluster(&self, arguments: &str) -> Option<String> {
        let voter = self.healthy_voters().next().filter(|_| self.leader != 0);
        self.on_each(voter, arguments)
    }

    /// Returns a command that any intact Stele member serves.
    pub(super) fn on_stele(&self, arguments: &str) -> Option<String> {
        let mut candidates = self.healthy_voters().chain(self.learners());
        let member = candidates.find(|status| status.is_stele && !status.is_corrupt());
        self.on_each(member, arguments)
    }

    /// Returns the command that shows the busiest clients of the cluster.
    pub(super) fn top(&self) -> Option<String> {
        let members = self.reachable().filter(|status| status.is_stele);
        self.on_each(members, "endpoint top")
    }

    /// Returns the command that defragments those of `members` that accept it.
    pub(super) fn defrag<'a>(
        &'a self,
        members: impl IntoIterator<Item = &'a MemberStatus>,
    ) -> Option<String> {
        let accepts = |status: &&MemberStatus| {
            (status.is_stele || !status.member.is_learner) && !status.is_corrupt()
        };
        let members = members.into_iter().filter(accepts);
        self.on_each(members, &format!("defrag {LONG_TIMEOUT}"))
    }
}

/// Quotes bytes for Bash. Any client can choose a key, and an operator pastes the command.
pub(super) fn shell_word(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/:._-".contains(byte);
    let escape = |byte: &u8| {
        if is_plain(byte) {
            char::from(*byte).to_string()
        } else {
            format!("\\x{byte:02x}")
        }
    };
    let word: String = bytes.iter().map(escape).collect();
    if bytes.iter().all(is_plain) {
        word
    } else {
        format!("$'{word}'")
    }
}
