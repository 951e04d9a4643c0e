//! Judgements of clusters that the end-to-end tests cannot build: other releases, large databases.

use super::facts::{Cluster, History, Member, Quota, Release, Server, State, V2};
use super::findings::{Finding, Status};
use super::report::{Report, Verdict};
use crate::print::{Format, Style};

/// Judges three healthy members of `release`, after `change` has adjusted each.
fn judge(release: Release, change: impl Fn(&mut Server)) -> Report {
    Report::of(cluster(release, change))
}

fn cluster(release: Release, change: impl Fn(&mut Server)) -> Cluster {
    let member = |id: u64| {
        let mut server = Server {
            endpoint: format!("http://m{id}:2379"),
            version: format!("{release}.1"),
            release,
            is_stele: false,
            build: None,
            leader: 1,
            read: Ok(()),
            cluster_version: Ok(release),
            db_bytes: 20_000,
            quota: Quota::Bytes(2 << 30),
            v2: Ok(V2::Absent),
        };
        change(&mut server);
        Member {
            id,
            name: format!("m{id}"),
            is_learner: false,
            state: State::Running(Box::new(server)),
        }
    };
    Cluster {
        id: 9,
        members: (1..=3).map(member).collect(),
        dead_endpoints: Vec::new(),
        alarms: Ok(Vec::new()),
        downgrade: Ok(None),
        history: Ok(History::Equal {
            revision: 5,
            hashed: 3,
            compared: 3,
        }),
        learners: Vec::new(),
        certificates: Vec::new(),
    }
}

fn finding<'a>(report: &'a Report, name: &str) -> &'a Finding {
    let check = report.checks.iter().find(|check| check.name == name);
    &check.unwrap().finding
}

#[test]
fn releases_outside_3_1_to_3_7_are_not_safe() {
    for (release, advice) in [
        (Release(3, 0), "from-old-releases.md"),
        (Release(3, 8), "Downgrade"),
    ] {
        let report = judge(release, |_| {});
        assert_eq!(report.verdict(), Verdict::NotSafe);
        assert!(finding(&report, "versions").advice.contains(advice));
        assert!(report.plan.is_none());
    }
}

#[test]
fn a_cluster_version_that_is_about_to_rise_yields_no_flags() {
    let report = judge(Release(3, 5), |s| s.cluster_version = Ok(Release(3, 4)));
    assert_eq!(report.verdict(), Verdict::Unknown);
    assert!(report.plan.is_none());
}

#[test]
fn patches_that_lack_checks_get_a_warning() {
    for (version, is_stele, expected) in [
        ("3.4.16", false, None),
        ("3.5.0-rc.1", false, Some("3.5.36")),
        ("3.5.9", false, Some("3.5.36")),
        ("3.5.35", false, Some("3.5.36")),
        ("3.5.36", false, None),
        ("3.5.0", true, None),
        ("3.6.13", false, Some("3.6.14")),
        ("3.6.14", false, None),
        ("3.7.0", false, Some("3.7.1")),
        ("3.7.1", false, None),
    ] {
        let report = judge(Release::parse(version).unwrap(), |server| {
            server.version = version.to_owned();
            server.is_stele = is_stele;
        });
        let Finding {
            status, message, ..
        } = finding(&report, "versions");
        if let Some(patch) = expected {
            assert_eq!(*status, Status::Warning, "{version}");
            assert!(
                message.ends_with(&format!("older than {patch}: m1, m2, m3")),
                "{message}"
            );
        } else {
            assert_eq!(*status, Status::Passed, "{version}");
        }
        assert_eq!(report.verdict(), Verdict::Safe);
    }
}

#[test]
fn size_is_judged_against_the_quota_and_the_recommended_maximum() {
    for (gib, quota, expected) in [
        (7, Quota::Bytes(10 << 30), Status::Passed),
        (7, Quota::Bytes(8 << 30), Status::Warning),
        (8, Quota::Bytes(8 << 30), Status::Failed),
        (9, Quota::Bytes(20 << 30), Status::Passed),
        (33, Quota::Bytes(64 << 30), Status::Warning),
        (3, Quota::Disabled, Status::Passed),
        (1, Quota::NotReported, Status::Skipped),
        (3, Quota::NotReported, Status::Warning),
    ] {
        let report = judge(Release::OWN, |s| {
            s.db_bytes = gib << 30;
            s.quota = quota;
        });
        assert_eq!(finding(&report, "size").status, expected, "{gib} {quota:?}");
    }
}

