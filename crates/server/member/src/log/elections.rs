//! The member's influence on who leads.

use consensus::Stopped;

use super::Log;

impl Log {
    /// Campaigns without waiting for the election timeout.
    pub fn campaign(&self) -> Result<(), Stopped> {
        self.node.campaign()
    }

    /// Starts a transfer of the leadership to the voter `to`, if this member is the leader.
    pub fn transfer_leadership(&self, to: u64) -> Result<(), Stopped> {
        self.node.transfer_leader(to)
    }

    /// Asks the leader for a transfer to this member. The request may be lost.
    pub fn request_leadership(&self) {
        // A stopped node cannot lead.
        let _ = self.node.request_leadership();
    }

    /// Sets whether this member lets the other voters campaign first.
    pub fn avoid_leadership(&self, avoids: bool) {
        // A stopped node does not campaign.
        let _ = self.node.avoid_leadership(avoids);
    }

    /// Lets a member with an incomplete log vote again. It must have applied an entry that it proposed
    /// during its recovery.
    pub fn resume_voting(&self) -> Result<(), Stopped> {
        self.node.resume_voting()
    }

    /// Sends a round of heartbeats that confirms this leader, without waiting for the next tick. The
    /// Ready loop may run on the calling thread, which must hold no lock of the member.
    pub fn send_heartbeats(&self, stamp: u64) {
        self.node.confirm_leadership(stamp);
    }
}
