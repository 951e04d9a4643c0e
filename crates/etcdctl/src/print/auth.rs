//! Output of the user, role and auth commands.

use api::authpb::Permission;
use api::authpb::permission::Type;
use api::etcdserverpb::{
    AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse, AuthUserGetResponse,
    AuthUserListResponse,
};

use super::{Buffer, Fields, Json, Lines, Printable, as_message};

/// The `range_end` of a permission that extends to the end of the keyspace.
const OPEN_RANGE_END: &[u8] = b"\0";

impl Printable for AuthStatusResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        lines.line(format_args!("Authentication Status: {}", self.enabled));
        lines.line(format_args!("AuthRevision: {}", self.auth_revision));
    }

    as_message!();
}

impl Printable for AuthUserListResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        for user in &self.users {
            lines.line(user);
        }
    }

    as_message!();
}

impl Printable for AuthRoleListResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        for role in &self.roles {
            lines.line(role);
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.header.as_ref());
        fields.list("Roles", &self.roles);
        true
    }

    as_message!();
}

/// The output of `user get`.
#[derive(Clone, Copy, Debug)]
pub struct UserInfo<'a> {
    /// Name of the user.
    pub name: &'a str,
    /// The server's response.
    pub response: &'a AuthUserGetResponse,
}

impl Printable for UserInfo<'_> {
    fn simple(&self, lines: &mut Lines<'_>) {
        lines.line(format_args!("User: {}", self.name));
        let roles: String = self
            .response
            .roles
            .iter()
            .flat_map(|role| [" ", role])
            .collect();
        lines.line(format_args!("Roles:{roles}"));
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        self.response.write(out);
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(self.response);
        true
    }
}

/// The output of `role get`.
#[derive(Clone, Copy, Debug)]
pub struct RoleInfo<'a> {
    /// Name of the role.
    pub name: &'a str,
    /// The server's response.
    pub response: &'a AuthRoleGetResponse,
}

impl Printable for RoleInfo<'_> {
    fn simple(&self, lines: &mut Lines<'_>) {
        lines.line(format_args!("Role {}", self.name));
        // The `root` role has no stored permissions, but implicitly has all of them.
        let all = [Permission {
            perm_type: Type::Readwrite.into(),
            key: bytes::Bytes::new(),
            range_end: OPEN_RANGE_END.into(),
        }];
        let permissions = match &self.response.perm[..] {
            [] if self.name == "root" => &all,
            stored => stored,
        };
        for (head, kind) in [("KV Read:", Type::Read), ("KV Write:", Type::Write)] {
            lines.line(head);
            for permission in permissions {
                if [kind, Type::Readwrite].contains(&permission.perm_type()) {
                    push_permission(permission, lines);
                }
            }
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.response.header.as_ref());
        for permission in &self.response.perm {
            let kind = permission.perm_type().as_str_name();
            fields.value("PermType", format_args!(" {kind}"));
            fields.quoted("Key", &permission.key);
            fields.quoted("RangeEnd", &permission.range_end);
        }
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        self.response.write(out);
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(self.response);
        true
    }
}

fn push_permission(permission: &Permission, lines: &mut Lines<'_>) {
    let key = &permission.key[..];
    let end = &permission.range_end[..];
    lines.bytes(b"\t");
    if end.is_empty() {
        lines.bytes(key);
    } else {
        push_interval(key, end, lines);
        if !key.is_empty() && client::prefix_end(key) == end {
            lines.bytes(b" (prefix ");
            lines.bytes(key);
            lines.bytes(b")");
        }
    }
    lines.bytes(b"\n");
}

fn push_interval(key: &[u8], end: &[u8], lines: &mut Lines<'_>) {
    lines.bytes(b"[");
    lines.bytes(key);
    lines.bytes(b", ");
    if end == OPEN_RANGE_END {
        lines.bytes(b"<open ended>");
    } else {
        lines.bytes(end);
        lines.bytes(b")");
    }
}

/// Returns the message of `role revoke-permission`. `range_end` is the one in the request.
pub fn permission_revoked(role: &str, key: &[u8], range_end: &[u8]) -> Vec<u8> {
    Buffer::collect(|out| {
        let mut lines = Lines::new(out, false);
        lines.bytes(b"Permission of ");
        if range_end.is_empty() {
            lines.bytes(b"key ");
            lines.bytes(key);
        } else {
            lines.bytes(b"range ");
            push_interval(key, range_end, &mut lines);
        }
        lines.bytes(format!(" is revoked from role {role}").as_bytes());
    })
}
