//! The observation of all members at once, for as long as the diagnosis needs.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use findings::{Contact, Facts, Member, Verdict};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout_at};

use super::Schedule;
use super::probe::Probe;
use super::targets::Cluster;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a cluster is observed if something seems wrong. An election, or a member that has just
/// started, is then not taken for a fault.
const SECOND_LOOK: Duration = Duration::from_millis(2500);

/// Observes the members until the facts are clear, or the time is up.
pub async fn observe(cluster: &Cluster, schedule: Schedule) -> Facts {
    let probes = cluster.members.iter();
    let probes: Vec<_> = probes
        .map(|member| Probe::new(&cluster.access, member, schedule))
        .collect();
    let start = Instant::now();
    let wait = async {
        loop {
            sleep(POLL_INTERVAL).await;
            if probes.iter().all(Probe::is_settled)
                && (start.elapsed() >= SECOND_LOOK || is_clear(&facts(cluster, &probes)))
            {
                break;
            }
        }
    };
    tokio::select! {
        _ = timeout_at(schedule.observation(), wait) => {}
        _ = join_all(probes.iter().map(Probe::run)) => {}
    }
    facts(cluster, &probes)
}

fn is_clear(facts: &Facts) -> bool {
    let is_unreachable = facts.reports().next().is_none();
    is_unreachable || facts.diagnose().verdict == Verdict::Healthy && !facts.is_in_doubt()
}

fn facts(cluster: &Cluster, probes: &[Probe<'_>]) -> Facts {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let mut facts = Facts {
        members: probes.iter().map(Probe::member).collect(),
        now: now.as_secs() as i64,
        needs_login: cluster.needs_login,
        lacks_root: probes.iter().any(Probe::is_denied),
        ..Facts::default()
    };
    if facts.reports().next().is_none() {
        return facts;
    }
    if let Some(error) = &cluster.login_error {
        let gap = format!("what needs a login, because that has failed ({error})");
        facts.unchecked.push(gap);
    }
    if let Some(error) = &cluster.list_error {
        add_peers(&mut facts);
        facts.unchecked.push(format!(
            "the names and URLs of the members, because {error}"
        ));
    }
    facts
}

/// Completes the given endpoints with the peers that their metrics name.
fn add_peers(facts: &mut Facts) {
    facts
        .members
        .sort_by_key(|member| (member.id == 0, member.id));
    facts.members.dedup_by(|a, b| a.id != 0 && a.id == b.id);
    let mut peers = BTreeMap::<u64, bool>::new();
    for (id, is_connected) in facts.reports().flat_map(|report| &report.peers) {
        *peers.entry(*id).or_default() |= *is_connected;
    }
    let mut unknown = Vec::from_iter(peers);
    unknown.retain(|(id, _)| facts.members.iter().all(|member| member.id != *id));
    unknown.sort_by_key(|(_, is_connected)| *is_connected);
    // An endpoint that does not respond stands for one of the peers, and most likely a missing one.
    let unidentified = facts.members.iter().filter(|member| member.id == 0).count();
    let peers = unknown
        .into_iter()
        .skip(unidentified)
        .map(|(id, _)| Member {
            id,
            contact: Contact::NotAsked("--endpoints has no URL that leads there".to_owned()),
            ..Member::default()
        });
    facts.members.extend(peers);
}
