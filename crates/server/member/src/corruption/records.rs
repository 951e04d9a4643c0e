//! Corrupt records: their review, and what reads, apply and snapshots do while they are unrepaired.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use backend::SnapshotImage;
use bytes::Bytes;
use go_compat::Hex;
use mvcc::CorruptRecord;

use super::markers::{add_leases, save_corrupt_list};
use crate::Member;

/// How often a waiting read checks whether the repair is over.
const READ_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum size of an encoded list: half of what a receiver accepts as a snapshot message.
const MAX_LIST_BYTES: usize = 32 << 20;

/// Confirms suspects, repairs what the value cache can supply, and persists the rest. Blocks.
pub(crate) fn review(member: &Member) -> Vec<CorruptRecord> {
    let mut markers = member.corruption.markers.lock();
    let Ok(mut list) = member.store.corruption().review() else {
        return Vec::new();
    };
    if member.limits.report_only {
        return list.records;
    }
    list.records.retain(|record| {
        let copy = member.store.corruption().cached_copy(record);
        !copy.is_some_and(|copy| write_back(member, record, copy, member.id))
    });
    // An earlier process may have applied and acknowledged the entries that are being replayed. If this list survived, a
    // single member would fail them at the next start.
    if !member.is_single_member() || member.applied() >= member.corruption.replay_end {
        save_corrupt_list(member, &mut markers, &list);
    }
    list.records
}

/// Writes member `from`'s copy of a record if it matches the checksum; returns whether that repaired it. Blocks.
pub(crate) fn write_back(member: &Member, record: &CorruptRecord, copy: Bytes, from: u64) -> bool {
    let revision = record.revision().unwrap_or_default();
    match member.maintenance.repair(record, copy) {
        Ok(false) => false,
        Ok(true) => {
            member.metrics.own.records_repaired.inc();
            tracing::warn!(
                revision = revision.main,
                "sub-revision" = revision.sub,
                "source-member-id" = %Hex(from),
                "repaired a corrupt record"
            );
            true
        }
        Err(error) => {
            tracing::error!(revision = revision.main, %error, "failed to write a repaired record");
            false
        }
    }
}

/// Waits, for a bounded time, until the first repair attempt is over, then retries a read that
/// hit a corrupt record.
pub(crate) async fn retry_after_repair<T, F>(
    member: &Member,
    read: impl Fn() -> F,
) -> Result<T, api::Error>
where
    F: Future<Output = Result<T, api::Error>>,
{
    let deadline = member.runtime.now() + member.intervals.repair + member.intervals.peer_request;
    let is_worth_waiting = || {
        member.store.corruption().is_repair_pending()
            && member.runtime.now() < deadline
            && !member.is_stopping()
    };
    loop {
        while is_worth_waiting() {
            member.runtime.sleep(READ_POLL_INTERVAL).await;
        }
        match read().await {
            Err(api::Error::Corrupt) if is_worth_waiting() => {}
            result => return result,
        }
    }
}

/// Prepares a single member to fail the entry at `index`, which needs a corrupt record. Returns false if that would not
/// be safe. Blocks.
pub(crate) fn may_fail_entry(member: &Member, index: u64) -> bool {
    let known = member.corruption.markers.lock().corrupt.clone();
    let records = review(member);
    // If a record was intact before this start, the entry may have succeeded back then.
    let was_known = |record: &CorruptRecord| {
        let mut known = known.iter().flat_map(|list| &list.records);
        known.any(|known| known.position == record.position)
    };
    let may_have_succeeded =
        index <= member.corruption.replay_end && !records.iter().all(was_known);
    !may_have_succeeded
        && member
            .files
            .update(|dirs, fs| dirs.mark_failed_entry(fs, index))
}

/// Takes an image, and encodes the list of its corrupt records. Blocks.
pub(crate) fn image_with_corrupt_records(
    member: &Member,
) -> Result<(Arc<SnapshotImage>, Bytes), Box<dyn Error>> {
    let complete = |list: &mut mvcc::CorruptList| add_leases(member, list);
    let (image, list) = member
        .store
        .verifier()
        .image_with_corrupt_records(complete)?;
    if list.records.is_empty() {
        return Ok((image, Bytes::new()));
    }
    let index = image.view()?.position().unwrap_or_default().index;
    let encoded = data_dir::encode_corrupt_list(&list, index);
    if encoded.len() > MAX_LIST_BYTES {
        return Err("the list of corrupt records is too long".into());
    }
    Ok((image, encoded.into()))
}
