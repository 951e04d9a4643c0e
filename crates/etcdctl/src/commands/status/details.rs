//! The facts that are costly, need the root role, or are missing from etcd's metrics.

use std::time::Duration;

use api::etcdserverpb::{HashKvRequest, RangeRequest};
use api::stelepb::{BackupStatusRequest, TopRequest, TopResponse};
use client::{Client, Endpoint};
use findings::{Certificate, Contact, Contents, Facts, Member};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};

use crate::commands::check::migration::access::Access;
use crate::commands::check::migration::certificates;

/// Only a database of at most this many bytes is hashed, because that reads all of it.
const MAX_HASHED_BYTES: u64 = 64 << 20;
/// How often hashes must differ. etcd does not hash atomically with respect to a compaction.
const CONFIRMATIONS: usize = 3;

/// A firewall may keep clients from the peer port, which must not cost the whole timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(700);

/// The compacted revision and the hash of each member that was compared.
type Hashes = Vec<(u64, (i64, u32))>;

/// Adds what can be learned before the deadline.
pub async fn add(facts: &mut Facts, access: &Access, deadline: Instant) {
    let inspections = facts
        .members
        .iter()
        .map(|member| until(deadline, presented(access, member)));
    let (contents, live_keys, top, backup_error, hashes, presented) = tokio::join!(
        until(deadline, contents(facts, access)),
        until(deadline, live_keys(facts, access)),
        until(deadline, top(facts, access)),
        until(deadline, backup_error(facts, access)),
        until(deadline, hashes(facts, access)),
        join_all(inspections),
    );
    facts.limits = contents.as_ref().map_or_default(|it| it.limits.clone());
    facts.contents = contents;
    facts.live_keys = live_keys;
    facts.top = top;
    facts.backup_error = backup_error.unwrap_or_default();
    if presented.iter().flatten().any(|files| !files.is_empty()) {
        facts
            .unchecked
            .push("the CA files of the members that run etcd".to_owned());
    }
    for (member, certificates) in facts.members.iter_mut().zip(presented) {
        if let Contact::Responds(observation) = &mut member.contact {
            observation
                .latest
                .certificates
                .extend(certificates.unwrap_or_default());
            let own = hashes.iter().flatten().find(|(id, _)| *id == member.id);
            observation.hash = own.map(|(_, hash)| *hash);
        }
    }
}

async fn until<T>(deadline: Instant, work: impl Future<Output = Option<T>>) -> Option<T> {
    timeout_at(deadline, work).await.ok()?
}

fn stele_client(facts: &Facts, access: &Access) -> Option<Client> {
    let mut serving = facts.serving().into_iter();
    let member = serving.find(|member| member.reports(|report| report.is_stele))?;
    access.at(&member.endpoint).ok()
}

async fn contents(facts: &Facts, access: &Access) -> Option<Contents> {
    let client = stele_client(facts, access).filter(|_| facts.needs_contents())?;
    Contents::measure(|request| client.usage(request))
        .await
        .ok()
}

/// Counts the keys of a cluster whose members cannot measure their contents.
async fn live_keys(facts: &Facts, access: &Access) -> Option<u64> {
    if !facts.needs_contents() || stele_client(facts, access).is_some() {
        return None;
    }
    let client = access.at(&facts.serving().first()?.endpoint).ok()?;
    let request = RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        count_only: true,
        serializable: true,
        ..RangeRequest::default()
    };
    client.range(request).await.ok()?.count.try_into().ok()
}

async fn top(facts: &Facts, access: &Access) -> Option<TopResponse> {
    let client = access.at(&facts.busiest_member()?.endpoint).ok()?;
    let request = TopRequest {
        window_seconds: 1,
        limit: 1,
    };
    client.top(request).await.ok()
}

async fn backup_error(facts: &Facts, access: &Access) -> Option<String> {
    facts
        .reports()
        .find(|report| !report.backup_problems.is_empty())?;
    let status = stele_client(facts, access)?
        .backup_status(BackupStatusRequest {})
        .await;
    Some(status.ok()?.error)
}

/// Stele members compare their data by themselves, but not with members that run etcd.
async fn hashes(facts: &Facts, access: &Access) -> Option<Hashes> {
    let mut voters = facts.serving();
    voters.retain(|member| !member.is_learner);
    let reports = || voters.iter().filter_map(|member| member.report());
    if voters.len() < 2
        || reports().all(|it| it.is_stele)
        || reports().any(|it| it.size > MAX_HASHED_BYTES)
    {
        return None;
    }
    let revision = reports().map(|report| report.revision).min()?;
    let hash = async |member: &&Member| {
        let client = access.at(&member.endpoint).ok()?;
        let response = client.hash_kv(HashKvRequest { revision }).await.ok()?;
        Some((member.id, (response.compact_revision, response.hash)))
    };
    let mut hashes = Hashes::new();
    for _ in 0..CONFIRMATIONS {
        hashes = join_all(voters.iter().map(hash))
            .await
            .into_iter()
            .collect::<Option<_>>()?;
        let (_, first) = hashes[0];
        if hashes
            .iter()
            .any(|(_, (compacted, _))| *compacted != first.0)
        {
            return None;
        }
        if hashes.iter().all(|(_, hash)| *hash == first) {
            break;
        }
    }
    Some(hashes)
}

/// Returns the certificates that a member presents, unless its metrics have them.
async fn presented(access: &Access, member: &Member) -> Option<Vec<Certificate>> {
    member.report().filter(|report| !report.is_stele)?;
    let endpoint = access.url(&member.endpoint);
    let urls = [
        ("--cert-file", Some(&endpoint)),
        ("--peer-cert-file", member.peer_urls.first()),
    ];
    let inspect = async |(flag, url): (&str, Option<&String>)| {
        let url = url.filter(|url| Endpoint::parse(url).wants_tls() == Some(true))?;
        let (chain, _) = tokio::time::timeout(HANDSHAKE_TIMEOUT, certificates::fetch(url))
            .await
            .ok()?
            .ok()?;
        Some(Certificate {
            expires_at: chain.expires_at()?,
            flag: flag.to_owned(),
            path: chain.is_automatic().then(String::new),
        })
    };
    Some(
        join_all(urls.map(inspect))
            .await
            .into_iter()
            .flatten()
            .collect(),
    )
}
