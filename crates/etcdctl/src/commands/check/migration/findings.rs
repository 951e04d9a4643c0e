//! The checks: each judges the facts about one aspect of the cluster.

use go_compat::human_bytes;

use super::facts::{Acceptance, Certificate, Cluster, History, Quota, Release, Server, State, V2};

/// etcd's quota if `--quota-backend-bytes` is not set.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;
/// The largest database that Stele supports.
const RECOMMENDED_MAX_DB_BYTES: u64 = 30 << 30;
/// The share of the quota at which a database counts as nearly full.
const NEARLY_FULL_PERCENT: u64 = 80;

/// For each release, the first patch that rejects the same entries as Stele. Earlier patches lack
/// permission checks in transactions, or let nested puts pass the NOSPACE alarm. Up to 3.5.35, an
/// alarm also suspends all permission checks.
const FIRST_MATCHING_PATCHES: [(Release, u32); 3] =
    [(Release(3, 5), 36), (Release(3, 6), 14), (Release(3, 7), 1)];

const REISSUE: &str = "Reissue the certificates and restart etcd with them first, as \
                       docs/migrating/check.md#certificates describes.";
const RUN_AGAIN: &str = "Run the check again in a few seconds.";
const REGAIN_QUORUM: &str = "Without a quorum, no member can be removed. Start or reconnect the missing \
                             members, or see docs/recovering/quorum.md if they are lost.";
const REACH_LEARNER: &str = "A learner reports its hash only on its peer URL. Once it has caught up, \
                             run the check on a host that reaches that URL. With peer TLS, pass \
                             --peer-cacert, and a --cert that the peers accept too.";
const START_LEARNER: &str = "Start the learner and run the check again, or remove the learner.";
const FREE_SPACE: &str = "Compact and defragment, or raise --quota-backend-bytes.";

/// The outcome of a check, in order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    Passed,
    /// This cluster offers no way to make the check, so repeating it cannot help.
    Skipped,
    /// The replacement is safe, but the operator must know this.
    Warning,
    /// The check could not be made.
    Unknown,
    Failed,
}

/// A check with its outcome.
#[derive(Clone, Debug)]
pub struct Check {
    pub name: &'static str,
    pub finding: Finding,
}

#[derive(Clone, Debug)]
pub struct Finding {
    pub status: Status,
    pub message: String,
    /// What the operator should do; may be empty.
    pub advice: String,
}

impl Status {
    pub fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Skipped => "skipped",
            Self::Warning => "warning",
            Self::Unknown => "unknown",
            Self::Failed => "failed",
        }
    }

    /// Returns a finding with this status.
    pub fn because(self, message: impl Into<String>) -> Finding {
        Finding {
            status: self,
            message: message.into(),
            advice: String::new(),
        }
    }
}

impl Finding {
    fn advise(self, advice: impl Into<String>) -> Self {
        let advice = advice.into();
        Self { advice, ..self }
    }
}

/// Runs all checks.
pub fn checks(cluster: &Cluster) -> Vec<Check> {
    let of_all_members = |finding| unless_incomplete(cluster, finding);
    let has_peers = cluster.members.len() > 1;
    let findings = [
        ("members", members(cluster)),
        ("quorum", quorum(cluster)),
        ("versions", of_all_members(versions(cluster))),
        ("downgrade", downgrade(cluster)),
        ("alarms", alarms(cluster)),
        ("hashes", hashes(cluster)),
        ("v2", of_all_members(v2(cluster))),
        ("size", of_all_members(size(cluster))),
        ("tls", of_all_members(tls(&cluster.certificates, has_peers))),
    ];
    findings
        .map(|(name, finding)| Check { name, finding })
        .into()
}

/// A check of each member has no positive result while one of them is unreachable.
fn unless_incomplete(cluster: &Cluster, finding: Finding) -> Finding {
    let mut members = cluster.members.iter();
    match members.find(|member| matches!(member.state, State::Unreachable(_))) {
        Some(member) if finding.status != Status::Failed => {
            Status::Unknown.because(format!("{} is unreachable", member.name))
        }
        _ => finding,
    }
}

