//! Translation between etcd's `raftpb` and the types of the `raft` crate, with the validation that
//! prevents its panics.
//!
//! The two use the same field numbers, but not always with the same meaning. These must not reach
//! `raft` unchanged:
//!
//! * Conf changes. A `raft` leader parses them with its own enum, which lacks etcd's "add learner"
//!   and reads "update" as adding a learner. Inside `raft`, the entry data is therefore
//!   `ConfChange { context: <etcd's bytes> }`, which always parses and costs two bytes.
//!   [`entry_in`] wraps and [`entry_out`] unwraps.
//! * Message fields 13 to 16, whose meanings differ. Our `raftpb` has none that `raft` reads.
//! * Messages that violate an assertion in `raft`, because a peer must not be able to crash the
//!   process. [`message_in`] validates the message on its own, and the core validates it against
//!   the log.

use api::raftpb;
use bytes::{BufMut as _, Bytes, BytesMut};
use raft::eraftpb::{self, MessageType as Type};

use crate::StepError;

/// Highest index or term accepted from a peer. Leaves room to increment without overflow.
pub(crate) const MAX_INDEX_OR_TERM: u64 = u64::MAX >> 1;

/// Maximum context length of a read request or heartbeat. etcd's contexts are 8 bytes.
const MAX_CONTEXT_BYTES: usize = 1024;

/// Protobuf key of field 4 (`context`) of a `ConfChange`.
const CONTEXT_KEY: u8 = 0x22;

/// Wraps etcd's conf change in the `context` field, which `raft` does not interpret.
fn wrap(data: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(data.len() + 11);
    out.put_u8(CONTEXT_KEY);
    prost::encode_length_delimiter(data.len(), &mut out).expect("BytesMut grows on demand");
    out.put_slice(data);
    out.freeze()
}

/// Reverses [`wrap`] without copying. All conf change entries inside `raft` were created by it.
fn unwrap(data: &Bytes) -> Bytes {
    let Some((&CONTEXT_KEY, mut rest)) = data.split_first() else {
        return data.clone();
    };
    match prost::decode_length_delimiter(&mut rest) {
        Ok(length) if length == rest.len() => data.slice(data.len() - length..),
        _ => data.clone(),
    }
}

/// Converts an entry from the WAL or a message for `raft`.
pub(crate) fn entry_in(entry: raftpb::Entry) -> eraftpb::Entry {
    let term = entry.term;
    let index = entry.index;
    if entry.r#type == raftpb::EntryType::Normal as i32 {
        return eraftpb::Entry {
            term,
            index,
            data: entry.data,
            ..Default::default()
        };
    }
    let entry_type = eraftpb::EntryType::EntryConfChange;
    eraftpb::Entry {
        entry_type,
        term,
        index,
        data: wrap(&entry.data),
        ..Default::default()
    }
}

/// Converts an entry for the WAL, a peer or the apply thread.
pub(crate) fn entry_out(entry: &eraftpb::Entry) -> raftpb::Entry {
    let conf_change = entry.entry_type != eraftpb::EntryType::EntryNormal;
    raftpb::Entry {
        r#type: if conf_change {
            raftpb::EntryType::ConfChange as i32
        } else {
            raftpb::EntryType::Normal as i32
        },
        term: entry.term,
        index: entry.index,
        data: if conf_change {
            unwrap(&entry.data)
        } else {
            entry.data.clone()
        },
    }
}

pub(crate) fn hard_state_in(state: &raftpb::HardState) -> eraftpb::HardState {
    let raftpb::HardState { term, vote, commit } = *state;
    eraftpb::HardState {
        term,
        vote,
        commit,
        ..Default::default()
    }
}

pub(crate) fn hard_state_out(state: &eraftpb::HardState) -> raftpb::HardState {
    raftpb::HardState {
        term: state.term,
        vote: state.vote,
        commit: state.commit,
    }
}

pub(crate) fn conf_state_in(state: &raftpb::ConfState) -> eraftpb::ConfState {
    let voters = state.voters.clone();
    let learners = state.learners.clone();
    eraftpb::ConfState {
        voters,
        learners,
        ..Default::default()
    }
}

/// Converts a conf state, sorting the IDs in ascending order as etcd does.
pub(crate) fn conf_state_out(state: &eraftpb::ConfState) -> raftpb::ConfState {
    let sorted = |ids: &[u64]| {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ids
    };
    raftpb::ConfState {
        voters: sorted(&state.voters),
        learners: sorted(&state.learners),
        ..raftpb::ConfState::default()
    }
}

