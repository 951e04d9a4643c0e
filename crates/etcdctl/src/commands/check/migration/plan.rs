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
    /// How to return to the old binary.
    pub rollback: String,
    /// How to complete the migration.
    pub finish: String,
}

#[derive(Clone, Debug)]
pub struct Step {
    pub text: String,
    /// Shell commands that belong to the step.
    pub commands: Vec<String>,
}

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
        let replace = |(member, server): &Running<'_>| {
            replacement(member, server, flag.as_deref(), reads_log)
        };
        steps.extend(pending.iter().map(replace));
        Self {
            order: pending.iter().map(|(m, _)| m.name.clone()).collect(),
            steps,
            rollback: rollback(version, flag.as_deref()),
            finish: finish(version, flag.as_deref()),
            flags: flag.into_iter().collect(),
        }
    }
}

fn preparations(cluster: &Cluster, pending: &[Running<'_>]) -> Vec<Step> {
    let Some((member, last)) = pending.last() else {
        return Vec::new();
    };
    // A new snapshot would overwrite the one that only etcd has written.
    let has_begun = cluster.servers().any(|(_, server)| server.is_stele);
    let text = if has_begun {
        "Keep the old binaries, and the snapshot from before the first replacement."
    } else {
        "Save a snapshot, and keep the old binaries."
    };
    // Learners come first, and reject the request for a snapshot.
    let saves = !has_begun && !member.is_learner;
    let save = saves.then(|| etcdctl(last, "snapshot save before-stele.db"));
    let mut steps = vec![Step {
        text: text.to_owned(),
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

fn replacement(member: &Member, server: &Server, flag: Option<&str>, reads_log: bool) -> Step {
    let mut commands = Vec::new();
    // Even a served v2 API omits hidden keys from its listings.
    let inspect = if server.v2 == Ok(V2::Absent) {
        ""
    } else {
        commands.push("etcdutl check DATA_DIR".to_owned());
        ", check that it has no v2 keys,"
    };
    // A learner rejects the linearizable read of `endpoint health`.
    let probe = if member.is_learner {
        "status"
    } else {
        "health"
    };
    commands.push(etcdctl(server, &format!("endpoint {probe}")));
    let flag = flag.map(|flag| format!(" plus {flag}")).unwrap_or_default();
    let log = if reads_log {
        " Do not continue if it logs \"other Stele members will reject this member's peer certificate\"."
    } else {
        ""
    };
    Step {
        text: format!(
            "Stop {}{inspect} and start Stele with the same flags{flag}. Wait until it is healthy.{log}",
            member.name
        ),
        commands,
    }
}

fn rollback(version: Release, flag: Option<&str>) -> String {
    match flag {
        Some(flag) => format!(
            "Stop a member, restore its old binary, remove {flag} and start it. This works while \
             the cluster version is {version}."
        ),
        None if version == Release::OWN => {
            "Stop a member, restore its old binary and start it. This works at any time.".to_owned()
        }
        None => format!(
            "A replaced member cannot return to {version}. Only a restore of the snapshot goes \
             back, and it loses all later writes."
        ),
    }
}

fn finish(version: Release, flag: Option<&str>) -> String {
    let own = Release::OWN;
    let clients = if version < Release::LOGIN_FOR_LISTS {
        " Before that, update clients that list the members without a login or need the JSON API \
         of that release, such as Patroni 3.0."
    } else if version < Release::NEW_JSON_ERRORS {
        " Before that, update clients that need the JSON errors of that release, such as Patroni 3.0."
    } else {
        ""
    };
    match flag {
        Some(flag) => format!(
            "Once all members run Stele, remove {flag} and restart them one at a time. The cluster \
             version then rises to {own}, and etcd {version} no longer starts.{clients}"
        ),
        None if version == own => "No further step is needed.".to_owned(),
        None => format!("The cluster version rises to {own} after the last member is replaced."),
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
