//! Watch task behind a [`crate::Watcher`]: owns the stream, demultiplexes responses, and resumes
//! the watches after a failure.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::{mpsc, oneshot};

use crate::watch::{WatchCanceled, WatchState};
use crate::{Client, Duplex, Error, Messages, Reconnect, Requests, backlog};

/// A request from a handle. The channel is unbounded, but holds at most one per handle that is
/// waiting or dropped.
#[derive(Debug)]
pub(crate) enum Command {
    Create(NewWatch),
    Resume(u64),
    Cancel(u64),
    Progress,
}

#[derive(Debug)]
pub(crate) struct NewWatch {
    pub request: WatchCreateRequest,
    pub created: oneshot::Sender<Result<CreatedWatch, Error>>,
}

/// A watch that the server has created.
#[derive(Debug)]
pub(crate) struct CreatedWatch {
    pub id: u64,
    pub revision: i64,
    pub responses: backlog::Receiver<WatchResponse>,
    pub state: Arc<WatchState>,
}

/// The caller that waits for the watch's first creation, and the receiver to hand to it.
type PendingCreate = (
    oneshot::Sender<Result<CreatedWatch, Error>>,
    backlog::Receiver<WatchResponse>,
);

struct Entry {
    /// The create request. `start_revision` is the resume revision, or 0 until it is known.
    request: WatchCreateRequest,
    wants_progress: bool,
    /// A one-time progress request is pending.
    progress_requested: bool,
    queue: backlog::Sender<WatchResponse>,
    state: Arc<WatchState>,
    /// Set until the watch is first created.
    created: Option<PendingCreate>,
    /// The server's watch ID on the current stream.
    server_id: Option<i64>,
    /// Events of an incomplete fragmented response.
    fragments: Vec<api::mvccpb::Event>,
    /// Whether the watch has been taken off the stream because its reader was slow.
    was_parked: bool,
    /// The highest revision of a progress response for the whole stream that may be older than the
    /// watch. In etcd, `created` can overtake such a response, which says nothing about this watch.
    stale_progress: i64,
}

type Stream = Duplex<WatchRequest, WatchResponse>;

/// Why a stream is no longer served.
enum Outcome {
    /// No watches remain.
    Idle,
    /// The stream failed, or the member rejected its token.
    Lost(Error),
}

pub(crate) struct WatchTask {
    client: Client,
    commands: mpsc::UnboundedReceiver<Command>,
    entries: BTreeMap<u64, Entry>,
    next_id: u64,
    /// The watches on the current stream.
    by_server_id: HashMap<i64, u64>,
    /// Watches still to be created on the stream. They are created one at a time, because responses
    /// can be matched only by order.
    waiting: VecDeque<u64>,
    creating: Option<u64>,
    /// Whether progress has been requested on the current stream.
    has_requested_progress: bool,
    outbox: VecDeque<WatchRequest>,
    /// Maximum size of the unread responses of a watch. A watch that exceeds it is parked, so that it
    /// does not block the others, and resumes once it has read them.
    backlog_bytes: u32,
}

impl WatchTask {
    pub(crate) fn new(client: &Client, commands: mpsc::UnboundedReceiver<Command>) -> Self {
        Self {
            // Deadlines apply to the calls that wait, not to the stream.
            client: client.without_deadline(),
            commands,
            entries: BTreeMap::new(),
            next_id: 1,
            by_server_id: HashMap::new(),
            waiting: VecDeque::new(),
            creating: None,
            has_requested_progress: false,
            outbox: VecDeque::new(),
            backlog_bytes: backlog::MAX_BYTES,
        }
    }

    pub(crate) async fn run(mut self) {
        let mut reconnect = Reconnect::new(&self.client);
        loop {
            while self.entries.is_empty() {
                let Some(command) = self.commands.recv().await else {
                    return;
                };
                self.handle_command(command);
            }
            self.begin_stream();
            let outcome = match self.open().await {
                Some(Ok(stream)) => {
                    let (requests, responses) = stream.split();
                    self.serve(requests, responses, &mut reconnect).await
                }
                Some(Err(error)) => Outcome::Lost(error),
                None => Outcome::Idle,
            };
            if let Outcome::Lost(error) = outcome
                && let Err(error) = reconnect.after(error).await
            {
                self.fail_all(&error);
                reconnect = Reconnect::new(&self.client);
            }
        }
    }

