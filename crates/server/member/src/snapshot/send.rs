//! Snapshot sender: sends the database to a member that lags too far to catch up from the log.
//!
//! Taking an image waits for a commit and verifies the record checksums, so it runs on its own
//! thread while apply continues. The image may therefore be newer than the request, so its log
//! index and membership are read from the image itself. The term of that index comes from the log,
//! because releases before 3.5 do not keep it in the database.

use std::error::Error;
use std::sync::Arc;

use api::raftpb::{Message, Snapshot, SnapshotMetadata};
use backend::View;
use membership::{Membership, Settings};

use crate::Member;
use crate::corruption::records::image_with_corrupt_records;

/// Takes an image and sends it to the recipient of `message`. Corrupt records are sent only as
/// the last resort, and data that differs from the majority's never.
pub(crate) fn start(member: &Arc<Member>, message: Message) {
    member.spawn(|member| async move {
        let sender = Arc::clone(&member);
        let to = message.to;
        let is_last_resort = member.corruption.has_corrupt_data()
            && !member.corruption.has_diverged()
            && member
                .extensions
                .any(|extension| extension.needs_corrupt_snapshot(to))
                .await;
        let send = move || {
            sender.runtime.lower_priority();
            send(&sender, message, is_last_resort).map_err(|error| error.to_string())
        };
        let sent = member.runtime.blocking("snapshot", send).await;
        let Err(error) = sent.unwrap_or_else(|error| Err(error.to_string())) else {
            return;
        };
        // The backend closes when the member stops, which needs no warning.
        if !member.is_stopping() {
            tracing::warn!(error, "failed to open the database for a snapshot");
        }
        if member.corruption.has_corrupt_data() {
            // Delay the report, because Raft would retry at once, before a repair or leadership
            // transfer could finish.
            member.runtime.sleep(member.intervals.recovery).await;
        }
        member.log.report_unsent_snapshot(to);
    });
}

/// Fails if this member's data must not be sent. Without a list of the corrupt records, the receiver
/// would compute its checksums from the image and accept them.
fn check_data(member: &Member, is_last_resort: bool) -> Result<(), &'static str> {
    let withholds_corrupt_data = member.corruption.has_corrupt_data() && !is_last_resort;
    if member.corruption.has_diverged() || withholds_corrupt_data {
        return Err("this member's data is corrupt");
    }
    Ok(())
}

fn send(member: &Member, mut message: Message, is_last_resort: bool) -> Result<(), Box<dyn Error>> {
    check_data(member, is_last_resort)?;
    let image = if is_last_resort {
        let (image, list) = image_with_corrupt_records(member)?;
        // etcd and some builds of Stele 0.1.0 ignore the context of a snapshot message.
        message.context = list;
        image
    } else {
        member.store.verifier().verified_image()?
    };
    check_data(member, is_last_resort)?;
    let settings = member.membership().settings();
    let term_at = |index| member.log.term_at(index);
    message.snapshot = Some(describe(&image.view()?, settings, message.term, term_at)?);
    if !message.context.is_empty() {
        tracing::warn!(
            "remote-peer-id" = %go_compat::Hex(message.to),
            "sending a snapshot with corrupt records, because the quorum needs its receiver"
        );
    }
    // A difference does not show which side is wrong. If it is the majority, this snapshot is how
    // the operator replaces it.
    let mut extensions = member.extensions.iter();
    if extensions.any(|it| it.differing_peers().iter().any(|id| *id != message.to)) {
        tracing::warn!(
            "remote-peer-id" = %go_compat::Hex(message.to),
            "sending a snapshot although members have diverged"
        );
    }
    member
        .network
        .send_snapshot(peer_transport::SnapshotToSend {
            message,
            length: image.len(),
            database: Box::new(ImageReader { image, offset: 0 }),
        });
    Ok(())
}

/// Builds the Raft snapshot for an image, from its log index and membership.
fn describe(
    content: &View,
    settings: Settings,
    message_term: u64,
    term_at: impl FnOnce(u64) -> Option<u64>,
) -> Result<Snapshot, Box<dyn Error>> {
    let index = content.position().ok_or("the database is empty")?.index;
    let term = term_at(index).ok_or("the log does not have the database's last entry")?;
    if term > message_term {
        // The member lost leadership and applied its successor's entries while the image was taken.
        return Err("the database is newer than the term in which it was requested".into());
    }
    let membership = Membership::load(settings, content)?;
    Ok(Snapshot {
        data: v2store::Cluster::from(&membership).to_document().into(),
        metadata: SnapshotMetadata {
            conf_state: membership.conf_state(),
            index,
            term,
        },
    })
}

/// Reads a database image sequentially.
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

    /// Describes an image of entry 5 in term 3, taken before another member was added. The database
    /// has a stale term, as etcd 3.4 leaves it.
    fn describe_in(term: u64) -> Result<Snapshot, Box<dyn Error>> {
        let dir = tempfile::tempdir().unwrap();
        let config = backend::Config::new(dir.path().join("db"));
        let (backend, mut writer) = backend::open(Arc::new(RealFs), config).unwrap();
        let mut add = |id: u64, index| {
            let member = membership::Member {
                id,
                ..membership::Member::default()
            };
            let key = go_compat::Hex(id).to_string();
            writer.put(Bucket::Members, key, member.to_json().into());
            writer.end_entry(Position { index, term: 1 });
        };
        add(7, 5);
        let image = backend.snapshot().unwrap();
        add(8, 6);
        let settings = Settings {
            local_id: 7,
            cluster_id: 1,
            max_learners: 1,
            server_version: membership::Version::RELEASE,
        };
        let term_at = |index| (index == 5).then_some(3);
        describe(&image.view().unwrap(), settings, term, term_at)
    }

    #[test]
    fn a_deposed_leader_sends_no_snapshot_of_a_later_term() {
        assert!(describe_in(2).is_err());
    }

    #[test]
    fn snapshot_metadata_comes_from_image_not_live_database() {
        let metadata = describe_in(3).unwrap().metadata;
        assert_eq!((metadata.index, metadata.term), (5, 3));
        assert_eq!(metadata.conf_state.voters, [7]);
    }
}
