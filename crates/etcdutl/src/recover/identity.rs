//! The first member of the recovered cluster: its directory, its name, its URLs and its IDs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use data_dir::recovery::best_informed;
use membership::{Member, Membership, Settings};

use super::{Method, Recovery};
use crate::check::Inspection;
use crate::clock;

/// The flags that describe the first member. Both may be empty.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// `--name`.
    pub name: String,
    /// `--initial-advertise-peer-urls`.
    pub peer_urls: Vec<String>,
}

impl Recovery {
    /// Returns the members according to the newest copy that lists them.
    pub(super) fn old_members(&self) -> Vec<&Member> {
        match (self.restored(), best_informed(&self.remnants)) {
            (Some(end), _) if !end.members.is_empty() => end.members.iter().collect(),
            (_, Some(at)) => self.survivors[at].members.members().collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the member that a directory belongs to, if the files show that.
    pub(super) fn member_of(&self, survivor: &Inspection) -> Option<Member> {
        let is_only = !survivor.has_wal && survivor.members.len() == 1;
        let mut known = survivor.members.members().chain(self.old_members());
        known
            .find(|it| is_only || it.id == survivor.log.ids.node_id)
            .map(named)
    }

    /// Returns the directory from which the first member comes.
    pub fn home(&self) -> &Inspection {
        if let Method::Force(at) | Method::Database(at) = self.method {
            return &self.survivors[at];
        }
        let known = || {
            self.survivors
                .iter()
                .filter_map(|it| Some((it, self.member_of(it)?)))
        };
        let named = known().find(|(_, member)| member.name == self.options.identity.name);
        named
            .or_else(|| known().next())
            .map_or(&self.survivors[0], |(it, _)| it)
    }

    /// Returns the first member, unless neither the files nor the flags say who it is.
    pub(super) fn first_member(&self) -> Option<Member> {
        let Identity { name, peer_urls } = &self.options.identity;
        let is_meant = |member: &Member| member.name == *name || member.peer_urls == *peer_urls;
        let old = self.old_members().into_iter().map(named).find(is_meant);
        let mut member = old.or_else(|| self.default_member()).unwrap_or_default();
        if !name.is_empty() {
            member.name.clone_from(name);
        }
        if !peer_urls.is_empty() {
            member.peer_urls.clone_from(peer_urls);
        }
        (!member.name.is_empty() && !member.peer_urls.is_empty()).then_some(member)
    }

    /// Returns the member that the home directory belongs to. A backup can start as any of its
    /// members, so without a directory or a flag that names one, its writer does.
    fn default_member(&self) -> Option<Member> {
        let home = (!self.survivors.is_empty()).then(|| self.home());
        let own = home.and_then(|home| self.member_of(home));
        let Some(end) = self.restored() else {
            return own;
        };
        let find = |is_it: &dyn Fn(&Member) -> bool| end.members.iter().find(|m| is_it(m));
        if let Some(own) = own {
            // Its URLs may have changed since the directory was last used.
            return Some(find(&|member| member.name == own.name).map_or(own, named));
        }
        let is_described =
            !self.options.identity.name.is_empty() || !self.options.identity.peer_urls.is_empty();
        if is_described && end.members.len() > 1 {
            return None;
        }
        let dir_name = home.and_then(|home| home.live.root.file_stem()?.to_str());
        find(&|member| Some(member.name.as_str()) == dir_name)
            .or_else(|| find(&|member| member.id == end.manifest.member.0))
            .or_else(|| find(&Member::is_started))
            .map(named)
    }

    /// Adds the directory that the backup is restored into when none was given.
    pub(super) fn add_new_directory(&mut self) {
        let name = self.first_member().map(|first| first.name);
        let place = self.new_directory(name.as_deref().unwrap_or("default"));
        self.survivors.push(Inspection::vacant(&place, None));
    }

    /// Returns a directory for a member that starts empty. The index makes it differ from what an
    /// earlier recovery has left on the member's host. Hosts tend to have the same layout, so it
    /// lies next to the survivor's, or inside it if only that has the right owner and volume. Without
    /// a survivor, it lies in the working directory.
    pub(super) fn new_directory(&self, name: &str) -> PathBuf {
        let stem = format!(
            "{}.recovered-at-{}",
            name.replace('/', "_"),
            self.kept.index
        );
        let home = (!self.survivors.is_empty()).then(|| &self.home().live);
        let place = home.and_then(|home| {
            let mut place = std::path::absolute(&home.root).ok()?;
            if home.is_like_its_parent() {
                place.pop();
            }
            Some(place)
        });
        data_dir::unused_name(&place.unwrap_or_default().join(stem), ".etcd")
    }

    /// Returns every member that a copy names, even in an uncommitted entry, and all removed IDs.
    /// `first` is the local member, as a voter.
    pub(super) fn named_members(&self, mut first: Member) -> Membership {
        let mut named = BTreeMap::new();
        let mut removed = BTreeSet::new();
        for it in &self.survivors {
            let id = it.log.ids.node_id;
            let owner = Member {
                id,
                ..Member::default()
            };
            named.entry(id).or_insert(owner);
            let stored = it.content.iter().flat_map(|it| it.stored.members.members());
            let all = it.log.members.additions(u64::MAX).chain(stored);
            named.extend(
                all.chain(it.members.members())
                    .map(|it| (it.id, it.clone())),
            );
            removed.extend(it.members.removed());
        }
        if let Some(backup) = &self.backup {
            let backed_up = backup.later_members.iter().chain(&backup.members);
            named.extend(backed_up.map(|it| (it.id, it.clone())));
            removed.extend(&backup.removed);
        }
        named.retain(|id, _| *id != 0 && !removed.contains(id));
        let all_ids: Vec<u64> = named.keys().chain(&removed).copied().collect();
        // Only the directory that is replaced proves that no other member runs with this ID.
        if first.id != self.home().log.ids.node_id || !named.contains_key(&first.id) {
            first.id = membership::member_id(&first.peer_urls, "recovered", Some(clock::now()));
        }
        first.is_learner = false;
        let settings = Settings {
            local_id: first.id,
            cluster_id: self
                .cluster_id()
                .unwrap_or_else(|| membership::cluster_id(&all_ids)),
            ..self.home().log.settings()
        };
        named.insert(first.id, first);
        Membership::of(settings, named.into_values(), removed, None)
    }

    /// Returns the cluster ID. Only a WAL and a backup record it.
    pub(super) fn cluster_id(&self) -> Option<u64> {
        let logged = self.survivors.iter().map(|it| it.log.ids.cluster_id);
        let backed_up = self.backup.iter().map(|it| it.manifest.cluster.0);
        backed_up.chain(logged).find(|id| *id != 0)
    }
}

/// Returns a member with a name that can be printed. One that has never started has none.
pub(super) fn named(member: &Member) -> Member {
    let name: String = member.name.chars().filter(|c| !c.is_control()).collect();
    Member {
        name: if name.is_empty() {
            format!("member-{:x}", member.id)
        } else {
            name
        },
        ..member.clone()
    }
}
