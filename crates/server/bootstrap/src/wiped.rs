//! Startup of a member that has lost its data directory.
//!
//! The others count on the votes and the entries of its ID. If it joins under that ID, it therefore
//! recovers like a member with a short log, and does not vote until it has caught up.

use go_compat::{Hex, shell_word};
use membership::Member;

/// Returns whether any of the peers' member `lists` shows member `own` as started.
pub(super) fn has_run(own: u64, lists: &[Vec<Member>]) -> bool {
    let mut listed = lists.iter().flatten();
    listed.any(|m| m.id == own && !m.client_urls.is_empty())
}

/// Logs the commands that re-add the member that the flags describe, if `cluster` knows it as
/// started. After a re-add or a restore, its ID is not the one that the flags give. One of two
/// voters cannot be removed, so it gets other advice.
pub(super) fn log_advice(configured: &Member, cluster: &[Member]) {
    let is_same = |member: &&Member| {
        member.id == configured.id
            || member
                .peer_urls
                .iter()
                .any(|url| configured.peer_urls.contains(url))
    };
    let mut started = cluster
        .iter()
        .filter(|member| !member.client_urls.is_empty());
    let Some(own) = started.find(is_same) else {
        return;
    };
    let id = own.id;
    let others = cluster
        .iter()
        .filter(|member| member.id != id && !member.is_learner);
    if !own.is_learner && others.clone().count() == 1 {
        tracing::warn!(
            "member-id" = %Hex(id),
            "this member has run before, but its data directory is empty, and the other voter has no quorum without it; \
             mount the volume again, or stop both members and run 'etcdutl recover' on the other one's data directory"
        );
        return;
    }
    let endpoints: Vec<&str> = others
        .flat_map(|m| &m.client_urls)
        .map(String::as_str)
        .collect();
    let etcdctl = format!("etcdctl --endpoints {}", shell_word(&endpoints.join(",")));
    let mut listed = Vec::new();
    for member in cluster {
        let name = Some(member.name.clone()).filter(|name| !name.is_empty());
        let name = name.unwrap_or_else(|| format!("member-{}", Hex(member.id)));
        listed.extend(member.peer_urls.iter().map(|url| format!("{name}={url}")));
    }
    tracing::warn!(
        "member-id" = %Hex(id),
        remove = format!("{etcdctl} member remove {}", Hex(id)),
        add = format!(
            "{etcdctl} member add {} --peer-urls {}{}",
            shell_word(&own.name),
            shell_word(&own.peer_urls.join(",")),
            if own.is_learner { " --learner" } else { "" }
        ),
        "start-with" = format!("--initial-cluster-state existing --initial-cluster {}", shell_word(&listed.join(","))),
        "this member has run before, but its data directory is empty; stop it, remove and add it with these commands, and \
         start it on an empty directory with these flags. If the others have no quorum, see 'etcdutl recover'"
    );
}