fn members(cluster: &Cluster) -> Finding {
    let mut problems = Vec::new();
    let mut remarks = Vec::new();
    for member in &cluster.members {
        let name = &member.name;
        match &member.state {
            State::Unstarted if member.is_learner => {
                remarks.push(format!("learner {name} has not started"));
            }
            State::Unstarted => problems.push(format!("{name} has not started")),
            State::Unreachable(error) => problems.push(format!("{name} is unreachable: {error}")),
            State::Running(server) => match &server.read {
                Err(error) => problems.push(format!("{name} cannot serve reads: {error}")),
                Ok(()) if member.is_learner => {
                    remarks.push(format!(
                        "{name} is a learner, which does not count for the quorum"
                    ));
                }
                Ok(()) => {}
            },
        }
    }
    if !problems.is_empty() {
        return Status::Failed.because(problems.join("; ")).advise(
            "Start, repair or remove these members. If a member is healthy but its advertised URL \
             does not work from this host, add one that does to --endpoints.",
        );
    }
    let running = cluster.servers().count();
    let healthy = format!("{running} of {} healthy", cluster.members.len());
    remarks.extend(cluster.dead_endpoints.iter().cloned());
    if remarks.is_empty() {
        return Status::Passed.because(healthy);
    }
    Status::Warning.because(format!("{healthy}; {}", remarks.join("; ")))
}

fn quorum(cluster: &Cluster) -> Finding {
    let servers = cluster.servers();
    let healthy = servers.filter(|(member, server)| !member.is_learner && server.read.is_ok());
    let healthy = healthy.count();
    let voters = cluster.voters();
    let needed = voters / 2 + 1;
    let counts = format!("{healthy} of {voters} voting members healthy, {needed} needed");
    let Some(leader) = cluster.leader() else {
        let message = match cluster.names(|server| server.leader != 0) {
            Some(_) => format!("the members do not agree on a leader; {counts}"),
            None => format!("no member that responds has a leader; {counts}"),
        };
        let advice = if healthy == 0 {
            REGAIN_QUORUM
        } else {
            RUN_AGAIN
        };
        return Status::Failed.because(message).advise(advice);
    };
    let message = format!("{} leads; {counts}", leader.name);
    if healthy > needed {
        Status::Passed.because(message)
    } else if healthy == voters {
        Status::Warning.because(message).advise(
            "The cluster is unavailable while a member restarts. A replacement without downtime \
             needs three voting members.",
        )
    } else if healthy == 0 {
        Status::Failed.because(message).advise(REGAIN_QUORUM)
    } else {
        let finding = Status::Failed.because(message);
        finding.advise("Stopping a healthy member would leave the cluster without a quorum.")
    }
}

fn versions(cluster: &Cluster) -> Finding {
    if let Some(names) = cluster.names(|server| server.release > Release::OWN) {
        let message = format!("newer than {}: {names}", Release::OWN);
        let finding = Status::Failed.because(message);
        return finding.advise("Downgrade the cluster to the release that Stele implements.");
    }
    let version = match cluster.version() {
        Ok(version) => version,
        Err(error) => return Status::Unknown.because(error),
    };
    let mut servers: Vec<&str> = cluster.servers().map(|(_, s)| &*s.version).collect();
    servers.sort_unstable();
    servers.dedup();
    let message = format!("cluster version {version}; servers {}", servers.join(", "));
    // The flag for the old version would be wrong by the time that the operator uses it.
    if cluster.servers().all(|(_, s)| s.release > version) {
        if let Ok(Some(_)) = cluster.downgrade {
            let message = format!("{message}; the downgrade is not complete");
            return Status::Unknown.because(message).advise(format!(
                "Restart one member at a time with etcd {version}, or with Stele and \
                 --act-as-release={version}. Then run the check again."
            ));
        }
        let message = format!("{message}; the cluster version is not settled");
        return Status::Unknown.because(message).advise(RUN_AGAIN);
    }
    if version < Release::ROLLING && cluster.members.len() > 1 {
        Status::Failed.because(message).advise(
            "Stele cannot run next to 3.0 with authentication, and there is no way back to 3.0. \
             Upgrade one member at a time to 3.1 and then to 3.2, or stop all members and start \
             them all with Stele, as docs/migrating/from-old-releases.md describes.",
        )
    } else if version < Release::ROLLBACK {
        Status::Warning.because(message).advise(
            "A replaced member cannot return to this release. To keep a way back, upgrade the \
             cluster to 3.2 first.",
        )
    } else {
        version_warnings(cluster, version, message)
    }
}

