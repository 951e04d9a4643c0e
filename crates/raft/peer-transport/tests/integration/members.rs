//! Clusters of test members over real connections.

#![allow(clippy::disallowed_methods)]

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use api::raftpb::{ConfChange, ConfChangeType};

use crate::common::{Member, log_for_debugging, start_cluster, wait_leader, wait_until};

fn refs(members: &[Member]) -> Vec<&Member> {
    members.iter().collect()
}

/// Waits until all members have applied the same entries, including `numbers`.
fn wait_equal(members: &[&Member], numbers: &HashSet<u64>) {
    wait_until("all members applied all proposals", || {
        members.iter().all(|member| {
            let applied: HashSet<u64> = member.state.applied_numbers().into_iter().collect();
            numbers.is_subset(&applied)
        })
    });
    wait_until("all members are equal", || {
        let first = members[0].state.applied_numbers();
        members
            .iter()
            .all(|member| member.state.applied_numbers() == first)
    });
}

#[test]
fn three_members_elect_a_leader_and_replicate_proposals() {
    log_for_debugging();
    let members = start_cluster(3, |_| {});
    wait_leader(&refs(&members));
    let numbers: HashSet<u64> = (0..3000).collect();
    for number in &numbers {
        members[(number % 3) as usize].propose(*number);
    }
    wait_equal(&refs(&members), &numbers);
    for member in &members {
        assert_eq!(member.transport.active_peers(), 2);
        for other in 1..=3 {
            let active = member.transport.active_since(other).is_some();
            assert_eq!(active, other != member.id);
        }
    }
}

#[test]
fn replication_continues_when_streams_break() {
    log_for_debugging();
    let members = start_cluster(3, |_| {});
    wait_leader(&refs(&members));
    let mut numbers = HashSet::new();
    for round in 0..40_u64 {
        let victim = &members[(round % 3) as usize];
        for other in 1..=3 {
            victim.transport.disconnect(other);
        }
        // Retry proposals that are lost with the connection, as a client would.
        let number = 1000 + round;
        let mut tries = 0;
        wait_until("a proposal is applied", || {
            if tries % 300 == 0 {
                members[0].propose(number);
            }
            tries += 1;
            members[0].state.applied_numbers().contains(&number)
        });
        numbers.insert(number);
    }
    wait_equal(&refs(&members), &numbers);
}

#[test]
fn partitioned_member_catches_up_by_snapshot() {
    log_for_debugging();
    let members = start_cluster(3, |config| config.catchup_entries = 10);
    let leader = wait_leader(&refs(&members));
    let cut = members.iter().find(|member| member.id != leader).unwrap();
    let rest: Vec<&Member> = members
        .iter()
        .filter(|member| member.id != cut.id)
        .collect();
    for other in &rest {
        other.transport.pause(cut.id);
        cut.transport.pause(other.id);
        // Larger than the connection's buffers.
        other.state.padding.store(7_000_003, Ordering::Relaxed);
    }
    let leader = rest.iter().find(|member| member.id == leader).unwrap();
    let numbers: HashSet<u64> = (0..1000).collect();
    for number in &numbers {
        leader.propose(*number);
    }
    wait_equal(&rest, &numbers);
    assert!(cut.state.applied_numbers().is_empty());
    for other in &rest {
        other.transport.resume(cut.id);
        cut.transport.resume(other.id);
    }
    wait_equal(&refs(&members), &numbers);
    assert!(!cut.state.files.lock().unwrap().is_empty());
    // Later proposals are replicated as entries again.
    let more: HashSet<u64> = (1000..1100).collect();
    for number in &more {
        cut.propose(*number);
    }
    wait_equal(&refs(&members), &more);
    let sent: Vec<(u64, bool)> = rest
        .iter()
        .flat_map(|member| member.state.snapshots.lock().unwrap().clone())
        .collect();
    assert!(sent.contains(&(cut.id, true)), "{sent:?}");
}

#[test]
fn removed_member_is_notified_and_disconnected() {
    log_for_debugging();
    let members = start_cluster(3, |_| {});
    let leader = wait_leader(&refs(&members));
    let gone = members.iter().find(|member| member.id != leader).unwrap();
    let rest: Vec<&Member> = members
        .iter()
        .filter(|member| member.id != gone.id)
        .collect();
    let change = ConfChange {
        id: 1,
        r#type: ConfChangeType::RemoveNode as i32,
        node_id: gone.id,
        ..ConfChange::default()
    };
    rest[0]
        .node
        .propose_conf_change(change, consensus::Handoff::default())
        .unwrap();
    wait_until("the others have removed the peer", || {
        rest.iter()
            .all(|member| !member.transport.peers().contains(&gone.id))
    });
    wait_until("the removed member is notified", || {
        gone.state.removal_reported.load(Ordering::SeqCst)
    });
    let numbers: HashSet<u64> = (0..10).collect();
    for number in &numbers {
        rest[0].propose(*number);
    }
    wait_equal(&rest, &numbers);
    assert_eq!(rest[0].transport.active_since(gone.id), None);
}

#[test]
fn a_stopped_leader_is_replaced() {
    log_for_debugging();
    let mut members = start_cluster(3, |_| {});
    let old = wait_leader(&refs(&members));
    let at = members.iter().position(|member| member.id == old).unwrap();
    let mut stopped = members.remove(at);
    stopped.stop();
    wait_until("another member is the leader", || {
        let leader = members[0].node.status().leader;
        leader != 0 && leader != old && members[1].node.status().leader == leader
    });
    wait_until("the stopped one is noticed", || {
        members
            .iter()
            .all(|member| member.transport.active_since(old).is_none())
    });
    let numbers: HashSet<u64> = (0..10).collect();
    for number in &numbers {
        members[0].propose(*number);
    }
    wait_equal(&refs(&members), &numbers);
}
