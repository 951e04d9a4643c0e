//! The command lines of findings. Each addresses only members that can carry it out: `etcdctl`
//! waits for a member that is down, and a learner rejects most requests.

use crate::{Condition, Facts, Member};

/// Defragmentation and physical compaction outlast the default timeout on a large database.
pub(crate) const LONG_TIMEOUT: &str = "--command-timeout=5m";

impl Facts {
    /// Returns the members that respond at their endpoints, and keep up with the cluster.
    pub(crate) fn usable(&self) -> impl Iterator<Item = &Member> {
        let members = self.observed().map(|(member, _)| member);
        members.filter(|member| {
            let is_stranded = matches!(
                self.condition(member),
                Condition::NoLeader | Condition::Stuck
            );
            !member.endpoint.is_empty() && !is_stranded
        })
    }

    /// Returns the usable members that serve their data, the voters first.
    pub fn serving(&self) -> Vec<&Member> {
        let mut members: Vec<_> = self.usable().collect();
        members.retain(|member| member.reports(|it| !it.integrity.is_quarantined));
        members.sort_by_key(|member| (member.is_learner, self.condition(member) != Condition::Ok));
        members
    }

    fn best_voter(&self) -> Option<&Member> {
        self.serving().into_iter().find(|member| !member.is_learner)
    }

    /// Returns a command that goes to each of `members`, if it can succeed.
    pub(crate) fn on_each<'a>(
        &'a self,
        members: impl IntoIterator<Item = &'a Member>,
        arguments: &str,
    ) -> Option<String> {
        let mut members: Vec<_> = members.into_iter().collect();
        if members.is_empty() || self.needs_login && !self.has_quorum() {
            return None;
        }
        if self.needs_login && members.iter().all(|member| member.is_learner) {
            members.push(self.best_voter()?);
        }
        let urls = members.iter().map(|member| without_login(&member.endpoint));
        let urls: Vec<_> = urls.map(|url| shell_word(url.as_bytes())).collect();
        let etcdctl = match &*self.etcdctl {
            "" => "etcdctl",
            words => words,
        };
        Some(format!(
            "{etcdctl} --endpoints={} {arguments}",
            urls.join(",")
        ))
    }

    /// Returns a command that needs a quorum, if there is one.
    pub(crate) fn on_cluster(&self, arguments: &str) -> Option<String> {
        self.on_each(self.best_voter().filter(|_| self.has_quorum()), arguments)
    }

    /// Returns the command that shows the largest children of a prefix.
    pub(crate) fn du(&self, prefix: &[u8]) -> Option<String> {
        let mut serving = self.serving().into_iter();
        let member = serving.find(|member| member.reports(|report| report.is_stele));
        let prefix = shell_word(prefix);
        self.on_each(
            member,
            &format!("du --sort-by=bytes --limit=20 -- {prefix}"),
        )
    }

    /// Returns the command that shows the busiest clients of those `members` that can name them.
    pub(crate) fn top<'a>(
        &'a self,
        members: impl IntoIterator<Item = &'a Member>,
    ) -> Option<String> {
        let members = members
            .into_iter()
            .filter(|member| member.reports(|it| it.is_stele) && !member.endpoint.is_empty());
        self.on_each(members, "endpoint top")
    }

    /// Returns the command that defragments those of `members` that accept it.
    pub(crate) fn defrag(&self, members: &[&Member]) -> Option<String> {
        let mut accepting = self.serving();
        accepting.retain(|member| !member.is_learner || member.reports(|it| it.is_stele));
        accepting.retain(|member| members.iter().any(|chosen| chosen.id == member.id));
        self.on_each(accepting, &format!("defrag {LONG_TIMEOUT}"))
    }

    /// Returns the command that lets a faultless voter lead instead of `member`, if that leads.
    pub(crate) fn move_leader(&self, member: &Member) -> Option<String> {
        self.leader().filter(|leader| leader.id == member.id)?;
        let is_fit =
            |other: &&Member| other.id != member.id && self.condition(other) == Condition::Ok;
        let successor = self.voters().find(is_fit)?;
        self.on_each(
            [member],
            &format!("move-leader {}", self.argument(successor)),
        )
    }

    /// Returns the command that removes a member, unless another voter is out of order too.
    pub(crate) fn remove(&self, member: &Member) -> Option<String> {
        let mut others = self.voters().filter(|other| other.id != member.id);
        let is_safe = others
            .all(|other| self.votes(other) && !other.reports(|it| it.integrity.is_quarantined));
        let mut serving = self.serving().into_iter();
        let other = serving.find(|other| other.id != member.id && !other.is_learner);
        let other = other.filter(|_| is_safe && member.id != 0 && self.has_quorum());
        self.on_each(other, &format!("member remove {}", self.argument(member)))
    }

    /// Returns the commands that remove a member, and add an empty one in its place.
    pub(crate) fn replace(&self, member: &Member) -> Option<String> {
        let remove = self.remove(member).filter(|_| !member.name.is_empty())?;
        // By default, a cluster takes one learner. A voter that has not started leaves a quorum only
        // if there are two more.
        let has_room = member.is_learner || self.members.iter().all(|other| !other.is_learner);
        let role = if has_room {
            " --learner"
        } else if self.voters().count() >= 3 {
            ""
        } else {
            return None;
        };
        let urls = member.peer_urls.iter().map(|url| without_login(url));
        let urls = shell_word(urls.collect::<Vec<_>>().join(",").as_bytes());
        let name = shell_word(member.name.as_bytes());
        let mut serving = self.serving().into_iter();
        let other = serving.find(|other| other.id != member.id);
        let add = self.on_each(
            other,
            &format!("member add{role} --peer-urls={urls} -- {name}"),
        )?;
        let steps = format!("{remove} &&\n{add}");
        // The addition would be forwarded to a removed leader, and be lost.
        match self.leader() {
            Some(leader) if leader.id == member.id => {
                Some(format!("{} &&\n{steps}", self.move_leader(member)?))
            }
            _ => Some(steps),
        }
    }

    /// Returns a member's name if that can mean no other member, and otherwise its ID.
    pub(crate) fn argument(&self, member: &Member) -> String {
        let name = &member.name;
        let namesakes = self.members.iter().filter(|other| other.name == *name);
        let is_plain = name.starts_with(|c: char| c.is_ascii_alphabetic());
        if is_plain && namesakes.count() == 1 && u64::from_str_radix(name, 16).is_err() {
            shell_word(name.as_bytes())
        } else {
            format!("{:x}", member.id)
        }
    }
}

/// Returns a URL without its user name and password.
fn without_login(url: &str) -> String {
    match (url.split_once("://"), url.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, host))) if scheme.starts_with("http") => {
            format!("{scheme}://{host}")
        }
        _ => url.to_owned(),
    }
}

/// Quotes bytes for Bash. Any client can choose a key, and an operator pastes the command.
pub fn shell_word(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if text.chars().all(|c| c == ' ' || c.is_ascii_graphic()) => {
            go_compat::shell_word(text)
        }
        _ => format!("$'{}'", bytes.escape_ascii()),
    }
}
