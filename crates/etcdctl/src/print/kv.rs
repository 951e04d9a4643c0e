//! Output of `get`, `put`, `del`, `txn` and `watch`.
//!
//! A response with a list is written in the `protobuf` format as the fields before the list, each
//! element, and the fields after it. Together they are its ordinary encoding.

use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeResponse, TxnResponse, WatchResponse,
};
use api::mvccpb::event::EventType;

use super::json::NullIfEmpty;
use super::{Buffer, Fields, Json, Lines, Object, Printable, as_message};

impl Printable for RangeResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        for kv in &self.kvs {
            lines.pair(kv);
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.header.as_ref());
        for kv in &self.kvs {
            fields.kv(kv);
        }
        fields.value("More", self.more);
        fields.value("Count", self.count);
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        self.write(out);
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.messages(1, self.header.as_slice());
        out.messages(2, &self.kvs);
        out.message(&Self {
            more: self.more,
            count: self.count,
            ..Self::default()
        });
        true
    }
}

/// The output of `get --print-value-only`.
#[derive(Clone, Copy, Debug)]
pub struct ValuesOnly<'a>(pub &'a RangeResponse);

impl Printable for ValuesOnly<'_> {
    fn simple(&self, lines: &mut Lines<'_>) {
        for kv in &self.0.kvs {
            lines.data(kv.value_slice());
        }
    }
}

impl Printable for PutResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        lines.line("OK");
        if let Some(previous) = &self.prev_kv {
            lines.pair(previous);
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.header.as_ref());
        if let Some(previous) = &self.prev_kv {
            fields.previous_kv(previous);
        }
        true
    }

    as_message!();
}

impl Printable for DeleteRangeResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        lines.line(self.deleted);
        for previous in &self.prev_kvs {
            lines.pair(previous);
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.header.as_ref());
        fields.value("Deleted", self.deleted);
        for previous in &self.prev_kvs {
            fields.previous_kv(previous);
        }
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        self.write(out);
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(&Self {
            prev_kvs: Vec::new(),
            ..*self
        });
        out.messages(3, &self.prev_kvs);
        true
    }
}

impl Printable for TxnResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        lines.line(if self.succeeded { "SUCCESS" } else { "FAILURE" });
        for response in self.responses.iter().filter_map(op_response) {
            lines.line("");
            response.simple(lines);
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.header.as_ref());
        fields.value("Succeeded", self.succeeded);
        self.responses
            .iter()
            .filter_map(op_response)
            .all(|response| response.fields(fields))
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        self.write(out);
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(&Self {
            responses: Vec::new(),
            ..*self
        });
        for operation in &self.responses {
            out.announce(3, operation);
            match &operation.response {
                Some(Response::ResponseRange(range)) => out.announce(1, range),
                Some(Response::ResponsePut(put)) => out.announce(2, put),
                Some(Response::ResponseDeleteRange(delete)) => out.announce(3, delete),
                Some(Response::ResponseTxn(txn)) => out.announce(4, txn),
                None => {}
            }
            if let Some(response) = op_response(operation) {
                response.protobuf(out);
            }
        }
        true
    }
}

/// Returns the response to one operation of a txn.
fn op_response(operation: &api::etcdserverpb::ResponseOp) -> Option<&dyn Printable> {
    operation.response.as_ref().map(|response| match response {
        Response::ResponseRange(range) => range as &dyn Printable,
        Response::ResponsePut(put) => put,
        Response::ResponseDeleteRange(delete) => delete,
        Response::ResponseTxn(txn) => txn,
    })
}

impl Printable for WatchResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        for event in &self.events {
            lines.line(event.r#type().as_str_name());
            if let Some(previous) = &event.prev_kv {
                lines.pair(previous);
            }
            lines.pair(event.kv.as_ref().unwrap_or(&api::RawKv::default()));
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.header.as_ref());
        for event in &self.events {
            let kind = EventType::try_from(event.r#type).unwrap_or_default();
            fields.value("Type", kind.as_str_name());
            if let Some(previous) = &event.prev_kv {
                fields.previous_kv(previous);
            }
            fields.kv(event.kv.as_ref().unwrap_or(&api::RawKv::default()));
        }
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        watch_json(self, &self.events, out);
        true
    }

    /// Omits the watch ID and the cancel reason.
    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(&Self {
            watch_id: 0,
            cancel_reason: String::new(),
            fragment: false,
            events: Vec::new(),
            ..*self
        });
        out.messages(11, &self.events);
        true
    }
}

/// Uses the layout of the Go client's `WatchResponse`, not that of the protobuf message.
pub(super) fn watch_json(response: &WatchResponse, events: &Vec<impl Json>, out: &mut Buffer) {
    Object::write(out, |object| {
        object.always("Header", &response.header);
        object.always("Events", &NullIfEmpty(events));
        object.always("CompactRevision", &response.compact_revision);
        object.always("Canceled", &response.canceled);
        object.always("Created", &response.created);
        object.always("CancelReason", &response.cancel_reason);
    });
}
