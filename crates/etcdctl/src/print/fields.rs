//! The `fields` output format: one `"Name" : value` per line.

use std::fmt::Display;
use std::io::Write as _;

use api::RawKv;
use api::etcdserverpb::ResponseHeader;
use go_compat::{Hex, quote_bytes};

use super::LeaseId;

/// Output buffer for the `fields` format.
#[derive(Debug)]
pub struct Fields {
    pub(super) out: Vec<u8>,
    hex: bool,
}

impl Fields {
    /// Creates an empty buffer. `hex` applies to cluster, member and lease IDs.
    pub const fn new(hex: bool) -> Self {
        Self {
            out: Vec::new(),
            hex,
        }
    }

    /// Adds an unquoted value, such as a number or a boolean.
    pub fn value(&mut self, name: &str, value: impl Display) {
        // Writing to memory does not fail.
        let _ = writeln!(self.out, "\"{name}\" : {value}");
    }

    /// Adds a quoted string.
    pub fn quoted(&mut self, name: &str, quoted: impl AsRef<[u8]>) {
        self.value(name, quote_bytes(quoted.as_ref()));
    }

    /// Adds several quoted strings on one line.
    pub fn list(&mut self, name: &str, texts: &[String]) {
        let texts: Vec<_> = texts.iter().map(|text| go_compat::quote(text)).collect();
        let texts = texts.iter().flat_map(|text| [" ", text]);
        // Writing to memory does not fail.
        let _ = writeln!(self.out, "\"{name}\" :{}", texts.collect::<String>());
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
            self.value(name, id);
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

    /// Adds a key-value pair, with `prefix` before each field name.
    pub fn kv(&mut self, prefix: &str, kv: &RawKv) {
        let kv = kv.to_kv();
        self.quoted(&format!("{prefix}Key"), &kv.key);
        self.value(&format!("{prefix}CreateRevision"), kv.create_revision);
        self.value(&format!("{prefix}ModRevision"), kv.mod_revision);
        self.value(&format!("{prefix}Version"), kv.version);
        self.quoted(&format!("{prefix}Value"), &kv.value);
        self.lease(&format!("{prefix}Lease"), kv.lease);
    }

    /// Adds an empty line, which ends a group of fields.
    pub fn blank_line(&mut self) {
        self.out.push(b'\n');
    }
}
