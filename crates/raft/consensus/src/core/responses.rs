//! A follower's responses to appends, without those that repeat an earlier one.
//!
//! A rejection or a full send queue makes a leader probe, and the next acknowledgement makes it
//! send its window again. An etcd leader does so for stale responses too, and its window holds up
//! to 512 MiB. After a reconnect, delayed appends arrive between new ones. A response to each would
//! fill the leader's queue with copies of the window, whose acknowledgements would keep it full.
//!
//! To Raft, an omitted response is a lost one. The leader sends another append after a heartbeat.
//! That delay is worth it only while large appends arrive.

use raft::eraftpb::{self, MessageType as Type};

use super::Core;

/// How long a response makes its repetitions redundant, in ticks.
const REPEAT_DELAY_TICKS: u64 = 3;
/// Minimum size of the entries in a large append, in bytes. A leader fills those of a backlog up to
/// 1 MiB.
const MIN_LARGE_APPEND_BYTES: usize = 256 << 10;

/// The last responses that were sent.
#[derive(Debug, Default)]
pub(super) struct Responses {
    acknowledgement: Sent,
    rejection: Sent,
    /// The tick until which the last large append counts as recent.
    large_until: u64,
}

#[derive(Debug, Default)]
struct Sent {
    term: u64,
    index: u64,
    /// The first tick at which the response may be repeated.
    repeat_at: u64,
}

impl Core {
    /// Steps an append, and drops its response if that is redundant.
    pub(super) fn step_append(&mut self, message: eraftpb::Message) {
        let has_entries = !message.entries.is_empty();
        let leader_commit = message.commit;
        let queued = self.node.raft.msgs.len();
        let committed = self.committed();
        let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
        if bytes >= MIN_LARGE_APPEND_BYTES {
            self.responses.large_until = self.ticks + REPEAT_DELAY_TICKS;
        }
        self.step_raft(message);
        let Some([response]) = self.node.raft.msgs.get(queued..) else {
            return;
        };
        if response.get_msg_type() != Type::MsgAppendResponse {
            return;
        }
        let announces_commit = !has_entries && self.committed() > committed;
        let sent = Sent {
            term: response.term,
            index: response.index,
            repeat_at: self.ticks + REPEAT_DELAY_TICKS,
        };
        let is_costly = self.ticks < self.responses.large_until;
        let rejection = &mut self.responses.rejection;
        let has_rejected = rejection.term == sent.term && self.ticks < rejection.repeat_at;
        let (is_redundant, last) = if response.reject {
            // A leader that searches for the end of the common log asks for ever lower indexes.
            let is_repeated = has_rejected && sent.index >= rejection.index;
            (is_costly && is_repeated, rejection)
        } else {
            // The leader has acted on the rejection, and the missing entries are still arriving.
            if has_rejected && has_entries && sent.index < leader_commit {
                rejection.repeat_at = sent.repeat_at;
            }
            let last = &mut self.responses.acknowledgement;
            let is_same = (last.term, last.index) == (sent.term, sent.index);
            let is_recent_duplicate = is_costly && has_entries && self.ticks < last.repeat_at;
            // An announcement that is sent again announces nothing new, and is acknowledged.
            (is_same && (announces_commit || is_recent_duplicate), last)
        };
        if is_redundant {
            self.node.drop_last_message();
        } else {
            *last = sent;
        }
    }
}
