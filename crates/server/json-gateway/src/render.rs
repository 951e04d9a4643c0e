//! Encoded protobuf to JSON, as etcd 3.7 writes it: one line, names as in the `.proto` files,
//! fields in number order, 64-bit integers in quotes, and zero values omitted.

use core::fmt::NumBuffer;
use std::sync::Arc;

use crate::base64;
use crate::schema::{Field, Kind, MessageId, Schema};

/// The input is not a valid encoding of the message type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a message is malformed")]
pub struct Malformed;

/// Maximum message nesting depth. The response to every request that the decoder accepts must fit,
/// or a transaction would be applied and then reported as failed. A response is deeper than its
/// request by the headers and key-value pairs of the innermost operation.
const MAX_DEPTH: usize = crate::decode::MAX_DEPTH + 4;

/// Renders a message incrementally as its encoding arrives, buffering at most one number or string.
///
/// It relies on the server's encoder writing fields in number order and omitting zero values.
#[derive(Debug)]
pub struct Renderer {
    schema: Arc<Schema>,
    /// The innermost message that has begun.
    current: Level,
    /// The messages that enclose it, outermost first.
    enclosing: Vec<Level>,
    /// The received prefix of an incomplete field.
    rest: Vec<u8>,
    /// The unrendered length of the `bytes` field that has begun, or 0 outside such a field.
    value_left: usize,
    /// The length of the Base64 text that was left out, if this renderer only measures.
    omitted: Option<usize>,
}

/// A message of which only a part has arrived.
#[derive(Debug)]
struct Level {
    message: MessageId,
    object: Object,
    /// The bytes that follow its fields so far; practically unlimited for the outermost message.
    left: usize,
}

impl Level {
    const fn new(message: MessageId, left: usize) -> Self {
        let object = Object::new();
        Self {
            message,
            object,
            left,
        }
    }
}

impl Renderer {
    /// Creates a renderer for one message.
    pub const fn new(schema: Arc<Schema>, message: MessageId) -> Self {
        Self {
            schema,
            current: Level::new(message, usize::MAX),
            enclosing: Vec::new(),
            rest: Vec::new(),
            value_left: 0,
            omitted: None,
        }
    }

    /// Renders a complete message.
    pub fn whole(
        schema: &Arc<Schema>,
        message: MessageId,
        encoded: &[u8],
        out: &mut String,
    ) -> Result<(), Malformed> {
        let mut renderer = Self::new(Arc::clone(schema), message);
        renderer.push(encoded, out)?;
        renderer.finish(out)
    }

    /// Consumes `encoded` and renders as much of it as possible.
    pub fn push(&mut self, encoded: &[u8], out: &mut String) -> Result<(), Malformed> {
        let mut rest = std::mem::take(&mut self.rest);
        let bytes = if rest.is_empty() {
            encoded
        } else {
            rest.extend_from_slice(encoded);
            &rest
        };
        if self.omitted.is_none() {
            // Base64 adds a third, and names and numbers a little more.
            out.reserve(bytes.len() + bytes.len() / 2);
        }
        let mut left = bytes;
        while let Some(used) = self.step(left, out)? {
            left = &left[used..];
        }
        // A long field arrives in many chunks, and must not be copied for each.
        let is_untouched = !rest.is_empty() && left.len() == rest.len();
        self.rest = if is_untouched { rest } else { left.to_vec() };
        Ok(())
    }

    /// Renders a field, a part of a value, or the start or the end of a nested message. Returns the
    /// number of bytes consumed, or `None` if more are needed.
    fn step(&mut self, bytes: &[u8], out: &mut String) -> Result<Option<usize>, Malformed> {
        if self.value_left > 0 {
            return Ok(self.continue_value(bytes, out));
        }
        let level = &mut self.current;
        if level.left == 0 {
            level.object.close(out);
            *level = self.enclosing.pop().ok_or(Malformed)?;
            return Ok(Some(0));
        }
        let bytes = &bytes[..bytes.len().min(level.left)];
        let Some((number, value, after)) = read_field(bytes)? else {
            return if bytes.len() < level.left {
                Ok(None)
            } else {
                Err(Malformed)
            };
        };
        let length = if let Value::Bytes(length) = value {
            length
        } else {
            0
        };
        let used = bytes.len() - after.len();
        let left = (level.left - used).checked_sub(length).ok_or(Malformed)?;
        let field = self.schema.messages[level.message.0].field_by_number(number);
        let is_incremental = |field: &&Field| {
            matches!(
                (field.kind, value),
                (Kind::Message(_) | Kind::Bytes, Value::Bytes(_))
            )
        };
        let Some(incremental) = field.filter(is_incremental) else {
            let Some(content) = after.get(..length) else {
                return Ok(None);
            };
            level.left = left;
            if let Some(field) = field {
                level.object.begin(field, number, out);
                write_scalar(&self.schema, field, value, content, out)?;
            }
            return Ok(Some(used + length));
        };
        level.left = left;
        level.object.begin(incremental, number, out);
        match incremental.kind {
            Kind::Message(_) if self.enclosing.len() >= MAX_DEPTH => return Err(Malformed),
            Kind::Message(message) => {
                self.enclosing
                    .push(std::mem::replace(level, Level::new(message, length)));
            }
            _ => {
                out.push_str(if length == 0 { "\"\"" } else { "\"" });
                self.value_left = length;
            }
        }
        Ok(Some(used))
    }

