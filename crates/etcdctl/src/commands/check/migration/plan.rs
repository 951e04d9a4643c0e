//! The steps that replace the members of one particular cluster.

use super::facts::{Acceptance, Certificate, Cluster, Member, Release, Server, V2};

/// The procedure for a cluster.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The flags to add to the command line of each Stele member.
    pub flags: Vec<String>,
    /// The names of the members that still run etcd, in the order of their replacement.
    pub order: Vec<String>,
    pub steps: Vec<Step>,
    /// Where to set `flags`. Empty if the release needs no setting, or if no member remains to be replaced.
    pub settings: String,
    /// How to return to the old binary.
    pub rollback: String,
    /// How to complete the migration.
    pub finish: String,
    /// The shell command that completes it on one member. Empty if there is nothing to do.
    pub finish_command: String,
}

#[derive(Clone, Debug)]
pub struct Step {
    pub text: String,
    /// Shell commands that belong to the step.
    pub commands: Vec<String>,
}

/// The file in which the Debian package, and the manual's procedure, select `--act-as-release=auto`.
const RELEASE_FILE: &str = "/etc/stele-migration/act-as-release";

type Running<'a> = (&'a Member, &'a Server);

impl Plan {
    /// Derives the procedure for a cluster of this cluster version.
    pub fn new(cluster: &Cluster, version: Release) -> Self {
        let holds_version = (Release::ROLLBACK..Release::OWN).contains(&version);
        let flag = holds_version.then(|| format!("--act-as-release={version}"));
        // Learners go first, because no quorum needs them. With the leader last, leadership changes
        // only once.
        let leader = cluster.leader().map(|leader| leader.id);
        let mut pending: Vec<Running<'_>> =
            cluster.servers().filter(|(_, s)| !s.is_stele).collect();
        pending.sort_by_key(|(member, _)| (!member.is_learner, Some(member.id) == leader));
        let mut steps = preparations(cluster, &pending);
        let without_flag = cluster.not_acting_as(version);
        if let (Some(names), Some(flag), false) = (without_flag, &flag, pending.is_empty()) {
            steps.push(Step {
                text: format!("Restart {names} with Stele and {flag}, one at a time."),
                commands: Vec::new(),
            });
        }
        // A replaced member verifies its own certificate, where the check could not.
        let is_unverified = |one: &Certificate| {
            matches!(
                one.acceptance,
                Acceptance::UnknownCa | Acceptance::Unseen(_)
            )
        };
        let reads_log = cluster.members.len() > 1 && cluster.certificates.iter().any(is_unverified);
        let flags: Vec<String> = flag.iter().cloned().collect();
        let replace =
            |(member, server): &Running<'_>| replacement(member, server, &flags, reads_log);
        steps.extend(pending.iter().map(replace));
        Self {
            order: pending.iter().map(|(m, _)| m.name.clone()).collect(),
            steps,
            settings: if version < Release::OWN && !pending.is_empty() {
                settings(version)
            } else {
                String::new()
            },
            rollback: rollback(version),
            finish: unstarted(cluster, version) + &finish(version),
            finish_command: if holds_version {
                format!("rm -f {RELEASE_FILE} && systemctl restart etcd")
            } else {
                String::new()
            },
            flags,
        }
    }
}

/// Says where to set `--act-as-release`.
fn settings(release: Release) -> String {
    if release < Release::ROLLBACK {
        return format!(
            "A member that has {RELEASE_FILE}, which the Debian package writes, refuses data of \
             {release}. Remove that file first."
        );
    }
    format!(
        "A member that has `auto` in {RELEASE_FILE}, which the Debian package writes, needs no \
         flag. Otherwise, set the flag in one place only: the variable ETCD_ACT_AS_RELEASE beside it \
         is fatal."
    )
}

