//! State shared by all parts of a transport.

use std::sync::{Arc, OnceLock};

use api::raftpb::{Message, MessageType};
use consensus::StepError;
use go_compat::Hex;
use http::HeaderMap;
use membership::Member;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::client::HttpPool;
use crate::vetting::Vetting;
use crate::{BoxError, Config, Observer, Sink, SnapshotFile, headers};

/// Why an incoming message was rejected. The first two messages are etcd's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejected {
    #[error("cannot process message from removed member")]
    RemovedSender,
    #[error("cannot process message to mismatch member")]
    NotForUs,
    #[error("cannot process message from a cluster that has never seen this member run")]
    ForeignSender,
    #[error(transparent)]
    Raft(#[from] StepError),
}

/// The transport's configuration, HTTP client and connection to the local member.
pub(crate) struct TransportContext {
    pub config: Config,
    pub headers: HeaderMap,
    pub http: HttpPool,
    pub observer: Arc<dyn Observer>,
    pub runtime: Handle,
    pub stop: CancellationToken,
    pub vetting: Vetting,
    sink: OnceLock<Arc<dyn Sink>>,
}

impl TransportContext {
    pub fn new(
        config: Config,
        http: HttpPool,
        observer: Arc<dyn Observer>,
        runtime: Handle,
    ) -> Self {
        Self {
            headers: headers::for_requests(&config),
            config,
            http,
            observer,
            runtime,
            stop: CancellationToken::new(),
            vetting: Vetting::default(),
            sink: OnceLock::new(),
        }
    }

    /// Sets the sink. Only the first call has an effect.
    pub fn connect(&self, sink: Arc<dyn Sink>) {
        if self.sink.set(sink).is_err() {
            tracing::error!("a transport was connected twice");
        }
    }

    pub fn report_unreachable(&self, id: u64) {
        if let Some(sink) = self.sink.get() {
            sink.report_unreachable(id);
        }
    }

    pub fn report_down(&self, id: u64) {
        if let Some(sink) = self.sink.get() {
            sink.report_down(id);
        }
    }

    pub fn report_snapshot(&self, id: u64, ok: bool) {
        if let Some(sink) = self.sink.get() {
            sink.report_snapshot(id, ok);
        }
    }

    pub fn is_removed(&self, id: u64) -> bool {
        self.sink.get().is_some_and(|sink| sink.is_removed(id))
    }

    /// See [`Sink::voters_once_published`].
    pub fn voters_once_published(&self) -> Vec<Member> {
        let sink = self.sink.get();
        sink.map_or_else(Vec::new, |sink| sink.voters_once_published())
    }

    /// Reports that, according to a peer, this member was removed.
    pub fn removed(&self) {
        if let Some(sink) = self.sink.get() {
            sink.removed();
        }
    }

    pub fn receive_snapshot(&self, index: u64) -> Result<Box<dyn SnapshotFile>, BoxError> {
        match self.sink.get() {
            Some(sink) => sink.receive_snapshot(index),
            None => Err(consensus::Stopped.into()),
        }
    }

    /// Passes a message to Raft, if it is addressed to this member and its sender was not removed.
    pub fn process(&self, message: Message) -> Result<(), Rejected> {
        let result = self.enqueue(message);
        self.flush();
        result
    }

    /// Lets Raft process the enqueued messages.
    pub fn flush(&self) {
        if let Some(sink) = self.sink.get() {
            sink.flush();
        }
    }

    /// Like [`Self::process`], for one message of a batch. [`Self::flush`] must follow.
    pub fn enqueue(&self, message: Message) -> Result<(), Rejected> {
        let Some(sink) = self.sink.get() else {
            return Err(StepError::Stopped(consensus::Stopped).into());
        };
        let id = self.config.id_hex();
        if sink.is_removed(message.from) {
            tracing::warn!(
                "local-member-id" = %id,
                "removed-member-id" = %Hex(message.from),
                "rejected Raft message from removed member"
            );
            return Err(Rejected::RemovedSender);
        }
        if message.to != self.config.id {
            tracing::warn!(
                "local-member-id" = %id,
                "mismatch-member-id" = %Hex(message.to),
                "rejected Raft message to mismatch member"
            );
            return Err(Rejected::NotForUs);
        }
        Ok(sink.step(message)?)
    }
}

/// Returns a message's type name, as in etcd's log.
pub(crate) fn type_name(message: &Message) -> String {
    kind_name(message.r#type)
}

/// Returns the name of a numeric message type, as in etcd's log.
pub(crate) fn kind_name(kind: i32) -> String {
    MessageType::try_from(kind).map_or_else(|_| kind.to_string(), |kind| format!("{kind:?}"))
}
