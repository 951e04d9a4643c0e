//! The table of faults and their findings.

use std::time::{Duration, SystemTime};

use api::etcdserverpb::StatusResponse;
use api::stelepb::{LimitUsage, TopResponse, Traffic, Usage};

use crate::Kind as K;
use crate::upkeep::{EXPIRY_WARNING_SECONDS, SECONDS_PER_DAY};
use crate::{
    Certificate, ClockOffset, Contact, Contents, Facts, Member, Metrics, Observation, Recent,
    Report, Syncs, Verdict,
};

const NOW: i64 = 1_000_000;
const SLOW: Syncs = Syncs {
    count: 10,
    slow: 9,
    seconds: 3.0,
};

/// Returns three Stele members, of which `m1` leads.
fn healthy() -> Facts {
    let member = |id: u64| {
        let earlier = Report {
            id,
            version: api::RELEASE.to_owned(),
            is_stele: true,
            has_metrics: true,
            has_leader: Some(true),
            is_leader: id == 1,
            applied: 9000,
            revision: 7,
            compacted: Some(0),
            size: 100,
            in_use: 90,
            quota: 1000,
            peers: (1..=3)
                .filter(|peer| *peer != id)
                .map(|peer| (peer, true))
                .collect(),
            recent: Some(Recent::default()),
            ..Report::default()
        };
        let observation = Observation {
            latest: Report {
                at: Duration::from_secs(2),
                ..earlier.clone()
            },
            earlier: Some(earlier),
            reads: vec![Some(Duration::from_millis(1)); 3],
            clock: Some(clock(0)),
            hash: None,
        };
        Member {
            id,
            name: format!("m{id}"),
            is_learner: false,
            peer_urls: vec![format!("http://user:secret@m{id}:2380")],
            endpoint: format!("http://user:secret@m{id}"),
            contact: Contact::Responds(Box::new(observation)),
        }
    };
    Facts {
        members: (1..=3).map(member).collect(),
        now: NOW,
        ..Facts::default()
    }
}

fn clock(ahead: u64) -> ClockOffset {
    let now = SystemTime::UNIX_EPOCH;
    ClockOffset::new(now + Duration::from_secs(ahead), now, now)
}

impl Facts {
    fn of(&mut self, number: usize) -> &mut Observation {
        match &mut self.members[number - 1].contact {
            Contact::Responds(observation) => observation,
            _ => panic!("m{number} does not respond"),
        }
    }

    /// Changes both reports of the given members.
    fn set(&mut self, numbers: &[usize], change: impl Fn(&mut Report)) {
        for number in numbers {
            let observation = self.of(*number);
            change(&mut observation.latest);
            change(observation.earlier.as_mut().unwrap());
        }
    }

    fn recent(&mut self, number: usize) -> &mut Recent {
        self.of(number).latest.recent.as_mut().unwrap()
    }

    fn disconnect(&mut self, number: usize, contact: Contact) {
        self.members[number - 1].contact = contact;
        for member in &mut self.members {
            if let Contact::Responds(observation) = &mut member.contact {
                observation.latest.peers.insert(number as u64, false);
            }
        }
    }

    fn isolate(&mut self, number: usize) {
        let mut observation = self.of(number).clone();
        observation
            .latest
            .peers
            .values_mut()
            .for_each(|it| *it = false);
        observation.latest.has_leader = Some(false);
        observation.latest.is_leader = false;
        observation.reads.push(None);
        self.disconnect(number, Contact::Silent);
        self.members[number - 1].contact = Contact::Responds(Box::new(observation));
    }

    /// Adds members like `m3`, until there are `count`.
    fn grow(&mut self, count: u64, is_learner: bool) {
        for id in 4..=count {
            let mut member = self.members[2].clone();
            (member.id, member.name, member.is_learner) = (id, format!("m{id}"), is_learner);
            self.members.push(member);
            self.set(&[id as usize], |it| it.id = id);
        }
        let all = Vec::from_iter(1..=count as usize);
        self.set(&all, |it| {
            it.peers = (1..=count).map(|id| (id, true)).collect();
        });
    }

