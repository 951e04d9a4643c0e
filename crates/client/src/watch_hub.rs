//! The task behind a [`crate::Watcher`]: opens the stream, tells the watches apart, and brings them back after a loss.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

use crate::watcher::{Side, WatchCanceled};
use crate::{Client, Duplex, Error, Messages, Reconnect, Requests};

/// Responses a watch may leave unread. Then it is taken off the stream, so that others are not held up, and put back
/// when it has read them.
const QUEUE: usize = 64;

/// What the handles want. There is at most one per handle that waits or is dropped.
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
    pub created: oneshot::Sender<Result<Agreed, Error>>,
}

/// A watch that a server has agreed to.
#[derive(Debug)]
pub(crate) struct Agreed {
    pub id: u64,
    pub revision: i64,
    pub responses: mpsc::Receiver<WatchResponse>,
    pub side: Arc<Side>,
}

/// Who waits for the first agreement, and what they are to get.
type Waiting = (
    oneshot::Sender<Result<Agreed, Error>>,
    mpsc::Receiver<WatchResponse>,
);

struct Entry {
    /// As it was asked for; `start_revision` is where to go on, 0 before anybody has said where that is.
    request: WatchCreateRequest,
    wants_progress: bool,
    /// Progress was asked for once.
    asked: bool,
    queue: mpsc::Sender<WatchResponse>,
    side: Arc<Side>,
    /// Until the first agreement.
    created: Option<Waiting>,
    /// The server's id on the present stream.
    server_id: Option<i64>,
    /// Pieces of a response that is not complete.
    fragments: Vec<api::mvccpb::Event>,
}

type Stream = Duplex<WatchRequest, WatchResponse>;

/// How the work on a stream ended.
enum Outcome {
    /// Nobody is left.
    Idle,
    /// The stream failed, or the member rejected its token.
    Lost(Error),
}

pub(crate) struct Hub {
    client: Client,
    commands: mpsc::UnboundedReceiver<Command>,
    entries: BTreeMap<u64, Entry>,
    next_id: u64,
    /// Those on the present stream.
    by_server_id: HashMap<i64, u64>,
    /// Those to be created on it, one after the other: answers tell only their order.
    waiting: VecDeque<u64>,
    creating: Option<u64>,
    outbox: VecDeque<WatchRequest>,
}

impl Hub {
    pub(crate) fn new(client: &Client, commands: mpsc::UnboundedReceiver<Command>) -> Self {
        Self {
            // Times are for the calls that wait, not for the stream.
            client: client.without_deadline(),
            commands,
            entries: BTreeMap::new(),
            next_id: 1,
            by_server_id: HashMap::new(),
            waiting: VecDeque::new(),
            creating: None,
            outbox: VecDeque::new(),
        }
    }

    pub(crate) async fn run(mut self) {
        let mut reconnect = Reconnect::new(&self.client);
        loop {
            while self.entries.is_empty() {
                let Some(command) = self.commands.recv().await else {
                    return;
                };
                self.obey(command);
            }
            self.begin_stream();
            let outcome = match self.open().await {
                Some(Ok(stream)) => self.serve(stream.split(), &mut reconnect).await,
                Some(Err(error)) => Outcome::Lost(error),
                None => Outcome::Idle,
            };
            if let Outcome::Lost(error) = outcome
                && let Err(error) = reconnect.after(error).await
            {
                self.end_all(&error);
                reconnect = Reconnect::new(&self.client);
            }
        }
    }

    /// Opens a stream, unless nobody wants it any more.
    async fn open(&mut self) -> Option<Result<Stream, Error>> {
        let client = self.client.clone();
        let opening = client.watch_stream();
        tokio::pin!(opening);
        loop {
            tokio::select! {
                stream = &mut opening => return Some(stream),
                command = self.commands.recv() => match command {
                    Some(command) => self.obey(command),
                    None => self.entries.clear(),
                }
            }
            if self.entries.is_empty() {
                return None;
            }
        }
    }

    /// Forgets what belonged to the last stream.
    fn begin_stream(&mut self) {
        self.by_server_id.clear();
        self.outbox.clear();
        self.creating = None;
        self.waiting.clear();
        for (id, entry) in &mut self.entries {
            entry.server_id = None;
            entry.fragments.clear();
            if !entry.side.parked.load(Ordering::SeqCst) {
                self.waiting.push_back(*id);
            }
        }
    }

