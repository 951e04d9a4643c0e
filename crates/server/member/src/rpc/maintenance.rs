//! Maintenance API: alarms, status, defragmentation, hashes, snapshots and leadership transfer.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use apply::{Op, Response};
use member_api::{Maintenance, Snapshot, State as _};
use primitives::Mutex;

use crate::corruption::records::retry_after_repair;
use crate::rpc::kv::expect_response;
use crate::serving::log_serving_status;
use crate::tasks::versions::storage_version_of;
use crate::{Member, tasks::large_range_pool};

/// Maximum time for which a defragmentation waits for a running compaction, except during NOSPACE.
const MAX_COMPACTION_WAIT: Duration = Duration::from_secs(10);

fn unknown(error: &dyn std::fmt::Display) -> api::Error {
    api::Error::Other {
        code: api::Code::Unknown,
        text: error.to_string(),
    }
}

impl Maintenance for Member {
    async fn alarm(&self, request: pb::AlarmRequest) -> Result<pb::AlarmResponse, api::Error> {
        let mut response = expect_response!(self.propose(Op::Alarm(request)).await?, Alarm);
        response.header.get_or_insert_default().revision = self.store.current_revision();
        self.fill_header(&mut response.header);
        Ok(response)
    }

    fn alarms(&self) -> Vec<pb::AlarmMember> {
        self.alarms.list()
    }

    fn status(&self) -> pb::StatusResponse {
        let header = self.header();
        // Read first, so that it never exceeds the commit index.
        let applied = self.applied();
        let raft = self.log.status();
        let mut errors = Vec::new();
        if raft.leader == 0 {
            errors.push(api::Error::NoLeader.text().to_owned());
        }
        for alarm in self.alarms.list() {
            errors.push(alarm_text(&alarm));
        }
        errors.extend(self.corruption.errors());
        errors.extend(
            self.extensions
                .iter()
                .flat_map(|extension| extension.status_errors()),
        );
        let membership = self.membership();
        let downgrade = membership.downgrade();
        pb::StatusResponse {
            header: Some(header),
            version: self.release.to_string(),
            db_size: self.backend.size() as i64,
            leader: raft.leader,
            raft_index: raft.committable,
            raft_term: header.raft_term,
            raft_applied_index: applied,
            errors,
            db_size_in_use: self.backend.size_in_use() as i64,
            is_learner: membership.local().is_some_and(|member| member.is_learner),
            storage_version: storage_version_of(&self.backend.durable()),
            db_size_quota: self.space.quota.bytes(),
            downgrade_info: Some(pb::DowngradeInfo {
                enabled: downgrade.is_enabled(),
                target_version: downgrade.target().map_or_default(|v| v.to_string()),
            }),
        }
    }

    async fn defragment(&self, deadline: Option<Instant>) -> Result<(), api::Error> {
        tracing::info!("starting defragment");
        let serving = Arc::clone(&self.serving);
        let stop_serving = self.limits.stop_serving_on_defrag;
        let space = Arc::clone(&self.space);
        // A member that reports NOT_SERVING should serve again as soon as possible.
        let paced_until = if stop_serving {
            Some(self.runtime.now())
        } else {
            deadline
        };
        let store = Arc::clone(&self.store);
        let is_full = self.alarms.no_space();
        // Most of the client's time is left to the copy.
        let compaction_wait = deadline.map_or(MAX_COMPACTION_WAIT, |deadline| {
            MAX_COMPACTION_WAIT.min(deadline.saturating_duration_since(self.runtime.now()) / 4)
        });
        // The cleanup runs on the thread too, because the client may disconnect before the end.
        let work = move || {
            // The copy suspends a compaction, and includes the records that it has not deleted yet. A
            // full database would then stay over the quota.
            if is_full {
                let _ = store.wait_compaction(store.compact_revision());
            } else {
                store.drain_compactions(compaction_wait);
            }
            if stop_serving {
                tracing::warn!(
                    service = "",
                    status = "NOT_SERVING",
                    reason = "defrag is active",
                    "grpc service status changed"
                );
                serving.set_suspended(true);
            }
            let result = space.defragment_manually(paced_until);
            match &result {
                Ok(()) => tracing::info!("finished defragment"),
                Err(error) => tracing::warn!(%error, "failed to defragment"),
            }
            if serving.set_suspended(false) {
                log_serving_status();
            }
            result
        };
        let result = self.runtime.blocking("defrag", work).await?;
        result.map_err(|e| unknown(&e))
    }

