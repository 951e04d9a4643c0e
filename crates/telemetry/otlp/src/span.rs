//! Spans in progress.

use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::message::{self, Attribute, Event, Status};
use crate::{Parent, Tracer, Value};

/// OTLP span kinds.
const KIND_INTERNAL: i32 = 1;
const KIND_SERVER: i32 = 2;
/// OTLP status code for an error.
const STATUS_ERROR: i32 = 2;
/// Span flags: sampled, and whether the parent is remote is known.
const DEFAULT_FLAGS: u32 = 0x101;
/// Span flag: the parent is in another process.
const FLAG_REMOTE_PARENT: u32 = 0x200;

/// A span in progress. Dropping it ends the span and queues it for export.
#[derive(Debug)]
pub struct Span {
    tracer: Arc<Tracer>,
    started: Instant,
    /// `None` once the span has been queued.
    message: Option<Box<message::Span>>,
}

impl Span {
    pub(crate) fn server(tracer: Arc<Tracer>, name: String, parent: Option<Parent>) -> Self {
        let trace_id = parent.map_or_else(rand::random, |parent| parent.trace_id);
        let parent_id = parent.map(|parent| parent.span_id.to_vec());
        let flags = DEFAULT_FLAGS | FLAG_REMOTE_PARENT;
        Self::new(
            tracer,
            name,
            KIND_SERVER,
            flags,
            &trace_id,
            parent_id.unwrap_or_default(),
        )
    }

    fn new(
        tracer: Arc<Tracer>,
        name: String,
        kind: i32,
        flags: u32,
        trace_id: &[u8],
        parent_span_id: Vec<u8>,
    ) -> Self {
        let span_id: [u8; 8] = rand::random();
        Self {
            tracer,
            started: Instant::now(),
            message: Some(Box::new(message::Span {
                trace_id: trace_id.to_vec(),
                span_id: span_id.to_vec(),
                parent_span_id,
                name,
                kind,
                start: nanoseconds(SystemTime::now()),
                end: 0,
                attributes: Vec::new(),
                events: Vec::new(),
                status: Some(Status::default()),
                flags,
            })),
        }
    }

    /// Starts a child span.
    pub fn child(&self, name: &str) -> Self {
        let (trace_id, span_id) = self.message.as_ref().map_or_else(Default::default, |own| {
            (own.trace_id.clone(), own.span_id.clone())
        });
        let tracer = Arc::clone(&self.tracer);
        Self::new(
            tracer,
            name.to_owned(),
            KIND_INTERNAL,
            DEFAULT_FLAGS,
            &trace_id,
            span_id,
        )
    }

    /// Adds an attribute.
    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        if let Some(message) = &mut self.message {
            message.attributes.push(Attribute::new(key, value));
        }
    }

    /// Marks the span as failed, with an error message.
    pub fn fail(&mut self, text: &str) {
        if let Some(message) = &mut self.message {
            message.status = Some(Status {
                message: text.to_owned(),
                code: STATUS_ERROR,
            });
        }
    }

    /// Returns whether the span has any events.
    pub fn has_events(&self) -> bool {
        let events = self.message.as_ref().map(|message| &message.events);
        events.is_some_and(|events| !events.is_empty())
    }

    /// Records an event at the current time.
    pub fn event(&mut self, name: &str) {
        let elapsed = self.started.elapsed().as_nanos() as u64;
        if let Some(message) = &mut self.message {
            message.events.push(Event {
                time: message.start + elapsed,
                name: name.to_owned(),
            });
        }
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some(mut message) = self.message.take() {
            message.end = message.start + self.started.elapsed().as_nanos() as u64;
            self.tracer.enqueue(message);
        }
    }
}

fn nanoseconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_nanos() as u64
}