    /// Renders the next part of the `bytes` field that has begun.
    fn continue_value(&mut self, bytes: &[u8], out: &mut String) -> Option<usize> {
        // Base64 pads every part that is not a multiple of three bytes.
        let part = bytes
            .get(..self.value_left)
            .unwrap_or(&bytes[..bytes.len() / 3 * 3]);
        match &mut self.omitted {
            Some(omitted) => *omitted += part.len().div_ceil(3) * 4,
            None => base64::encode(part, out),
        }
        self.value_left -= part.len();
        if self.value_left == 0 {
            out.push('"');
        }
        (!part.is_empty()).then_some(part.len())
    }

    /// Closes the JSON object. The whole message must have been pushed.
    pub fn finish(mut self, out: &mut String) -> Result<(), Malformed> {
        if !self.rest.is_empty() || self.value_left > 0 || !self.enclosing.is_empty() {
            return Err(Malformed);
        }
        self.current.object.close(out);
        Ok(())
    }
}

/// Computes the length of the text that a [`Renderer`] produces, at a fraction of its cost.
#[derive(Debug)]
pub struct LengthCounter {
    renderer: Renderer,
    length: usize,
}

impl LengthCounter {
    /// Creates a counter for one message.
    pub fn new(schema: Arc<Schema>, message: MessageId) -> Self {
        let mut renderer = Renderer::new(schema, message);
        renderer.omitted = Some(0);
        Self {
            renderer,
            length: 0,
        }
    }

    /// Consumes the next part of the message.
    pub fn push(&mut self, encoded: &[u8]) -> Result<(), Malformed> {
        let mut text = String::new();
        self.renderer.push(encoded, &mut text)?;
        self.length += text.len();
        Ok(())
    }

    /// Returns the length in bytes. The whole message must have been pushed.
    pub fn finish(self) -> Result<usize, Malformed> {
        let omitted = self.renderer.omitted.unwrap_or(0);
        let mut text = String::new();
        self.renderer.finish(&mut text)?;
        Ok(self.length + omitted + text.len())
    }
}

/// A field value in wire format.
#[derive(Clone, Copy, Debug)]
enum Value {
    Varint(u64),
    /// The length of the bytes that follow.
    Bytes(usize),
    /// A fixed-width value, which no field of the API uses.
    Other,
}

/// A field's number, its value, and the remaining input.
type ParsedField<'a> = (u32, Value, &'a [u8]);

/// Reads the first field, but of a delimited one only the length. Returns `None` if that is incomplete.
fn read_field(bytes: &[u8]) -> Result<Option<ParsedField<'_>>, Malformed> {
    let Some((key, rest)) = read_varint(bytes)? else {
        return Ok(None);
    };
    let number = u32::try_from(key >> 3).map_err(|_| Malformed)?;
    let skip = |length: usize| rest.get(length..).map(|rest| (number, Value::Other, rest));
    match key & 7 {
        0 => Ok(read_varint(rest)?.map(|(value, rest)| (number, Value::Varint(value), rest))),
        1 => Ok(skip(8)),
        2 => {
            let Some((length, rest)) = read_varint(rest)? else {
                return Ok(None);
            };
            let length = usize::try_from(length).map_err(|_| Malformed)?;
            Ok(Some((number, Value::Bytes(length), rest)))
        }
        5 => Ok(skip(4)),
        _ => Err(Malformed),
    }
}

/// Splits off a varint. Returns `None` if more input is needed to complete it.
fn read_varint(bytes: &[u8]) -> Result<Option<(u64, &[u8])>, Malformed> {
    const MAX_VARINT_BYTES: usize = 10;
    let mut rest = bytes;
    match prost::encoding::decode_varint(&mut rest) {
        Ok(value) => Ok(Some((value, rest))),
        Err(_) if bytes.len() < MAX_VARINT_BYTES => Ok(None),
        Err(_) => Err(Malformed),
    }
}

/// The state of a JSON object that is being written.
#[derive(Debug)]
struct Object {
    opened: bool,
    /// The number of the repeated field whose array is open.
    list: Option<u32>,
}

impl Object {
    const fn new() -> Self {
        Self {
            opened: false,
            list: None,
        }
    }