/// Adds the warnings about single members to the `message` of the check `versions`.
fn version_warnings(cluster: &Cluster, version: Release, mut message: String) -> Finding {
    let mut advice = Vec::new();
    if let Some(names) = cluster.not_acting_as(version) {
        message = format!("{message}; Stele without --act-as-release={version}: {names}");
        advice.push(format!(
            "Once all members run without the flag, the cluster version rises and etcd {version} no \
             longer starts. Unless you are finishing the migration, restart these members with it."
        ));
    }
    if let Some(outdated) = outdated_patches(cluster) {
        message = format!("{message}; {outdated}");
        advice.push(
            "These patches apply some requests that newer patches and Stele reject, such as \
             unauthorized ones, and the members' data then diverges. Update etcd to the newest \
             patch of its release first."
                .to_owned(),
        );
    }
    if advice.is_empty() {
        return Status::Passed.because(message);
    }
    Status::Warning.because(message).advise(advice.join(" "))
}

/// Names the etcd members whose patch lacks checks that Stele makes, if there are any.
fn outdated_patches(cluster: &Cluster) -> Option<String> {
    let of_release = |&(release, first): &(Release, u32)| {
        let is_older = |server: &Server| server.patch().is_some_and(|patch| patch < first);
        let names = cluster.names(|s| !s.is_stele && s.release == release && is_older(s))?;
        Some(format!("older than {release}.{first}: {names}"))
    };
    let lists = FIRST_MATCHING_PATCHES.iter().filter_map(of_release);
    let lists: Vec<String> = lists.collect();
    (!lists.is_empty()).then(|| lists.join("; "))
}

fn downgrade(cluster: &Cluster) -> Finding {
    match &cluster.downgrade {
        Ok(None) => Status::Passed.because("none in progress"),
        Ok(Some(target)) => Status::Failed
            .because(format!("a downgrade to {target} is in progress"))
            .advise("Complete it, or run `etcdctl downgrade cancel`."),
        Err(error) => Status::Unknown.because(error),
    }
}

fn alarms(cluster: &Cluster) -> Finding {
    match &cluster.alarms {
        Ok(alarms) if alarms.is_empty() => Status::Passed.because("none"),
        Ok(alarms) => Status::Failed
            .because(alarms.join("; "))
            .advise("Remove the cause, then run `etcdctl alarm disarm`."),
        Err(error) => Status::Unknown.because(error),
    }
}

/// Adds the results of the learners to that of the voting members.
fn hashes(cluster: &Cluster) -> Finding {
    let mut finding = voter_hashes(cluster);
    for (name, history) in &cluster.learners {
        let message = &finding.message;
        finding = match history {
            Ok(History::Diverged(evidence)) => {
                let message =
                    format!("learner {name} differs from the voting members in its {evidence}");
                return Status::Failed.because(message).advise(
                    "Remove the learner, and do not promote it. Keep its data directory to find the \
                     cause.",
                );
            }
            Ok(History::Equal {
                revision,
                hashed: 2,
                ..
            }) => match finding.status {
                Status::Passed => {
                    Status::Passed.because(format!("{message}, including learner {name}"))
                }
                Status::Skipped if cluster.voters() == 1 => Status::Passed.because(format!(
                    "equal at revision {revision}, including learner {name}"
                )),
                _ => Finding {
                    message: format!("{message}; learner {name} has an equal hash"),
                    ..finding
                },
            },
            Ok(_) => not_compared(finding, name, "no voting member has HashKV", ""),
            Err(obstacle) => not_compared(finding, name, obstacle, REACH_LEARNER),
        };
    }
    for learner in cluster.members.iter().filter(|member| member.is_learner) {
        let obstacle = match learner.state {
            State::Unstarted => "it has not started",
            State::Unreachable(_) => "it is unreachable",
            State::Running(_) => continue,
        };
        finding = not_compared(finding, &learner.name, obstacle, START_LEARNER);
    }
    finding
}

