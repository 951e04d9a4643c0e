//! Raft messages with the field numbers and enum values of etcd's `raftpb`.
//!
//! In this module, `required` means "written even when zero", as etcd 3.5 and 3.6 do. etcd 3.7
//! omits unset fields and reads both forms. Decoding never requires a field.

use bytes::Bytes;

/// The type of a log entry's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum EntryType {
    /// An encoded `InternalRaftRequest`, or no data in the first entry of a term.
    Normal = 0,
    /// An encoded [`ConfChange`].
    ConfChange = 1,
    /// An encoded [`ConfChangeV2`]; etcd never writes one.
    ConfChangeV2 = 2,
}

/// An entry of the Raft log.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Entry {
    /// An [`EntryType`].
    #[prost(enumeration = "EntryType", required, tag = "1")]
    pub r#type: i32,
    /// Term of the leader that appended it.
    #[prost(uint64, required, tag = "2")]
    pub term: u64,
    /// Position in the log, starting at 1.
    #[prost(uint64, required, tag = "3")]
    pub index: u64,
    /// The proposal; empty in the first entry of a term.
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

/// The Raft state that a member must persist before it responds to any message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct HardState {
    /// Current term.
    #[prost(uint64, required, tag = "1")]
    pub term: u64,
    /// The member voted for in this term; 0 if none.
    #[prost(uint64, required, tag = "2")]
    pub vote: u64,
    /// Highest entry known to be committed.
    #[prost(uint64, required, tag = "3")]
    pub commit: u64,
}

/// The membership of the Raft group. The lists are written unpacked and read in both forms.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct ConfState {
    /// The voting members.
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    pub voters: Vec<u64>,
    /// The non-voting members.
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    pub learners: Vec<u64>,
    /// Old voters of a joint configuration; etcd never has one.
    #[prost(uint64, repeated, packed = "false", tag = "3")]
    pub voters_outgoing: Vec<u64>,
    /// Members that become learners when the joint configuration is left.
    #[prost(uint64, repeated, packed = "false", tag = "4")]
    pub learners_next: Vec<u64>,
    /// Whether the joint configuration is left automatically.
    #[prost(bool, required, tag = "5")]
    pub auto_leave: bool,
}

/// The log position and membership of a snapshot.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct SnapshotMetadata {
    /// The membership as of the snapshot.
    #[prost(message, required, tag = "1")]
    pub conf_state: ConfState,
    /// Index of the last entry in the snapshot.
    #[prost(uint64, required, tag = "2")]
    pub index: u64,
    /// Term of the last entry in the snapshot.
    #[prost(uint64, required, tag = "3")]
    pub term: u64,
}

/// A Raft snapshot. In etcd, `data` is the v2 store as JSON, and the key-value database is sent
/// separately.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Snapshot {
    /// The v2 store.
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    /// The snapshot's log position and membership.
    #[prost(message, required, tag = "2")]
    pub metadata: SnapshotMetadata,
}

/// Kinds of [`Message`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum MessageType {
    /// Local: start a campaign.
    MsgHup = 0,
    /// Local: the leader's heartbeat is due.
    MsgBeat = 1,
    /// A proposal, forwarded to the leader.
    MsgProp = 2,
    /// Entries to append.
    MsgApp = 3,
    /// The response to `MsgApp`.
    MsgAppResp = 4,
    /// A vote request.
    MsgVote = 5,
    /// The response to `MsgVote`.
    MsgVoteResp = 6,
    /// A snapshot instead of entries.
    MsgSnap = 7,
    /// The leader's heartbeat.
    MsgHeartbeat = 8,
    /// The response to `MsgHeartbeat`.
    MsgHeartbeatResp = 9,
    /// Local: a peer cannot be reached.
    MsgUnreachable = 10,
    /// Local: the outcome of sending a snapshot.
    MsgSnapStatus = 11,
    /// Local: the leader checks its quorum.
    MsgCheckQuorum = 12,
    /// A request to transfer leadership.
    MsgTransferLeader = 13,
    /// Makes the transferee campaign immediately.
    MsgTimeoutNow = 14,
    /// A request for the leader's read index.
    MsgReadIndex = 15,
    /// The response to `MsgReadIndex`.
    MsgReadIndexResp = 16,
    /// A pre-vote request, which tests whether an election could be won.
    MsgPreVote = 17,
    /// The response to `MsgPreVote`.
    MsgPreVoteResp = 18,
    /// Local: an append request of Go's asynchronous storage. Never sent between etcd members.
    MsgStorageAppend = 19,
    /// Local: the response to `MsgStorageAppend`.
    MsgStorageAppendResp = 20,
    /// Local: an apply request of Go's asynchronous storage. Never sent between etcd members.
    MsgStorageApply = 21,
    /// Local: the response to `MsgStorageApply`.
    MsgStorageApplyResp = 22,
    /// Not used by etcd.
    MsgForgetLeader = 23,
}