fn preparations(cluster: &Cluster, pending: &[Running<'_>]) -> Vec<Step> {
    let Some((member, last)) = pending.last() else {
        return Vec::new();
    };
    // A new snapshot would overwrite the one that only etcd has written. A learner is only a trial,
    // before which nobody had to save one.
    let has_begun = cluster
        .servers()
        .any(|(member, server)| server.is_stele && !member.is_learner);
    let text = if has_begun {
        "Keep the old binaries, and the snapshot from before the first replacement."
    } else {
        "Save a snapshot, and keep the old binaries."
    };
    // Learners come first, and reject the request for a snapshot.
    let saves = !has_begun && !member.is_learner;
    let save = saves.then(|| etcdctl(last, r#"snapshot save "before-stele-$(date +%s).db""#));
    let mut steps = vec![Step {
        text: format!("{text} Give the etcdctl commands the TLS and login options of this check."),
        commands: save.into_iter().collect(),
    }];
    let serves_v2 = |(_, server): &&Running<'_>| matches!(server.v2, Ok(V2::Served { .. }));
    let serving: Vec<&Running<'_>> = pending.iter().filter(serves_v2).collect();
    let text = if serving.is_empty() {
        return steps;
    } else if serving
        .iter()
        .any(|(_, s)| s.release < Release::V2_OPTIONAL)
    {
        "Stop all clients of the v2 API.".to_owned()
    } else {
        let names: Vec<&str> = serving.iter().map(|(member, _)| &*member.name).collect();
        format!(
            "Restart {} with the old binary and --enable-v2=false, one at a time. Then run this \
             check again, because the leader may change.",
            names.join(", ")
        )
    };
    steps.push(Step {
        text,
        commands: Vec::new(),
    });
    steps
}

fn replacement(member: &Member, server: &Server, flags: &[String], reads_log: bool) -> Step {
    let mut commands = Vec::new();
    // Even a served v2 API omits hidden keys from its listings.
    let inspect = if server.v2 == Ok(V2::Absent) {
        ""
    } else {
        commands.push("etcdutl check DATA_DIR".to_owned());
        ", check that it has no v2 keys,"
    };
    // A learner rejects the linearizable read of `endpoint health`.
    let (probe, goal) = if member.is_learner {
        ("status", "responds")
    } else {
        ("health", "is healthy")
    };
    commands.push(etcdctl(server, &format!("endpoint {probe}")));
    let added = match flags {
        [] => String::new(),
        flags => format!(" plus {}", flags.join(" ")),
    };
    let log = if reads_log {
        " Do not continue if it logs \"other Stele members will reject this member's peer certificate\"."
    } else {
        ""
    };
    Step {
        text: format!(
            "Stop {}{inspect} and start Stele with the same flags{added}. Wait until it \
             {goal}, and then run this check again.{log}",
            member.name
        ),
        commands,
    }
}

/// The cluster version does not show which release the members ran before, so the text names the
/// only one that starts on their data.
fn rollback(version: Release) -> String {
    if version < Release::ROLLBACK {
        return format!(
            "A replaced member cannot return to {version}. Only a restore of the snapshot goes \
             back, and it loses all later writes."
        );
    }
    let limit = if version == Release::OWN {
        format!(
            "Older releases do not start on this data, because the cluster version is {version}. To \
             return to one, see docs/migrating/from-etcd.md#roll-back."
        )
    } else {
        format!("This works while the cluster version is {version}.")
    };
    format!(
        "Stop one member at a time, remove --act-as-release and all other \
         flags that only Stele has, because etcd rejects them, and start it with etcd {version}. {limit} \
         Before etcd starts, also remove a leftover --force-new-cluster, which it obeys at every start."
    )
}

/// The cluster version rises only once every member has reported its release.
fn unstarted(cluster: &Cluster, version: Release) -> String {
    let waiting = cluster
        .members
        .iter()
        .find(|member| member.server().is_none());
    match waiting.filter(|_| version < Release::OWN) {
        Some(member) => format!(
            "Learner {} has not started, and holds the cluster version until you start it with \
             Stele or remove it. ",
            member.name
        ),
        None => String::new(),
    }
}

fn finish(version: Release) -> String {
    let own = Release::OWN;
    let clients = if version < Release::LOGIN_FOR_LISTS {
        " Before that, update clients that list the members without a login or need the JSON API \
         of that release, such as Patroni 3.0."
    } else if version < Release::NEW_JSON_ERRORS {
        " Before that, update clients that need the JSON errors of that release, such as Patroni 3.0."
    } else {
        ""
    };
    if version == own {
        "No further step is needed.".to_owned()
    } else if version < Release::ROLLBACK {
        format!("The cluster version rises to {own} after the last member is replaced.")
    } else {
        format!(
            "Once all members run Stele, you can let the cluster version rise to {own}, after which \
             etcd {version} no longer starts.{clients} On one member at a time, remove \
             --act-as-release wherever you have set it, run this as root, and wait until all \
             members are healthy:"
        )
    }
}

/// Returns an `etcdctl` command line for a member. It sets the variable, because the flag is an
/// error if the variable is already exported. The endpoint comes from the network, so it is quoted
/// unless it is plainly harmless in a shell.
fn etcdctl(server: &Server, command: &str) -> String {
    let endpoint = &server.endpoint;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:/".contains(c);
    if endpoint.chars().all(is_plain) {
        format!("ETCDCTL_ENDPOINTS={endpoint} etcdctl {command}")
    } else {
        let escaped = endpoint.replace('\'', r"'\''");
        format!("ETCDCTL_ENDPOINTS='{escaped}' etcdctl {command}")
    }
}
