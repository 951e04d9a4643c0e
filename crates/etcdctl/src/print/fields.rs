//! The `fields` output format: one `"Name" : value` per line.

use core::fmt::NumBuffer;
use std::fmt::Display;

use api::RawKv;
use api::etcdserverpb::ResponseHeader;
use go_compat::{Hex, push_quoted};

use super::{Buffer, LeaseId};

const PAIR_NAMES: [&str; 6] = [
    "Key",
    "CreateRevision",
    "ModRevision",
    "Version",
    "Value",
    "Lease",
];
const PREVIOUS_PAIR_NAMES: [&str; 6] = [
    "PrevKey",
    "PrevCreateRevision",
    "PrevModRevision",
    "PrevVersion",
    "PrevValue",
    "PrevLease",
];

/// Writer of the `fields` format.
#[derive(Debug)]
pub struct Fields<'a> {
    out: &'a mut Buffer,
    hex: bool,
}

impl<'a> Fields<'a> {
    /// Creates a writer that adds to `out`. `hex` applies to cluster, member and lease IDs.
    pub const fn new(out: &'a mut Buffer, hex: bool) -> Self {
        Self { out, hex }
    }

    fn line(&mut self, name: &str, add_value: impl FnOnce(&mut Buffer)) {
        self.out.push("\"");
        self.out.push(name);
        self.out.push("\" : ");
        add_value(self.out);
        self.out.push("\n");
    }

    /// Adds an unquoted value, such as a number or a boolean.
    pub fn value(&mut self, name: &str, value: impl Display) {
        self.line(name, |out| out.text(value));
    }

    /// Like [`Fields::value`], but faster.
    fn number(&mut self, name: &str, number: i64) {
        self.line(name, |out| {
            out.push(number.format_into(&mut NumBuffer::new()));
        });
    }

    /// Adds a quoted string.
    pub fn quoted(&mut self, name: &str, quoted: impl AsRef<[u8]>) {
        self.line(name, |out| out.encode(quoted.as_ref(), push_quoted));
    }

    /// Adds several quoted strings on one line.
    pub fn list(&mut self, name: &str, texts: &[String]) {
        self.out.text(format_args!("\"{name}\" :"));
        for text in texts {
            self.out.push(" ");
            self.out.encode(text.as_bytes(), push_quoted);
        }
        self.out.push("\n");
    }

    /// Adds a cluster or member ID.
    pub fn id(&mut self, name: &str, id: u64) {
        if self.hex {
            self.value(name, Hex(id));
        } else {
            self.value(name, id);
        }
    }

    /// Adds a lease ID.
    pub fn lease(&mut self, name: &str, id: i64) {
        if self.hex {
            self.value(name, LeaseId(id));
        } else {
            self.number(name, id);
        }
    }

    /// Adds the response header. A revision of 0 is omitted.
    pub fn header(&mut self, header: Option<&ResponseHeader>) {
        let header = header.copied().unwrap_or_default();
        self.id("ClusterID", header.cluster_id);
        self.id("MemberID", header.member_id);
        if header.revision > 0 {
            self.value("Revision", header.revision);
        }
        self.value("RaftTerm", header.raft_term);
    }

    /// Adds a key-value pair.
    pub fn kv(&mut self, kv: &RawKv) {
        self.pair(&PAIR_NAMES, kv);
    }

    /// Adds the key-value pair from before a change.
    pub fn previous_kv(&mut self, kv: &RawKv) {
        self.pair(&PREVIOUS_PAIR_NAMES, kv);
    }

    fn pair(&mut self, [key, created, modified, version, value, lease]: &[&str; 6], kv: &RawKv) {
        let kv = kv.to_kv();
        self.quoted(key, &kv.key);
        self.number(created, kv.create_revision);
        self.number(modified, kv.mod_revision);
        self.number(version, kv.version);
        self.quoted(value, &kv.value);
        self.lease(lease, kv.lease);
    }

    /// Adds an empty line, which ends a group of fields.
    pub fn blank_line(&mut self) {
        self.out.push("\n");
    }
}
