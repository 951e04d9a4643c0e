//! What a server sent on one connection, and the aspects of it that two servers must share.

use std::collections::{BTreeMap, BTreeSet};

/// A way to call the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Grpc,
    Json10,
    Json11,
    Json2,
    WebSocket,
}

impl Transport {
    pub fn is_http2(self) -> bool {
        matches!(self, Self::Grpc | Self::Json2)
    }

    /// Returns whether etcd responds before the request has ended.
    pub fn is_duplex(self) -> bool {
        !matches!(self, Self::Json10 | Self::Json11)
    }
}

pub type Fields = Vec<(String, String)>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Settings(Vec<(u16, u32)>),
    Headers(Fields),
    Trailers(Fields),
    /// A DATA frame, an HTTP chunk or a WebSocket frame.
    Part(Vec<u8>),
    /// Bytes of a body that has no visible parts.
    Bytes(Vec<u8>),
    /// The end of a response, or its reset.
    End(String),
    /// The end of the connection.
    Closed(&'static str),
    /// Anything else, including what the client did.
    Other(String),
}

/// The events of a connection in the order of their arrival.
#[derive(Debug)]
pub struct Transcript {
    pub transport: Transport,
    pub events: Vec<Event>,
    /// The offsets in `body` at which a message ends.
    message_ends: Vec<usize>,
    body: Vec<u8>,
}

/// Properties by name. They do not depend on IDs, clocks or races.
pub type Aspects = BTreeMap<String, String>;

/// etcd's HTTP server splits longer messages into several DATA frames, so no client can rely on them.
const MAX_WHOLE_FRAME_BYTES: usize = 4000;

impl Transcript {
    pub fn new(transport: Transport) -> Self {
        Self {
            transport,
            events: Vec::new(),
            message_ends: Vec::new(),
            body: Vec::new(),
        }
    }

    pub fn push(&mut self, event: Event) {
        if let Event::Part(data) | Event::Bytes(data) = &event {
            let start = self.body.len();
            self.body.extend_from_slice(data);
            if self.transport == Transport::Grpc {
                self.find_grpc_messages();
            } else {
                let ends = memchr::memchr_iter(b'\n', data).map(|at| start + at + 1);
                self.message_ends.extend(ends);
            }
        }
        self.events.push(event);
    }

    fn find_grpc_messages(&mut self) {
        while let start = self.message_ends.last().copied().unwrap_or(0)
            && let Some([_, length @ ..]) = self.body[start..].first_chunk::<5>()
            && let end = start + 5 + u32::from_be_bytes(*length) as usize
            && end <= self.body.len()
        {
            self.message_ends.push(end);
        }
    }

    pub fn note(&mut self, text: impl Into<String>) {
        self.events.push(Event::Other(text.into()));
    }

    /// Returns the number of complete messages of a stream.
    pub fn messages(&self) -> usize {
        self.message_ends.len()
    }

    pub fn has_headers(&self) -> bool {
        self.events.iter().any(|it| matches!(it, Event::Headers(_)))
    }

    pub fn has_ended(&self) -> bool {
        let is_end = |event: &Event| matches!(event, Event::End(_) | Event::Closed(_));
        self.events.iter().any(is_end)
    }

    pub fn is_closed(&self) -> bool {
        matches!(self.events.last(), Some(Event::Closed(_)))
    }

    pub fn aspects(&self) -> Aspects {
        let mut aspects = Aspects::new();
        let mut order = Vec::new();
        for event in &self.events {
            order.push(match event {
                Event::Settings(settings) => {
                    let name =
                        |(id, value): &(u16, u32)| (format!("setting {id}"), value.to_string());
                    aspects.extend(settings.iter().map(name));
                    continue;
                }
                Event::Headers(fields) => add_fields(&mut aspects, "header", fields),
                Event::Trailers(fields) => add_fields(&mut aspects, "trailer", fields),
                Event::Part(_) | Event::Bytes(_) => "body",
                Event::Closed(text) => text,
                Event::End(text) | Event::Other(text) => text,
            });
        }
        order.dedup();
        if !order.is_empty() {
            aspects.insert("events".to_owned(), order.join(", "));
        }
        if self.body.starts_with(b"{") {
            self.add_last_line(&mut aspects);
        }
        if self.body.starts_with(b"{") || self.transport == Transport::Grpc {
            self.add_boundaries(&mut aspects);
        }
        aspects
    }

    /// Records whether a JSON body ends with a newline, and the code if it ends with an error.
    fn add_last_line(&self, aspects: &mut Aspects) {
        let text = self.body.trim_ascii_end();
        let line = &text[memchr::memrchr(b'\n', text).map_or(0, |at| at + 1)..];
        let start = String::from_utf8_lossy(&line[..line.len().min(30)]);
        let error = start.split_once("\"code\":").map(|(before, after)| {
            let code = after.split(',').next().unwrap_or_default();
            format!("{before}code {code}")
        });
        let newline = if text.len() < self.body.len() {
            " and a newline"
        } else {
            ""
        };
        let last = format!("{}{newline}", error.as_deref().unwrap_or("a message"));
        aspects.insert("last line".to_owned(), last);
    }

    /// Records how the ends of chunks or frames relate to those of messages.
    fn add_boundaries(&self, aspects: &mut Aspects) {
        let mut cuts = BTreeSet::new();
        let mut offset = 0;
        for event in &self.events {
            if let Event::Part(data) = event {
                offset += data.len();
                cuts.insert(offset);
            }
        }
        let mut start = 0;
        for &end in self.message_ends.iter().filter(|_| !cuts.is_empty()) {
            let is_comparable = !self.transport.is_http2() || end - start <= MAX_WHOLE_FRAME_BYTES;
            let first_cut = cuts.range(start + 1..end).next().filter(|_| is_comparable);
            let found = match first_cut {
                Some(cut) if cut + 1 == end && self.transport != Transport::Grpc => {
                    Some("newline apart")
                }
                Some(_) => Some("split message"),
                None => None,
            };
            let shared = (!cuts.contains(&end)).then_some("messages together");
            for name in found.into_iter().chain(shared) {
                aspects.insert(name.to_owned(), "yes".to_owned());
            }
            start = end;
        }
    }
}

/// Adds header fields as aspects, and returns the word for their event.
fn add_fields(aspects: &mut Aspects, kind: &'static str, fields: &Fields) -> &'static str {
    for (name, value) in fields {
        let varies = ["date", "content-length"].contains(&&*name.to_ascii_lowercase());
        let value = if varies { "present" } else { value };
        let known = aspects.entry(format!("{kind} {name}")).or_default();
        if !known.is_empty() {
            known.push_str(", ");
        }
        known.push_str(value);
    }
    if kind == "header" {
        "headers"
    } else {
        "trailers"
    }
}
