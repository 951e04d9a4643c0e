//! Election observer: mirrors the queue of candidates and reports each change of its head.

use std::collections::{BTreeSet, HashMap, VecDeque};

use api::RawKv;
use api::etcdserverpb::{RangeResponse, ResponseHeader, WatchCreateRequest, WatchResponse};
use api::mvccpb::Event;
use api::mvccpb::event::EventType;
use bytes::Bytes;

use crate::concurrency::queue::revision_of;
use crate::{Client, Error, Watch, get_prefix, prefix_range};

/// The leaders of an election and their values, in order.
#[derive(Debug)]
pub struct Observed {
    client: Client,
    queue: Bytes,
    candidates: Candidates,
    /// The revision that `candidates` reflects; `None` if the queue has to be read.
    revision: Option<i64>,
    watch: Option<Watch>,
    /// The changes from one response that the caller has not taken yet.
    unreported: VecDeque<RangeResponse>,
    /// The last leader that entered `unreported`.
    last: Option<RawKv>,
}

#[derive(Debug, Default)]
struct Candidates {
    by_key: HashMap<Bytes, RawKv>,
    /// Create revision and key.
    by_age: BTreeSet<(i64, Bytes)>,
}

impl Observed {
    pub(crate) fn new(client: &Client, queue: Bytes) -> Self {
        Self {
            client: client.resilient(),
            queue,
            candidates: Candidates::default(),
            revision: None,
            watch: None,
            unreported: VecDeque::new(),
            last: None,
        }
    }

    /// Returns the key of the next leader, or of the same leader with its next value; `count` is
    /// not set. Each change is reported once. Changes that were compacted before they could be read
    /// are skipped, but the latest one never is. Cancel safe.
    pub async fn next(&mut self) -> Result<RangeResponse, Error> {
        loop {
            // The watch must run before the caller gets the first leader, on which it may work for long.
            if self.watch.is_some()
                && let Some(change) = self.unreported.pop_front()
            {
                return Ok(change);
            }
            if let Err(error) = self.advance().await {
                self.revision = None;
                self.watch = None;
                if !error.is(&api::Error::Compacted) {
                    return Err(error);
                }
            }
        }
    }

    /// Takes the next step: reads the queue, starts the watch, or applies one of its responses.
    async fn advance(&mut self) -> Result<(), Error> {
        match (self.revision, &mut self.watch) {
            (None, _) => {
                let response = self.client.range(get_prefix(self.queue.clone())).await?;
                self.candidates = Candidates::default();
                for kv in response.kvs {
                    self.candidates.insert(kv);
                }
                self.revision = Some(revision_of(response.header.as_ref()));
                self.report_change(response.header);
            }
            (Some(revision), None) => {
                let (key, range_end) = prefix_range(self.queue.clone());
                let request = WatchCreateRequest {
                    key,
                    range_end,
                    start_revision: revision.saturating_add(1),
                    ..Default::default()
                };
                self.watch = Some(self.client.watch(request).await?);
            }
            (Some(_), Some(watch)) => {
                let response = watch.next().await?.ok_or(Error::Canceled)?;
                self.apply(&response);
            }
        }
        Ok(())
    }

    fn apply(&mut self, response: &WatchResponse) {
        let revision = |event: &Event| event.kv.as_ref().map_or(0, RawKv::mod_revision);
        // The states between the events of one transaction never existed.
        for events in response.events.chunk_by(|a, b| revision(a) == revision(b)) {
            for event in events {
                match (event.r#type(), &event.kv) {
                    (EventType::Put, Some(kv)) => self.candidates.insert(kv.clone()),
                    (EventType::Delete, Some(kv)) => self.candidates.remove(kv.key_slice()),
                    (_, None) => {}
                }
            }
            self.report_change(Some(ResponseHeader {
                revision: events.first().map_or(0, revision),
                ..response.header.unwrap_or_default()
            }));
        }
    }

    fn report_change(&mut self, header: Option<ResponseHeader>) {
        if let Some(leader) = self.candidates.oldest()
            && self.last.as_ref() != Some(leader)
        {
            self.last = Some(leader.clone());
            self.unreported.push_back(RangeResponse {
                header,
                kvs: vec![leader.clone()],
                ..Default::default()
            });
        }
    }
}

impl Candidates {
    fn insert(&mut self, kv: RawKv) {
        self.remove(kv.key_slice());
        self.by_age.insert((kv.create_revision(), kv.key()));
        self.by_key.insert(kv.key(), kv);
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some((key, kv)) = self.by_key.remove_entry(key) {
            self.by_age.remove(&(kv.create_revision(), key));
        }
    }

    fn oldest(&self) -> Option<&RawKv> {
        self.by_key.get(&self.by_age.first()?.1)
    }
}
