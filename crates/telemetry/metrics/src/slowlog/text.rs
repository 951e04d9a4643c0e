//! Request formatting, as in etcd's logs: keys are shown, values only by their size, and secrets
//! not at all.

use std::fmt::{self, Write};

use api::etcdserverpb as pb;
use apply::{Op, Request};
use auth::AuthOp;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as RequestOp;

/// Longer output is truncated, because a transaction may have a thousand keys of any length.
const MAX_TEXT_BYTES: usize = 8192;

/// Formats a request for the log. Unset fields are omitted.
#[derive(Debug, Default)]
pub struct RequestText {
    out: String,
    full: bool,
}

impl Write for RequestText {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.full {
            return Ok(());
        }
        let room = MAX_TEXT_BYTES - self.out.len();
        if text.len() <= room {
            self.out.push_str(text);
            return Ok(());
        }
        let end = (0..=room)
            .rev()
            .find(|at| text.is_char_boundary(*at))
            .unwrap_or(0);
        self.out.push_str(&text[..end]);
        self.out.push_str("...");
        self.full = true;
        Ok(())
    }
}

impl RequestText {
    /// Formats the request of a log entry.
    pub fn of_request(request: &Request) -> String {
        let mut text = Self::default();
        text.request(request);
        text.out
    }

    /// Formats a range request.
    pub fn of_range(range: &pb::RangeRequest) -> String {
        let mut text = Self::default();
        text.range(range);
        text.out
    }

    /// Formats a put request.
    pub fn of_put(put: &pb::PutRequest) -> String {
        let mut text = Self::default();
        text.put(put);
        text.out
    }

    /// Formats a delete request.
    pub fn of_delete(delete: &pb::DeleteRangeRequest) -> String {
        let mut text = Self::default();
        text.delete(delete);
        text.out
    }

    /// Formats a transaction.
    pub fn of_txn(txn: &pb::TxnRequest) -> String {
        let mut text = Self::default();
        text.txn(txn);
        text.out
    }

    fn add(&mut self, text: impl fmt::Display) {
        // This writer never fails.
        let _ = write!(self, "{text}");
    }

    fn separate(&mut self) {
        if !self.out.is_empty() && !self.out.ends_with(['<', '{', ' ']) {
            self.add(' ');
        }
    }

    /// Writes a string or bytes field, unless it is empty.
    fn bytes(&mut self, name: &str, value: &[u8]) {
        if !value.is_empty() {
            self.separate();
            self.add(format_args!("{name}:"));
            self.quoted(value);
        }
    }

    fn quoted(&mut self, value: &[u8]) {
        self.add('"');
        for chunk in value.utf8_chunks() {
            for character in chunk.valid().chars() {
                match character {
                    '"' | '\\' => self.add(format_args!("\\{character}")),
                    '\n' => self.add("\\n"),
                    '\r' => self.add("\\r"),
                    '\t' => self.add("\\t"),
                    '\0'..='\x1f' | '\x7f' => {
                        self.add(format_args!("\\x{:02x}", u32::from(character)));
                    }
                    other => self.add(other),
                }
                if self.full {
                    return;
                }
            }
            for byte in chunk.invalid() {
                self.add(format_args!("\\x{byte:02x}"));
            }
        }
        self.add('"');
    }

    fn number(&mut self, name: &str, value: impl Into<i128>) {
        let value = value.into();
        if value != 0 {
            self.separate();
            self.add(format_args!("{name}:{value}"));
        }
    }

    fn flag(&mut self, name: &str, value: bool) {
        if value {
            self.separate();
            self.add(format_args!("{name}:true"));
        }
    }

    fn word(&mut self, name: &str, value: &str) {
        self.separate();
        self.add(format_args!("{name}:{value}"));
    }

    /// Writes `name:{…}`.
    fn braces(&mut self, name: &str, inside: impl FnOnce(&mut Self)) {
        self.separate();
        self.add(format_args!("{name}:{{"));
        inside(self);
        self.add('}');
    }

    /// Writes `name:<…>`, the form that etcd uses for redacted requests.
    fn angles(&mut self, name: &str, inside: impl FnOnce(&mut Self)) {
        self.separate();
        self.add(format_args!("{name}:<"));
        inside(self);
        self.add('>');
    }