    /// Opens a stream. Returns `None` if all watches are dropped in the meantime.
    async fn open(&mut self) -> Option<Result<Stream, Error>> {
        let client = self.client.clone();
        let opening = client.watch_stream();
        tokio::pin!(opening);
        loop {
            tokio::select! {
                stream = &mut opening => return Some(stream),
                command = self.commands.recv() => match command {
                    Some(command) => self.handle_command(command),
                    None => self.entries.clear(),
                }
            }
            if self.entries.is_empty() {
                return None;
            }
        }
    }

    /// Resets the per-stream state and queues the unparked watches for creation.
    fn begin_stream(&mut self) {
        self.by_server_id.clear();
        self.outbox.clear();
        self.creating = None;
        self.has_requested_progress = false;
        self.waiting.clear();
        for (id, entry) in &mut self.entries {
            entry.server_id = None;
            entry.fragments.clear();
            if !entry.state.parked.load(Ordering::SeqCst) {
                self.waiting.push_back(*id);
            }
        }
    }

    async fn serve(
        &mut self,
        requests: Requests<WatchRequest>,
        mut responses: Messages<WatchResponse>,
        reconnect: &mut Reconnect,
    ) -> Outcome {
        loop {
            if self.entries.is_empty() {
                return Outcome::Idle;
            }
            self.create_next();
            tokio::select! {
                command = self.commands.recv() => match command {
                    Some(command) => self.handle_command(command),
                    None => self.entries.clear(),
                },
                result = responses.message() => match result {
                    Ok(Some(response)) => {
                        if let Some(outcome) = self.handle_response(response) {
                            return outcome;
                        }
                        if self.creating.is_none() && self.waiting.is_empty() {
                            reconnect.succeeded();
                        }
                    }
                    Ok(None) => return Outcome::Lost(api::Error::WatchCanceled.into()),
                    Err(error) => return Outcome::Lost(error),
                },
                () = requests.send_first(&mut self.outbox), if !self.outbox.is_empty() => {}
            }
        }
    }

    /// Sends the next create request once the previous one has its response.
    fn create_next(&mut self) {
        while self.creating.is_none() {
            let Some(id) = self.waiting.pop_front() else {
                return;
            };
            if let Some(entry) = self.entries.get(&id) {
                let request = RequestUnion::CreateRequest(entry.request.clone());
                self.outbox.push_back(union(request));
                self.creating = Some(id);
            }
        }
    }

    fn handle_command(&mut self, command: Command) {
        match command {
            Command::Create(new) => self.add(new),
            Command::Resume(id) => {
                if let Some(entry) = self.entries.get(&id)
                    && entry.state.parked.swap(false, Ordering::SeqCst)
                {
                    self.waiting.push_back(id);
                }
            }
            Command::Cancel(id) => self.remove(id),
            Command::Progress => {
                self.has_requested_progress = true;
                for entry in self.entries.values_mut() {
                    entry.progress_requested = true;
                }
                let request = RequestUnion::ProgressRequest(WatchProgressRequest {});
                self.outbox.push_back(union(request));
            }
        }
    }

    fn add(&mut self, new: NewWatch) {
        let (queue, responses) = backlog::channel(self.backlog_bytes);
        let wants_progress = new.request.progress_notify;
        let entry = Entry {
            // Progress notifications keep an idle watch's resume revision ahead of compaction.
            request: WatchCreateRequest {
                progress_notify: true,
                watch_id: 0,
                ..new.request
            },
            wants_progress,
            progress_requested: false,
            queue,
            state: Arc::default(),
            created: Some((new.created, responses)),
            server_id: None,
            fragments: Vec::new(),
            was_parked: false,
            stale_progress: 0,
        };
        self.entries.insert(self.next_id, entry);
        self.waiting.push_back(self.next_id);
        self.next_id += 1;
    }

