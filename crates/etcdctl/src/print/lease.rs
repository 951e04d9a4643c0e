//! Output of the `lease` commands.
//!
//! Go's client has its own types for these responses, which embed the header. Their JSON therefore
//! has the header's fields at the top level, and their protobuf encoding is only the header.

use std::fmt;

use api::etcdserverpb::{
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseTimeToLiveResponse,
    ResponseHeader,
};

use super::json::NullIfEmpty;
use super::{Buffer, Fields, JsonFields, Lines, Object, Printable};

/// A lease ID as users see and type it: 16 characters of hexadecimal, including any minus sign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseId(pub i64);

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            id @ 0.. => write!(f, "{id:016x}"),
            id => write!(f, "-{:015x}", id.unsigned_abs()),
        }
    }
}

fn header_members(header: Option<&ResponseHeader>, object: &mut Object<'_>) {
    if let Some(header) = header {
        header.members(object);
    }
}

impl Printable for LeaseGrantResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        let id = LeaseId(self.id);
        let ttl = self.ttl;
        lines.line(format_args!("lease {id} granted with TTL({ttl}s)"));
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.header.as_ref());
        fields.lease("ID", self.id);
        fields.value("TTL", self.ttl);
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        Object::write(out, |object| {
            header_members(self.header.as_ref(), object);
            object.always("ID", &self.id);
            object.always("TTL", &self.ttl);
            object.always("Error", &self.error);
        });
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(&self.header.unwrap_or_default());
        true
    }
}

impl Printable for LeaseKeepAliveResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        let id = LeaseId(self.id);
        let ttl = self.ttl;
        lines.line(format_args!("lease {id} keepalived with TTL({ttl})"));
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.header.as_ref());
        fields.lease("ID", self.id);
        fields.value("TTL", self.ttl);
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        Object::write(out, |object| {
            header_members(self.header.as_ref(), object);
            object.always("ID", &self.id);
            object.always("TTL", &self.ttl);
        });
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(&self.header.unwrap_or_default());
        true
    }
}

/// The output of `lease timetolive`.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTimeToLive<'a> {
    /// The server's response.
    pub response: &'a LeaseTimeToLiveResponse,
    /// Whether the attached keys were requested.
    pub keys: bool,
}

impl Printable for LeaseTimeToLive<'_> {
    fn simple(&self, lines: &mut Lines<'_>) {
        let response = self.response;
        let id = LeaseId(response.id);
        let ttl = response.ttl;
        let granted = response.granted_ttl;
        if granted == 0 && ttl == -1 {
            return lines.line(format_args!("lease {id} already expired"));
        }
        lines.bytes(
            format!("lease {id} granted with TTL({granted}s), remaining({ttl}s)").as_bytes(),
        );
        if self.keys {
            lines.bytes(b", attached keys([");
            for (at, key) in response.keys.iter().enumerate() {
                if at > 0 {
                    lines.bytes(b" ");
                }
                lines.bytes(key);
            }
            lines.bytes(b"])");
        }
        lines.bytes(b"\n");
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.response.header.as_ref());
        fields.lease("ID", self.response.id);
        fields.value("TTL", self.response.ttl);
        fields.value("GrantedTTL", self.response.granted_ttl);
        for key in &self.response.keys {
            fields.quoted("Key", key);
        }
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        Object::write(out, |object| {
            header_members(self.response.header.as_ref(), object);
            object.always("id", &self.response.id);
            object.always("ttl", &self.response.ttl);
            object.always("granted-ttl", &self.response.granted_ttl);
            object.always("keys", &NullIfEmpty(&self.response.keys));
        });
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(&self.response.header.unwrap_or_default());
        true
    }
}

impl Printable for LeaseLeasesResponse {
    fn simple(&self, lines: &mut Lines<'_>) {
        lines.line(format_args!("found {} leases", self.leases.len()));
        for lease in &self.leases {
            lines.line(LeaseId(lease.id));
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        fields.header(self.header.as_ref());
        for lease in &self.leases {
            fields.lease("ID", lease.id);
        }
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        Object::write(out, |object| {
            header_members(self.header.as_ref(), object);
            object.always("leases", &self.leases);
        });
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(&self.header.unwrap_or_default());
        true
    }
}

impl JsonFields for api::etcdserverpb::LeaseStatus {
    fn members(&self, object: &mut Object<'_>) {
        object.always("id", &self.id);
    }
}