/// A Raft message between members. Zero-valued fields are omitted, as in etcd 3.7.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    /// A [`MessageType`].
    #[prost(enumeration = "MessageType", tag = "1")]
    pub r#type: i32,
    /// Receiver.
    #[prost(uint64, tag = "2")]
    pub to: u64,
    /// Sender.
    #[prost(uint64, tag = "3")]
    pub from: u64,
    /// The sender's term; 0 in forwarded proposals and read requests.
    #[prost(uint64, tag = "4")]
    pub term: u64,
    /// Term of the entry at `index`.
    #[prost(uint64, tag = "5")]
    pub log_term: u64,
    /// The index of the entry before `entries`, or of the sender's last entry.
    #[prost(uint64, tag = "6")]
    pub index: u64,
    /// Entries to append, a proposal, or the context of a read request.
    #[prost(message, repeated, tag = "7")]
    pub entries: Vec<Entry>,
    /// The leader's commit index.
    #[prost(uint64, tag = "8")]
    pub commit: u64,
    /// Only with [`MessageType::MsgSnap`]; 3.5 sends an empty one with every message.
    #[prost(message, optional, tag = "9")]
    pub snapshot: Option<Snapshot>,
    /// Whether the request was rejected.
    #[prost(bool, tag = "10")]
    pub reject: bool,
    /// The index at which the leader should start searching for the last matching entry.
    #[prost(uint64, tag = "11")]
    pub reject_hint: u64,
    /// The context of a read request, or the string that marks a leadership transfer election.
    #[prost(bytes = "bytes", tag = "12")]
    pub context: Bytes,
    /// In a heartbeat response from Stele, a member that is asking for pre-votes. etcd uses the field
    /// only for messages to its own storage threads.
    #[prost(uint64, tag = "13")]
    pub vote: u64,
    /// Used only by Go's asynchronous storage, since etcd 3.6.
    #[prost(message, repeated, tag = "14")]
    pub responses: Vec<Message>,
}

/// Kinds of [`ConfChange`]. The numbers differ from those of the crate `raft`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ConfChangeType {
    /// A voter joins, or a learner becomes one.
    AddNode = 0,
    /// A member is removed permanently.
    RemoveNode = 1,
    /// The attributes of a member change.
    UpdateNode = 2,
    /// A learner joins.
    AddLearnerNode = 3,
}

/// A membership change of one member: the data of an [`EntryType::ConfChange`] entry.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct ConfChange {
    /// The request ID that the proposer waits on; 0 at bootstrap.
    #[prost(uint64, required, tag = "1")]
    pub id: u64,
    /// A [`ConfChangeType`].
    #[prost(enumeration = "ConfChangeType", required, tag = "2")]
    pub r#type: i32,
    /// The ID of the affected member.
    #[prost(uint64, required, tag = "3")]
    pub node_id: u64,
    /// JSON of the member; empty for a removal.
    #[prost(bytes = "bytes", tag = "4")]
    pub context: Bytes,
}

/// How a [`ConfChangeV2`] is carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ConfChangeTransition {
    /// Uses a joint configuration only if the changes require one.
    Auto = 0,
    /// Uses a joint configuration that is left automatically.
    JointImplicit = 1,
    /// Uses a joint configuration that the application must leave explicitly.
    JointExplicit = 2,
}

/// One step of a [`ConfChangeV2`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct ConfChangeSingle {
    /// A [`ConfChangeType`].
    #[prost(enumeration = "ConfChangeType", required, tag = "1")]
    pub r#type: i32,
    /// The ID of the affected member.
    #[prost(uint64, required, tag = "2")]
    pub node_id: u64,
}

