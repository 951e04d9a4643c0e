//! The database on its way to a member that is too far behind for the log.
//!
//! An image waits for a commit, and its records are compared with their checksums, so it is taken on a thread of its own,
//! and entries are applied meanwhile. It may hold more of them than there were when it was asked for: how far it goes, and
//! who the members were then, is read from it.

use std::error::Error;
use std::sync::Arc;

use api::raftpb::{Message, Snapshot, SnapshotMetadata};
use backend::View;
use cluster::{Membership, Settings};
use consensus::CompactionPause;

use super::Member;

/// Takes an image and sends it to the addressee of `message`, unless this member's data is corrupt.
pub(super) fn start(member: &Arc<Member>, message: Message) {
    // From now on, since the image needs the entries behind it.
    let hold = member.node.pause_compaction();
    member.spawn(|member| async move {
        let (sender, to) = (Arc::clone(&member), message.to);
        let send = move || {
            sender.runtime.lower_priority();
            send(&sender, message, hold).map_err(|error| error.to_string())
        };
        let sent = member.runtime.blocking("snapshot", send).await;
        let Err(error) = sent.unwrap_or_else(|error| Err(error.to_string())) else {
            return;
        };
        // The backend closes while the member stops, which is nothing to warn of.
        if !member.is_stopping() {
            tracing::warn!(error, "failed to open the database for a snapshot");
        }
        if check_data(&member).is_err() {
            // Raft would ask again at once. A repair or another leader takes longer.
            member.runtime.sleep(member.intervals.recovery).await;
        }
        // A stopped node sends no more.
        let _ = member.node.report_snapshot(to, false);
    });
}

/// The receiver computes its checksums from the image, so it would accept whatever is corrupt in it.
fn check_data(member: &Member) -> Result<(), &'static str> {
    let is_corrupt = member.serving.is_quarantined() || member.store.has_corrupt_records();
    if is_corrupt && !member.limits.report_only {
        return Err("this member's data is corrupt");
    }
    Ok(())
}

fn send(
    member: &Member,
    mut message: Message,
    hold: CompactionPause,
) -> Result<(), Box<dyn Error>> {
    check_data(member)?;
    let image = member.store.sound_image()?;
    check_data(member)?;
    let settings = member.membership().settings();
    message.snapshot = Some(describe(&image.view()?, settings, message.term)?);
    member.network.send_snapshot(peer::SnapshotToSend {
        message,
        length: image.len(),
        database: Box::new(ImageReader { image, offset: 0 }),
        hold: Box::new(hold),
    });
    Ok(())
}

/// The log position of an image and the membership at that point, for a message of this `term`.
fn describe(content: &View, settings: Settings, term: u64) -> Result<Snapshot, Box<dyn Error>> {
    let position = content.position().ok_or("the database is empty")?;
    if position.term > term {
        // The member lost leadership and applied its successor's entries while the image was taken.
        return Err("the database is newer than the term in which it was requested".into());
    }
    let membership = Membership::load(settings, content)?;
    Ok(Snapshot {
        data: v2store::Cluster::from(&membership).to_document().into(),
        metadata: SnapshotMetadata {
            conf_state: membership.conf_state(),
            index: position.index,
            term: position.term,
        },
    })
}

/// Reads an image of the database from its beginning to its end.
struct ImageReader {
    image: backend::SnapshotImage,
    offset: u64,
}

impl std::io::Read for ImageReader {
    fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        let read = self.image.read_at(self.offset, buf)?;
        self.offset += read as u64;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use backend::{Bucket, Position};
    use disk::RealFs;

    use super::*;

    /// Describes an image of entry 5 in term 3, taken before another member was added.
    fn describe_in(term: u64) -> Result<Snapshot, Box<dyn Error>> {
        let dir = tempfile::tempdir().unwrap();
        let config = backend::Config::new(dir.path().join("db"));
        let (backend, mut writer) = backend::open(Arc::new(RealFs), config).unwrap();
        let mut add = |id: u64, index| {
            let member = cluster::Member {
                id,
                ..cluster::Member::default()
            };
            let key = gotext::Hex(id).to_string();
            writer.put(Bucket::Members, key, member.to_json().into());
            writer.end_entry(Position { index, term: 3 });
        };
        add(7, 5);
        let image = backend.snapshot().unwrap();
        add(8, 6);
        let settings = Settings {
            local_id: 7,
            cluster_id: 1,
            max_learners: 1,
            server_version: cluster::Version::RELEASE,
        };
        describe(&image.view().unwrap(), settings, term)
    }

    #[test]
    fn a_deposed_leader_sends_no_snapshot_of_a_later_term() {
        assert!(describe_in(2).is_err());
    }

    #[test]
    fn an_image_is_described_as_it_is_and_not_as_the_member_is_by_now() {
        let metadata = describe_in(3).unwrap().metadata;
        assert_eq!((metadata.index, metadata.term), (5, 3));
        assert_eq!(metadata.conf_state.voters, [7]);
    }
}
