//! Browsing of the keyspace as a tree: listings, search and the history of a key. All of it reads
//! only the index, in pages of bounded size and cost.

use bytes::Bytes;
use memchr::memmem::Finder;

use crate::Store;
use crate::index::{Entry, Tree, Usage};
use crate::span::Span;

/// The lowest key that a client can use. A revision bump leaves a record with an empty key.
const LOWEST_KEY: &[u8] = &[0];
/// A page ends once its names have this many bytes.
const MAX_PAGE_BYTES: usize = 1 << 20;
/// Number of index leaves that a search takes at a time.
const SEARCH_STEP_LEAVES: usize = 256;
/// What visiting a key costs a search in addition to the key's length, in bytes.
const SEARCH_KEY_COST: usize = 64;
/// The cost after which a search returns: about 400,000 short keys.
const MAX_SEARCH_COST: usize = 32 << 20;

/// Disjoint key ranges in ascending order. An end is exclusive, and `None` means no upper bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRanges(pub Vec<(Bytes, Option<Bytes>)>);

/// A key or a prefix in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Child {
    /// The whole key, or the whole prefix including its final `/`.
    pub name: Bytes,
    /// Whether `name` stands for all keys that start with it.
    pub is_prefix: bool,
    /// What it stores.
    pub usage: Usage,
}

/// A page of a listing or of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// What the whole prefix stores.
    pub total: Usage,
    /// The results in key order.
    pub children: Vec<Child>,
    /// The key at which the next page starts, if there may be one.
    pub next: Option<Bytes>,
}

/// One change of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// The revision of the change.
    pub revision: i64,
    /// Whether it deleted the key.
    pub is_deletion: bool,
    /// The size of its record.
    pub bytes: u64,
}

/// Returns the child prefix that contains `key`, below a prefix of `length` bytes, or `None` if the
/// key is itself a child. If the prefix lacks a final `/`, one directly after it does not end a
/// child, so that the children of `` and of `/a` are `/a/` and `/a/b/`. Otherwise it ends the child
/// with the empty name, `/a//`.
pub fn child_prefix(key: &[u8], length: usize) -> Option<&[u8]> {
    let start = length + usize::from(!key.get(..length)?.ends_with(b"/"));
    let separator = memchr::memchr(b'/', key.get(start..)?)?;
    Some(&key[..=start + separator])
}

/// Returns the lowest key above all keys with this prefix, if there is one.
fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix[..=prefix.iter().rposition(|byte| *byte != 0xff)?].to_vec();
    *end.last_mut()? += 1;
    Some(end)
}

impl KeyRanges {
    /// Returns whether one of the ranges contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        let all = Span {
            start: key,
            end: None,
        };
        self.within(all)
            .next()
            .is_some_and(|span| span.start == key)
    }

    /// Returns the parts of `span` that the ranges contain.
    fn within<'a>(&'a self, span: Span<'a>) -> impl Iterator<Item = Span<'a>> {
        let ends_before = |end: &Option<Bytes>| end.as_deref().is_some_and(|end| end <= span.start);
        let first = self.0.partition_point(|(_, end)| ends_before(end));
        let ranges = self.0[first..].iter();
        let ranges = ranges.take_while(move |(start, _)| span.before_end(start));
        ranges.map(move |(start, end)| Span {
            start: span.start.max(&start[..]),
            end: end.as_deref().into_iter().chain(span.end).min(),
        })
    }

    fn usage(&self, tree: &Tree, span: Span<'_>) -> Usage {
        self.within(span)
            .fold(Usage::default(), |sum, part| sum + tree.usage(part))
    }

    /// Returns the first key of `span` that the ranges contain, as a child of a prefix of `length`
    /// bytes.
    fn first_child(&self, tree: &Tree, span: Span<'_>, length: usize) -> Option<Child> {
        let mut child = self.within(span).find_map(|part| {
            let mut from = Box::from(part.start);
            loop {
                let part = Span {
                    start: &from,
                    ..part
                };
                let leaves = tree.leaves(part, 1);
                if let Some(entry) = leaves.entries(part).next() {
                    return Some(key_child(entry));
                }
                from = leaves.next?;
            }
        })?;
        if let Some(prefix) = child_prefix(&child.name, length) {
            let name = Bytes::copy_from_slice(prefix);
            let end = prefix_end(prefix);
            let usage = self.usage(
                tree,
                Span {
                    start: &name,
                    end: end.as_deref(),
                },
            );
            child = Child {
                name,
                is_prefix: true,
                usage,
            };
        }
        Some(child)
    }
}

fn key_child(entry: &Entry) -> Child {
    Child {
        name: Bytes::copy_from_slice(entry.key()),
        is_prefix: false,
        usage: entry.usage(),
    }
}

/// Reads the keys of a store as a hierarchy, from the index alone.
#[derive(Clone, Copy, Debug)]
pub struct Browser<'s>(pub(crate) &'s Store);

