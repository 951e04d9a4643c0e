//! The description of a directory's parts.

use go_compat::Hex;
use membership::{Member, Version};
use v2store::Cluster;

use super::{Content, Inspection, V2Summary};

impl Inspection {
    /// Returns a heading and a one-line description for each part of the directory.
    pub fn facts(&self) -> Vec<(&'static str, String)> {
        let content = self.content.as_ref();
        let cluster = self.cluster();
        let cluster = cluster.as_ref();
        let of_log = cluster.filter(|_| self.has_wal);
        let aside = "a removed member has set this data aside; etcdutl recover can bring it back";
        let repair = "the members in the database differ from those in the WAL, as after some releases up to 3.5. The list above is \
                      correct, and a start corrects the database";
        let repaired = content.filter(|it| self.has_wal && it.has_repaired_members());
        let parts = [
            ("Member", of_log.map(|it| self.describe_member(it))),
            ("Members", cluster.map(describe_members)),
            ("Written by", cluster.map(|it| self.describe_writer(it))),
            ("Database", content.map(Content::describe)),
            ("Log", self.has_wal.then(|| self.log.describe())),
            ("v2 store", self.v2.as_ref().and_then(V2Summary::describe)),
            ("Note", repaired.map(|_| repair.to_owned())),
            ("Note", self.is_set_aside().then(|| aside.to_owned())),
        ];
        let notes = content.into_iter().flat_map(Content::notes);
        let parts = parts.into_iter().filter_map(|(at, text)| Some((at, text?)));
        parts.chain(notes.map(|note| ("Note", note))).collect()
    }

    /// Names the member and the cluster that the WAL belongs to.
    fn describe_member(&self, cluster: &Cluster) -> String {
        let id = self.log.ids.node_id;
        let cluster_id = self.log.ids.cluster_id;
        let own = cluster
            .members
            .iter()
            .find(|it| it.id == id && !it.name.is_empty());
        let name = own.map_or("(unnamed)", |it| &it.name);
        format!("{name} {} of cluster {}", Hex(id), Hex(cluster_id))
    }

    /// Names the newest release that must have written the directory.
    fn describe_writer(&self, cluster: &Cluster) -> String {
        let version = cluster.version.map(Version::short);
        let Some(content) = &self.content else {
            return format!("release {}", version.as_deref().unwrap_or("unknown"));
        };
        // A database from before 3.6 has no version. Only 3.5 and later store the term.
        let release = match self.v2.as_ref().and_then(|v2| v2.cluster.version) {
            Some(version) if content.position.term > 0 => version.max(content.release).short(),
            Some(version) => version.short(),
            None if content.release == Version::V3_5 => "3.5 or older".to_owned(),
            None => content.release.short(),
        };
        let version = version.as_deref().unwrap_or("not yet set");
        format!("release {release}, in a cluster of version {version}")
    }
}

fn describe_members(cluster: &Cluster) -> String {
    let one = |member: &Member| {
        let kind = if member.is_learner { ", learner" } else { "" };
        let urls = member.peer_urls.join(",");
        format!("{} {} at {urls}{kind}", member.name, Hex(member.id))
    };
    let list: Vec<String> = cluster.members.iter().map(one).collect();
    format!("{}: {}", list.len(), list.join("; "))
}