    fn close(&mut self, out: &mut String) {
        if self.list.take().is_some() {
            out.push(']');
        }
        if !self.opened {
            out.push('{');
        }
        out.push('}');
    }

    /// Writes what precedes a value of a field.
    fn begin(&mut self, field: &Field, number: u32, out: &mut String) {
        if self.list == Some(number) {
            out.push(',');
            return;
        }
        if self.list.take().is_some() {
            out.push(']');
        }
        out.push(if self.opened { ',' } else { '{' });
        self.opened = true;
        // A field name needs no escapes.
        out.push('"');
        out.push_str(&field.name);
        out.push_str("\":");
        if field.repeated {
            out.push('[');
            self.list = Some(number);
        }
    }
}

/// Writes a number, or the string `content`.
fn write_scalar(
    schema: &Schema,
    field: &Field,
    value: Value,
    content: &[u8],
    out: &mut String,
) -> Result<(), Malformed> {
    use std::fmt::Write as _;
    // Writing to a string does not fail.
    let _ = match (field.kind, value) {
        (Kind::Bool, Value::Varint(value)) => write!(out, "{}", value != 0),
        // Each pair of a list has three of these, and `write!` would take most of its time.
        (Kind::Int64, Value::Varint(value)) => {
            out.push('"');
            out.push_str((value as i64).format_into(&mut NumBuffer::new()));
            out.push('"');
            Ok(())
        }
        (Kind::Uint64, Value::Varint(value)) => write!(out, "\"{value}\""),
        (Kind::Int32, Value::Varint(value)) => write!(out, "{}", value as i32),
        (Kind::Uint32, Value::Varint(value)) => write!(out, "{}", value as u32),
        (Kind::Enum(id), Value::Varint(value)) => match schema.enums[id].name(value as i32) {
            Some(name) => write!(out, "\"{name}\""),
            None => write!(out, "{}", value as i32),
        },
        (Kind::String, Value::Bytes(_)) => {
            push_string(std::str::from_utf8(content).map_err(|_| Malformed)?, out);
            Ok(())
        }
        _ => return Err(Malformed),
    };
    Ok(())
}

/// Appends a quoted string, escaping only quotes, backslashes and control characters.
pub fn push_string(text: &str, out: &mut String) {
    use std::fmt::Write as _;
    out.push('"');
    for char in text.chars() {
        match char {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\x08' => out.push_str("\\b"),
            '\x0c' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..' ' => {
                // Writing to a string does not fail.
                let _ = write!(out, "\\u{:04x}", char as u32);
            }
            _ => out.push(char),
        }
    }
    out.push('"');
}

#[cfg(test)]
mod tests {
    use api::RawKv;
    use api::etcdserverpb as pb;
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;

    fn json(name: &str, message: &impl prost::Message) -> String {
        let schema = Arc::new(Schema::for_client_api());
        let id = schema.message(name).unwrap();
        let mut out = String::new();
        Renderer::whole(&schema, id, &message.encode_to_vec(), &mut out).unwrap();
        out
    }

    fn list() -> pb::RangeResponse {
        pb::RangeResponse {
            header: Some(pb::ResponseHeader {
                cluster_id: u64::MAX,
                revision: -1,
                ..Default::default()
            }),
            kvs: vec![
                RawKv::encode(b"foo", 2, 3, 1, b"bar", 0),
                RawKv::encode(b"", 0, 0, 0, b"", 7),
            ],
            more: true,
            count: 2,
        }
    }

    const LIST: &str = concat!(
        r#"{"header":{"cluster_id":"18446744073709551615","revision":"-1"},"#,
        r#""kvs":[{"key":"Zm9v","create_revision":"2","mod_revision":"3","version":"1","value":"YmFy"},"#,
        r#"{"lease":"7"}],"more":true,"count":"2"}"#
    );

    #[test]
    fn renders_responses_like_etcd() {
        assert_eq!(json("etcdserverpb.RangeResponse", &list()), LIST);
        assert_eq!(
            json("etcdserverpb.RangeResponse", &pb::RangeResponse::default()),
            "{}"
        );
        let txn = pb::TxnResponse {
            header: Some(pb::ResponseHeader::default()),
            succeeded: false,
            responses: vec![pb::ResponseOp {
                response: Some(pb::response_op::Response::ResponsePut(
                    pb::PutResponse::default(),
                )),
            }],
        };
        let expected = r#"{"header":{},"responses":[{"response_put":{}}]}"#;
        assert_eq!(json("etcdserverpb.TxnResponse", &txn), expected);
        let hash = pb::HashResponse {
            header: None,
            hash: u32::MAX,
        };
        assert_eq!(
            json("etcdserverpb.HashResponse", &hash),
            r#"{"hash":4294967295}"#
        );
        let alarm = pb::AlarmMember {
            member_id: 1,
            alarm: 2,
        };
        assert_eq!(
            json("etcdserverpb.AlarmMember", &alarm),
            r#"{"memberID":"1","alarm":"CORRUPT"}"#
        );
        let unknown = pb::AlarmMember {
            member_id: 0,
            alarm: -5,
        };
        assert_eq!(
            json("etcdserverpb.AlarmMember", &unknown),
            r#"{"alarm":-5}"#
        );
        let users = pb::AuthUserListResponse {
            header: None,
            users: vec!["<&>\"\\\n\u{7}\u{7f}\u{2028}".to_owned(), String::new()],
        };
        let expected = "{\"users\":[\"<&>\\\"\\\\\\n\\u0007\u{7f}\u{2028}\",\"\"]}";
        assert_eq!(json("etcdserverpb.AuthUserListResponse", &users), expected);
    }

