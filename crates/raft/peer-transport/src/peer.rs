//! Connection state for another cluster member.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use api::raftpb::Message;
use go_compat::Hex;
use http::HeaderMap;

use crate::kind::StreamKind;
use crate::link::Link;
use crate::outbox::Outbox;
use crate::streams::{Sent, Streams};
use crate::{headers, probe, reader};

/// Another cluster member and the streams to and from it.
pub(crate) struct Peer {
    pub link: Arc<Link>,
    streams: Streams,
    paused: AtomicBool,
    /// Whether the member's last stream was opened with [`headers::EARLY_ELECTION`].
    allows_early_election: AtomicBool,
    /// Whether the last stream request from the member came from etcd.
    pub is_etcd: AtomicBool,
}

impl Peer {
    /// Starts the stream readers and the prober for a member.
    pub fn start(link: Arc<Link>) -> Arc<Self> {
        let peer = Arc::new(Self {
            link,
            streams: Streams::default(),
            paused: AtomicBool::new(false),
            allows_early_election: AtomicBool::new(false),
            is_etcd: AtomicBool::new(false),
        });
        let link = &peer.link;
        tracing::info!("remote-peer-id" = %Hex(link.id), "starting remote peer");
        for kind in StreamKind::ALL {
            link.shared
                .runtime
                .spawn(threads::task(reader::run(Arc::clone(&peer), kind)));
        }
        link.shared
            .runtime
            .spawn(threads::task(probe::run(Arc::clone(link))));
        tracing::info!("remote-peer-id" = %Hex(link.id), "started remote peer");
        peer
    }

    /// Sends a message on the best available channel. Never blocks.
    pub fn send(&self, message: Message) {
        if self.is_paused() {
            return;
        }
        match self.streams.send(message) {
            Sent::Queued(_) => {}
            Sent::Full(kind, message) => self.link.report_dropped(&message, &kind.to_string()),
            Sent::NoStream(message) => self.link.post(message),
        }
    }

    /// Attaches a stream that the member has opened, and closes the previous one of that kind.
    /// Returns its outbox.
    pub fn attach(&self, kind: StreamKind) -> Arc<Outbox> {
        let config = &self.link.shared.config;
        let capacity = config.stream_queue;
        let bytes = config.stream_queue_bytes;
        let outbox = Arc::new(Outbox::new(capacity, bytes));
        // Counted before another thread can close it.
        self.link.activity.stream_opened(Instant::now());
        let old = self.streams.attach(kind, Arc::clone(&outbox));
        let from = config.id_hex();
        let to = Hex(self.link.id);
        tracing::info!(from = %from, to = %to, "stream-type" = %kind, "set message encoder");
        if let Some(old) = old {
            self.close_outbox(kind, &old);
        }
        tracing::info!(
            "stream-writer-type" = %kind,
            "local-member-id" = %from,
            "remote-peer-id" = %to,
            "established TCP streaming connection with remote peer"
        );
        // The peer may have been stopped during the attach, in which case nothing else closes this
        // outbox.
        if self.link.stop.is_cancelled() {
            outbox.close();
        }
        outbox
    }

    /// Closes a stream from this side.
    fn close_outbox(&self, kind: StreamKind, outbox: &Outbox) {
        let Some(lost) = outbox.close() else { return };
        self.link.activity.stream_closed();
        // Appends that were already written may be lost too, and the leader counts such breaks.
        if lost > 0 || kind == StreamKind::MsgApp {
            self.link.shared.report_unreachable(self.link.id);
        }
        tracing::warn!(
            "stream-writer-type" = %kind,
            "local-member-id" = %self.link.shared.config.id_hex(),
            "remote-peer-id" = %Hex(self.link.id),
            "closed TCP streaming connection with remote peer"
        );
    }

    /// Handles a stream whose connection has closed or timed out.
    pub fn on_stream_lost(&self, kind: StreamKind, outbox: &Arc<Outbox>, cause: &str) {
        if !self.streams.close_failed(kind, outbox) {
            return;
        }
        self.link.activity.stream_closed();
        tracing::warn!(
            "stream-writer-type" = %kind,
            "local-member-id" = %self.link.shared.config.id_hex(),
            "remote-peer-id" = %Hex(self.link.id),
            "lost TCP streaming connection with remote peer"
        );
        self.link
            .activity
            .deactivate("write", &kind.to_string(), cause);
        self.link.shared.report_unreachable(self.link.id);
    }

    /// Records from the headers of a new stream whether an early election may replace the member.
    pub fn note_early_election(&self, received: &HeaderMap) {
        let is_allowed = received.contains_key(headers::EARLY_ELECTION);
        self.allows_early_election
            .store(is_allowed, Ordering::Relaxed);
    }

    /// Reports that the member has no streams and refuses connections. It may be alive, so it counts
    /// as down only if it allows an early election. An etcd leader would lose its writes in one.
    pub fn report_down(&self) {
        // The member's next process may be another release.
        if self.allows_early_election.swap(false, Ordering::Relaxed) {
            self.link.shared.report_down(self.link.id);
        } else {
            self.link.shared.report_unreachable(self.link.id);
        }
    }

    /// Returns whether messages from and to the member are being discarded, for tests.
    pub fn is_paused(&self) -> bool {
        self.paused.load(Ordering::Relaxed)
    }

    pub fn set_paused(&self, paused: bool) {
        self.paused.store(paused, Ordering::Relaxed);
    }

    /// Closes the streams that the member opened. It will open new ones.
    pub fn disconnect(&self) {
        for kind in StreamKind::ALL {
            if let Some(outbox) = self.streams.detach(kind) {
                self.close_outbox(kind, &outbox);
            }
        }
    }

    /// Stops all communication with the member.
    pub fn stop(&self) {
        let id = Hex(self.link.id);
        tracing::info!("remote-peer-id" = %id, "stopping remote peer");
        self.link.close();
        self.disconnect();
        if self.link.activity.since().is_some() {
            self.link.activity.deactivate(
                "read",
                &StreamKind::MsgApp.to_string(),
                "context canceled",
            );
        }
        tracing::info!("remote-peer-id" = %id, "stopped remote peer");
    }
}