    /// Removes a watch and cancels it on the server.
    fn remove(&mut self, id: u64) {
        if let Some(entry) = self.entries.remove(&id) {
            self.cancel_at_server(entry.server_id);
        }
    }

    fn cancel_at_server(&mut self, server_id: Option<i64>) {
        if let Some(watch_id) = server_id {
            self.by_server_id.remove(&watch_id);
            let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id });
            self.outbox.push_back(union(cancel));
        }
    }

    fn handle_response(&mut self, response: WatchResponse) -> Option<Outcome> {
        if response.created {
            return self.on_created(&response);
        }
        if response.canceled {
            let id = self.by_server_id.remove(&response.watch_id)?;
            return self.on_canceled(id, &response);
        }
        if response.watch_id == -1 {
            let ids: Vec<u64> = self.by_server_id.values().copied().collect();
            for id in ids {
                self.deliver(id, response.clone());
            }
            return None;
        }
        // Late responses for canceled watches are ignored.
        let id = *self.by_server_id.get(&response.watch_id)?;
        self.deliver(id, response);
        None
    }

    fn on_created(&mut self, response: &WatchResponse) -> Option<Outcome> {
        let id = self.creating.take()?;
        let rejected =
            response.canceled || response.watch_id == -1 || !response.cancel_reason.is_empty();
        let Some(entry) = self.entries.get_mut(&id) else {
            // The watch was dropped in the meantime.
            self.cancel_at_server((!rejected).then_some(response.watch_id));
            return None;
        };
        if rejected {
            return self.on_canceled(id, response);
        }
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        if entry.request.start_revision == 0 {
            entry.request.start_revision = revision.saturating_add(1);
        }
        if self.has_requested_progress {
            entry.stale_progress = revision;
        }
        entry.server_id = Some(response.watch_id);
        self.by_server_id.insert(response.watch_id, id);
        if let Some((created, responses)) = entry.created.take() {
            let state = Arc::clone(&entry.state);
            let watch = CreatedWatch {
                id,
                revision,
                responses,
                state,
            };
            if created.send(Ok(watch)).is_err() {
                self.remove(id);
            }
        }
        None
    }

    /// Handles a watch that the server has canceled or rejected.
    fn on_canceled(&mut self, id: u64, response: &WatchResponse) -> Option<Outcome> {
        let error = Error::Watch(WatchCanceled::new(response));
        if self.client.can_fix_by_login(&error) || self.client.is_transient_for_stream(&error) {
            return Some(Outcome::Lost(error));
        }
        self.entries.remove(&id)?.finish(error);
        None
    }

    fn fail_all(&mut self, error: &Error) {
        for (_, entry) in std::mem::take(&mut self.entries) {
            entry.finish(error.clone());
        }
    }

    /// Delivers a response to its watch and advances the resume revision.
    fn deliver(&mut self, id: u64, mut response: WatchResponse) {
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        entry.fragments.append(&mut response.events);
        if response.fragment {
            return;
        }
        response.events = std::mem::take(&mut entry.fragments);
        let reached = match response.events.last() {
            Some(event) => event.kv.as_ref().map_or(0, api::RawKv::mod_revision),
            None => response.header.as_ref().map_or(0, |header| header.revision),
        };
        // The header of a full catch-up batch is ahead of events that are still to come. Parking
        // causes such batches, and must not make a caller skip events if it resumes from a header.
        if entry.was_parked
            && let Some(header) = response.header.as_mut()
        {
            header.revision = reached;
        }
        let may_be_stale = response.watch_id == -1 && reached <= entry.stale_progress;
        let next = entry.request.start_revision;
        response
            .events
            .retain(|event| event.kv.as_ref().is_none_or(|kv| kv.mod_revision() >= next));
        let should_deliver = !response.events.is_empty()
            || entry.wants_progress
            || std::mem::take(&mut entry.progress_requested);
        if entry.queue.is_closed() {
            return self.remove(id);
        }
        if should_deliver && entry.queue.try_send(response).is_err() {
            return self.park(id);
        }
        if !may_be_stale {
            entry.request.start_revision = next.max(reached.saturating_add(1));
        }
    }

    /// Takes a slow watch off the stream. It receives the missed events when it resumes.
    fn park(&mut self, id: u64) {
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        let server_id = entry.server_id.take();
        entry.was_parked = true;
        entry.state.parked.store(true, Ordering::SeqCst);
        // The reader may have drained the queue before the flag was set, and would then never send
        // `Resume`.
        let all_read = entry.queue.is_empty();
        if all_read && entry.state.parked.swap(false, Ordering::SeqCst) {
            self.waiting.push_back(id);
        }
        self.cancel_at_server(server_id);
    }
}

