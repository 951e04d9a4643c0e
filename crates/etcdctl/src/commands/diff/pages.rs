//! The keys of one member in key order, read a page at a time.

use std::collections::VecDeque;

use api::RawKv;
use api::etcdserverpb::RangeRequest;
use api::mvccpb::KeyValue;
use bytes::Bytes;
use cli::Failure;
use client::Code;
use prost::Message as _;

use super::members::Member;

/// The keys of the first page, which is small because the size of the values is unknown.
const FIRST_PAGE_KEYS: i64 = 16;
/// The most keys of a page. etcd counts the rest of the range for each page, so small ones are slow.
const MAX_PAGE_KEYS: i64 = 8192;
/// The size that a page should have, in bytes.
const PAGE_BYTES: i64 = 4 << 20;
/// The factor by which a page grows at most, and shrinks after one that was too large.
const STEP: i64 = 8;

/// A position in one member's keys.
pub(super) struct Pages<'a> {
    member: &'a Member,
    /// The request for the next page, unless the last one has been read.
    next: Option<RangeRequest>,
    pairs: VecDeque<KeyValue>,
}

impl<'a> Pages<'a> {
    pub fn new(member: &'a Member, range: &RangeRequest, revision: i64) -> Self {
        let first = RangeRequest {
            limit: FIRST_PAGE_KEYS,
            revision,
            ..range.clone()
        };
        Self {
            member,
            next: Some(first),
            pairs: VecDeque::new(),
        }
    }

    /// Returns whether [`Self::fill`] must run before [`Self::next_key`] is known.
    pub fn needs_page(&self) -> bool {
        self.pairs.is_empty() && self.next.is_some()
    }

    /// Reads the next page, if the previous one is used up.
    pub async fn fill(&mut self) -> Result<(), Failure> {
        while self.pairs.is_empty()
            && let Some(request) = &mut self.next
        {
            let page = match self.member.read(request.clone()).await {
                Err(error) if error.code() == Code::ResourceExhausted && request.limit > 1 => {
                    request.limit = (request.limit / STEP).max(1);
                    continue;
                }
                result => result.map_err(|error| self.member.failure(&error))?,
            };
            match page.kvs.last() {
                Some(last) if page.more => {
                    request.key = [last.key_slice(), b"\0"].concat().into();
                    let fitting = request.limit * PAGE_BYTES / page.encoded_len() as i64;
                    request.limit = fitting.clamp(1, MAX_PAGE_KEYS.min(request.limit * STEP));
                }
                _ => self.next = None,
            }
            self.pairs = page.kvs.iter().map(RawKv::to_kv).collect();
        }
        Ok(())
    }

    /// Returns the next key, or `None` at the end of the range.
    pub fn next_key(&self) -> Option<&Bytes> {
        self.pairs.front().map(|pair| &pair.key)
    }

    /// Takes the next pair if it has this key.
    pub fn take(&mut self, key: &Bytes) -> Option<KeyValue> {
        self.pairs.pop_front_if(|pair| pair.key == key)
    }
}
