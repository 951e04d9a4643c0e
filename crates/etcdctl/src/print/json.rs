//! The `json` output format, as Go encodes protobuf messages: field names and order from the
//! `.proto` files, zero values omitted, numbers unquoted, bytes in Base64, and `<`, `>` and `&`
//! escaped.

use core::fmt::NumBuffer;

use api::RawKv;
use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::mvccpb::Event;
use bytes::Bytes;
use go_compat::{Escape, push_base64, push_json_string};

use super::Buffer;

/// A JSON value.
pub trait Json {
    /// Whether this is a zero value, which an optional field omits.
    fn is_zero(&self) -> bool {
        false
    }

    /// Appends the value.
    fn write(&self, out: &mut Buffer);
}

/// A type that is encoded as a JSON object.
pub trait JsonFields {
    /// Adds the fields to `object`, in output order.
    fn members(&self, object: &mut Object<'_>);
}

/// An object that is being written.
#[derive(Debug)]
pub struct Object<'a> {
    out: &'a mut Buffer,
    empty: bool,
}

impl Object<'_> {
    /// Writes a complete object whose content `fields` adds.
    pub fn write(out: &mut Buffer, fields: impl FnOnce(&mut Object<'_>)) {
        out.push("{");
        let mut object = Object { out, empty: true };
        fields(&mut object);
        object.out.push("}");
    }

    /// Adds a field unless it is zero.
    pub fn field(&mut self, name: &str, value: &impl Json) {
        if !value.is_zero() {
            self.always(name, value);
        }
    }

    /// Adds a field even if it is zero.
    pub fn always(&mut self, name: &str, value: &impl Json) {
        if !self.empty {
            self.out.push(",");
        }
        self.empty = false;
        self.out.push("\"");
        self.out.push(name);
        self.out.push("\":");
        value.write(self.out);
    }
}

impl<T: JsonFields> Json for T {
    fn write(&self, out: &mut Buffer) {
        Object::write(out, |object| self.members(object));
    }
}

macro_rules! numbers {
    ($($number:ty)*) => {$(
        impl Json for $number {
            fn is_zero(&self) -> bool {
                *self == 0
            }

            fn write(&self, out: &mut Buffer) {
                out.push(self.format_into(&mut NumBuffer::new()));
            }
        }
    )*};
}

numbers!(i32 i64 u32 u64);

impl Json for bool {
    fn is_zero(&self) -> bool {
        !self
    }

    fn write(&self, out: &mut Buffer) {
        out.push(if *self { "true" } else { "false" });
    }
}

impl Json for String {
    fn is_zero(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, out: &mut Buffer) {
        let mut text = String::new();
        push_json_string(&mut text, self, Escape::Html);
        out.push(text);
    }
}

impl Json for Bytes {
    fn is_zero(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, out: &mut Buffer) {
        out.push("\"");
        out.encode(self, push_base64);
        out.push("\"");
    }
}

/// A nested message is omitted only if it is absent, not if it is empty.
impl<T: Json> Json for Option<T> {
    fn is_zero(&self) -> bool {
        self.is_none()
    }

    fn write(&self, out: &mut Buffer) {
        match self {
            Some(value) => value.write(out),
            None => out.push("null"),
        }
    }
}

impl<T: Json> Json for Vec<T> {
    fn is_zero(&self) -> bool {
        self.is_empty()
    }

    fn write(&self, out: &mut Buffer) {
        out.push("[");
        for (index, value) in self.iter().enumerate() {
            if index > 0 {
                out.push(",");
            }
            value.write(out);
        }
        out.push("]");
    }
}

/// A list that is encoded as `null` when empty, like a nil slice in Go.
pub struct NullIfEmpty<'a, T>(pub &'a Vec<T>);

impl<T: Json> Json for NullIfEmpty<'_, T> {
    fn write(&self, out: &mut Buffer) {
        if self.0.is_empty() {
            out.push("null");
        } else {
            self.0.write(out);
        }
    }
}