    fn request(&mut self, request: &Request) {
        let header = |text: &mut Self| {
            text.number("ID", request.id);
            text.bytes("username", request.username.as_bytes());
            text.number("auth_revision", request.auth_revision);
        };
        let redacted = matches!(
            &request.op,
            Op::Put(_)
                | Op::Txn(_)
                | Op::LeaseGrant(_)
                | Op::LeaseRevoke(_)
                | Op::Auth(
                    AuthOp::Authenticate(_) | AuthOp::UserAdd(_) | AuthOp::UserChangePassword(_)
                )
        );
        if redacted {
            self.angles("header", header);
        } else {
            self.braces("header", header);
        }
        self.op(&request.op);
    }

    fn op(&mut self, op: &Op) {
        match op {
            Op::Put(put) => self.angles("put", |text| text.put(put)),
            Op::Txn(txn) => self.angles("txn", |text| text.txn(txn)),
            Op::LeaseGrant(grant) => self.angles("lease_grant", |text| {
                text.add(format_args!(
                    "ttl:{}-second id:{:016x}",
                    grant.ttl, grant.id
                ));
            }),
            Op::LeaseRevoke(revoke) => self.angles("lease_revoke", |text| {
                text.add(format_args!("id:{:016x}", revoke.id));
            }),
            Op::Range(range) => self.braces("range", |text| text.range(range)),
            Op::DeleteRange(delete) => self.braces("delete_range", |text| text.delete(delete)),
            Op::Compaction(compaction) => self.braces("compaction", |text| {
                text.number("revision", compaction.revision);
                text.flag("physical", compaction.physical);
            }),
            Op::LeaseCheckpoint(request) => self.braces("lease_checkpoint", |text| {
                for checkpoint in &request.checkpoints {
                    text.braces("checkpoints", |text| {
                        text.number("ID", checkpoint.id);
                        text.number("remaining_TTL", checkpoint.remaining_ttl);
                    });
                }
            }),
            Op::Alarm(alarm) => self.braces("alarm", |text| {
                if alarm.action != 0 {
                    text.word("action", alarm.action().as_str_name());
                }
                text.number("memberID", alarm.member_id);
                if alarm.alarm != 0 {
                    text.word("alarm", alarm.alarm().as_str_name());
                }
            }),
            Op::Auth(op) => self.auth(op),
            Op::ClusterVersionSet(_)
            | Op::ClusterMemberAttrSet(_)
            | Op::DowngradeInfoSet(_)
            | Op::DowngradeVersionTest
            | Op::Skipped { .. } => self.cluster(op),
        }
    }

    fn cluster(&mut self, op: &Op) {
        match op {
            Op::ClusterVersionSet(request) => self.braces("cluster_version_set", |text| {
                text.bytes("ver", request.ver.as_bytes());
            }),
            Op::ClusterMemberAttrSet(request) => self.braces("cluster_member_attr_set", |text| {
                text.number("member_ID", request.member_id);
                let Some(attributes) = &request.member_attributes else {
                    return;
                };
                text.braces("member_attributes", |text| {
                    text.bytes("name", attributes.name.as_bytes());
                    for url in &attributes.client_urls {
                        text.bytes("client_urls", url.as_bytes());
                    }
                });
            }),
            Op::DowngradeInfoSet(request) => self.braces("downgrade_info_set", |text| {
                text.flag("enabled", request.enabled);
                text.bytes("ver", request.ver.as_bytes());
            }),
            Op::DowngradeVersionTest => self.braces("downgrade_version_test", |_| {}),
            _ => {}
        }
    }

