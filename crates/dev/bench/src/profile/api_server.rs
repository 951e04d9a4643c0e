//! One API server's connection for one kind of object: its writes, its watch and its consistent reads.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    RangeRequest, RangeResponse, TxnRequest, TxnResponse, WatchCreateRequest, WatchProgressRequest,
    WatchRequest, WatchResponse,
};
use bytes::Bytes;
use client::Txn;
use prost::Message;

use super::Latencies;
use super::objects::{KINDS, Objects};
use crate::Error;
use crate::wire::{Connection, Event, call_error};

/// The time after which a waiting read repeats its progress request.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// A unary call in flight. Times count from the start of the run.
enum Call {
    Write { object: usize, due: Duration },
    Read { due: Duration },
}

/// The state of the connection, and of the watch cache behind it.
pub struct ApiServer {
    kind: usize,
    calls: HashMap<u32, Call>,
    /// The stream of the watch.
    watch: u32,
    /// The revision that the watch has reached.
    revision: i64,
    /// The revision that each waiting read needs, and when the read was due.
    waiting: Vec<(i64, Duration)>,
    progress_requested: Instant,
}

impl ApiServer {
    /// Starts the watch of the events after `revision`.
    pub fn new(connection: &mut Connection, kind: usize, revision: i64) -> Self {
        connection.keep_messages();
        let watch = connection.begin("/etcdserverpb.Watch/Watch");
        let prefix = client::get_prefix(KINDS[kind].prefix);
        let request_union = Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: prefix.key,
            range_end: prefix.range_end,
            start_revision: revision + 1,
            ..Default::default()
        }));
        connection.send_message(watch, false, &WatchRequest { request_union });
        Self {
            kind,
            calls: HashMap::new(),
            watch,
            revision,
            waiting: Vec::new(),
            progress_requested: Instant::now(),
        }
    }

    /// Returns the number of writes and reads that have not finished.
    pub fn unfinished(&self) -> usize {
        self.calls.len() + self.waiting.len()
    }

    /// Rewrites the next object if its mod revision is the expected one. The first eight bytes of
    /// the value tell the watchers when the write was due.
    pub fn write(&mut self, connection: &mut Connection, objects: &mut Objects, due: Duration) {
        let kind = &KINDS[self.kind];
        let object = objects.advance(self.kind);
        let key = kind.key(object);
        let mut value = objects.value(kind).to_vec();
        value[..8].copy_from_slice(&(due.as_nanos() as u64).to_be_bytes());
        let expected = objects.revisions[self.kind][object];
        let txn = Txn::new()
            .when(client::key(key.clone()).mod_revision().equals(expected))
            .and_then(client::put(key.clone(), value))
            .or_else(client::get(key));
        let stream = connection.begin("/etcdserverpb.KV/Txn");
        connection.send_message(stream, true, &TxnRequest::from(txn));
        self.calls.insert(stream, Call::Write { object, due });
    }

    /// Begins a consistent read, which fetches the current revision and then waits for the watch.
    pub fn read(&mut self, connection: &mut Connection, due: Duration) {
        let request = RangeRequest {
            limit: 1,
            ..client::get(KINDS[self.kind].prefix)
        };
        let stream = connection.begin("/etcdserverpb.KV/Range");
        connection.send_message(stream, true, &request);
        self.calls.insert(stream, Call::Read { due });
    }

    /// Repeats the progress request for waiting reads, because a watch that is behind ignores it.
    pub fn repeat_progress_request(&mut self, connection: &mut Connection) {
        if !self.waiting.is_empty() && self.progress_requested.elapsed() > PROGRESS_INTERVAL {
            self.request_progress(connection);
        }
    }

    fn request_progress(&mut self, connection: &mut Connection) {
        let request_union = Some(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        connection.send_message(self.watch, false, &WatchRequest { request_union });
        self.progress_requested = Instant::now();
    }

    /// Handles an event of the connection.
    pub fn handle(
        &mut self,
        connection: &mut Connection,
        (stream, event): (u32, Event),
        objects: &mut Objects,
        latencies: &mut Latencies,
    ) -> Result<(), Error> {
        match event {
            Event::End { has_response } if has_response && stream != self.watch => return Ok(()),
            Event::End { .. } => return Err(call_error("a request failed")),
            Event::Message => {}
        }
        let message = connection.take_message();
        match self.calls.remove(&stream) {
            Some(Call::Write { object, due }) => {
                let response: TxnResponse = decode(message)?;
                if !response.succeeded {
                    return Err(call_error("an object has an unexpected revision"));
                }
                objects.revisions[self.kind][object] = response.header.map_or(0, |it| it.revision);
                latencies.add_write(due);
            }
            Some(Call::Read { due }) => {
                let header = decode::<RangeResponse>(message)?.header;
                self.waiting.push((header.map_or(0, |it| it.revision), due));
                self.request_progress(connection);
            }
            None => self.advance(&decode(message)?, latencies)?,
        }
        let served = self.waiting.extract_if(.., |it| it.0 <= self.revision);
        served.for_each(|(_, due)| latencies.add_read(due));
        Ok(())
    }

    fn advance(
        &mut self,
        response: &WatchResponse,
        latencies: &mut Latencies,
    ) -> Result<(), Error> {
        if response.canceled {
            return Err(call_error("a watch was canceled"));
        }
        for kv in response.events.iter().filter_map(|it| it.kv.as_ref()) {
            let stamp = kv.value().first_chunk().copied().unwrap_or_default();
            latencies.add_event(Duration::from_nanos(u64::from_be_bytes(stamp)));
            self.revision = kv.mod_revision();
        }
        if response.events.is_empty() && !response.created {
            let revision = response.header.as_ref().map_or(0, |it| it.revision);
            self.revision = self.revision.max(revision);
        }
        Ok(())
    }
}

fn decode<T: Message + Default>(message: Bytes) -> Result<T, Error> {
    T::decode(message).map_err(|error| call_error(&error.to_string()))
}
