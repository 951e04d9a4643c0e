//! Earlier volumes that return: a VM snapshot is restored, or a volume is mounted again after its
//! member has run without it.
//!
//! Nothing can keep a member from voting before it learns that it has lost entries. Until then, the
//! network keeps elections and deposed leaders away from it. Afterwards, the member has to abstain.

use api::raftpb::{Message, MessageType};

use crate::world::World;

/// With fewer voters, the others cannot elect the leader that reveals an old volume.
const MIN_MEMBERS: usize = 3;

/// What a member on an old volume knows, until it has caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rollback {
    Unaware,
    /// A heartbeat that commits beyond its log is in its queue.
    Queued {
        term: u64,
        commit: u64,
    },
    /// It has processed such a heartbeat.
    Told {
        commit: u64,
    },
}

impl World {
    /// Keeps a copy of a member's volume, if that has data and the script puts volumes back.
    pub fn keep_volume(&mut self, member: usize) {
        let host = &mut self.hosts[member];
        if self.operators.keeps_volumes && host.stored_ids().is_some() {
            let copy = host.copy_volume().expect("the disk of a member");
            host.earlier_volumes.push(copy);
        }
    }

    /// Kills a member and gives it the volume that was kept `ago` copies before the latest, if the
    /// cluster can be expected to survive that.
    pub fn put_back_volume(&mut self, member: usize, ago: usize) {
        let count = self.hosts[member].earlier_volumes.len();
        if count == 0 || !self.may_roll_back(member) {
            return;
        }
        self.terminate(member);
        self.keep_volume(member);
        let host = &mut self.hosts[member];
        let mut ids = host.held_ids();
        let copy = host.earlier_volumes[count - 1 - ago % count].clone();
        host.restore_volume(&copy).expect("the disk of a member");
        host.rollback = Some(Rollback::Unaware);
        if let Some(deployment) = &mut self.deployment {
            ids.retain(|id| !host.held_ids().contains(id));
            deployment.lost.extend(ids);
        }
        self.operators.has_tampered = true;
        self.operators.rolled_back.push(member);
        self.report.old_volumes += 1;
    }

    fn may_roll_back(&self, member: usize) -> bool {
        // A vote in an undecided election could take effect after the member has forgotten it.
        let newest = self.oracle.newest_term();
        let is_decided = self.running().all(|(_, it)| it.node.term() <= newest);
        let keeps_quorum = match self.deployment {
            Some(_) => self.keeps_quorum_without(member),
            None => self.may_wipe(member),
        };
        self.initial_members >= MIN_MEMBERS && is_decided && keeps_quorum
    }

    /// Drops the messages that a member must not see while it is unaware of its old volume, and
    /// notes the heartbeat that tells it.
    pub fn shield_old_volume(&mut self, member: usize, messages: &mut Vec<Message>) {
        use MessageType::{MsgApp, MsgHeartbeat, MsgPreVote, MsgPreVoteResp, MsgVote, MsgVoteResp};
        let host = &mut self.hosts[member];
        let (Some(state @ (Rollback::Unaware | Rollback::Queued { .. })), Some(process)) =
            (&mut host.rollback, &host.process)
        else {
            return;
        };
        let last = process.node.status().last_index;
        let newest = self.oracle.newest_term();
        messages.retain(|message| match message.r#type() {
            MsgPreVote | MsgPreVoteResp | MsgVote | MsgVoteResp => false,
            MsgApp | MsgHeartbeat => message.term >= newest,
            _ => true,
        });
        let tells =
            |it: &&Message| it.r#type() == MsgHeartbeat && it.to == host.id && it.commit > last;
        if let Some(&Message { term, commit, .. }) = messages.iter().find(tells) {
            *state = Rollback::Queued { term, commit };
        }
    }

    /// Updates what a member knows of its old volume, after its process has worked.
    pub fn follow_rollback(&mut self, member: usize) {
        let host = &mut self.hosts[member];
        let (Some(state), Some(process)) = (host.rollback, &host.process) else {
            return;
        };
        let status = process.node.status();
        host.rollback = match state {
            _ if process.serves => None,
            Rollback::Queued { term, commit } if !process.raft.is_awake() => {
                let is_told = status.term <= term && status.last_index < commit;
                Some(if is_told {
                    Rollback::Told { commit }
                } else {
                    Rollback::Unaware
                })
            }
            state => Some(state),
        };
    }

    /// Checks that a member grants no vote while it knows that it lacks committed entries.
    pub fn check_vote(&self, member: usize, message: &Message) {
        let host = &self.hosts[member];
        if let (Some(Rollback::Told { commit }), Some(process)) = (host.rollback, &host.process)
            && message.r#type() == MessageType::MsgVoteResp
            && !message.reject
            && process.node.status().last_index < commit
            // The other one of two voters has every committed entry.
            && self.oracle.conf_state().voters.len() >= MIN_MEMBERS
        {
            self.oracle.report_violation(format!(
                "member {member} votes after it has learned that it has lost entry {commit}"
            ));
        }
    }
}