    /// Formats an auth request. Those with a password or token show only the name. etcd logs the
    /// token of a login, which any reader of the log could use.
    fn auth(&mut self, op: &AuthOp) {
        let named = |text: &mut Self, name: &str| text.add(format_args!("name:{name}"));
        match op {
            AuthOp::Authenticate(login) => {
                self.angles("authenticate", |text| named(text, &login.name));
            }
            AuthOp::UserAdd(add) => self.angles("auth_user_add", |text| named(text, &add.name)),
            AuthOp::UserChangePassword(change) => {
                self.angles("auth_user_change_password", |text| {
                    named(text, &change.name);
                });
            }
            AuthOp::Enable(_) => self.braces("auth_enable", |_| {}),
            AuthOp::Disable(_) => self.braces("auth_disable", |_| {}),
            AuthOp::Status(_) => self.braces("auth_status", |_| {}),
            AuthOp::UserList(_) => self.braces("auth_user_list", |_| {}),
            AuthOp::RoleList(_) => self.braces("auth_role_list", |_| {}),
            AuthOp::UserDelete(user) => self.texts("auth_user_delete", &[("name", &user.name)]),
            AuthOp::UserGet(user) => self.texts("auth_user_get", &[("name", &user.name)]),
            AuthOp::UserGrantRole(grant) => self.texts(
                "auth_user_grant_role",
                &[("user", &grant.user), ("role", &grant.role)],
            ),
            AuthOp::UserRevokeRole(revoke) => self.texts(
                "auth_user_revoke_role",
                &[("name", &revoke.name), ("role", &revoke.role)],
            ),
            AuthOp::RoleAdd(role) => self.texts("auth_role_add", &[("name", &role.name)]),
            AuthOp::RoleGet(role) => self.texts("auth_role_get", &[("role", &role.role)]),
            AuthOp::RoleDelete(role) => self.texts("auth_role_delete", &[("role", &role.role)]),
            AuthOp::RoleGrantPermission(grant) => {
                self.braces("auth_role_grant_permission", |text| {
                    text.bytes("name", grant.name.as_bytes());
                    let Some(permission) = &grant.perm else {
                        return;
                    };
                    text.braces("perm", |text| {
                        if permission.perm_type != 0 {
                            text.word("permType", permission.perm_type().as_str_name());
                        }
                        text.bytes("key", &permission.key);
                        text.bytes("range_end", &permission.range_end);
                    });
                });
            }
            AuthOp::RoleRevokePermission(revoke) => {
                self.braces("auth_role_revoke_permission", |text| {
                    text.bytes("role", revoke.role.as_bytes());
                    text.bytes("key", &revoke.key);
                    text.bytes("range_end", &revoke.range_end);
                });
            }
        }
    }

    fn texts(&mut self, name: &str, fields: &[(&str, &String)]) {
        self.braces(name, |text| {
            for (name, value) in fields {
                text.bytes(name, value.as_bytes());
            }
        });
    }

    fn range(&mut self, range: &pb::RangeRequest) {
        self.bytes("key", &range.key);
        self.bytes("range_end", &range.range_end);
        self.number("limit", range.limit);
        self.number("revision", range.revision);
        if range.sort_order != 0 {
            self.word("sort_order", range.sort_order().as_str_name());
        }
        if range.sort_target != 0 {
            self.word("sort_target", range.sort_target().as_str_name());
        }
        self.flag("serializable", range.serializable);
        self.flag("keys_only", range.keys_only);
        self.flag("count_only", range.count_only);
        self.number("min_mod_revision", range.min_mod_revision);
        self.number("max_mod_revision", range.max_mod_revision);
        self.number("min_create_revision", range.min_create_revision);
        self.number("max_create_revision", range.max_create_revision);
    }

    /// Writes a space after every field, including the last, as etcd does.
    fn put(&mut self, put: &pb::PutRequest) {
        let begin = self.out.len();
        self.bytes("key", &put.key);
        self.number("value_size", put.value.len() as i64);
        self.number("lease", put.lease);
        self.flag("prev_kv", put.prev_kv);
        self.flag("ignore_value", put.ignore_value);
        self.flag("ignore_lease", put.ignore_lease);
        if self.out.len() > begin {
            self.add(' ');
        }
    }

    fn delete(&mut self, delete: &pb::DeleteRangeRequest) {
        self.bytes("key", &delete.key);
        self.bytes("range_end", &delete.range_end);
        self.flag("prev_kv", delete.prev_kv);
    }

    fn txn(&mut self, txn: &pb::TxnRequest) {
        self.angles("compare", |text| {
            for (count, compare) in txn.compare.iter().enumerate() {
                if count > 0 {
                    text.add(' ');
                }
                text.compare(compare);
            }
        });
        for (name, branch) in [("success", &txn.success), ("failure", &txn.failure)] {
            self.angles(name, |text| {
                for (count, op) in branch.iter().enumerate() {
                    if count > 0 {
                        text.add(' ');
                    }
                    text.request_op(op);
                    if text.full {
                        return;
                    }
                }
            });
        }
    }

