//! Rounds that confirm the leadership.

use api::raftpb::MessageType;

use crate::group::{Group, TIMEOUT};

#[test]
fn round_needs_a_quorum_and_a_leader() {
    let mut group = Group::new(3);
    group.loses = |it| it.from != 1;
    (1..=2).for_each(|id| group.member(id).core.confirm_leadership(7));
    group.run(2);
    assert_eq!(group.member(1).confirmed, []);
    group.loses = |it| it.from == 3;
    group.run(1);
    assert_eq!(group.member(1).confirmed, [(3, 7)]);
    assert_eq!(group.member(2).confirmed, []);
}

#[test]
fn rounds_overlap_up_to_a_limit() {
    let mut group = Group::new(3);
    group.loses = |it| it.r#type() == MessageType::MsgHeartbeatResp;
    for stamp in 1..=1000 {
        group.member(1).core.confirm_leadership(stamp);
        group.settle();
    }
    group.loses = |_| false;
    group.run(1);
    assert_eq!(group.member(1).confirmed, [(3, 128)]);
}

#[test]
fn round_ends_with_its_term() {
    let mut group = Group::new(3);
    group.loses = |it| it.from == 1 || it.to == 1;
    group.member(1).core.confirm_leadership(7);
    group.run(4 * TIMEOUT);
    group.loses = |_| false;
    group.run(TIMEOUT);
    let (successor, _) = group.leader();
    group.member(successor).core.transfer_leader(1);
    group.run(TIMEOUT);
    assert_eq!(group.leader().0, 1);
    assert_eq!(group.member(1).confirmed, []);
}
