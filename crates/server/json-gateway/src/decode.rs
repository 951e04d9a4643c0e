//! JSON to encoded protobuf, following the protobuf JSON mapping with etcd's leniency.

use prost::encoding::{WireType, encode_key, encode_varint};

use crate::base64;
use crate::number;
use crate::schema::{Field, Kind, MessageId, Schema};
use crate::tokens::{self, Token, Tokens, number_length};

/// Maximum message nesting depth. It allows more nested transactions than the default
/// `--max-txn-ops` does.
pub(crate) const MAX_DEPTH: usize = 400;

/// A JSON value does not match the message type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("proto: {0}")]
pub struct DecodeError(String);

impl DecodeError {
    pub(crate) const fn new(text: String) -> Self {
        Self(text)
    }

    pub(crate) fn unexpected_end() -> Self {
        Self("unexpected EOF".to_owned())
    }
}

impl Schema {
    /// Encodes the message that a JSON value describes.
    ///
    /// Field names may be as in the `.proto` files or in camel case. Unknown fields and unknown
    /// enum value names are ignored. `json` should be one well-formed value, as [`crate::Splitter`]
    /// returns them; malformed input yields an error.
    pub fn decode(&self, message: MessageId, json: &[u8]) -> Result<Vec<u8>, DecodeError> {
        let mut decoder = Decoder {
            schema: self,
            tokens: Tokens::new(json),
            out: Vec::new(),
            depth: 0,
        };
        decoder.message(message)?;
        Ok(decoder.out)
    }
}

struct Decoder<'a> {
    schema: &'a Schema,
    tokens: Tokens<'a>,
    out: Vec<u8>,
    depth: usize,
}