    #[test]
    fn chunked_input_renders_identically() {
        let schema = Arc::new(Schema::for_client_api());
        let id = schema.message("etcdserverpb.RangeResponse").unwrap();
        let encoded = list().encode_to_vec();
        for size in 1..encoded.len() {
            let mut renderer = Renderer::new(Arc::clone(&schema), id);
            let mut out = String::new();
            for chunk in encoded.chunks(size) {
                renderer.push(chunk, &mut out).unwrap();
            }
            renderer.finish(&mut out).unwrap();
            assert_eq!(out, LIST, "chunks of {size}");
        }
        let mut cut = Renderer::new(Arc::clone(&schema), id);
        cut.push(&encoded[..encoded.len() - 1], &mut String::new())
            .unwrap();
        assert_eq!(cut.finish(&mut String::new()), Err(Malformed));
    }

    #[test]
    fn nested_messages_are_rendered_as_they_arrive() {
        use pb::response_op::Response as Op;
        let txn = |op| pb::TxnResponse {
            responses: vec![pb::ResponseOp { response: Some(op) }; 2],
            ..Default::default()
        };
        let outer = txn(Op::ResponseTxn(txn(Op::ResponseRange(list()))));
        let schema = Arc::new(Schema::for_client_api());
        let id = schema.message("etcdserverpb.TxnResponse").unwrap();
        let encoded = outer.encode_to_vec();
        for size in 1..encoded.len() {
            let mut renderer = Renderer::new(Arc::clone(&schema), id);
            let mut out = String::new();
            for chunk in encoded.chunks(size) {
                renderer.push(chunk, &mut out).unwrap();
                assert!(renderer.rest.len() <= 10, "only a scalar is buffered");
            }
            renderer.finish(&mut out).unwrap();
            assert_eq!(out, json("etcdserverpb.TxnResponse", &outer));
        }
    }

    proptest! {
        #[test]
        fn values_are_measured_and_rendered_as_they_arrive(value in proptest::collection::vec(any::<u8>(), 1..200), size in 1..50_usize) {
            let mut expected = String::from(r#"{"key":"aw==","value":""#);
            base64::encode(&value, &mut expected);
            expected.push_str(r#"","lease":"1"}"#);
            let put = pb::PutRequest { key: "k".into(), value: value.into(), lease: 1, ..Default::default() };
            let schema = Arc::new(Schema::for_client_api());
            let id = schema.message("etcdserverpb.PutRequest").unwrap();
            let mut counter = LengthCounter::new(Arc::clone(&schema), id);
            let mut renderer = Renderer::new(schema, id);
            let mut out = String::new();
            for chunk in put.encode_to_vec().chunks(size) {
                counter.push(chunk).unwrap();
                renderer.push(chunk, &mut out).unwrap();
                prop_assert!(renderer.rest.len() < 3);
            }
            renderer.finish(&mut out).unwrap();
            prop_assert_eq!(counter.finish(), Ok(expected.len()));
            prop_assert_eq!(out, expected);
        }

        #[test]
        fn nothing_panics(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let schema = Arc::new(Schema::for_client_api());
            let id = schema.message("etcdserverpb.TxnResponse").unwrap();
            let _ = Renderer::whole(&schema, id, &bytes, &mut String::new());
        }

        /// Rendering a message and decoding the JSON yields the same message.
        #[test]
        fn round_trips(key in "[a-z]{0,4}", value in proptest::collection::vec(any::<u8>(), 0..9), lease in any::<i64>(), prev_kv in any::<bool>()) {
            let put = pb::PutRequest { key: key.into(), value: value.into(), lease, prev_kv, ..Default::default() };
            let text = json("etcdserverpb.PutRequest", &put);
            let schema = Schema::for_client_api();
            let id = schema.message("etcdserverpb.PutRequest").unwrap();
            let bytes = schema.decode(id, text.as_bytes()).unwrap();
            prop_assert_eq!(pb::PutRequest::decode(&*bytes).unwrap(), put);
        }
    }
}
