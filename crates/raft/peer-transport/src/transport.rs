//! The transport and its registry of peers.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use std::{fmt, io};

use api::raftpb::{Message, MessageType};
use go_compat::Hex;
use primitives::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use threads::roles::{MAX_INLINE_BYTES, Work};

use crate::client::HttpPool;
use crate::io::{Acceptor, Dialer};
use crate::link::Link;
use crate::peer::Peer;
use crate::runtime::PeerRuntime;
use crate::server::{Listener, ListenerHandle, PeerServer};
use crate::shared::{Rejected, TransportContext, type_name};
use crate::snapshot::{self, SnapshotToSend};
use crate::vetting::{self, Admission};
use crate::{Config, Observer, PeerApi, Sink, outbox};

/// Maximum number of remotes. Legitimate ones are as few as the members, but any sender can claim
/// to be one.
const MAX_REMOTES: usize = 64;

/// The peers and remotes that messages can be sent to.
pub(crate) struct PeerRegistry {
    shared: Arc<TransportContext>,
    known: RwLock<Destinations>,
}

#[derive(Default)]
struct Destinations {
    peers: HashMap<u64, Arc<Peer>>,
    remotes: HashMap<u64, Arc<Link>>,
    stopped: bool,
}

impl PeerRegistry {
    pub fn shared(&self) -> &TransportContext {
        &self.shared
    }

    pub fn shared_arc(&self) -> Arc<TransportContext> {
        Arc::clone(&self.shared)
    }

    fn read(&self) -> RwLockReadGuard<'_, Destinations> {
        self.known.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, Destinations> {
        self.known.write()
    }

    pub fn peer(&self, id: u64) -> Option<Arc<Peer>> {
        self.read().peers.get(&id).cloned()
    }

    /// Registers a remote, so that responses can reach a sender that is not a known peer.
    pub fn add_remote(&self, id: u64, urls: &[String]) {
        let known =
            |known: &Destinations| known.peers.contains_key(&id) || known.remotes.contains_key(&id);
        if id == self.shared.config.id || known(&self.read()) {
            return;
        }
        let mut members = self.write();
        if members.stopped || known(&members) {
            return;
        }
        // Former members accumulate here, and must not lock out a new leader. Any remote can be
        // evicted, because its next request registers it again.
        if members.remotes.len() >= MAX_REMOTES
            && let Some((evicted, link)) = members.remotes.extract_if(|_, _| true).next()
        {
            tracing::debug!("remote-peer-id" = %Hex(evicted), "too many remote peers are remembered");
            link.close();
        }
        members
            .remotes
            .insert(id, Link::new(id, urls, &self.shared));
        drop(members);
        tracing::info!(
            "local-member-id" = %self.shared.config.id_hex(),
            "remote-peer-id" = %Hex(id),
            "remote-peer-urls" = ?urls,
            "added new remote peer"
        );
    }

    fn link(&self, id: u64) -> Option<Arc<Link>> {
        let known = self.read();
        let peer = known.peers.get(&id).map(|peer| &peer.link);
        peer.or_else(|| known.remotes.get(&id)).cloned()
    }

    /// Vets a message of this `kind` that member `from` has sent in a request of its own.
    pub async fn vet(&self, from: u64, kind: i32) -> Result<(), Rejected> {
        let Some(link) = self.link(from) else {
            return Ok(());
        };
        match Box::pin(vetting::admit(&link, kind)).await {
            Admission::Rejected => Err(Rejected::ForeignSender),
            Admission::Trusted | Admission::Passed => Ok(()),
        }
    }

    fn send(&self, message: Message) {
        if message.to == 0 {
            return;
        }
        let known = self.read();
        if let Some(peer) = known.peers.get(&message.to) {
            peer.send(message);
        } else if let Some(remote) = known.remotes.get(&message.to) {
            remote.post(message);
        } else {
            tracing::debug!(
                "message-type" = type_name(&message),
                "unknown-target-peer-id" = %Hex(message.to),
                "ignored message send request; unknown remote peer target"
            );
        }
    }
}

/// The Raft transport to the other members. Clones share the same state.
#[derive(Clone)]
pub struct Transport {
    members: Arc<PeerRegistry>,
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let peers: Vec<u64> = self.members.read().peers.keys().copied().collect();
        f.debug_struct("Transport")
            .field("peers", &peers)
            .finish_non_exhaustive()
    }
}

impl Transport {
    /// Creates a transport without peers that runs on `runtime`. Incoming messages are rejected
    /// until [`Transport::connect`] is called.
    pub fn new(
        runtime: &PeerRuntime,
        config: Config,
        dialer: Arc<dyn Dialer>,
        observer: Arc<dyn Observer>,
    ) -> Self {
        let http = HttpPool::new(dialer, config.dial_timeout);
        let shared = TransportContext::new(config, http, observer, runtime.handle().clone());
        let members = Arc::new(PeerRegistry {
            shared: Arc::new(shared),
            known: RwLock::default(),
        });
        Self { members }
    }

    /// Sets the sink for incoming messages. Must be called once, before peers are added.
    pub fn connect(&self, sink: Arc<dyn Sink>) {
        self.members.shared.connect(sink);
    }

    /// Adds a cluster member and connects to it. Does nothing for a known peer or the local member.
    pub fn add_peer(&self, id: u64, urls: &[String]) {
        let shared = &self.members.shared;
        let mut known = self.members.write();
        if id == shared.config.id || known.stopped || known.peers.contains_key(&id) {
            return;
        }
        known
            .peers
            .insert(id, Peer::start(Link::new(id, urls, shared)));
        drop(known);
        tracing::info!(
            "local-member-id" = %shared.config.id_hex(),
            "remote-peer-id" = %Hex(id),
            "remote-peer-urls" = ?urls,
            "added remote peer"
        );
    }

