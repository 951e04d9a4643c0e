//! Chains: writes of `make-mirror` that are sent at once, so that they share the destination's syncs.
//!
//! Each write must still get its own revision, in the order of the source, and gRPC does not order
//! calls. So each *link* of a chain requires that a key which the previous link puts has changed. A
//! link that overtakes its predecessor fails, as do all after it, and the mirror sends them again.
//!
//! No key occurs twice in a chain. Repeating a link therefore never undoes a later one.

use std::collections::HashSet;

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{Compare, TxnRequest};
use bytes::Bytes;
use client::key;
use prost::Message as _;

use super::mirror_doubts::is_put;
use super::mirror_writer::{keys, transaction};

/// Maximum size of a link in bytes. It fits into one HTTP/2 frame: the frames of larger requests
/// alternate, so that those would overtake each other.
const MAX_LINK_BYTES: usize = 16_000;

/// Returns the links for as many of the first `writes` as can form a chain. `guard` compares the
/// anchor, and `latest` is the revision of the mirror's last write.
pub(super) fn chain(writes: &[Vec<Request>], guard: &Compare, latest: i64) -> Vec<TxnRequest> {
    let mut links = Vec::new();
    let mut written = HashSet::<&Bytes>::new();
    let mut compares = vec![guard.clone()];
    for changes in writes {
        let link = transaction(compares, changes);
        if link.encoded_len() > MAX_LINK_BYTES
            || !keys(changes).all(|(name, _)| written.insert(name))
        {
            break;
        }
        links.push(link);
        // After a change of the anchor, the guard would fail.
        let put = keys(changes).find(|(_, change)| is_put(change));
        let (Some((name, _)), false) = (put, written.contains(&guard.key)) else {
            break;
        };
        let has_changed = key(name.clone()).mod_revision().greater_than(latest);
        compares = vec![guard.clone(), has_changed];
    }
    links
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_ends_where_its_order_could_not_be_enforced() {
        let put = |name: &'static str| vec![Request::RequestPut(client::put(name, "value"))];
        let delete = vec![Request::RequestDeleteRange(client::delete("gone"))];
        let large = vec![Request::RequestPut(client::put(
            "large",
            vec![0; MAX_LINK_BYTES],
        ))];
        let guard = key("anchor").mod_revision().equals(3);
        for (second, length) in [
            (put("b"), 3),
            (put("anchor"), 2),
            (delete, 2),
            (put("a"), 1),
            (large, 1),
        ] {
            let links = chain(&[put("a"), second, put("c")], &guard, 7);
            assert_eq!(links.len(), length);
            assert!(links.iter().all(|link| link.compare[0] == guard));
            for (link, previous) in links[1..].iter().zip(["a", "b"]) {
                assert_eq!(
                    link.compare[1],
                    key(previous).mod_revision().greater_than(7)
                );
            }
        }
    }
}