impl Decoder<'_> {
    fn message(&mut self, id: MessageId) -> Result<(), DecodeError> {
        if self.depth > MAX_DEPTH {
            return Err(DecodeError::new("exceeded max recursion depth".to_owned()));
        }
        let open = self.tokens.next()?;
        if open.kind != tokens::Kind::ObjectOpen {
            return Err(self.tokens.unexpected(&open));
        }
        let schema = self.schema;
        let message = &schema.messages[id.0];
        let mut seen: Vec<u32> = Vec::new();
        let mut set: Vec<&str> = Vec::new();
        loop {
            let token = self.tokens.next()?;
            let name = match &token.kind {
                tokens::Kind::ObjectClose => return Ok(()),
                tokens::Kind::Text(name) => name,
                _ => return Err(self.tokens.unexpected(&token)),
            };
            let Some(field) = message.field_by_name(name) else {
                self.skip()?;
                continue;
            };
            if seen.contains(&field.number) {
                return Err(self.token_error(&token, "duplicate field ", ""));
            }
            seen.push(field.number);
            if self.tokens.peek()?.kind == tokens::Kind::Null {
                self.tokens.next()?;
                continue;
            }
            if let Some(oneof) = &field.oneof {
                if set.contains(&&**oneof) {
                    let set = format!(", oneof {oneof} is already set");
                    return Err(self.token_error(&token, "error parsing ", &set));
                }
                set.push(oneof);
            }
            self.field(field)?;
        }
    }

    fn token_error(&self, token: &Token<'_>, before: &str, after: &str) -> DecodeError {
        let raw = String::from_utf8_lossy(token.raw);
        self.tokens.error(token, &format!("{before}{raw}{after}"))
    }

    fn field(&mut self, field: &Field) -> Result<(), DecodeError> {
        if !field.repeated {
            // In a oneof, even a zero value is written, because it selects the variant.
            return self.value(field, field.oneof.is_some());
        }
        let open = self.tokens.next()?;
        if open.kind != tokens::Kind::ArrayOpen {
            return Err(self.tokens.unexpected(&open));
        }
        while self.tokens.peek()?.kind != tokens::Kind::ArrayClose {
            self.value(field, true)?;
        }
        self.tokens.next()?;
        Ok(())
    }

    /// Encodes one value of a field. A zero value is written only if `write_zero` is set.
    fn value(&mut self, field: &Field, write_zero: bool) -> Result<(), DecodeError> {
        match field.kind {
            Kind::Message(id) => {
                encode_key(field.number, WireType::LengthDelimited, &mut self.out);
                let start = self.out.len();
                self.depth += 1;
                self.message(id)?;
                self.depth -= 1;
                let length = self.out.len() - start;
                let mut prefix = Vec::with_capacity(5);
                encode_varint(length as u64, &mut prefix);
                self.out.splice(start..start, prefix);
            }
            Kind::String | Kind::Bytes => {
                let token = self.tokens.next()?;
                let Some(bytes) = text_value(field.kind, &token) else {
                    return Err(self.invalid(field, &token));
                };
                if write_zero || !bytes.is_empty() {
                    encode_key(field.number, WireType::LengthDelimited, &mut self.out);
                    encode_varint(bytes.len() as u64, &mut self.out);
                    self.out.extend_from_slice(&bytes);
                }
            }
            Kind::Bool
            | Kind::Int64
            | Kind::Uint64
            | Kind::Int32
            | Kind::Uint32
            | Kind::Enum(_) => {
                let token = self.tokens.next()?;
                match self.varint(field.kind, &token) {
                    Varint::Value(value) if write_zero || value != 0 => {
                        encode_key(field.number, WireType::Varint, &mut self.out);
                        encode_varint(value, &mut self.out);
                    }
                    Varint::Value(_) | Varint::Ignored => {}
                    Varint::Invalid => return Err(self.invalid(field, &token)),
                }
            }
        }
        Ok(())
    }

    fn invalid(&self, field: &Field, token: &Token<'_>) -> DecodeError {
        let before = format!(
            "invalid value for {} field {}: ",
            field.kind.name(),
            field.json_name
        );
        self.token_error(token, &before, "")
    }

    fn varint(&self, kind: Kind, token: &Token<'_>) -> Varint {
        use tokens::Kind as Is;
        match (kind, &token.kind) {
            (Kind::Bool, Is::Bool(value)) => Varint::Value(u64::from(*value)),
            (Kind::Enum(id), Is::Text(name)) => match self.schema.enums[id].number(name) {
                Some(number) => Varint::Value(i64::from(number) as u64),
                None => Varint::Ignored,
            },
            (Kind::Int64, Is::Number) => int(token.raw, i64::MIN.into(), i64::MAX.into()),
            (Kind::Uint64, Is::Number) => int(token.raw, 0, u64::MAX.into()),
            (Kind::Enum(_) | Kind::Int32, Is::Number) => {
                int(token.raw, i32::MIN.into(), i32::MAX.into())
            }
            (Kind::Uint32, Is::Number) => int(token.raw, 0, u32::MAX.into()),
            (Kind::Int64 | Kind::Uint64 | Kind::Int32 | Kind::Uint32, Is::Text(text)) => {
                match leading_number(text) {
                    Some(raw) => self.varint(kind, &token.with(Is::Number, raw)),
                    None => Varint::Invalid,
                }
            }
            _ => Varint::Invalid,
        }
    }

    /// Skips a value of any type.
    fn skip(&mut self) -> Result<(), DecodeError> {
        let mut open = 0_usize;
        loop {
            match self.tokens.next()?.kind {
                tokens::Kind::ObjectOpen | tokens::Kind::ArrayOpen => open += 1,
                tokens::Kind::ObjectClose | tokens::Kind::ArrayClose => {
                    open = open.saturating_sub(1);
                }
                _ => {}
            }
            if open == 0 {
                return Ok(());
            }
        }
    }
}

/// The result of converting a token to an integer, boolean or enum value.
enum Varint {
    Value(u64),
    /// An unknown enum value name.
    Ignored,
    Invalid,
}

fn text_value<'t>(kind: Kind, token: &'t Token<'_>) -> Option<std::borrow::Cow<'t, [u8]>> {
    let tokens::Kind::Text(text) = &token.kind else {
        return None;
    };
    if kind == Kind::Bytes {
        return base64::decode(text).map(Into::into);
    }
    Some(text.as_bytes().into())
}

fn int(raw: &[u8], min: i128, max: i128) -> Varint {
    let text = std::str::from_utf8(raw).unwrap_or_default();
    match number::parse_integer(text) {
        Some(value) if (min..=max).contains(&value) => Varint::Value(value as u64),
        _ => Varint::Invalid,
    }
}

/// Returns the number at the start of a string, which must have no surrounding whitespace. As in
/// etcd, trailing characters are ignored unless they continue the number token.
fn leading_number(text: &str) -> Option<&[u8]> {
    if text.trim() != text {
        return None;
    }
    let number = text.get(..number_length(text.as_bytes()))?;
    is_number(number).then_some(number.as_bytes())
}