impl Entry {
    fn finish(self, error: Error) {
        match self.created {
            // The send fails only if the caller has stopped waiting.
            Some((created, _)) => drop(created.send(Err(error))),
            None => {
                let mut final_error = self.state.final_error.lock();
                *final_error = Some(error);
            }
        }
    }
}

fn union(request: RequestUnion) -> WatchRequest {
    WatchRequest {
        request_union: Some(request),
    }
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb::ResponseHeader;
    use api::mvccpb::Event;
    use futures_util::FutureExt as _;

    use super::*;

    fn response(watch_id: i64) -> WatchResponse {
        WatchResponse {
            header: Some(ResponseHeader {
                revision: 9,
                ..ResponseHeader::default()
            }),
            watch_id,
            ..WatchResponse::default()
        }
    }

    fn put_at(revision: i64) -> WatchResponse {
        let event = Event {
            kv: Some(api::RawKv::encode(b"k", 2, revision, 1, b"v", 0)),
            ..Event::default()
        };
        WatchResponse {
            events: vec![event],
            ..response(1)
        }
    }

    async fn task() -> WatchTask {
        // The task is driven by hand, so nothing needs to accept the client's connection.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let client = Client::builder([endpoint]).build().await.unwrap();
        WatchTask::new(&client, mpsc::unbounded_channel().1)
    }

    fn confirm_creation(task: &mut WatchTask) {
        task.create_next();
        task.handle_response(WatchResponse {
            created: true,
            ..response(1)
        });
    }

    fn create(task: &mut WatchTask) -> CreatedWatch {
        let (created, mut watch) = oneshot::channel();
        let request = WatchCreateRequest {
            start_revision: 2,
            ..WatchCreateRequest::default()
        };
        task.handle_command(Command::Create(NewWatch { request, created }));
        confirm_creation(task);
        watch.try_recv().unwrap().unwrap()
    }

    fn take(watch: &mut CreatedWatch) -> WatchResponse {
        let queued = watch.responses.recv().now_or_never();
        queued.unwrap().unwrap().unwrap()
    }

    #[tokio::test]
    async fn progress_response_that_created_has_overtaken_drops_no_events() {
        let mut task = task().await;
        task.handle_command(Command::Progress);
        let mut watch = create(&mut task);
        task.handle_response(response(-1));
        task.handle_response(put_at(2));
        assert_eq!(take(&mut watch), put_at(2));
    }

    #[tokio::test]
    async fn watch_with_a_full_backlog_resumes_at_its_first_missed_event() {
        let mut task = task().await;
        task.backlog_bytes = 1;
        let mut watch = create(&mut task);
        for revision in 2..5 {
            task.handle_response(put_at(revision));
        }
        assert!(watch.state.parked.load(Ordering::SeqCst));
        assert_eq!(take(&mut watch), put_at(2));
        assert!(watch.responses.is_empty());
        task.handle_command(Command::Resume(watch.id));
        confirm_creation(&mut task);
        let request = task.outbox.pop_back().unwrap().request_union;
        assert!(matches!(request, Some(RequestUnion::CreateRequest(it)) if it.start_revision == 3));
        task.handle_response(put_at(3));
        let header = take(&mut watch).header.unwrap();
        assert_eq!(header.revision, 3, "the header is ahead of the events");
    }
}