impl Browser<'_> {
    /// Returns what one key stores, or `None` while the index is being rebuilt.
    pub fn key_usage(self, key: &[u8]) -> Option<Usage> {
        let state = self.0.read();
        (!state.is_rebuilding).then(|| state.tree.get(key).map_or_default(Entry::usage))
    }

    /// Returns what a prefix stores, or only its part `within` some ranges. Returns `None` while
    /// the index is being rebuilt.
    pub fn prefix_usage(self, prefix: &[u8], within: Option<&KeyRanges>) -> Option<Usage> {
        let end = prefix_end(prefix);
        let span = Span {
            start: prefix.max(LOWEST_KEY),
            end: end.as_deref(),
        };
        // A clone of the tree would make the writer copy the nodes that it changes.
        let usage = |span: Span<'_>| {
            let state = self.0.read();
            (!state.is_rebuilding).then(|| state.tree.usage(span))
        };
        match within {
            Some(ranges) => ranges
                .within(span)
                .try_fold(Usage::default(), |sum, part| Some(sum + usage(part)?)),
            None => usage(span),
        }
    }

    /// Returns what all keys store now, and what they would after a compaction at `revision`. This
    /// visits the whole index.
    pub fn usage_around_compaction(self, revision: i64) -> [Usage; 2] {
        let mut total = Usage::default();
        let mut freed = Usage::default();
        let mut next = Some(Box::<[u8]>::default());
        while let Some(start) = next.take() {
            let span = Span {
                start: &start,
                end: None,
            };
            let tree = self.0.read_rebuilt().tree.clone();
            let leaves = tree.leaves(span, SEARCH_STEP_LEAVES);
            for entry in leaves.entries(span) {
                total += entry.usage();
                let kept = entry.kept_for_hash(revision);
                for (stamp, _) in entry.changes() {
                    if stamp.revision().main < revision && Some(stamp.revision()) != kept {
                        freed.records += 1;
                        freed.bytes += stamp.size();
                    }
                }
            }
            next = leaves.next;
        }
        [total, total - freed]
    }

    /// Lists up to `limit` children of `prefix`, starting at key `from`. Only keys in `visible`
    /// count. Each child costs a few lookups, however many keys it has.
    ///
    /// Children whose keys are all deleted but not yet compacted are included.
    pub fn children(self, visible: &KeyRanges, prefix: &[u8], from: &[u8], limit: usize) -> Page {
        let tree = self.0.read_rebuilt().tree.clone();
        let end = prefix_end(prefix);
        let all = Span {
            start: prefix.max(LOWEST_KEY),
            end: end.as_deref(),
        };
        let mut page = Page {
            total: visible.usage(&tree, all),
            ..Page::default()
        };
        let mut cursor = Some(from.max(all.start).to_vec());
        let mut bytes = 0;
        while let Some(start) = cursor.take()
            && let Some(child) = visible.first_child(
                &tree,
                Span {
                    start: &start,
                    ..all
                },
                prefix.len(),
            )
        {
            if page.children.len() >= limit || bytes >= MAX_PAGE_BYTES {
                page.next = Some(child.name);
                break;
            }
            cursor = if child.is_prefix {
                prefix_end(&child.name)
            } else {
                Some([&child.name[..], &[0]].concat())
            };
            bytes += child.name.len();
            page.children.push(child);
        }
        page
    }

    /// Finds up to `limit` live keys in `visible` that start with `prefix` and contain `text`,
    /// starting at key `from`. The search stops early, with [`Page::next`], after a bounded amount
    /// of work.
    pub fn search(
        self,
        visible: &KeyRanges,
        prefix: &[u8],
        text: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Page {
        let finder = Finder::new(text);
        let end = prefix_end(prefix);
        let all = Span {
            start: prefix.max(LOWEST_KEY),
            end: end.as_deref(),
        };
        let tree = || self.0.read_rebuilt().tree.clone();
        let mut page = Page {
            total: visible.usage(&tree(), all),
            ..Page::default()
        };
        let mut cost = 0;
        let mut bytes = 0;
        for part in visible.within(Span {
            start: from.max(all.start),
            ..all
        }) {
            let mut next = Some(Box::from(part.start));
            while let Some(start) = next.take() {
                let part = Span {
                    start: &start,
                    ..part
                };
                let leaves = tree().leaves_at(part, i64::MAX, SEARCH_STEP_LEAVES);
                for entry in leaves.entries(part) {
                    if page.children.len() >= limit
                        || bytes >= MAX_PAGE_BYTES
                        || cost >= MAX_SEARCH_COST
                    {
                        page.next = Some(Bytes::copy_from_slice(entry.key()));
                        return page;
                    }
                    cost += SEARCH_KEY_COST + entry.key().len();
                    if entry.is_live() && finder.find(entry.key()).is_some() {
                        bytes += entry.key().len();
                        page.children.push(key_child(entry));
                    }
                }
                next = leaves.next;
            }
        }
        page
    }

    /// Returns up to `limit` changes of `key` before revision `before`, newest first. The oldest
    /// may precede the compacted revision; its value is readable at that revision.
    pub fn key_history(self, key: &[u8], before: i64, limit: usize) -> Vec<Change> {
        let state = self.0.read_rebuilt();
        let entry = state.tree.get(key).cloned();
        let last = state.current;
        let compacted = state.compacted;
        drop(state);
        let mut changes = std::collections::VecDeque::<Change>::new();
        for (stamp, is_deletion) in entry.iter().flat_map(Entry::changes) {
            let revision = stamp.revision().main;
            if revision <= compacted {
                // The compaction has yet to drop the earlier ones.
                changes.clear();
            }
            if revision > last || revision >= before {
                continue;
            }
            if changes
                .front()
                .is_some_and(|newest| newest.revision == revision)
            {
                changes.pop_front();
            }
            changes.push_front(Change {
                revision,
                is_deletion,
                bytes: stamp.size(),
            });
            changes.truncate(limit);
        }
        changes.into()
    }
}
