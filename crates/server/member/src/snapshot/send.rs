//! Snapshot sender: sends the database to a member that lags too far to catch up from the log.
//!
//! Taking an image waits for a commit, so it runs on its own thread while apply continues. The image
//! may therefore be newer than the request, so its log index and membership are read from the image
//! itself. The term of that index comes from the log, because releases before 3.5 do not keep it in
//! the database.
//!
//! That thread then verifies the record checksums during the transfer, which cannot end before they
//! have passed. Every receiver discards a database that is incomplete.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use api::raftpb::{Message, Snapshot, SnapshotMetadata};
use backend::{SnapshotImage, View};
use membership::{Membership, Settings};

use crate::Member;
use crate::corruption::records::image_with_corrupt_records;

/// Number of bytes at the end of an image that are held back until it is verified.
const WITHHELD_BYTES: u64 = 16 << 10;
/// Interval at which one of those bytes is sent anyway, because a receiver gives up after five
/// seconds without data.
const TRICKLE_INTERVAL: Duration = Duration::from_secs(1);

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
    if is_last_resort {
        let (image, list) = image_with_corrupt_records(member)?;
        check_data(member, is_last_resort)?;
        // etcd and some builds of Stele 0.1.0 ignore the context of a snapshot message.
        message.context = list;
        return begin_transfer(member, message, ImageReader::new(image, None));
    }
    let verifier = member.store.verifier();
    let image = verifier.image()?;
    let (verdict, awaited) = mpsc::channel();
    let reader = ImageReader::new(Arc::clone(&image.bytes), Some(awaited));
    begin_transfer(member, message, reader)?;
    // A transfer that has failed drops its reader, and Raft then asks for another one.
    let is_wanted = |_| Arc::strong_count(&image.bytes) > 1;
    let checked = verifier
        .check_image(&image, &is_wanted)
        .map_err(io::Error::other)
        .and_then(|()| check_data(member, is_last_resort).map_err(io::Error::other));
    // From here on, the transport reports the outcome.
    let _ = verdict.send(checked);
    Ok(())
}

/// Completes `message` with the description of the image, and hands both to the transport.
fn begin_transfer(
    member: &Member,
    mut message: Message,
    reader: ImageReader,
) -> Result<(), Box<dyn Error>> {
    let image = &reader.image;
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
            database: Box::new(reader),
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

/// Reads a database image sequentially, and reaches its end only if it passes the verification.
struct ImageReader {
    image: Arc<SnapshotImage>,
    offset: u64,
    /// The result of the verification, until the image has passed.
    verdict: Option<Receiver<io::Result<()>>>,
}

impl ImageReader {
    fn new(image: Arc<SnapshotImage>, verdict: Option<Receiver<io::Result<()>>>) -> Self {
        Self {
            image,
            offset: 0,
            verdict,
        }
    }

    /// Waits until there are bytes that may be sent, and returns their number.
    fn wait_for_bytes(&mut self) -> io::Result<u64> {
        let left = self.image.len() - self.offset;
        let Some(verdict) = &self.verdict else {
            return Ok(left);
        };
        let (patience, unverified) = match left {
            0 | 1 => (Duration::MAX, 0),
            2..=WITHHELD_BYTES => (TRICKLE_INTERVAL, 1),
            _ => (Duration::ZERO, left - WITHHELD_BYTES),
        };
        match verdict.recv_timeout(patience) {
            Ok(checked) => checked?,
            Err(RecvTimeoutError::Timeout) => return Ok(unverified),
            Err(RecvTimeoutError::Disconnected) => {
                return Err(io::Error::other("the database was not verified"));
            }
        }
        self.verdict = None;
        Ok(left)
    }
}

impl io::Read for ImageReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let length = self.wait_for_bytes()?.min(buf.len() as u64) as usize;
        let read = self.image.read_at(self.offset, &mut buf[..length])?;
        self.offset += read as u64;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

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
    fn image_is_complete_only_if_it_passes_the_verification() {
        let dir = tempfile::tempdir().unwrap();
        let config = backend::Config::new(dir.path().join("db"));
        let (backend, mut writer) = backend::open(Arc::new(RealFs), config).unwrap();
        writer.put(Bucket::Key, b"key", vec![7; 100_000].into());
        writer.end_entry(Position { index: 1, term: 1 });
        let image = Arc::new(backend.snapshot().unwrap());
        let corrupt = Err(io::Error::other("corrupt"));
        for (outcome, passes) in [(Some(Ok(())), true), (Some(corrupt), false), (None, false)] {
            let (verdict, awaited) = mpsc::channel();
            let mut reader = ImageReader::new(Arc::clone(&image), Some(awaited));
            let mut sent = vec![0; (image.len() - WITHHELD_BYTES) as usize];
            reader.read_exact(&mut sent).unwrap();
            if passes {
                assert_eq!(reader.read(&mut [0; 100]).unwrap(), 1);
            }
            if let Some(outcome) = outcome {
                verdict.send(outcome).unwrap();
            }
            drop(verdict);
            assert_eq!(reader.read_to_end(&mut sent).is_ok(), passes);
            assert_eq!(reader.offset == image.len(), passes);
        }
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