/// A batch of membership changes. etcd reads but never writes it.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct ConfChangeV2 {
    /// A [`ConfChangeTransition`].
    #[prost(enumeration = "ConfChangeTransition", required, tag = "1")]
    pub transition: i32,
    /// The individual changes.
    #[prost(message, repeated, tag = "2")]
    pub changes: Vec<ConfChangeSingle>,
    /// Opaque application data, as in [`ConfChange`].
    #[prost(bytes = "bytes", tag = "3")]
    pub context: Bytes,
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn no_op_entry_is_written_as_3_6_writes_it_and_read_from_both() {
        let entry = Entry {
            r#type: 0,
            term: 2,
            index: 2,
            data: Bytes::new(),
        };
        assert_eq!(entry.encode_to_vec(), [0x08, 0, 0x10, 2, 0x18, 2]);
        assert_eq!(Entry::decode(&[0x10, 2, 0x18, 2][..]).unwrap(), entry);
    }

    #[test]
    fn conf_change_matches_observed_bytes() {
        let change = ConfChange {
            id: 5,
            r#type: ConfChangeType::RemoveNode as i32,
            node_id: 9,
            context: Bytes::new(),
        };
        assert_eq!(change.encode_to_vec(), [0x08, 5, 0x10, 1, 0x18, 9]);
        let learner = ConfChange::decode(&[0x08, 1, 0x10, 3, 0x18, 2, 0x22, 1, b'{'][..]).unwrap();
        assert_eq!(learner.r#type(), ConfChangeType::AddLearnerNode);
        assert_eq!(learner.context, "{");
    }

    #[test]
    fn conf_state_is_unpacked_and_read_packed_too() {
        let state = ConfState {
            voters: vec![1, 2, 3],
            learners: vec![4],
            ..ConfState::default()
        };
        assert_eq!(
            state.encode_to_vec(),
            [0x08, 1, 0x08, 2, 0x08, 3, 0x10, 4, 0x28, 0]
        );
        assert_eq!(
            ConfState::decode(&[0x0a, 3, 1, 2, 3, 0x10, 4][..]).unwrap(),
            state
        );
    }

    #[test]
    fn heartbeats_of_three_releases_decode() {
        let hex = |text: &str| -> Vec<u8> {
            let digits: String = text.chars().filter(|c| !c.is_whitespace()).collect();
            (0..digits.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap())
                .collect()
        };
        let new = Message::decode(&hex("0808")[..]).unwrap();
        let middle =
            Message::decode(&hex("0808 1000 1800 2000 2800 3000 4000 5000 5800 6800")[..]).unwrap();
        let old = Message::decode(
            &hex("0808 1000 1800 2000 2800 3000 4000 4a0a12080a02280010001800 5000 5800")[..],
        )
        .unwrap();
        assert_eq!(new, middle);
        assert_eq!(new.r#type(), MessageType::MsgHeartbeat);
        assert_eq!(old.snapshot, Some(Snapshot::default()));
        assert_eq!(new.encode_to_vec(), hex("0808"));
    }

    #[test]
    fn append_and_pre_vote_match_observed_bytes() {
        let entry = Entry {
            r#type: 0,
            term: 2,
            index: 4,
            data: Bytes::new(),
        };
        let append = Message {
            r#type: MessageType::MsgApp as i32,
            to: 7,
            from: 8,
            term: 2,
            log_term: 1,
            index: 3,
            entries: vec![entry],
            commit: 3,
            ..Message::default()
        };
        let bytes = [
            8, 3, 0x10, 7, 0x18, 8, 0x20, 2, 0x28, 1, 0x30, 3, 0x3a, 4, 0x10, 2, 0x18, 4, 0x40, 3,
        ];
        assert_eq!(Message::decode(&bytes[..]).unwrap(), append);
        let vote =
            Message::decode(&[8, 0x11, 0x10, 7, 0x18, 8, 0x20, 2, 0x28, 1, 0x30, 3][..]).unwrap();
        assert_eq!(vote.r#type(), MessageType::MsgPreVote);
        assert_eq!((vote.term, vote.log_term, vote.index), (2, 1, 3));
    }
}