pub(crate) fn snapshot_in(snapshot: &raftpb::Snapshot) -> eraftpb::Snapshot {
    let mut out = eraftpb::Snapshot {
        data: snapshot.data.clone(),
        ..Default::default()
    };
    let metadata = out.mut_metadata();
    metadata.index = snapshot.metadata.index;
    metadata.term = snapshot.metadata.term;
    metadata.set_conf_state(conf_state_in(&snapshot.metadata.conf_state));
    out
}

pub(crate) fn snapshot_out(snapshot: &eraftpb::Snapshot) -> raftpb::Snapshot {
    let metadata = snapshot.get_metadata();
    raftpb::Snapshot {
        data: snapshot.data.clone(),
        metadata: raftpb::SnapshotMetadata {
            conf_state: conf_state_out(metadata.get_conf_state()),
            index: metadata.index,
            term: metadata.term,
        },
    }
}

/// Validates a conf state: IDs must be unique and non-zero, and joint configurations, which etcd
/// never uses, are rejected.
pub(crate) fn check_conf_state(state: &raftpb::ConfState) -> Result<(), String> {
    if !state.voters_outgoing.is_empty() || !state.learners_next.is_empty() || state.auto_leave {
        return Err("joint configuration".to_owned());
    }
    let mut ids: Vec<u64> = state
        .voters
        .iter()
        .chain(&state.learners)
        .copied()
        .collect();
    ids.sort_unstable();
    if ids.first() == Some(&0) {
        return Err("member id 0".to_owned());
    }
    if ids.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err("a member is listed twice".to_owned());
    }
    if state.voters.is_empty() && !state.learners.is_empty() {
        return Err("learners without voters".to_owned());
    }
    Ok(())
}

/// Maps a message type to `raft`'s. Returns `None` for types that a peer must not send.
fn message_type(number: i32) -> Option<Type> {
    Some(match raftpb::MessageType::try_from(number).ok()? {
        raftpb::MessageType::MsgProp => Type::MsgPropose,
        raftpb::MessageType::MsgApp => Type::MsgAppend,
        raftpb::MessageType::MsgAppResp => Type::MsgAppendResponse,
        raftpb::MessageType::MsgVote => Type::MsgRequestVote,
        raftpb::MessageType::MsgVoteResp => Type::MsgRequestVoteResponse,
        raftpb::MessageType::MsgSnap => Type::MsgSnapshot,
        raftpb::MessageType::MsgHeartbeat => Type::MsgHeartbeat,
        raftpb::MessageType::MsgHeartbeatResp => Type::MsgHeartbeatResponse,
        raftpb::MessageType::MsgTransferLeader => Type::MsgTransferLeader,
        raftpb::MessageType::MsgTimeoutNow => Type::MsgTimeoutNow,
        raftpb::MessageType::MsgReadIndex => Type::MsgReadIndex,
        raftpb::MessageType::MsgReadIndexResp => Type::MsgReadIndexResp,
        raftpb::MessageType::MsgPreVote => Type::MsgRequestPreVote,
        raftpb::MessageType::MsgPreVoteResp => Type::MsgRequestPreVoteResponse,
        // Local to a member, to Go's asynchronous storage, or unused.
        _ => return None,
    })
}