/// Adds a learner whose data was not compared. A more severe finding keeps its status and advice.
fn not_compared(finding: Finding, name: &str, obstacle: &str, advice: &str) -> Finding {
    let before = &finding.message;
    let message = format!("{before}; learner {name} was not compared: {obstacle}");
    if finding.status > Status::Warning {
        return Finding { message, ..finding };
    }
    Status::Warning.because(message).advise(advice)
}

fn voter_hashes(cluster: &Cluster) -> Finding {
    match &cluster.history {
        Ok(History::Single) => Status::Skipped.because("only one voting member"),
        Ok(History::Equal {
            revision,
            hashed,
            compared,
        }) if hashed == compared => Status::Passed.because(format!("equal at revision {revision}")),
        Ok(History::Equal { revision, .. }) => Status::Skipped.because(format!(
            "releases before 3.3 have no HashKV; the numbers of keys are equal at revision {revision}"
        )),
        Ok(History::Diverged(evidence)) => Status::Failed
            .because(format!("the members have different {evidence}"))
            .advise(
                "Save a snapshot of each member. Then remove the members that differ from the \
                 majority, and add them again with empty data directories. If no majority agrees, \
                 find out from the snapshots whose data is right.",
            ),
        Err(error) => Status::Unknown.because(error),
    }
}

fn v2(cluster: &Cluster) -> Finding {
    let keys = cluster.servers().map(|(_, server)| match server.v2 {
        Ok(V2::Served { keys, .. }) => keys,
        _ => 0,
    });
    if let Some(keys) = keys.max().filter(|keys| *keys > 0) {
        let message = format!("the v2 store holds keys (at least {keys}), which Stele rejects");
        return Status::Failed.because(message).advise(
            "Move all clients to the v3 API. Then delete the keys, or stop all members and convert \
             them with `etcdutl migrate-v2`, as docs/migrating/from-old-releases.md describes.",
        );
    }
    for (member, server) in cluster.servers() {
        if let Err(error) = &server.v2 {
            let finding = Status::Unknown.because(format!("{}: {error}", member.name));
            return finding
                .advise("Run `etcdutl check` on the data directory of a stopped member.");
        }
    }
    if let Some(names) = cluster.names(|server| matches!(server.v2, Ok(V2::Served { .. }))) {
        return v2_served(cluster, &names);
    }
    match cluster.names(|server| server.v2 == Ok(V2::Off)) {
        Some(_) => Status::Skipped
            .because("the v2 API is off, so its keys cannot be seen over the network")
            .advise("Run `etcdutl check` on the data directory of each stopped member."),
        None => Status::Passed.because("no member runs a release that serves v2 keys"),
    }
}

fn v2_served(cluster: &Cluster, names: &str) -> Finding {
    let has_auth = |server: &Server| matches!(server.v2, Ok(V2::Served { has_auth: true, .. }));
    let auth = match cluster.names(has_auth) {
        Some(_) => "; v2 authentication is set up, and its users and roles will be lost",
        None => "",
    };
    let message = format!("no keys are visible, but the v2 API is served by {names}{auth}");
    let advice = match cluster.names(|server| server.release < Release::V2_OPTIONAL) {
        Some(_) => {
            "Stele does not apply v2 writes, and releases before 3.2 cannot switch the API off. \
             Stop all v2 clients first."
        }
        None => "Stele does not apply v2 writes. Switch the API off first, with --enable-v2=false.",
    };
    Status::Warning.because(message).advise(advice)
}

/// Reports the member whose database is the most critical, or else the largest.
fn size(cluster: &Cluster) -> Finding {
    let findings = cluster.servers();
    let findings =
        findings.map(|(member, server)| (size_of(&member.name, server), server.db_bytes));
    let worst = findings.max_by_key(|(finding, bytes)| (finding.status, *bytes));
    worst.map_or_else(
        || Status::Unknown.because("no member responds"),
        |(finding, _)| finding,
    )
}

