//! Cluster metadata in the v2 store: the subtree `/0`.

use std::collections::BTreeSet;

use api::raftpb::ConfState;
use go_compat::Hex;
use membership::{Change, Member, Membership, Version, attributes_json, raft_attributes_json};

use crate::Store;
use crate::tree::NewNode;

/// The cluster metadata in a v2 store. Up to 3.5, it is the authoritative membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The members in ID order.
    pub members: Vec<Member>,
    /// Removed IDs, which must not be reused.
    pub removed: BTreeSet<u64>,
    /// The cluster version; `None` until the cluster has agreed on one.
    pub version: Option<Version>,
}

/// A cluster metadata record that cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("v2 store: {0}")]
pub struct ClusterError(String);

/// The learner limit of 3.4 and 3.5, unless an experimental flag overrides it.
const MAX_LEARNERS: usize = 1;

impl Store {
    /// Returns the members, removed IDs and cluster version.
    pub fn cluster(&self) -> Result<Cluster, ClusterError> {
        let names = |path: &[&str]| {
            let list = self.find(path).and_then(|id| self.children(id));
            list.into_iter().flat_map(|list| list.keys())
        };
        let id = |name: &str| {
            Hex::parse(name).ok_or_else(|| ClusterError(format!("member {name}: invalid ID")))
        };
        let mut cluster = Cluster::default();
        for name in names(&["0", "members"]) {
            cluster.members.push(self.member(id(name)?, name)?);
        }
        cluster.members.sort_unstable_by_key(|member| member.id);
        for name in names(&["0", "removed_members"]) {
            cluster.removed.insert(id(name)?);
        }
        if let Ok(text) = self.value_of(&["0", "version"]) {
            let text = String::from_utf8_lossy(text);
            let version = text
                .parse()
                .map_err(|error| ClusterError(format!("version: {error}")))?;
            cluster.version = Some(version);
        }
        Ok(cluster)
    }

    fn member(&self, id: u64, name: &str) -> Result<Member, ClusterError> {
        let record = |which| {
            let json = self.value_of(&["0", "members", name, which]).ok()?;
            let member = Member::from_json(json);
            Some(member.map_err(|error| ClusterError(format!("member {name}, {which}: {error}"))))
        };
        let raft = record("raftAttributes").transpose()?;
        let raft = raft.ok_or_else(|| ClusterError(format!("member {name}: no peer URLs")))?;
        // A member that was never started has no attributes.
        let published = record("attributes").transpose()?.unwrap_or_default();
        Ok(Member {
            id,
            peer_urls: raft.peer_urls,
            is_learner: raft.is_learner,
            name: published.name,
            client_urls: published.client_urls,
        })
    }

    /// Applies a membership change, unless etcd would reject it.
    pub(crate) fn change_members(&mut self, change: &Change, learner_accepted: Option<bool>) {
        let cluster = self.cluster().unwrap_or_default();
        let known = |id: u64| cluster.members.iter().find(|member| member.id == id);
        let is_taken = |id: u64, urls: &[String]| {
            let mut others = cluster.members.iter().filter(|member| member.id != id);
            others.any(|other| other.peer_urls.iter().any(|url| urls.contains(url)))
        };
        match change {
            Change::Add { member, as_learner } => {
                let learners = cluster.members.iter().filter(|member| member.is_learner);
                let has_room = learner_accepted.unwrap_or(learners.count() < MAX_LEARNERS);
                let is_rejected = known(member.id).is_some()
                    || cluster.removed.contains(&member.id)
                    || is_taken(member.id, &member.peer_urls)
                    || (*as_learner && !has_room);
                if !is_rejected {
                    self.save_raft_attributes(member);
                }
            }
            Change::Promote(id) => {
                if let Some(member) = known(*id).filter(|member| member.is_learner) {
                    let is_learner = false;
                    self.save_raft_attributes(&Member {
                        is_learner,
                        ..member.clone()
                    });
                }
            }
            Change::Update { id, peer_urls } => {
                if let Some(member) = known(*id)
                    && !is_taken(*id, peer_urls)
                {
                    let peer_urls = peer_urls.clone();
                    self.save_raft_attributes(&Member {
                        peer_urls,
                        ..member.clone()
                    });
                }
            }
            Change::Remove(id) => {
                let name = Hex(*id).to_string();
                if let Some(node) = self.find(&["0", "members", &name]) {
                    self.index += 1;
                    self.remove(node);
                    self.save(&["0", "removed_members", &name], String::new());
                }
            }
        }
    }

    /// Stores a member's Raft attributes: its peer URLs and learner flag.
    fn save_raft_attributes(&mut self, member: &Member) {
        let name = Hex(member.id).to_string();
        let path = ["0", "members", &name, "raftAttributes"];
        let json = raft_attributes_json(member);
        match self.find(&path) {
            Some(id) => self.write(id, Some(json.into_bytes()), None),
            None => self.save(&path, json),
        }
    }

