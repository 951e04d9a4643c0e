//! A follower omits the responses for which an etcd leader would send its window again.

use api::raftpb::{Message, MessageType};
use consensus::Core;

use crate::{core, of_kind, settle};

/// Returns an append whose entries are large.
fn append(index: u64, last: u64, commit: u64) -> Message {
    let mut message = crate::append(index, last, commit);
    for entry in &mut message.entries {
        entry.data = vec![0; 300 << 10].into();
    }
    message
}

/// Returns the index that the response acknowledges (`Ok`) or rejects (`Err`).
fn response(core: &mut Core, append: Message) -> Option<Result<u64, u64>> {
    core.step(append).unwrap();
    let out = settle(core);
    let sent = of_kind(&out, MessageType::MsgAppResp).pop()?;
    Some(if sent.reject {
        Err(sent.index)
    } else {
        Ok(sent.index)
    })
}

#[test]
fn delayed_appends_are_rejected_again_only_when_the_missing_entries_stop_arriving() {
    let mut core = core(&[1, 2, 3], &[]);
    assert_eq!(response(&mut core, append(60, 60, 60)), Some(Err(60)));
    for last in 11..40 {
        core.tick();
        let missing = append(last - 1, last, 90);
        assert_eq!(response(&mut core, missing), Some(Ok(last)));
        assert_eq!(response(&mut core, append(60, 61, 60)), None);
    }
    (0..3).for_each(|_| core.tick());
    assert_eq!(response(&mut core, append(90, 90, 90)), Some(Err(90)));
}

#[test]
fn reordered_small_appends_are_rejected_without_delay() {
    let mut core = core(&[1, 2, 3], &[]);
    for index in 11..20 {
        let early = crate::append(index, index + 1, 10);
        assert_eq!(response(&mut core, early), Some(Err(index)));
        let late = crate::append(index - 1, index, 10);
        assert_eq!(response(&mut core, late), Some(Ok(index)));
    }
}

#[test]
fn probes_for_the_common_log_are_rejected_without_delay() {
    let mut core = core(&[1, 2, 3], &[]);
    for (term, index) in [(2, 60), (2, 50), (3, 60)] {
        let probe = Message {
            term,
            ..append(index, index + 1, 10)
        };
        assert_eq!(response(&mut core, probe), Some(Err(index)));
    }
}

#[test]
fn duplicate_entries_are_acknowledged_only_in_case_the_first_response_was_lost() {
    let mut core = core(&[1, 2, 3], &[]);
    assert_eq!(response(&mut core, append(10, 20, 90)), Some(Ok(20)));
    for last in 11..14 {
        assert_eq!(response(&mut core, append(last - 1, last, 90)), None);
        core.tick();
    }
    assert_eq!(response(&mut core, append(10, 20, 90)), Some(Ok(20)));
    assert_eq!(response(&mut core, append(20, 20, 90)), Some(Ok(20)));
}