#[test]
fn strings_from_servers_are_harmless_in_a_terminal_and_a_shell() {
    let report = judge(Release::OWN, |server| {
        server.version = "3.7.5\x1b[2J".to_owned();
        server.endpoint = "http://h:1/';ls".to_owned();
    });
    let style = Style {
        format: Format::Simple,
        hex: false,
    };
    let text = String::from_utf8(style.print(&report).unwrap()).unwrap();
    assert!(!text.contains('\x1b'), "{text}");
    assert!(text.contains(r"='http://h:1/'\'';ls' etcdctl"), "{text}");
}

#[test]
fn an_unstarted_learner_holds_the_cluster_version() {
    let mut cluster = cluster(Release(3, 5), |server| server.is_stele = true);
    add_learner(&mut cluster, State::Unstarted);
    let report = Report::of(cluster);
    let style = Style {
        format: Format::Simple,
        hex: false,
    };
    let text = String::from_utf8(style.print(&report).unwrap()).unwrap();
    assert!(text.contains("All members that have started"), "{text}");
    let finish = report.plan.unwrap().finish;
    assert!(finish.contains("Learner m4 has not started"), "{finish}");
}

fn add_learner(cluster: &mut Cluster, state: State) {
    cluster.members.push(Member {
        id: 4,
        name: "m4".to_owned(),
        is_learner: true,
        state,
    });
}

#[test]
fn a_learner_that_was_not_compared_does_not_hide_a_worse_result_of_the_voters() {
    for (history, expected) in [
        (Ok(History::Diverged("hashes".to_owned())), Status::Failed),
        (Err("too slow".to_owned()), Status::Unknown),
    ] {
        let mut cluster = cluster(Release::OWN, |_| {});
        cluster.history = history;
        cluster.learners = vec![("m5".to_owned(), Err("it has not caught up".to_owned()))];
        add_learner(&mut cluster, State::Unstarted);
        let report = Report::of(cluster);
        let hashes = finding(&report, "hashes");
        assert_eq!(hashes.status, expected);
        assert_eq!(hashes.message.matches("was not compared").count(), 2);
        assert_ne!(report.verdict(), Verdict::Safe);
    }
}

#[test]
fn an_unfinished_downgrade_needs_restarts_and_not_patience() {
    let mut cluster = cluster(Release::OWN, |s| s.cluster_version = Ok(Release(3, 6)));
    cluster.downgrade = Ok(Some("3.6.0".to_owned()));
    let report = Report::of(cluster);
    let advice = &finding(&report, "versions").advice;
    assert!(
        advice.starts_with("Restart one member at a time with etcd 3.6"),
        "{advice}"
    );
    assert_eq!(report.verdict(), Verdict::NotSafe);
}

#[test]
fn the_plan_names_the_release_file_and_repeats_the_check() {
    for (release, has_flag) in [(Release(3, 5), true), (Release::OWN, false)] {
        let plan = judge(release, |_| {}).plan.unwrap();
        for text in [&plan.settings, &plan.finish_command] {
            assert_eq!(
                text.contains("/etc/stele-migration/act-as-release"),
                has_flag
            );
        }
        assert_eq!(plan.flags.len(), usize::from(has_flag));
        let steps = plan.steps.iter();
        let repeats = steps.filter(|step| step.text.contains("run this check again"));
        assert_eq!(repeats.count(), 3);
    }
}

#[test]
fn a_missing_leader_and_a_missing_majority_are_named() {
    let mut cluster = cluster(Release::OWN, |server| server.leader = 0);
    cluster.history = Ok(History::Diverged("hashes".to_owned()));
    let report = Report::of(cluster);
    assert!(
        finding(&report, "quorum")
            .message
            .starts_with("no member that responds")
    );
    assert!(
        finding(&report, "hashes")
            .advice
            .contains("If no majority agrees")
    );
}