/// Validates and translates a message from a peer.
pub(crate) fn message_in(
    message: raftpb::Message,
    local: u64,
) -> Result<eraftpb::Message, StepError> {
    let kind = message_type(message.r#type).ok_or(StepError::Type(message.r#type))?;
    if message.to != local {
        return Err(StepError::NotForUs(message.to));
    }
    // These keep their sender when forwarded, and may be forwarded back to it.
    let is_forwardable = matches!(
        kind,
        Type::MsgPropose | Type::MsgReadIndex | Type::MsgTransferLeader
    );
    if message.from == 0 || (message.from == local && !is_forwardable) {
        return Err(StepError::Sender(message.from));
    }
    let numbers = [
        message.term,
        message.log_term,
        message.index,
        message.commit,
        message.reject_hint,
    ];
    if numbers.into_iter().any(|number| number > MAX_INDEX_OR_TERM) {
        return Err(StepError::Malformed("number out of range"));
    }
    if message.context.len() > MAX_CONTEXT_BYTES {
        return Err(StepError::Malformed("context too long"));
    }
    check_kind(kind, &message)?;

    let mut out = eraftpb::Message::default();
    out.set_msg_type(kind);
    out.to = message.to;
    out.from = message.from;
    // Followers forward these two, and `raft` refuses to send them with a term.
    if !matches!(kind, Type::MsgPropose | Type::MsgReadIndex) {
        out.term = message.term;
    }
    out.log_term = message.log_term;
    out.index = message.index;
    out.commit = message.commit;
    out.reject = message.reject;
    out.reject_hint = message.reject_hint;
    out.context = message.context;
    if kind == Type::MsgSnapshot {
        // `check_kind` has verified that the snapshot is present.
        out.set_snapshot(snapshot_in(&message.snapshot.unwrap_or_default()));
    }
    out.set_entries(
        message
            .entries
            .into_iter()
            .map(entry_in)
            .collect::<Vec<_>>()
            .into(),
    );
    Ok(out)
}

/// Returns whether the entry has one of the two types that etcd uses.
pub(crate) fn known_type(entry: &raftpb::Entry) -> bool {
    [
        raftpb::EntryType::Normal as i32,
        raftpb::EntryType::ConfChange as i32,
    ]
    .contains(&entry.r#type)
}

/// Checks the preconditions that `raft` has for each message type.
fn check_kind(kind: Type, message: &raftpb::Message) -> Result<(), StepError> {
    if !message.entries.iter().all(known_type) {
        return Err(StepError::Malformed("entry type"));
    }
    match kind {
        Type::MsgPropose if message.entries.is_empty() => {
            return Err(StepError::Malformed("proposal without entries"));
        }
        Type::MsgReadIndex | Type::MsgReadIndexResp => match message.entries.as_slice() {
            [entry] if entry.data.len() <= MAX_CONTEXT_BYTES => {}
            _ => return Err(StepError::Malformed("read index needs one entry")),
        },
        Type::MsgAppend => check_append(message)?,
        Type::MsgSnapshot => check_snapshot(message)?,
        _ => {}
    }
    // Only messages forwarded to the leader have no term. Elsewhere, `raft` treats term 0 as a
    // local message.
    if message.term == 0 && !matches!(kind, Type::MsgPropose | Type::MsgReadIndex) {
        return Err(StepError::Malformed("term 0"));
    }
    Ok(())
}

/// Checks that the entries are contiguous from `index`, with terms that never decrease and do not
/// exceed the sender's.
fn check_append(message: &raftpb::Message) -> Result<(), StepError> {
    // `raft` uses term 0 for every entry that it does not have.
    if (message.index == 0) != (message.log_term == 0) {
        return Err(StepError::Malformed("append after an invalid log position"));
    }
    let mut index = message.index;
    let mut term = message.log_term.max(1);
    for entry in &message.entries {
        if entry.index != index + 1 || entry.term < term {
            return Err(StepError::Malformed(
                "entries of an append are not contiguous",
            ));
        }
        index = entry.index;
        term = entry.term;
    }
    if !message.entries.is_empty() && term > message.term {
        return Err(StepError::Malformed("entry newer than its sender's term"));
    }
    Ok(())
}

fn check_snapshot(message: &raftpb::Message) -> Result<(), StepError> {
    let Some(snapshot) = &message.snapshot else {
        return Err(StepError::Malformed("snapshot message without snapshot"));
    };
    let metadata = &snapshot.metadata;
    let has_valid_index = (1..=MAX_INDEX_OR_TERM).contains(&metadata.index);
    let has_valid_term = (1..=message.term).contains(&metadata.term);
    if !has_valid_index || !has_valid_term {
        return Err(StepError::Malformed("impossible snapshot position"));
    }
    if metadata.conf_state.voters.is_empty() {
        return Err(StepError::Malformed("snapshot without voters"));
    }
    check_conf_state(&metadata.conf_state).map_err(StepError::ConfState)
}

/// Converts a message for a peer, keeping only the fields that etcd 3.7 sets for its type.
pub(crate) fn message_out(mut message: eraftpb::Message) -> raftpb::Message {
    let kind = message.get_msg_type();
    let commit = match kind {
        Type::MsgAppend | Type::MsgHeartbeat => message.commit,
        _ => 0,
    };
    let snapshot = (kind == Type::MsgSnapshot).then(|| snapshot_out(message.get_snapshot()));
    raftpb::Message {
        r#type: kind as i32,
        to: message.to,
        from: message.from,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        entries: message.take_entries().iter().map(entry_out).collect(),
        commit,
        snapshot,
        reject: message.reject,
        reject_hint: message.reject_hint,
        context: message.context,
        vote: 0,
        responses: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;

    fn entry(index: u64, term: u64) -> raftpb::Entry {
        raftpb::Entry {
            r#type: 0,
            term,
            index,
            data: Bytes::from_static(b"x"),
        }
    }

    fn append(index: u64, log_term: u64, entries: Vec<raftpb::Entry>) -> raftpb::Message {
        raftpb::Message {
            r#type: raftpb::MessageType::MsgApp as i32,
            to: 1,
            from: 2,
            term: 5,
            log_term,
            index,
            entries,
            ..raftpb::Message::default()
        }
    }

    #[test]
    fn add_learner_round_trips_through_raft() {
        let change = raftpb::ConfChange {
            id: 7,
            r#type: raftpb::ConfChangeType::AddLearnerNode as i32,
            node_id: 9,
            context: Bytes::from_static(b"{}"),
        };
        let entry = raftpb::Entry {
            r#type: raftpb::EntryType::ConfChange as i32,
            term: 1,
            index: 1,
            data: change.encode_to_vec().into(),
        };
        let inside = entry_in(entry.clone());
        // A `raft` leader parses the entry like this.
        let mut parsed = eraftpb::ConfChange::default();
        protobuf_merge(&mut parsed, &inside.data);
        assert_eq!(parsed.context, entry.data);
        assert_eq!(parsed.node_id, 0);
        assert_eq!(entry_out(&inside), entry);
    }

    /// Decodes a wrapped `ConfChange` with an independent parser. Only field 4 is present.
    fn protobuf_merge(into: &mut eraftpb::ConfChange, data: &Bytes) {
        let foreign = raftpb::ConfChange::decode(data.clone()).unwrap();
        into.context = foreign.context;
        into.node_id = foreign.node_id;
    }

    #[test]
    fn rejects_appends_with_gaps_or_invalid_terms() {
        assert!(message_in(append(3, 2, vec![entry(4, 2), entry(5, 5)]), 1).is_ok());
        assert!(message_in(append(0, 0, vec![entry(1, 1)]), 1).is_ok());
        for bad in [
            append(3, 2, vec![entry(4, 2), entry(6, 2)]),
            append(3, 2, vec![entry(5, 2)]),
            append(3, 2, vec![entry(4, 1)]),
            append(3, 2, vec![entry(4, 6)]),
            append(3, 0, vec![]),
            append(0, 3, vec![]),
            append(u64::MAX, 3, vec![]),
        ] {
            assert!(matches!(message_in(bad, 1), Err(StepError::Malformed(_))));
        }
    }

    #[test]
    fn rejects_local_only_and_misaddressed_messages() {
        let with = |kind: i32, to: u64, from: u64| raftpb::Message {
            r#type: kind,
            to,
            from,
            term: 1,
            ..Default::default()
        };
        for kind in [0, 1, 10, 11, 12, 19, 20, 21, 22, 23, 24, -1] {
            assert_eq!(message_in(with(kind, 1, 2), 1), Err(StepError::Type(kind)));
        }
        assert_eq!(message_in(with(8, 3, 2), 1), Err(StepError::NotForUs(3)));
        assert_eq!(message_in(with(8, 1, 1), 1), Err(StepError::Sender(1)));
        assert_eq!(message_in(with(8, 1, 0), 1), Err(StepError::Sender(0)));
        for kind in [2, 7, 15, 16] {
            assert!(matches!(
                message_in(with(kind, 1, 2), 1),
                Err(StepError::Malformed(_))
            ));
        }
    }

    #[test]
    fn responses_omit_fields_that_etcd_does_not_set() {
        let mut message = eraftpb::Message::default();
        message.set_msg_type(Type::MsgAppendResponse);
        message.commit = 7;
        message.commit_term = 3;
        message.request_snapshot = 4;
        message.index = 9;
        let out = message_out(message);
        assert_eq!(out.commit, 0);
        assert_eq!(out.index, 9);
    }

    proptest! {
        #[test]
        fn any_conf_change_data_comes_back_byte_for_byte(data in proptest::collection::vec(any::<u8>(), 0..300)) {
            let entry = raftpb::Entry { r#type: 1, term: 3, index: 4, data: data.into() };
            prop_assert_eq!(entry_out(&entry_in(entry.clone())), entry);
        }
    }
}
