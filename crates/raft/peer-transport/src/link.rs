//! Per-destination send state.

use std::sync::Arc;

use api::raftpb::{Message, MessageType};
use go_compat::Hex;
use tokio_util::sync::CancellationToken;

use crate::activity::Activity;
use crate::picker::Picker;
use crate::pipeline;
use crate::posts::{Posted, Posts};
use crate::shared::{TransportContext, type_name};
use crate::vetting::LastVerdict;

/// The send state for another member, including its `POST` pipeline. A cluster member also has
/// streams (see [`crate::peer::Peer`]); a destination with only a link is a *remote*.
pub(crate) struct Link {
    pub id: u64,
    pub picker: Picker,
    pub activity: Activity,
    pub shared: Arc<TransportContext>,
    /// Cancelled when the link is closed.
    pub stop: CancellationToken,
    /// Messages queued for the pipeline.
    pub posts: Posts,
    pub last_verdict: LastVerdict,
}

impl Link {
    pub fn new(id: u64, urls: &[String], shared: &Arc<TransportContext>) -> Arc<Self> {
        Arc::new(Self {
            id,
            picker: Picker::new(urls),
            activity: Activity::new(id, Arc::clone(&shared.observer)),
            shared: Arc::clone(shared),
            stop: shared.stop.child_token(),
            posts: Posts::new(shared.config.pipeline_queue, shared.config.pipeline_workers),
            last_verdict: LastVerdict::default(),
        })
    }

    /// Queues a message for its own `POST`, or drops it if the queue is full.
    pub fn post(self: &Arc<Self>, message: Message) {
        match self.posts.push(message) {
            Posted::Queued | Posted::Closed => {}
            Posted::NeedsWorker => {
                self.shared
                    .runtime
                    .spawn(threads::task(pipeline::run_worker(Arc::clone(self))));
            }
            Posted::Full(message) => self.report_dropped(&message, "pipeline"),
        }
    }

    /// Logs and reports a message dropped because its queue is full.
    pub fn report_dropped(&self, message: &Message, channel: &str) {
        if self.activity.may_log_drop() {
            tracing::warn!(
                "message-type" = type_name(message),
                "local-member-id" = %self.shared.config.id_hex(),
                from = %Hex(message.from),
                "remote-peer-id" = %Hex(self.id),
                "remote-peer-name" = channel,
                "remote-peer-active" = self.activity.since().is_some(),
                "dropped internal Raft message since sending buffer is full"
            );
        }
        self.report_lost(message);
    }

    /// Reports to Raft that a message was not delivered.
    pub fn report_lost(&self, message: &Message) {
        self.shared.report_unreachable(self.id);
        if message.r#type == MessageType::MsgSnap as i32 {
            self.shared.report_snapshot(self.id, false);
        }
        self.shared.observer.send_failed(self.id);
    }

    /// Drops the queued messages and cancels this link's tasks.
    pub fn close(&self) {
        self.stop.cancel();
        self.posts.close();
    }
}