    async fn serve(
        &mut self,
        (requests, mut answers): (Requests<WatchRequest>, Messages<WatchResponse>),
        reconnect: &mut Reconnect,
    ) -> Outcome {
        loop {
            if self.entries.is_empty() {
                return Outcome::Idle;
            }
            self.create_next();
            tokio::select! {
                command = self.commands.recv() => match command {
                    Some(command) => self.obey(command),
                    None => self.entries.clear(),
                },
                answer = answers.message() => match answer {
                    Ok(Some(response)) => {
                        if let Some(outcome) = self.take(response) {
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

    /// Sends the next creation once the one before has its answer.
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

    fn obey(&mut self, command: Command) {
        match command {
            Command::Create(new) => self.add(new),
            Command::Resume(id) => {
                if let Some(entry) = self.entries.get(&id)
                    && entry.side.parked.swap(false, Ordering::SeqCst)
                {
                    self.waiting.push_back(id);
                }
            }
            Command::Cancel(id) => self.remove(id),
            Command::Progress => {
                for entry in self.entries.values_mut() {
                    entry.asked = true;
                }
                let request = RequestUnion::ProgressRequest(WatchProgressRequest {});
                self.outbox.push_back(union(request));
            }
        }
    }

    fn add(&mut self, new: NewWatch) {
        let (queue, responses) = mpsc::channel(QUEUE);
        let wants_progress = new.request.progress_notify;
        let entry = Entry {
            // Progress keeps the place to go on from inside the history that is kept, also when nothing happens.
            request: WatchCreateRequest {
                progress_notify: true,
                watch_id: 0,
                ..new.request
            },
            wants_progress,
            asked: false,
            queue,
            side: Arc::default(),
            created: Some((new.created, responses)),
            server_id: None,
            fragments: Vec::new(),
        };
        self.entries.insert(self.next_id, entry);
        self.waiting.push_back(self.next_id);
        self.next_id += 1;
    }

    /// Forgets a watch, and has the server do so.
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

    fn take(&mut self, response: WatchResponse) -> Option<Outcome> {
        if response.created {
            return self.created(&response);
        }
        if response.canceled {
            let id = self.by_server_id.remove(&response.watch_id)?;
            return self.canceled(id, &response);
        }
        if response.watch_id == -1 {
            let ids: Vec<u64> = self.by_server_id.values().copied().collect();
            for id in ids {
                self.deliver(id, response.clone());
            }
            return None;
        }
        // Others were cancelled and their last responses do not matter.
        let id = *self.by_server_id.get(&response.watch_id)?;
        self.deliver(id, response);
        None
    }

    fn created(&mut self, response: &WatchResponse) -> Option<Outcome> {
        let id = self.creating.take()?;
        let refused =
            response.canceled || response.watch_id == -1 || !response.cancel_reason.is_empty();
        let Some(entry) = self.entries.get_mut(&id) else {
            // It was dropped meanwhile.
            self.cancel_at_server((!refused).then_some(response.watch_id));
            return None;
        };
        if refused {
            return self.canceled(id, response);
        }
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        if entry.request.start_revision == 0 {
            entry.request.start_revision = revision.saturating_add(1);
        }
        entry.server_id = Some(response.watch_id);
        self.by_server_id.insert(response.watch_id, id);
        if let Some((created, responses)) = entry.created.take() {
            let side = Arc::clone(&entry.side);
            let agreed = Agreed {
                id,
                revision,
                responses,
                side,
            };
            if created.send(Ok(agreed)).is_err() {
                self.remove(id);
            }
        }
        None
    }

    /// The server does not go on with a watch, or did not begin with it.
    fn canceled(&mut self, id: u64, response: &WatchResponse) -> Option<Outcome> {
        let error = Error::Watch(WatchCanceled::new(response));
        if self.client.can_fix_by_login(&error) || self.client.is_transient_for_stream(&error) {
            return Some(Outcome::Lost(error));
        }
        self.entries.remove(&id)?.finish(error);
        None
    }

    fn end_all(&mut self, error: &Error) {
        for (_, entry) in std::mem::take(&mut self.entries) {
            entry.finish(error.clone());
        }
    }

    /// Hands a response to its watch and notes where to go on after it.
    fn deliver(&mut self, id: u64, mut response: WatchResponse) {
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        entry.fragments.append(&mut response.events);
        if response.fragment {
            return;
        }
        response.events = std::mem::take(&mut entry.fragments);
        let go_on = match response.events.last() {
            Some(event) => event.kv.as_ref().map_or(0, api::RawKv::mod_revision),
            None => response.header.as_ref().map_or(0, |header| header.revision),
        }
        .saturating_add(1);
        let next = entry.request.start_revision;
        response
            .events
            .retain(|event| event.kv.as_ref().is_none_or(|kv| kv.mod_revision() >= next));
        let wanted =
            !response.events.is_empty() || entry.wants_progress || std::mem::take(&mut entry.asked);
        if wanted {
            match entry.queue.try_send(response) {
                Ok(()) => {}
                Err(TrySendError::Closed(_)) => return self.remove(id),
                Err(TrySendError::Full(_)) => return self.park(id),
            }
        }
        entry.request.start_revision = next.max(go_on);
    }

    /// Takes a slow watch off the stream. What it did not get comes again when it is back.
    fn park(&mut self, id: u64) {
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        let server_id = entry.server_id.take();
        entry.side.parked.store(true, Ordering::SeqCst);
        // It may have read everything just before it could know.
        let all_read = entry.queue.capacity() == QUEUE;
        if all_read && entry.side.parked.swap(false, Ordering::SeqCst) {
            self.waiting.push_back(id);
        }
        self.cancel_at_server(server_id);
    }
}

impl Entry {
    fn finish(self, error: Error) {
        match self.created {
            // Nobody waits any more if this fails.
            Some((created, _)) => drop(created.send(Err(error))),
            None => {
                let mut end = self.side.end.lock().unwrap_or_else(PoisonError::into_inner);
                *end = Some(error);
            }
        }
    }
}

fn union(request: RequestUnion) -> WatchRequest {
    WatchRequest {
        request_union: Some(request),
    }
}