    /// Fills the quota of a cluster whose contents cannot be measured.
    fn fill_unmeasured(&mut self, keys: u64, compacted: i64, revision: i64) {
        self.fill(990, None);
        self.set(ALL, |it| {
            (it.keys, it.compacted, it.revision) = (keys, Some(compacted), revision);
        });
    }

    fn errors(&mut self, number: usize, errors: &[&str]) {
        let mut parsed = Report::default();
        parsed.add_status(&StatusResponse {
            errors: errors.iter().map(ToString::to_string).collect(),
            ..StatusResponse::default()
        });
        let report = &mut self.of(number).latest;
        (report.alarms, report.integrity, report.errors) =
            (parsed.alarms, parsed.integrity, parsed.errors);
    }

    fn run_etcd(&mut self) {
        self.set(ALL, |it| (it.is_stele, it.recent) = (false, None));
    }

    fn fill(&mut self, in_use: u64, contents: Option<(u64, u64)>) {
        self.set(ALL, |it| (it.size, it.in_use) = (1000, in_use));
        self.errors(1, &["memberID:1 alarm:NOSPACE "]);
        self.contents = contents.map(|(bytes, history_bytes)| {
            let total = Usage {
                name: "/it's $x\n/".into(),
                bytes,
                history_bytes,
                ..Usage::default()
            };
            Contents {
                largest: Some(total.clone()),
                total,
                limits: Vec::new(),
            }
        });
    }

    fn serve(&mut self, requests: u64, queue: u64, share: u64) {
        self.set(&[1], |it| it.totals.started_calls = queue);
        let totals = &mut self.of(1).latest.totals;
        (totals.started_calls, totals.ended_calls) = (requests + queue, requests);
        let traffic = |nanoseconds| Traffic {
            name: "10.0.0.9".into(),
            nanoseconds,
            ..Traffic::default()
        };
        self.top = Some(TopResponse {
            total: Some(traffic(100)),
            clients: vec![traffic(share)],
            ..TopResponse::default()
        });
    }

    fn expire(&mut self, number: usize, seconds: i64) {
        let file = Certificate {
            expires_at: NOW + seconds,
            flag: "--peer-cert-file".to_owned(),
            path: None,
        };
        self.of(number).latest.certificates.push(file);
    }
}

const ALL: &[usize] = &[1, 2, 3];

/// A fault, its findings, and a text that they contain.
type Case = (fn(&mut Facts), &'static [K], &'static str);