    /// Adds a remote: messages are sent to it, but no streams are opened. Used for the members of a
    /// cluster that this member is joining.
    pub fn add_remote(&self, id: u64, urls: &[String]) {
        self.members.add_remote(id, urls);
    }

    /// Removes a peer and closes its connections.
    pub fn remove_peer(&self, id: u64) {
        let removed = self.members.write().peers.remove(&id);
        if let Some(peer) = removed {
            peer.stop();
            tracing::info!(
                "local-member-id" = %self.members.shared.config.id_hex(),
                "removed-remote-peer-id" = %Hex(id),
                "removed remote peer"
            );
        }
    }

    /// Replaces a peer's URLs.
    pub fn update_peer(&self, id: u64, urls: &[String]) {
        let Some(peer) = self.members.peer(id) else {
            return;
        };
        peer.link.picker.update(urls);
        tracing::info!(
            "local-member-id" = %self.members.shared.config.id_hex(),
            "updated-remote-peer-id" = %Hex(id),
            "updated-remote-peer-urls" = ?urls,
            "updated remote peer"
        );
    }

    /// Returns the IDs of all peers.
    pub fn peers(&self) -> Vec<u64> {
        self.members.read().peers.keys().copied().collect()
    }

    /// Returns when a peer became active, or `None` if it is inactive or unknown.
    pub fn active_since(&self, id: u64) -> Option<Instant> {
        self.members.peer(id)?.link.activity.since()
    }

    /// Returns whether the peer with this ID ran etcd when it last opened a stream.
    pub fn is_etcd(&self, id: u64) -> bool {
        let known = self.members.read();
        known
            .peers
            .get(&id)
            .is_some_and(|peer| peer.is_etcd.load(Ordering::Relaxed))
    }

    /// Returns whether any peer ran etcd when it last opened a stream.
    pub fn has_etcd_peer(&self) -> bool {
        let known = self.members.read();
        known
            .peers
            .values()
            .any(|peer| peer.is_etcd.load(Ordering::Relaxed))
    }

    /// Returns the number of active peers.
    pub fn active_peers(&self) -> usize {
        let known = self.members.read();
        known
            .peers
            .values()
            .filter(|peer| peer.link.activity.since().is_some())
            .count()
    }

    /// Sends messages without blocking. A message that cannot be sent is dropped, and its peer is
    /// reported as unreachable. The Ready loop writes small messages to their sockets itself.
    pub fn send(&self, messages: Vec<Message>) {
        let bytes: usize = messages.iter().map(outbox::size).sum();
        let send = || {
            for message in messages {
                self.members.send(message);
            }
        };
        let shortcuts = self.members.shared.config.shortcuts;
        if bytes <= MAX_INLINE_BYTES && shortcuts.allow(Work::PeerWrite) {
            let _work = Work::PeerWrite.begin();
            threads::poll_inline(send);
        } else {
            send();
        }
    }

    /// Sends a database snapshot in the background. The outcome is reported exactly once through
    /// [`Sink::report_snapshot`].
    pub fn send_snapshot(&self, snapshot: SnapshotToSend) {
        let shared = &self.members.shared;
        let to = snapshot.message.to;
        debug_assert_eq!(snapshot.message.r#type, MessageType::MsgSnap as i32);
        match self.members.link(to) {
            Some(link) => {
                shared
                    .runtime
                    .spawn(threads::task(snapshot::send(link, snapshot)));
            }
            None => {
                tracing::debug!("unknown-target-peer-id" = %Hex(to), "no such member to send a snapshot to");
                shared.report_snapshot(to, false);
            }
        }
    }

    /// Returns the handler for the peer port. `api` serves the non-Raft endpoints.
    pub fn server(&self, api: Arc<dyn PeerApi>) -> PeerServer {
        PeerServer::new(Arc::clone(&self.members), api)
    }

    /// Serves a listener on the transport's threads, with HTTP/1.1 and the configured timeouts.
    pub fn listen(
        &self,
        listener: Listener,
        acceptor: Arc<dyn Acceptor>,
        server: &PeerServer,
    ) -> io::Result<ListenerHandle> {
        let shared = &self.members.shared;
        let _runtime = shared.runtime.enter();
        let mut server = server.clone();
        server.verifies_peers = acceptor.verifies_peers();
        ListenerHandle::start(listener, acceptor, server, shared.stop.child_token())
    }

    /// Discards all messages from and to a peer without closing its connections. For tests.
    pub fn pause(&self, id: u64) {
        if let Some(peer) = self.members.peer(id) {
            peer.set_paused(true);
        }
    }

    /// Reverses [`Transport::pause`].
    pub fn resume(&self, id: u64) {
        if let Some(peer) = self.members.peer(id) {
            peer.set_paused(false);
        }
    }

    /// Closes the streams that a peer has opened; it will reopen them. For tests.
    pub fn disconnect(&self, id: u64) {
        if let Some(peer) = self.members.peer(id) {
            peer.disconnect();
        }
    }

    /// Stops all peers, listeners and transfers. Does not wait for them; shutting down the runtime
    /// does.
    pub fn stop(&self) {
        let mut known = self.members.write();
        known.stopped = true;
        let peers: Vec<Arc<Peer>> = known.peers.drain().map(|(_, peer)| peer).collect();
        let remotes: Vec<Arc<Link>> = known.remotes.drain().map(|(_, remote)| remote).collect();
        drop(known);
        for peer in peers {
            peer.stop();
        }
        for remote in remotes {
            remote.close();
        }
        self.members.shared.stop.cancel();
    }
}

impl consensus::Transport for Transport {
    fn send(&self, messages: Vec<Message>) {
        Self::send(self, messages);
    }
}