    /// Stores the attributes that a member publishes: its name and client URLs.
    pub(crate) fn set_attributes(&mut self, id: u64, name: &str, client_urls: &[String]) {
        let id = Hex(id).to_string();
        if self.find(&["0", "members", &id]).is_some() {
            let json = attributes_json(name, client_urls);
            self.save(&["0", "members", &id, "attributes"], json);
        }
    }

    pub(crate) fn set_version(&mut self, version: &str) {
        self.save(&["0", "version"], version.to_owned());
    }

    /// Returns whether `path` is the attributes of an unknown or removed member. Writes to it are
    /// dropped.
    pub(crate) fn is_unknown_member_attributes(&self, path: &[&str]) -> bool {
        matches!(path, ["0", "members", _, "attributes"]) && self.find(&path[..3]).is_none()
    }

    fn save(&mut self, path: &[&str], value: String) {
        let value = Some(value.into_bytes());
        // These paths only ever hold files, which can always be replaced.
        let _ = self.create(
            path,
            NewNode {
                value,
                expires: None,
            },
            true,
        );
    }

    /// Returns the number of v2 API users.
    pub fn users(&self) -> usize {
        let users = self.find(&["2", "users"]).and_then(|id| self.children(id));
        users.map_or(0, std::collections::BTreeMap::len)
    }

    /// Replaces all members and clears the removed IDs.
    pub fn replace_members(&mut self, members: &[Member]) {
        for list in ["members", "removed_members"] {
            if let Some(id) = self.find(&["0", list]) {
                self.remove(id);
            }
        }
        for member in members {
            self.save_raft_attributes(member);
            if !member.client_urls.is_empty() {
                self.set_attributes(member.id, &member.name, &member.client_urls);
            }
        }
    }
}

impl Cluster {
    /// Returns the members as a Raft conf state.
    pub fn conf_state(&self) -> ConfState {
        let ids = |learner| {
            let members = self.members.iter().filter(|m| m.is_learner == learner);
            members.map(|member| member.id).collect()
        };
        ConfState {
            voters: ids(false),
            learners: ids(true),
            ..ConfState::default()
        }
    }

    /// Serializes the document for a new `.snap` file: only the cluster metadata, in the form that
    /// 3.5 and 3.6 load.
    pub fn to_document(&self) -> Vec<u8> {
        self.to_document_with(Store::new())
    }

    /// Like [`Cluster::to_document`], but with the keys and users of `store`.
    pub fn to_document_with(&self, mut store: Store) -> Vec<u8> {
        store.replace_members(&self.members);
        for id in &self.removed {
            store.save(
                &["0", "removed_members", &Hex(*id).to_string()],
                String::new(),
            );
        }
        if let Some(version) = self.version {
            store.set_version(&version.to_string());
        }
        store.to_document()
    }
}

impl From<&Membership> for Cluster {
    fn from(membership: &Membership) -> Self {
        Self {
            members: membership.members().cloned().collect(),
            removed: membership.removed().collect(),
            version: membership.version(),
        }
    }
}

#[cfg(test)]
mod tests {
    use backend::Records;
    use membership::{Persist, Settings};

    use super::*;

    /// A record sink that discards everything.
    struct NullRecords;

    impl Records for NullRecords {
        fn put(&mut self, _: backend::Bucket, _: &[u8], _: bytes::Bytes) {}
        fn delete(&mut self, _: backend::Bucket, _: &[u8]) {}
    }

    fn member(id: u64, is_learner: bool) -> Member {
        Member {
            id,
            peer_urls: vec![format!("http://m{id}:1")],
            is_learner,
            ..Member::default()
        }
    }

    fn add(id: u64, as_learner: bool) -> Change {
        Change::Add {
            member: member(id, as_learner),
            as_learner,
        }
    }

    fn sample() -> Membership {
        let mut membership = Membership::new(Settings {
            local_id: 1,
            cluster_id: 1,
            max_learners: 1,
            server_version: Version::new(3, 7, 3),
        });
        for change in [
            add(1, false),
            add(0xab, true),
            add(3, false),
            Change::Remove(3),
        ] {
            membership.apply(&change, Persist::Backend(&mut NullRecords));
        }
        let clients = ["http://c:1".to_owned()];
        membership
            .set_attributes(1, "m1", &clients, Persist::MemoryOnly)
            .unwrap();
        membership
            .set_version("3.7.0", Persist::MemoryOnly)
            .unwrap();
        membership
    }