#[rustfmt::skip]
const CASES: &[Case] = &[
    (|_| (), &[], ""),
    // Members
    (|f| f.disconnect(3, Contact::Refused), &[K::MemberDown], "One more failure loses the quorum"),
    (|f| f.disconnect(3, Contact::Refused), &[K::MemberDown], "member add --learner --peer-urls=http://m3:2380 -- m3"),
    (|f| { f.grow(4, true); f.disconnect(3, Contact::Refused) }, &[K::MemberDown, K::Learner], "member add --peer-urls=http://m3:2380 -- m3"),
    (|f| { f.grow(4, true); f.disconnect(4, Contact::Refused) }, &[K::MemberDown], "member add --learner"),
    (|f| { f.lacks_root = true; f.disconnect(3, Contact::Refused) }, &[K::MemberDown], "with the root role"),
    (|f| f.disconnect(3, Contact::Silent), &[K::MemberSilent], "m3 is silent"),
    (|f| f.members[2].contact = Contact::Accepts, &[K::MemberHungOrStarting], "hung or starting"),
    (|f| f.members[2].contact = Contact::Refused, &[K::MemberUnreachable], "m3"),
    (|f| f.members[2].contact = Contact::NotAsked("why".into()), &[], ""),
    (|f| f.disconnect(3, Contact::NotAsked("why".into())), &[K::MemberDisconnected], "down or cut off"),
    (|f| { f.disconnect(3, Contact::Unstarted); f.members[2].name.clear() }, &[K::MemberUnstarted], "member remove 3"),
    (|f| f.isolate(3), &[K::MemberCutOff], "0 of its 2 peers"),
    (|f| { f.isolate(3); f.expire(3, -1) }, &[K::CertificateExpired], "--peer-cert-file of m3"),
    (|f| { f.recent(3).stalled_seconds = 3.0; f.set(&[3], |it| it.applied = 1) }, &[K::MemberStuck], "its disk hangs"),
    (|f| f.of(3).reads.push(None), &[K::MemberStuck], "time out"),
    (|f| f.set(&[3], |it| it.applied = 1), &[K::MemberLagging], "8999 entries behind"),
    (|f| { f.set(&[3], |it| it.applied = 1); f.of(3).latest.applied = 2; f.of(3).reads.push(None) }, &[K::MemberLagging], "m3"),
    (|f| f.of(1).latest.applied = 99_000, &[], ""),
    (|f| f.set(&[2], |it| _ = it.peers.insert(3, false)), &[K::LinkDown], "m2 has no connection to m3"),
    (|f| f.errors(3, &["the write-ahead log is incomplete: not voting"]), &[K::LogIncomplete], "One more failure"),
    // Outages
    (|f| for n in 1..=3 { f.disconnect(n, Contact::Accepts) }, &[K::NoResponse], "accepts connections"),
    (|f| { f.isolate(1); f.disconnect(2, Contact::Refused); f.disconnect(3, Contact::Accepts) }, &[K::QuorumLost], "m2 is down and m3 is hung or starting"),
    (|f| for n in 1..=3 { f.isolate(n) }, &[K::NoLeader], "do not reach each other"),
    (|f| { f.isolate(1); for n in 2..=3 { f.disconnect(n, Contact::NotAsked("why".into())) } }, &[K::NoLeader], "to tell which"),
    (|f| for n in 1..=3 { f.recent(n).stalled_seconds = 2.0 }, &[K::WritesStalled], "m1, m2 and m3"),
    (|f| { f.run_etcd(); f.set(&[2], |it| it.pending = 1) }, &[K::WritesStalled], "m2"),
    // Disks, links and elections
    (|f| f.recent(1).syncs = SLOW, &[K::SlowDisk], "--endpoints=http://m1 move-leader m2"),
    (|f| { f.recent(3).syncs = SLOW; f.set(&[3], |it| it.applied = 1); f.recent(1).elections = 9 }, &[K::SlowDisk], "keeps changing"),
    (|f| f.recent(1).syncs = Syncs { slow: 1, ..SLOW }, &[], ""),
    (|f| { f.run_etcd(); f.of(2).latest.totals.syncs = SLOW }, &[K::SlowDisk], "m2"),
    (|f| { f.run_etcd(); f.set(ALL, |it| (it.totals.syncs, it.totals.leaders) = (SLOW, 50)) }, &[], ""),
    (|f| f.of(3).reads = vec![Some(Duration::from_millis(300)); 3], &[K::SlowLink], "m3"),
    (|f| for n in 1..=3 { f.of(n).reads = vec![Some(Duration::from_millis(if n == 1 { 300 } else { 301 })); 3] }, &[K::SlowLink], "move-leader"),
    (|f| for n in 1..=3 { f.of(n).reads = vec![Some(Duration::from_millis(if n == 1 { 400 } else { 800 })); 3] }, &[K::SlowLink], "m1 has a slow link"),
    (|f| f.of(3).reads.push(Some(Duration::from_secs(1))), &[], ""),
    (|f| f.recent(2).elections = 3, &[], ""),
    (|f| f.recent(2).elections = 4, &[K::LeaderFlapping], "4 elections"),
    (|f| { f.run_etcd(); f.set(&[2], |it| (it.totals.leaders, it.started) = (9, NOW - 60)) }, &[K::PastElections], "9 leaders"),
    (|f| { f.run_etcd(); f.set(&[2], |it| (it.totals.leaders, it.started) = (9, NOW - 60)); f.of(2).latest.totals.leaders += 1 }, &[K::LeaderFlapping], "m2 has seen 1 leader change during"),
    (|f| f.of(1).clock = Some(clock(90)), &[K::ClockSkew], "member m1"),
    (|f| for n in 1..=3 { f.of(n).clock = Some(clock(90)) }, &[], ""),
    // Space. The live keys have only half the size of the quota, but their pages fill it.
    (|f| f.fill(990, Some((500, 5))), &[K::NoSpace], r"du --sort-by=bytes --limit=20 -- $'/it\'s $x\n/'"),
    (|f| f.fill(990, Some((100, 400))), &[K::NoSpace], "compact --physical --command-timeout=5m 7\netcdctl --endpoints=http://m1,http://m2,http://m3 defrag --command-timeout=5m &&\netcdctl --endpoints=http://m1 alarm disarm"),
    (|f| f.fill(790, Some((500, 0))), &[K::NoSpace], "full of live keys,"),
    (|f| f.fill(100, Some((50, 5))), &[K::NoSpace], "full of free pages"),
    (|f| f.fill(990, None), &[K::NoSpace], "full of live keys or history"),
    (|f| { f.fill(990, None); f.set(ALL, |it| it.compacted = Some(7)) }, &[K::NoSpace], "full of live keys,"),
    (|f| f.fill_unmeasured(100, 0, 140), &[K::NoSpace], "full of live keys (estimated)"),
    (|f| f.fill_unmeasured(100, 900, 910), &[K::NoSpace], "full of live keys (estimated)"),
    (|f| f.fill_unmeasured(30, 0, 140), &[K::NoSpace], "full of history (estimated)"),
    (|f| { f.fill_unmeasured(100, 900, 901); f.live_keys = Some(30) }, &[K::NoSpace], "full of history (estimated)"),
    (|f| { f.fill_unmeasured(100, 900, 901); f.set(ALL, |it| it.totals.deletions = 70) }, &[K::NoSpace], "full of live keys or history"),
    (|f| f.errors(1, &["memberID:1 alarm:NOSPACE"]), &[K::NoSpace], "alarm disarm"),
    (|f| f.set(&[3], |it| it.size = 900), &[K::QuotaNearlyFull], "--endpoints=http://m3 defrag"),
    (|f| f.set(&[3], |it| it.quota_forecast = 600), &[K::QuotaFilling], "10 min"),
    (|f| f.set(&[3], |it| it.quota_forecast = 5000), &[], ""),
    (|f| f.set(&[3], |it| (it.size, it.quota_forecast) = (500, 5000)), &[K::QuotaFilling], "83 min"),
    (|f| f.set(&[2], |it| (it.size, it.quota) = (1 << 30, 8 << 30)), &[K::MostlyEmpty], "http://m2 defrag"),
    (|f| f.set(ALL, |it| it.revision = 2_000_000), &[K::NeverCompacted], "compact 1990000"),
    (|f| f.limits.push(LimitUsage { prefix: "/a/".into(), keys: 9, max_keys: 10, ..LimitUsage::default() }), &[K::PrefixNearlyFull], "/a/ is at 90%"),
    (|f| f.set(&[1], |it| it.has_invalid_limits = true), &[K::LimitsFileInvalid], "m1"),
    // Data
    (|f| f.errors(3, &["member has withdrawn: why"]), &[K::Diverged], "m3 has diverged"),
    (|f| for n in 1..=2 { f.errors(n, &["members have diverged: this one has x, but 3 has y"]) }, &[K::Diverged], "member remove m3"),
    (|f| { f.run_etcd(); for n in 1..=3 { f.of(n).hash = Some((0, u32::from(n == 2))) } }, &[K::Diverged], "m2 has diverged"),
    (|f| { f.run_etcd(); for n in 1..=3 { f.of(n).hash = Some((n as i64, n as u32)) } }, &[], ""),
    (|f| f.errors(1, &["memberID:2 alarm:CORRUPT"]), &[K::CorruptAlarm], "endpoint diff --cluster"),
    (|f| { f.run_etcd(); f.set(&[1], |it| it.revision = 4) }, &[K::Diverged], "--endpoints=http://m1 move-leader m2 &&"),
    (|f| { f.grow(4, true); f.run_etcd(); f.set(&[4], |it| (it.is_stele, it.size) = (false, 900)) }, &[K::QuotaNearlyFull, K::Learner], "member remove m4"),
    (|f| { f.run_etcd(); f.set(&[3], |it| it.revision = 4) }, &[K::Diverged], "m3 has diverged"),
    (|f| { f.run_etcd(); f.of(3).latest.revision = 8 }, &[], ""),
    (|f| f.errors(1, &["unrepaired corrupt records: 1"]), &[K::CorruptData], "--endpoints=http://m2 member remove m1"),
    (|f| { f.disconnect(3, Contact::Refused); f.errors(1, &["member 3 shut down on corruption: why"]) }, &[K::CorruptData], "member remove m3"),
    (|f| f.errors(1, &["the cluster is split: at x"]), &[K::ClusterSplit], "m1"),
    (|f| f.errors(1, &["something new"]), &[K::MemberError], "something new"),
    // Clients and upkeep
    (|f| f.serve(20_000, 100, 90), &[K::Flood], "10.0.0.9"),
    (|f| f.serve(20_000, 100, 90), &[K::Flood], "--endpoints=http://m1 endpoint top"),
    (|f| f.serve(20_000, 100, 30), &[], ""),
    (|f| f.serve(20_000, 8, 90), &[], ""),
    (|f| f.set(&[1], |it| it.slow_watchers = 1), &[K::SlowWatchers], "endpoint top"),
    (|f| f.set(ALL, |it| _ = it.backup_problems.insert("overdue".into())), &[K::BackupsStale], "backup now"),
    (|f| { f.recent(1).syncs = SLOW; f.set(ALL, |it| (it.backup_problems, it.backup_age) = (["overdue".into()].into(), Some(5))) }, &[K::SlowDisk], "Backups are late"),
    (|f| { f.recent(1).syncs = SLOW; f.set(ALL, |it| (it.backup_problems, it.backup_age) = (["overdue".into()].into(), Some(9000))) }, &[K::SlowDisk, K::BackupsStale], ""),
    (|f| f.backup_error.push_str("keys differ"), &[K::BackupProblem], "keys differ"),
    (|f| for n in 1..=3 { f.expire(n, 5 * SECONDS_PER_DAY) }, &[K::CertificateExpiring], "m1, m2 and m3 expires in 5 days"),
    (|f| f.set(&[3], |it| it.is_stele = false), &[K::MigrationUnfinished], "etcd still runs on m3"),
    (|f| f.set(ALL, |it| it.version = "3.5.0".into()), &[K::MigrationUnfinished], "rm /etc/stele-migration/act-as-release"),
    (|f| f.members[2].is_learner = true, &[K::TooFewVoters], "member promote m3"),
    (|f| { f.members[2].is_learner = true; f.disconnect(3, Contact::Unstarted) }, &[K::MemberUnstarted], ""),
    (|f| f.members.truncate(2), &[K::TooFewVoters], "2 voters"),
    (|f| f.grow(4, true), &[K::Learner], "member promote m4"),
    (|f| f.grow(4, false), &[K::EvenVoters], "4 voters"),
    (|f| f.members.truncate(1), &[K::SingleMember], ""),
    // Two causes
    (|f| { f.disconnect(3, Contact::Refused); f.set(&[2], |it| it.applied = 1); for n in 1..=2 { f.of(n).reads.push(None) } }, &[K::WritesStalled, K::MemberDown, K::MemberStuck], "m2 is stuck"),
    (|f| { f.fill(990, Some((1, 9))); f.disconnect(2, Contact::Refused) }, &[K::NoSpace, K::MemberDown], "--endpoints=http://m1,http://m3 defrag"),
];