fn size_of(name: &str, server: &Server) -> Finding {
    let (limit, against) = match server.quota {
        Quota::Bytes(bytes) => (bytes, format!("its quota is {}", human_bytes(bytes))),
        Quota::Disabled => (u64::MAX, "its quota is disabled".to_owned()),
        Quota::NotReported => (
            DEFAULT_QUOTA_BYTES,
            "it does not report its quota (2.1 GB by default)".to_owned(),
        ),
    };
    let bytes = server.db_bytes;
    let is_known = server.quota != Quota::NotReported;
    let message = format!("{name} has {}; {against}", human_bytes(bytes));
    if is_known && bytes >= limit {
        Status::Failed.because(message).advise(FREE_SPACE)
    } else if bytes >= limit / 100 * NEARLY_FULL_PERCENT {
        Status::Warning.because(message).advise(FREE_SPACE)
    } else if bytes > RECOMMENDED_MAX_DB_BYTES {
        let finding = Status::Warning.because(message);
        finding.advise("The database exceeds the supported 30 GiB. Expect slow restarts.")
    } else if is_known {
        Status::Passed.because(message)
    } else {
        Status::Skipped.because(message)
    }
}

/// Reports the certificates with the most severe result.
pub fn tls(certificates: &[Certificate], has_peers: bool) -> Finding {
    let findings: Vec<Finding> = certificates
        .iter()
        .map(|one| certificate(one, has_peers))
        .chain(certificates.iter().filter_map(rejected_by_etcd))
        .collect();
    let Some(status) = findings.iter().map(|finding| finding.status).max() else {
        return Status::Passed.because("no member uses TLS");
    };
    if status == Status::Passed {
        return status.because("Stele accepts the certificates that the members present");
    }
    let mut messages = Vec::new();
    let mut advice = Vec::new();
    for finding in findings.into_iter().filter(|one| one.status == status) {
        messages.push(finding.message);
        if !advice.contains(&finding.advice) {
            advice.push(finding.advice);
        }
    }
    status.because(messages.join("; ")).advise(advice.join(" "))
}

fn rejected_by_etcd(certificate: &Certificate) -> Option<Finding> {
    let Certificate { kind, location, .. } = certificate;
    let reason = certificate.rejected_by_etcd?;
    let message = format!("etcd 3.7 rejects a certificate of {kind} {location}: {reason}");
    Some(Status::Warning.because(message).advise(
        "Stele accepts such certificates. Reissue them before you use current Go clients, or \
         start a member with etcd 3.7.",
    ))
}

fn certificate(certificate: &Certificate, has_peers: bool) -> Finding {
    let place = format!("{} {}", certificate.kind, certificate.location);
    let rejected = |status: Status, reason| {
        let message = format!("Stele rejects the certificate of {place}: {reason}");
        status.because(message).advise(REISSUE)
    };
    match &certificate.acceptance {
        Acceptance::Accepted => Status::Passed.because(""),
        Acceptance::UnknownCa if !has_peers => Status::Passed.because(""),
        // The members trust the CA, and its key type and size show in the signature. The plan has
        // the one step that remains.
        Acceptance::UnknownCa => Status::Warning
            .because(format!("the CA of {place} is unknown"))
            .advise(
                "The certificates and their signatures are acceptable. To verify the CA too, pass \
                 the members' --peer-trusted-ca-file as --peer-cacert. Otherwise, stop as soon as \
                 a replaced member logs a warning about its peer certificate.",
            ),
        Acceptance::Doubtful(reason) => Status::Warning
            .because(format!("{place}: {reason}"))
            .advise("Stele rejects client certificates like this one. Reissue them first."),
        Acceptance::MayRequireClients => Status::Warning
            .because(format!("{place} admits clients without a certificate"))
            .advise(
                "If the member has --trusted-ca-file, Stele requires one, as etcd does since 3.4. \
                 Remove that flag first, or give all clients a certificate.",
            ),
        Acceptance::Unseen(error) => Status::Unknown
            .because(format!("cannot see the certificate of {place}: {error}"))
            .advise("Run the check on a host that reaches these URLs, such as a member's."),
        Acceptance::RejectedByPeers(reason) if !has_peers => rejected(Status::Warning, reason),
        Acceptance::RejectedByPeers(reason) | Acceptance::Rejected(reason) => {
            rejected(Status::Failed, reason)
        }
    }
}