    async fn hash(&self) -> Result<u32, api::Error> {
        let store = Arc::clone(&self.store);
        self.runtime
            .blocking("hash", move || store.hashes().hash_database())
            .await?
            .map_err(|e| unknown(&e))
    }

    async fn hash_kv(&self, revision: i64) -> Result<pb::HashKvResponse, api::Error> {
        let store = Arc::clone(&self.store);
        let hash = self
            .runtime
            .blocking("hash-kv", move || store.hashes().hash_kv(revision))
            .await?
            .map_err(apply::store_error)?;
        Ok(pb::HashKvResponse {
            // Clients that predate `hash_revision` take this for the revision that was hashed.
            header: Some(pb::ResponseHeader {
                revision: hash.current_revision,
                ..self.header()
            }),
            hash: hash.hash,
            compact_revision: hash.compact_revision,
            hash_revision: hash.hash_revision,
        })
    }

    async fn snapshot(&self, deadline: Option<Instant>) -> Result<Snapshot, api::Error> {
        if self.is_stopping() {
            return Err(api::Error::Stopped);
        }
        self.check_quarantine(&member_api::Caller::Anonymous)?;
        // The image is verified while it is sent, and would fail with a record whose repair is in progress.
        retry_after_repair(self, || std::future::ready(Ok(()))).await?;
        let store = Arc::clone(&self.store);
        let backend = Arc::clone(&self.backend);
        let snapshot = self.runtime.blocking("snapshot", move || {
            let image = store.verifier().image()?;
            let pacer = Mutex::new(backend.pacer(deadline));
            Ok::<_, mvcc::Error>(ClientSnapshot {
                backend,
                image,
                store,
                pacer,
                deadline,
            })
        });
        let snapshot = snapshot.await?.map_err(|error| unknown(&error))?;
        // Read the version from the image: the live database may have migrated since.
        let contents = snapshot
            .image
            .bytes
            .view()
            .map_err(|error| unknown(&error))?;
        Ok(Snapshot {
            length: snapshot.image.bytes.len(),
            version: storage_version_of(&contents),
            image: Box::new(snapshot),
        })
    }

    async fn move_leader(&self, target: u64) -> Result<(), api::Error> {
        if !self.is_leader() {
            return Err(api::Error::NotLeader);
        }
        if self
            .membership()
            .member(target)
            .is_none_or(|member| member.is_learner)
        {
            return Err(api::Error::BadLeaderTransferee);
        }
        if target == self.id {
            return Ok(());
        }
        self.log
            .transfer_leadership(target)
            .map_err(|_| api::Error::Stopped)?;
        let deadline = self.runtime.now() + self.limits.request_timeout;
        while self.log.leader() != target {
            if self.runtime.now() >= deadline {
                return Err(api::Error::TimeoutLeaderTransfer);
            }
            self.runtime.sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }
}

/// A database image that is being streamed to a client.
#[derive(Debug)]
struct ClientSnapshot {
    backend: Arc<backend::Backend>,
    image: mvcc::Image,
    store: Arc<mvcc::Store>,
    pacer: Mutex<backend::Pacer>,
    deadline: Option<Instant>,
}

impl member_api::Image for ClientSnapshot {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        // Only the read counts as work. Waiting for the client or hashing does not occupy the disk.
        let read = || self.image.bytes.read_at(offset, buf);
        self.pacer.lock().pace(read)
    }

    fn check(&self, is_wanted: &dyn Fn() -> bool) -> Result<(), api::Error> {
        large_range_pool::lower_thread_priority();
        let pacer = RefCell::new(self.backend.pacer(self.deadline));
        let step = |_| {
            pacer.borrow_mut().rest();
            is_wanted()
        };
        match self.store.verifier().check_image(&self.image, &step) {
            // The database has been replaced, so the checksums no longer describe this image.
            Err(mvcc::Error::Closed) => Ok(()),
            checked => checked.map_err(apply::store_error),
        }
    }
}

/// Formats an alarm for Status, in the protobuf text format, which omits zero fields.
fn alarm_text(alarm: &pb::AlarmMember) -> String {
    let mut fields = Vec::new();
    if alarm.member_id != 0 {
        fields.push(format!("memberID:{}", alarm.member_id));
    }
    match pb::AlarmType::try_from(alarm.alarm) {
        Ok(pb::AlarmType::None) => {}
        Ok(known) => fields.push(format!("alarm:{}", known.as_str_name())),
        Err(_) => fields.push(format!("alarm:{}", alarm.alarm)),
    }
    fields.join(" ")
}