#[test]
fn each_cause_has_one_finding() {
    for (number, (fault, kinds, text)) in CASES.iter().enumerate() {
        let mut facts = healthy();
        fault(&mut facts);
        let diagnosis = facts.diagnose();
        let found: Vec<_> = diagnosis.findings.iter().map(|it| it.name).collect();
        assert_eq!(found, *kinds, "case {number}: {diagnosis:#?}");
        let printed = diagnosis.findings.iter().flat_map(|it| {
            let otherwise = it.otherwise.as_ref().map_or("", |step| &step.command);
            [&*it.title, &it.evidence, &it.advice, &it.command, otherwise]
        });
        let printed: String = printed.collect();
        assert!(printed.contains(text), "case {number}: {printed}");
        assert!(
            !format!("{diagnosis:?}").contains("secret"),
            "case {number}"
        );
        let verdict = match kinds.first() {
            Some(kind) if *kind <= K::NoSpace => Verdict::Unavailable,
            Some(kind) if *kind <= K::MemberError => Verdict::Degraded,
            _ => Verdict::Healthy,
        };
        assert_eq!(diagnosis.verdict, verdict, "case {number}");
    }
}

#[test]
fn no_member_is_removed_while_another_is_out_of_order() {
    let mut facts = healthy();
    facts.errors(1, &["unrepaired corrupt records: 1"]);
    facts.disconnect(3, Contact::Refused);
    let findings = facts.diagnose().findings;
    assert!(!format!("{findings:?}").contains("member remove m1"));
}