/// Returns whether `text` is exactly one JSON number.
fn is_number(text: &str) -> bool {
    let text = text.strip_prefix('-').unwrap_or(text);
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent)),
        None => (text, None),
    };
    let (before, after) = match mantissa.split_once('.') {
        Some((before, after)) => (before, Some(after)),
        None => (mantissa, None),
    };
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    digits(before)
        && (before == "0" || !before.starts_with('0'))
        && after.is_none_or(digits)
        && exponent.is_none_or(|text| digits(text.strip_prefix(['+', '-']).unwrap_or(text)))
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb as pb;
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;
    use crate::Splitter;

    fn encode(name: &str, json: &str) -> Result<Vec<u8>, String> {
        let schema = Schema::for_client_api();
        let id = schema.message(name).unwrap();
        schema
            .decode(id, json.as_bytes())
            .map_err(|error| error.to_string())
    }

    fn range(json: &str) -> Result<pb::RangeRequest, String> {
        encode("etcdserverpb.RangeRequest", json)
            .map(|bytes| pb::RangeRequest::decode(&*bytes).unwrap())
    }

    #[test]
    fn accepts_all_request_spellings() {
        let expected = pb::RangeRequest {
            key: "foo".into(),
            range_end: "fop".into(),
            limit: 5,
            sort_order: 2,
            serializable: true,
            ..Default::default()
        };
        let forms = [
            r#"{"key":"Zm9v","range_end":"Zm9w","limit":"5","sort_order":"DESCEND","serializable":true}"#,
            r#"{"serializable":true,"key":"Zm9v","rangeEnd":"Zm9w","limit":5,"sortOrder":2}"#,
            r#" {"key":"\u005am9v","nope":[{"a":"b"},1],"range_end":"Zm9w","limit":0.5e1,"sort_order":2.0,
                "serializable":true,"count_only":null,"":1,"[x]":{},"sort_target":"NOPE"}"#,
            r#"{"key":"Zm9v","range_end":"Zm9w","limit":"5,x","sort_order":"DESCEND","serializable":true}"#,
        ];
        for form in forms {
            assert_eq!(range(form).unwrap(), expected, "{form}");
        }
        // Zero values are not written.
        assert_eq!(
            encode(
                "etcdserverpb.RangeRequest",
                r#"{"key":"","limit":0,"sort_order":"NONE"}"#
            ),
            Ok(vec![])
        );
    }

    #[test]
    fn decodes_nested_messages() {
        let json = r#"{"compare":[{"key":"YQ==","target":"CREATE","create_revision":"0"}],
            "success":[{"request_put":{"key":"YQ==","lease":-1}},{"requestTxn":{"failure":[{"request_range":{}}]}}]}"#;
        let bytes = encode("etcdserverpb.TxnRequest", json).unwrap();
        let compare = pb::Compare {
            target: pb::compare::CompareTarget::Create as i32,
            key: "a".into(),
            target_union: Some(pb::compare::TargetUnion::CreateRevision(0)),
            ..Default::default()
        };
        let put = pb::PutRequest {
            key: "a".into(),
            lease: -1,
            ..Default::default()
        };
        let range = pb::request_op::Request::RequestRange(pb::RangeRequest::default());
        let inner = pb::TxnRequest {
            failure: vec![pb::RequestOp {
                request: Some(range),
            }],
            ..Default::default()
        };
        let expected = pb::TxnRequest {
            compare: vec![compare],
            success: vec![
                pb::RequestOp {
                    request: Some(pb::request_op::Request::RequestPut(put)),
                },
                pb::RequestOp {
                    request: Some(pb::request_op::Request::RequestTxn(inner)),
                },
            ],
            failure: vec![],
        };
        assert_eq!(pb::TxnRequest::decode(&*bytes).unwrap(), expected);
        let urls = encode(
            "etcdserverpb.MemberAddRequest",
            r#"{"peerURLs":["a",""],"is_learner":true}"#,
        )
        .unwrap();
        let add = pb::MemberAddRequest::decode(&*urls).unwrap();
        assert_eq!(add.peer_urls, ["a", ""]);
        assert!(!add.is_learner, "the name is isLearner in both forms");
    }

    /// The expected messages are those of etcd 3.7.3.
    #[test]
    fn error_messages_match_protojson() {
        let of_range = [
            (
                "null",
                "proto: syntax error (line 1:1): unexpected token null",
            ),
            (
                r#""x""#,
                "proto: syntax error (line 1:1): unexpected token \"x\"",
            ),
            ("[]", "proto: syntax error (line 1:1): unexpected token ["),
            (
                r#"{"key":"!!!"}"#,
                r#"proto: (line 1:8): invalid value for bytes field key: "!!!""#,
            ),
            (
                r#"{"key":{}}"#,
                "proto: (line 1:8): invalid value for bytes field key: {",
            ),
            (
                r#"{"range_end":5}"#,
                "proto: (line 1:14): invalid value for bytes field rangeEnd: 5",
            ),
            (
                r#"{"limit":"5 "}"#,
                r#"proto: (line 1:10): invalid value for int64 field limit: "5 ""#,
            ),
            (
                r#"{"limit":"5x"}"#,
                r#"proto: (line 1:10): invalid value for int64 field limit: "5x""#,
            ),
            (
                r#"{"limit":"01"}"#,
                r#"proto: (line 1:10): invalid value for int64 field limit: "01""#,
            ),
            (
                r#"{"limit":9223372036854775808}"#,
                "proto: (line 1:10): invalid value for int64 field limit: 9223372036854775808",
            ),
            (
                r#"{"sort_order":1.5}"#,
                "proto: (line 1:15): invalid value for enum field sortOrder: 1.5",
            ),
            (
                r#"{"serializable":"true"}"#,
                r#"proto: (line 1:17): invalid value for bool field serializable: "true""#,
            ),
            (
                r#"{"key":"Zm9v","key":""}"#,
                r#"proto: (line 1:15): duplicate field "key""#,
            ),
            (
                r#"{"range_end":null,"rangeEnd":""}"#,
                r#"proto: (line 1:19): duplicate field "rangeEnd""#,
            ),
            (
                "{\n\"key\":\n  \"é!\"}",
                "proto: (line 3:3): invalid value for bytes field key: \"é!\"",
            ),
            (
                r#"{"é":5,"key":7}"#,
                "proto: (line 1:14): invalid value for bytes field key: 7",
            ),
            (r#"{"a":"\ud800"}"#, "proto: unexpected EOF"),
            (
                r#"{"key":"\ud800\u0041"}"#,
                r#"proto: syntax error (line 1:8): invalid escape code "\\u0041" in string"#,
            ),
        ];
        for (json, error) in of_range {
            assert_eq!(range(json).unwrap_err(), error, "{json}");
        }
        let of_txn = [
            (
                r#"{"success":[null]}"#,
                "proto: syntax error (line 1:13): unexpected token null",
            ),
            (
                r#"{"success":{}}"#,
                "proto: syntax error (line 1:12): unexpected token {",
            ),
            (
                r#"{"success":[{"request_put":{"key":"Zg=="},"request_range":{}}]}"#,
                "proto: (line 1:43): error parsing \"request_range\", oneof etcdserverpb.RequestOp.request is already set",
            ),
        ];
        for (json, error) in of_txn {
            assert_eq!(
                encode("etcdserverpb.TxnRequest", json).unwrap_err(),
                error,
                "{json}"
            );
        }
        let bad = Schema::for_client_api();
        let id = bad.message("etcdserverpb.RangeRequest").unwrap();
        let error = bad.decode(id, b"{\"key\":\"\xff\"}").unwrap_err();
        assert_eq!(
            error.to_string(),
            "proto: syntax error (line 1:8): invalid UTF-8 in string"
        );
    }

    #[test]
    fn depth_is_bounded() {
        let nested = |n: usize| {
            format!(
                "{}{{}}{}",
                r#"{"success":[{"request_txn":"#.repeat(n),
                "}]}".repeat(n)
            )
        };
        assert!(encode("etcdserverpb.TxnRequest", &nested(200)).is_ok());
        let error = encode("etcdserverpb.TxnRequest", &nested(3000)).unwrap_err();
        assert_eq!(error, "proto: exceeded max recursion depth");
        let skipped = format!("{{\"x\":{}{}}}", "[".repeat(9000), "]".repeat(9000));
        assert_eq!(encode("etcdserverpb.TxnRequest", &skipped), Ok(vec![]));
    }

    proptest! {
        /// Any input yields a message or an error.
        #[test]
        fn nothing_panics(text in proptest::collection::vec(any::<u8>(), 0..40)) {
            let schema = Schema::for_client_api();
            for message in ["etcdserverpb.TxnRequest", "etcdserverpb.WatchRequest"] {
                let id = schema.message(message).unwrap();
                let _ = schema.decode(id, &text);
            }
        }

        #[test]
        fn accepted_input_yields_valid_protobuf(
            text in r#"\{("(key|limit|success|compare|request_range|sort_order|lease|version)":([{\[]|"[A-Za-z0-9=\\u]{0,4}"|[0-9e.\-]{1,3}|null|true)[}\]]{0,2},?){0,4}\}"#
        ) {
            let mut splitter = Splitter::new(1000);
            if let Ok(Some(value)) = splitter.next(&mut text.as_bytes()) {
                let schema = Schema::for_client_api();
                let id = schema.message("etcdserverpb.TxnRequest").unwrap();
                if let Ok(bytes) = schema.decode(id, &value) {
                    prop_assert!(pb::TxnRequest::decode(&*bytes).is_ok());
                }
            }
        }
    }
}