    #[test]
    fn written_document_has_the_form_that_3_5_and_3_6_load() {
        let text = String::from_utf8(Cluster::from(&sample()).to_document()).unwrap();
        let node = |path: &str, index: u64, value: &str, children: &str| {
            format!(
                r#"{{"Path":"{path}","CreatedIndex":{index},"ModifiedIndex":{index},"ExpireTime":"0001-01-01T00:00:00Z","Value":{value},"Children":{children}}}"#
            )
        };
        let leaf = |path: &str, index: u64, value: &str| node(path, index, value, "null");
        let dir = |path: &str, index: u64, children: &str| {
            node(path, index, r#""""#, &format!("{{{children}}}"))
        };
        let m1 = format!(
            r#""attributes":{},"raftAttributes":{}"#,
            leaf(
                "/0/members/1/attributes",
                2,
                r#""{\"name\":\"m1\",\"clientURLs\":[\"http://c:1\"]}""#
            ),
            leaf(
                "/0/members/1/raftAttributes",
                1,
                r#""{\"peerURLs\":[\"http://m1:1\"]}""#
            ),
        );
        let ab = format!(
            r#""raftAttributes":{}"#,
            leaf(
                "/0/members/ab/raftAttributes",
                3,
                r#""{\"peerURLs\":[\"http://m171:1\"],\"isLearner\":true}""#
            )
        );
        let members = format!(
            r#""1":{},"ab":{}"#,
            dir("/0/members/1", 1, &m1),
            dir("/0/members/ab", 3, &ab)
        );
        let removed = format!(r#""3":{}"#, leaf("/0/removed_members/3", 4, r#""""#));
        let cluster = format!(
            r#""members":{},"removed_members":{},"version":{}"#,
            dir("/0/members", 1, &members),
            dir("/0/removed_members", 4, &removed),
            leaf("/0/version", 5, r#""3.7.0""#)
        );
        let root = format!(r#""0":{},"1":{}"#, dir("/0", 0, &cluster), dir("/1", 0, ""));
        let want = format!(
            r#"{{"Root":{},"CurrentIndex":5,"CurrentVersion":2}}"#,
            dir("/", 0, &root)
        );
        assert_eq!(text, want);
    }

    #[test]
    fn members_are_read_back() {
        let membership = sample();
        let store = Store::from_document(&Cluster::from(&membership).to_document()).unwrap();
        let cluster = store.cluster().unwrap();
        let members: Vec<&Member> = membership.members().collect();
        assert_eq!(cluster.members.iter().collect::<Vec<_>>(), members);
        assert_eq!(cluster.removed, BTreeSet::from([3]));
        assert_eq!(cluster.version, membership.version());
        assert!(!store.has_custom_content());
    }

    #[test]
    fn rejected_changes_have_no_effect() {
        let mut store = Store::new();
        for change in [
            add(1, false),
            add(2, true),
            add(3, false),
            Change::Remove(3),
        ] {
            store.change_members(&change, None);
        }
        let before = store.to_document();
        let taken = vec!["http://m1:1".to_owned()];
        for change in [
            add(1, false),
            add(3, false),
            add(4, true),
            Change::Promote(1),
            Change::Promote(9),
            Change::Remove(9),
            Change::Update {
                id: 2,
                peer_urls: taken,
            },
        ] {
            store.change_members(&change, None);
            assert_eq!(store.to_document(), before, "{change:?}");
        }
        store.set_attributes(3, "gone", &[]);
        assert_eq!(store.to_document(), before);
        store.change_members(&Change::Promote(2), None);
        let cluster = store.cluster().unwrap();
        assert_eq!(cluster.members, [member(1, false), member(2, false)]);
    }

    #[test]
    fn a_recorded_outcome_overrides_the_default_learner_limit() {
        let mut store = Store::new();
        store.change_members(&add(1, false), None);
        for (id, is_accepted) in [(2, false), (3, true), (4, true)] {
            store.change_members(&add(id, true), Some(is_accepted));
        }
        assert_eq!(store.cluster().unwrap().conf_state().learners, [3, 4]);
    }

    #[test]
    fn detects_custom_content() {
        let custom = |children: &str| {
            let document = format!(r#"{{"Root":{{"Path":"/","Children":{{{children}}}}}}}"#);
            Store::from_document(document.as_bytes())
                .unwrap()
                .has_custom_content()
        };
        assert!(!custom(r#""0":{"Children":{}},"1":{"Children":{}}"#));
        assert!(!custom(
            r#""2":{"Children":{"users":{"Children":{}},"roles":{"Children":{}}}}"#
        ));
        assert!(custom(
            r#""1":{"Children":{"foo":{"Value":"bar","Children":null}}}"#
        ));
        assert!(custom(
            r#""2":{"Children":{"users":{"Children":{"root":{"Children":null}}}}}"#
        ));
        assert!(custom(r#""3":{"Value":"x","Children":null}"#));
    }

    #[test]
    fn rejects_corrupt_records() {
        let cluster = |children: &str| {
            let document =
                format!(r#"{{"Root":{{"Children":{{"0":{{"Children":{{{children}}}}}}}}}}}"#);
            Store::from_document(document.as_bytes()).unwrap().cluster()
        };
        let member =
            |children: &str| cluster(&format!(r#""members":{{"Children":{{{children}}}}}"#));
        assert!(cluster(r#""version":{"Value":"x"}"#).is_err());
        assert!(member(r#""zz":{"Children":{}}"#).is_err());
        assert!(member(r#""1":{"Children":{}}"#).is_err());
        assert!(member(r#""1":{"Children":{"raftAttributes":{"Value":"{"}}}"#).is_err());
        assert!(member("").is_ok());
    }
}