#[test]
fn a_member_that_is_cut_off_does_not_speak_for_those_that_were_not_asked() {
    let mut facts = healthy();
    facts.isolate(1);
    for number in 2..=3 {
        facts.disconnect(number, Contact::NotAsked("why".into()));
    }
    let diagnosis = facts.diagnose();
    assert!(diagnosis.summary.starts_with("writes through m1 do not"));
    assert!(!format!("{diagnosis:?}").contains("recover"));
}

#[test]
fn an_idle_cluster_says_that_its_disks_were_not_checked() {
    let mut facts = healthy();
    assert!(facts.diagnose().unchecked[0].contains("disks"));
    facts.of(1).latest.totals.syncs.count = 1;
    assert!(facts.diagnose().unchecked.is_empty());
}

#[test]
fn metrics_are_read_despite_malformed_lines() {
    let mut report = Report::default();
    report.add_metrics(&Metrics::parse(
        "# HELP x 1\n}{ \nstele_backup_age_seconds +Inf\netcd_server_id{server_id=\"a\"} 1\n\
         etcd_mvcc_db_total_size_in_bytes 1.6e+07\n\
         etcd_network_known_peers{Local=\"a\",Remote=\"a\"} 1\n\
         etcd_network_known_peers{Local=\"a\",Remote=\"b\"} 1\n\
         etcd_network_active_peers{Local=\"a\",Remote=\"c\"} 0\n",
    ));
    assert_eq!(
        (report.id, report.size, report.backup_age),
        (10, 16_000_000, None)
    );
    assert_eq!(report.peers, [(11, false)].into());
}

#[test]
fn the_expiry_threshold_and_the_recovery_advice_are_those_of_the_alert_rules() {
    let rules = include_str!("../../../../packaging/helm/stele/monitoring/alerts.yaml");
    let days = EXPIRY_WARNING_SECONDS / SECONDS_PER_DAY;
    assert!(rules.contains(&format!("< {days} * 86400\n")));
    let advice = "let etcdutl recover choose the member";
    assert!(rules.contains(advice));
    let mut facts = healthy();
    facts.isolate(1);
    facts.disconnect(2, Contact::Refused);
    facts.disconnect(3, Contact::Refused);
    assert!(facts.diagnose().findings[0].advice.contains(advice));
}
