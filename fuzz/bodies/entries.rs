//! Fuzz body for untrusted log entries. Each entry is prefixed with its length in two bytes.

#[path = "../../crates/state/apply/tests/integration/support.rs"]
mod support;

use api::raftpb::ConfChange;
use apply::Request;
use bytes::Bytes;
use prost::Message;

use support::{Host, NOW};

/// Applies the entries up to the first fatal one. The resulting database must survive a restart.
pub fn run(input: &[u8]) {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), 0);
    let mut rest = input;
    while let Some((length, after)) = rest.split_first_chunk::<2>() {
        let length = usize::from(u16::from_be_bytes(*length)).min(after.len());
        let (data, next) = after.split_at(length);
        rest = next;
        if !apply(&mut host, data) {
            // The member would exit in the middle of this entry.
            drop(host);
            drop(Host::open(dir.path(), 0));
            return;
        }
    }
    let before = host.store.hashes().hash_kv(0).unwrap();
    drop(host);
    let again = Host::open(dir.path(), 0);
    assert_eq!(again.store.hashes().hash_kv(0).unwrap(), before);
}

/// Applies one entry and returns whether the member would keep running.
fn apply(host: &mut Host, data: &[u8]) -> bool {
    let at = host.next();
    if let Ok(request) = Request::decode(&Bytes::copy_from_slice(data)) {
        return host.machine.apply(at, request, true, NOW).is_ok();
    }
    let Ok(change) = ConfChange::decode(data) else {
        return false;
    };
    match host.machine.apply_conf_change(at, &change) {
        Ok(verdict) if verdict.for_raft.is_some() => host.machine.end_conf_change(at, None),
        Ok(_) => {}
        Err(_) => return false,
    }
    true
}
