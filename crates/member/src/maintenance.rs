//! Maintenance of one member: alarms, defragmentation, hashes, snapshots, leadership.

use std::cell::RefCell;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use api::etcdserverpb as pb;
use apply::{Op, Response};
use process::server_version;
use service::{Maintenance, Snapshot, State as _};

use super::kv::expect_response;
use super::serving::log_serving_status;
use super::versions::storage_version_of;
use super::{Member, bulk};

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
        self.fill(&mut response.header);
        Ok(response)
    }

    fn alarms(&self) -> Vec<pb::AlarmMember> {
        self.alarms.list()
    }

    fn status(&self) -> pb::StatusResponse {
        let node = self.node.status();
        let mut errors = Vec::new();
        if node.leader == 0 {
            errors.push(api::Error::NoLeader.text().to_owned());
        }
        for alarm in self.alarms.list() {
            errors.push(alarm_text(&alarm));
        }
        errors.extend(self.integrity_errors());
        let membership = self.membership();
        let downgrade = membership.downgrade();
        pb::StatusResponse {
            header: Some(self.header()),
            version: server_version().to_string(),
            db_size: self.backend.size() as i64,
            leader: node.leader,
            raft_index: node.committed,
            raft_term: node.term,
            raft_applied_index: self.applied(),
            errors,
            db_size_in_use: self.backend.size_in_use() as i64,
            is_learner: membership.local().is_some_and(|member| member.is_learner),
            storage_version: self.storage_version(),
            db_size_quota: self.quota.bytes(),
            downgrade_info: Some(pb::DowngradeInfo {
                enabled: downgrade.is_enabled(),
                target_version: downgrade
                    .target()
                    .map(|v| v.to_string())
                    .unwrap_or_default(),
            }),
        }
    }

    async fn defragment(&self, deadline: Option<Instant>) -> Result<(), api::Error> {
        tracing::info!("starting defragment");
        let (backend, metrics) = (Arc::clone(&self.backend), Arc::clone(&self.metrics));
        let (serving, away) = (Arc::clone(&self.serving), self.limits.away_in_defrag);
        let leeway = self.leeway(deadline);
        // All of it, since the client may go before the end.
        let work = move || {
            if away {
                tracing::warn!(
                    service = "",
                    status = "NOT_SERVING",
                    reason = "defrag is active",
                    "grpc service status changed"
                );
                serving.set_away(true);
            }
            metrics.disk.defrag_inflight.set(1);
            // A member that sends its clients away wants them back soon.
            let result = if away {
                backend.defrag()
            } else {
                backend.defrag_paced(leeway)
            };
            metrics.disk.defrag_inflight.set(0);
            match &result {
                Ok(()) => tracing::info!("finished defragment"),
                Err(error) => tracing::warn!(%error, "failed to defragment"),
            }
            if serving.set_away(false) {
                log_serving_status();
            }
            result
        };
        let result = self.runtime.blocking("defrag", work).await?;
        result.map_err(|e| unknown(&e))
    }

    async fn hash(&self) -> Result<u32, api::Error> {
        let backend = Arc::clone(&self.backend);
        self.runtime
            .blocking("hash", move || backend.hash())
            .await?
            .map_err(|e| unknown(&e))
    }

    async fn hash_kv(&self, revision: i64) -> Result<pb::HashKvResponse, api::Error> {
        let store = Arc::clone(&self.store);
        let hash = self
            .runtime
            .blocking("hash-kv", move || store.hash_kv(revision))
            .await?
            .map_err(apply::store_error)?;
        Ok(pb::HashKvResponse {
            header: Some(self.header()),
            hash: hash.hash,
            compact_revision: hash.compact_revision,
            hash_revision: hash.hash_revision,
        })
    }

    async fn snapshot(&self, deadline: Option<Instant>) -> Result<Snapshot, api::Error> {
        if self.is_stopping() {
            return Err(api::Error::Stopped);
        }
        self.check_quarantine(&service::Caller::Nobody)?;
        // The image is verified while it is sent, and would fail with a record whose repair is in progress.
        self.retry_after_repair(|| std::future::ready(Ok(())))
            .await?;
        let store = Arc::clone(&self.store);
        let leeway = self.leeway(deadline);
        let frozen = self.runtime.blocking("snapshot", move || {
            let image = store.image()?;
            let pace = Mutex::new(store.backend().pace(image.bytes.len(), leeway));
            Ok::<_, mvcc::Error>(Frozen {
                image,
                store,
                pace,
                leeway,
            })
        });
        let frozen = frozen.await?.map_err(|error| unknown(&error))?;
        // The database may be at another version by now.
        let contents = frozen.image.bytes.view().map_err(|error| unknown(&error))?;
        Ok(Snapshot {
            length: frozen.image.bytes.len(),
            version: storage_version_of(&contents),
            image: Box::new(frozen),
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
        self.node
            .transfer_leader(target)
            .map_err(|_| api::Error::Stopped)?;
        let deadline = self.runtime.now() + self.limits.request_timeout;
        while self.node.leader() != target {
            if self.runtime.now() >= deadline {
                return Err(api::Error::TimeoutLeaderTransfer);
            }
            self.runtime
                .sleep(std::time::Duration::from_millis(20))
                .await;
        }
        Ok(())
    }
}

impl Member {
    /// What a copy of the database that begins now may use for its rests.
    fn leeway(&self, deadline: Option<Instant>) -> backend::Leeway {
        // A negative quota is none.
        let quota = u64::try_from(self.quota.bytes()).unwrap_or(u64::MAX);
        let room = quota.saturating_sub(self.backend.size_in_use());
        backend::Leeway { deadline, room }
    }
}

/// The database as a client gets it.
#[derive(Debug)]
struct Frozen {
    image: mvcc::Image,
    store: Arc<mvcc::Store>,
    /// Backups are often written to the member's own disk.
    pace: Mutex<backend::Pace>,
    leeway: backend::Leeway,
}

impl service::Image for Frozen {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.pace
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .reached(offset);
        self.image.bytes.read_at(offset, buf)
    }

    fn check(&self, wanted: &dyn Fn() -> bool) -> Result<(), api::Error> {
        bulk::stand_back();
        // To be through long before the copy would be of no use.
        let pace = self
            .store
            .backend()
            .pace(self.image.bytes.len(), self.leeway);
        let progress = RefCell::new((pace, 0));
        let step = |bytes| {
            let (pace, read) = &mut *progress.borrow_mut();
            *read += bytes as u64;
            pace.reached(*read);
            wanted()
        };
        match self.store.check_image(&self.image, &step) {
            // The member has got other content meanwhile, with which this one cannot be compared.
            Err(mvcc::Error::Closed) => Ok(()),
            checked => checked.map_err(apply::store_error),
        }
    }
}

/// An alarm as Status lists it: in protobuf's text form, which leaves out what is zero.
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
