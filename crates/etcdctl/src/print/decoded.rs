//! Output of `get --decode` and `watch --decode`.
//!
//! In the `simple` format, each value is a YAML document, and a comment names its key. The `json`
//! format adds a field to each pair.

use std::fmt::Display;

use api::RawKv;
use api::etcdserverpb::{RangeResponse, WatchResponse};
use api::mvccpb::Event;
use kube_objects::{ManagedFields, Pair};

use super::kv::watch_json;
use super::{Buffer, Json, JsonFields, Lines, Object, Printable, ValuesOnly};

/// A response, or a part of one, whose Kubernetes objects are printed in readable form.
#[derive(Debug)]
pub struct Decoded<'a, T>(pub &'a T);

/// Returns the view of a pair that the decoder takes.
pub fn as_pair(kv: &RawKv) -> Pair<'_> {
    Pair {
        key: kv.key_slice(),
        value: kv.value_slice(),
        mod_revision: kv.mod_revision(),
    }
}

fn document(lines: &mut Lines<'_>, title: impl Display, pair: Pair<'_>) {
    lines.line(format_args!("---\n# {title}"));
    value(lines, pair, ManagedFields::Folded);
}

fn value(lines: &mut Lines<'_>, pair: Pair<'_>, managed_fields: ManagedFields) {
    if !lines.is_hex() {
        lines.bytes(pair.to_text(managed_fields).as_bytes());
    } else if let Some(yaml) = pair.to_yaml(managed_fields) {
        lines.bytes(yaml.as_bytes());
    } else {
        lines.data(pair.value);
    }
}

impl Printable for Decoded<'_, RangeResponse> {
    fn simple(&self, lines: &mut Lines<'_>) {
        for pair in self.0.kvs.iter().map(as_pair) {
            document(lines, pair.printable_key(), pair);
        }
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        Object::write(out, |object| {
            object.field("header", &self.0.header);
            object.field("kvs", &self.0.kvs.iter().map(Decoded).collect::<Vec<_>>());
            object.field("more", &self.0.more);
            object.field("count", &self.0.count);
        });
        true
    }
}

/// One object is printed exactly as by `kubectl get -o yaml`.
impl Printable for Decoded<'_, ValuesOnly<'_>> {
    fn simple(&self, lines: &mut Lines<'_>) {
        for (at, kv) in self.0.0.kvs.iter().enumerate() {
            if at > 0 {
                lines.line("---");
            }
            value(lines, as_pair(kv), ManagedFields::Dropped);
        }
    }
}

impl Printable for Decoded<'_, WatchResponse> {
    fn simple(&self, lines: &mut Lines<'_>) {
        for event in &self.0.events {
            let kind = event.r#type().as_str_name();
            for (prefix, kv) in [("before ", &event.prev_kv), ("", &event.kv)] {
                if let Some(pair) = kv.as_ref().map(as_pair) {
                    let key = pair.printable_key();
                    document(lines, format_args!("{prefix}{kind} {key}"), pair);
                }
            }
        }
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        watch_json(self.0, &self.0.events.iter().map(Decoded).collect(), out);
        true
    }
}

impl JsonFields for Decoded<'_, Event> {
    fn members(&self, object: &mut Object<'_>) {
        object.field("type", &self.0.r#type);
        object.field("kv", &self.0.kv.as_ref().map(Decoded));
        object.field("prev_kv", &self.0.prev_kv.as_ref().map(Decoded));
    }
}

impl JsonFields for Decoded<'_, RawKv> {
    fn members(&self, object: &mut Object<'_>) {
        self.0.members(object);
        match as_pair(self.0).to_json() {
            Some(Ok(json)) => object.always("object", &Verbatim(json)),
            Some(Err(reason)) => object.always("object_error", &reason),
            None => {}
        }
    }
}

/// Text that is JSON already.
struct Verbatim(String);

impl Json for Verbatim {
    fn write(&self, out: &mut Buffer) {
        out.push(&self.0);
    }
}