    fn request_op(&mut self, op: &pb::RequestOp) {
        match &op.request {
            Some(RequestOp::RequestPut(put)) => self.angles("request_put", |text| text.put(put)),
            Some(RequestOp::RequestTxn(txn)) => self.angles("request_txn", |text| text.txn(txn)),
            Some(RequestOp::RequestRange(range)) => {
                self.braces("request_range", |text| text.range(range));
            }
            Some(RequestOp::RequestDeleteRange(delete)) => {
                self.braces("request_delete_range", |text| text.delete(delete));
            }
            None => {}
        }
    }

    fn compare(&mut self, compare: &pb::Compare) {
        if compare.result != CompareResult::Equal as i32 {
            self.word("result", compare.result().as_str_name());
        }
        if compare.target != CompareTarget::Version as i32 {
            self.word("target", compare.target().as_str_name());
        }
        self.bytes("key", &compare.key);
        let number = match &compare.target_union {
            Some(TargetUnion::Value(value)) => {
                self.number("value_size", value.len() as i64);
                self.bytes("range_end", &compare.range_end);
                self.add(' ');
                return;
            }
            Some(TargetUnion::Version(version)) => Some(("version", *version)),
            Some(TargetUnion::CreateRevision(revision)) => Some(("create_revision", *revision)),
            Some(TargetUnion::ModRevision(revision)) => Some(("mod_revision", *revision)),
            Some(TargetUnion::Lease(lease)) => Some(("lease", *lease)),
            None => None,
        };
        if let Some((name, value)) = number {
            self.separate();
            self.add(format_args!("{name}:{value}"));
        }
        self.bytes("range_end", &compare.range_end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, value: &str) -> pb::PutRequest {
        pb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Default::default()
        }
    }

    fn entry(op: Op) -> String {
        RequestText::of_request(&Request {
            id: 7,
            username: String::new(),
            auth_revision: 0,
            op,
        })
    }

    #[test]
    fn puts_show_sizes_instead_of_values() {
        let mut weird = put("we\"ird\nkey\0", "secret");
        assert_eq!(
            entry(Op::Put(weird.clone())),
            r#"header:<ID:7> put:<key:"we\"ird\nkey\x00" value_size:6 >"#
        );
        weird.value.clear();
        weird.ignore_value = true;
        weird.prev_kv = true;
        assert_eq!(
            RequestText::of_put(&weird),
            r#"key:"we\"ird\nkey\x00" prev_kv:true ignore_value:true "#
        );
    }

    #[test]
    fn transactions_match_etcd_format() {
        let op = |request| pb::RequestOp {
            request: Some(request),
        };
        let txn = pb::TxnRequest {
            compare: vec![
                pb::Compare {
                    result: CompareResult::Greater as i32,
                    target: CompareTarget::Mod as i32,
                    key: "a".into(),
                    target_union: Some(TargetUnion::ModRevision(0)),
                    ..Default::default()
                },
                pb::Compare {
                    target: CompareTarget::Value as i32,
                    key: "k3".into(),
                    target_union: Some(TargetUnion::Value("v3".into())),
                    ..Default::default()
                },
            ],
            success: vec![op(RequestOp::RequestPut(put("a", "1")))],
            failure: vec![
                op(RequestOp::RequestPut(put("x", "y"))),
                op(RequestOp::RequestRange(pb::RangeRequest {
                    key: "a".into(),
                    ..Default::default()
                })),
            ],
        };
        assert_eq!(
            entry(Op::Txn(txn)),
            "header:<ID:7> txn:<compare:<result:GREATER target:MOD key:\"a\" mod_revision:0 target:VALUE \
             key:\"k3\" value_size:2 > success:<request_put:<key:\"a\" value_size:1 >> \
             failure:<request_put:<key:\"x\" value_size:1 > request_range:{key:\"a\"}>>"
        );
        assert_eq!(
            RequestText::of_txn(&pb::TxnRequest::default()),
            "compare:<> success:<> failure:<>"
        );
    }

    #[test]
    fn long_output_is_truncated() {
        let text = RequestText::of_put(&put(&"ä".repeat(MAX_TEXT_BYTES), "v"));
        assert!(text.len() <= MAX_TEXT_BYTES + 3 && text.ends_with("..."));
    }
}