/// The key-value pair is decoded only here, for printing.
impl JsonFields for RawKv {
    fn members(&self, object: &mut Object<'_>) {
        let kv = self.to_kv();
        object.field("key", &kv.key);
        object.field("create_revision", &kv.create_revision);
        object.field("mod_revision", &kv.mod_revision);
        object.field("version", &kv.version);
        object.field("value", &kv.value);
        object.field("lease", &kv.lease);
    }
}

/// Implements [`JsonFields`] for messages whose JSON consists of just their fields.
macro_rules! messages {
    ($($message:ty { $($name:literal $field:ident),* })*) => {$(
        impl JsonFields for $message {
            fn members(&self, object: &mut Object<'_>) {
                $(object.field($name, &self.$field);)*
            }
        }
    )*};
}

messages! {
    pb::ResponseHeader {
        "cluster_id" cluster_id, "member_id" member_id, "revision" revision, "raft_term" raft_term
    }
    pb::RangeResponse { "header" header, "kvs" kvs, "more" more, "count" count }
    pb::PutResponse { "header" header, "prev_kv" prev_kv }
    pb::DeleteRangeResponse { "header" header, "deleted" deleted, "prev_kvs" prev_kvs }
    pb::TxnResponse { "header" header, "succeeded" succeeded, "responses" responses }
    Event { "type" r#type, "kv" kv, "prev_kv" prev_kv }
    pb::Member {
        "ID" id, "name" name, "peerURLs" peer_urls, "clientURLs" client_urls, "isLearner" is_learner
    }
    pb::MemberAddResponse { "header" header, "member" member, "members" members }
    pb::MemberListResponse { "header" header, "members" members }
    pb::AlarmMember { "memberID" member_id, "alarm" alarm }
    pb::AlarmResponse { "header" header, "alarms" alarms }
    pb::StatusResponse {
        "header" header, "version" version, "dbSize" db_size, "leader" leader, "raftIndex" raft_index,
        "raftTerm" raft_term, "raftAppliedIndex" raft_applied_index, "errors" errors,
        "dbSizeInUse" db_size_in_use, "isLearner" is_learner, "storageVersion" storage_version,
        "dbSizeQuota" db_size_quota, "downgradeInfo" downgrade_info
    }
    pb::DowngradeInfo { "enabled" enabled, "targetVersion" target_version }
    pb::HashKvResponse {
        "header" header, "hash" hash, "compact_revision" compact_revision, "hash_revision" hash_revision
    }
    pb::DowngradeResponse { "header" header, "version" version }
    pb::AuthStatusResponse { "header" header, "enabled" enabled, "authRevision" auth_revision }
    pb::AuthUserGetResponse { "header" header, "roles" roles }
    pb::AuthUserListResponse { "header" header, "users" users }
    pb::AuthRoleGetResponse { "header" header, "perm" perm }
    pb::AuthRoleListResponse { "header" header, "roles" roles }
    Permission { "permType" perm_type, "key" key, "range_end" range_end }
}

/// A `oneof` is nested under the name of its Go struct field.
impl JsonFields for pb::ResponseOp {
    fn members(&self, object: &mut Object<'_>) {
        object.always("Response", &ResponseOneof(self.response.as_ref()));
    }
}

struct ResponseOneof<'a>(Option<&'a pb::response_op::Response>);

impl JsonFields for ResponseOneof<'_> {
    fn members(&self, object: &mut Object<'_>) {
        use pb::response_op::Response;
        match self.0 {
            Some(Response::ResponseRange(range)) => object.always("response_range", range),
            Some(Response::ResponsePut(put)) => object.always("response_put", put),
            Some(Response::ResponseDeleteRange(delete)) => {
                object.always("response_delete_range", delete);
            }
            Some(Response::ResponseTxn(txn)) => object.always("response_txn", txn),
            None => {}
        }
    }
}
