//! Traces: follow a head's predecessors back to the full copy from which it is restored. A trace
//! takes one partial listing at a time, so its memory does not depend on the length of the chain.

use std::collections::HashMap;

use crate::{Digest, History, Kind, Name, format};

/// The full copy from which a head is restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Base {
    /// The head cannot be restored.
    #[default]
    Missing,
    /// The chain is intact as far as it has been listed, which is not yet to a full copy.
    Untraced,
    /// The chain is intact back to this one.
    Copy(Name),
}

impl Base {
    pub fn copy(self) -> Option<Name> {
        match self {
            Self::Copy(name) => Some(name),
            Self::Missing | Self::Untraced => None,
        }
    }
}

/// A trace, and what it has found so far.
#[derive(Clone, Debug)]
pub(super) struct Trace {
    /// The sequence number and the ID of the next manifest.
    next: (u64, Digest),
    pub base: Base,
    /// The size of the increments in bytes.
    pub bytes: u64,
    /// Whether a part of the chain is encrypted.
    pub needs_key: bool,
    /// Whether a full copy after the base is damaged.
    pub has_damaged_copy: bool,
}

impl Trace {
    pub fn new(head: &Name) -> Self {
        Self {
            next: (head.sequence, head.id),
            base: Base::Untraced,
            bytes: 0,
            needs_key: false,
            has_damaged_copy: false,
        }
    }

    /// Returns the sequence number that the trace has reached.
    pub fn sequence(&self) -> u64 {
        self.next.0
    }

    /// Continues through `part`, a listing that includes the group of [`Trace::sequence`]. Returns
    /// the manifests of the chain in it, newest first.
    pub fn advance(&mut self, part: &History) -> Vec<Name> {
        let first = part.entries.first();
        let first_group = first.map_or(0, |entry| format::group_of(entry.name.sequence));
        let nodes = part.nodes().map(|e| ((e.name.sequence, e.name.id), e));
        let nodes: HashMap<_, _> = nodes.collect();
        let copies = part.copies_by_predecessor();
        let mut chain = Vec::new();
        while self.base == Base::Untraced && format::group_of(self.sequence()) >= first_group {
            match (nodes.get(&self.next), copies.get(&self.next.1)) {
                (Some(_), Some(copy)) => self.base = Base::Copy(*copy),
                (Some(node), None) if node.is_complete && node.name.kind == Kind::Start => {
                    self.base = Base::Copy(node.name);
                }
                (Some(node), None) if node.is_complete && node.name.sequence > 0 => {
                    self.next = (node.name.sequence - 1, node.name.previous);
                    self.bytes = self.bytes.saturating_add(node.name.bytes);
                    chain.push(node.name);
                }
                _ => self.base = Base::Missing,
            }
        }
        chain.extend(self.base.copy());
        let encrypted = part.encrypted_uploads();
        self.needs_key |= chain.iter().any(|name| encrypted.contains(&name.upload));
        self.has_damaged_copy |= part.entries.iter().any(|entry| {
            entry.name.kind == Kind::Full && entry.name.sequence > self.next.0 && !entry.is_complete
        });
        chain
    }
}
