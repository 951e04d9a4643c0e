//! Read access to buckets.

use crate::changes::{BucketId, Changes};
use crate::cursor::Cursor;
use crate::error::{Error, corrupt};
use crate::format::{BUCKET_HEADER_LEN, BucketHeader, ELEMENT_BUCKET, MAX_DEPTH};
use crate::leaves::Leaves;
use crate::multi_get;
use crate::page::{Element, Page};
use crate::space::{NodeRef, ReadAhead, Space, View};

/// Read-only view of a bucket in a transaction. Returned slices live as long as the transaction.
#[derive(Clone, Copy, Debug)]
pub struct Bucket<'a> {
    space: Space<'a>,
    root: NodeRef<'a>,
    sequence: u64,
    /// In a write transaction, gives access to the changes of nested buckets.
    changed: Option<(&'a Changes, BucketId)>,
}

impl<'a> Bucket<'a> {
    pub(crate) fn new(space: Space<'a>, root: NodeRef<'a>, sequence: u64) -> Self {
        Self {
            space,
            root,
            sequence,
            changed: None,
        }
    }

    pub(crate) fn with_changes(self, changes: &'a Changes, id: BucketId) -> Self {
        Self {
            changed: Some((changes, id)),
            ..self
        }
    }

    /// Decodes a bucket value: the header, followed by a page image if the bucket is inline.
    pub(crate) fn from_value(space: Space<'a>, element: Element<'a>) -> Result<Self, Error> {
        let header = BucketHeader::decode(element.value)
            .ok_or(corrupt(0, "bucket value shorter than its header"))?;
        let root = if header.root == 0 {
            let location = element.location.plus(element.key.len() + BUCKET_HEADER_LEN);
            NodeRef::Inline(Page::inline(&element.value[BUCKET_HEADER_LEN..], location)?)
        } else {
            NodeRef::Page(header.root)
        };
        Ok(Self::new(space, root, header.sequence))
    }

    pub(crate) fn space(&self) -> &Space<'a> {
        &self.space
    }

    pub(crate) fn root(&self) -> NodeRef<'a> {
        self.root
    }

    /// Returns the leaf element for `key`, whether it holds a value or a bucket. Its value is not
    /// requested from the disk.
    pub(crate) fn element(&self, key: &[u8]) -> Result<Option<Element<'a>>, Error> {
        element_in(&self.leaf(key, ReadAhead::Off)?, key)
    }

    /// Like [`Bucket::element`], but also requests the value.
    pub(crate) fn element_without_read_ahead(
        &self,
        key: &[u8],
    ) -> Result<Option<Element<'a>>, Error> {
        self.element_with_value(key, ReadAhead::Off)
    }

    fn element_with_value(
        &self,
        key: &[u8],
        read_ahead: ReadAhead,
    ) -> Result<Option<Element<'a>>, Error> {
        let leaf = self.leaf(key, read_ahead)?;
        let element = element_in(&leaf, key)?;
        self.space
            .announce_element(&leaf, element.as_ref(), read_ahead)?;
        Ok(element)
    }

    /// Returns the leaf in which `key` belongs.
    fn leaf(&self, key: &[u8], read_ahead: ReadAhead) -> Result<View<'a>, Error> {
        let mut node = self.root;
        for _ in 0..MAX_DEPTH {
            let view = self.space.view_for_search(node, read_ahead)?;
            if view.is_leaf() {
                return Ok(view);
            }
            if view.count() == 0 {
                return Err(corrupt(view.page_id(), "branch without children"));
            }
            node = view.child(view.search_child(key)?)?;
        }
        Err(corrupt(0, "tree too deep"))
    }

    /// Returns the value of `key`, or `None` if the key is missing or names a nested bucket.
    pub fn get(&self, key: &[u8]) -> Result<Option<&'a [u8]>, Error> {
        let element = self.element_with_value(key, ReadAhead::On)?;
        let element = element.filter(|it| it.flags & ELEMENT_BUCKET == 0);
        Ok(element.map(|it| it.value))
    }

    /// Like [`Bucket::get`] for each of the ascending `keys`, but faster.
    pub fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<Option<&'a [u8]>>, Error> {
        multi_get::get_many(self, keys)
    }

    /// Returns the nested bucket `name`.
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket<'a>>, Error> {
        if let Some((changes, id)) = self.changed
            && let Some(child) = changes.loaded(id, name)
        {
            return changes.view(child).map(Some);
        }
        match self.element(name)? {
            Some(element) if element.flags & ELEMENT_BUCKET != 0 => {
                Bucket::from_value(self.space, element).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Returns a cursor over all keys, including nested buckets.
    pub fn cursor(&self) -> Cursor<'a> {
        Cursor::new(self.space, self.root)
    }

    /// Returns the leaves in file order. This reads all branches.
    pub fn leaves(&self) -> Result<Leaves<'a>, Error> {
        Leaves::new(self.space, self.root)
    }

    /// Returns the bucket's application-defined sequence number. etcd leaves it at 0.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Counts the keys, including nested buckets but not their content. Reads every leaf.
    pub fn key_count(&self) -> Result<u64, Error> {
        let mut cursor = self.cursor();
        let mut count = 0;
        let mut item = cursor.first()?;
        while item.is_some() {
            count += 1;
            item = cursor.next()?;
        }
        Ok(count)
    }

    /// Returns ascending keys that split the bucket into at most `parts` ranges with roughly equal
    /// page counts, for parallel reads. Each key is the start of one range and the exclusive end of
    /// the previous one. A small bucket yields fewer keys, or none.
    pub fn split_keys(&self, parts: usize) -> Result<Vec<&'a [u8]>, Error> {
        let mut level = vec![(self.root, None)];
        for _ in 0..MAX_DEPTH {
            if level.len() >= parts.saturating_mul(4) {
                break;
            }
            let mut below: Vec<(NodeRef<'a>, Option<&'a [u8]>)> = Vec::new();
            for (node, _) in &level {
                let view = self.space.view(*node)?;
                if view.is_leaf() {
                    break;
                }
                for i in 0..view.count() {
                    below.push((view.child(i)?, Some(view.key(i)?)));
                }
                // A corrupt tree with shared pages could otherwise multiply them on every level.
                if below.len() as u64 > self.space.high_water() {
                    below.clear();
                    break;
                }
            }
            if below.len() <= level.len() {
                break;
            }
            level = below;
        }
        let parts = parts.clamp(1, level.len());
        let keys = (1..parts).filter_map(|part| level[part * level.len() / parts].1);
        Ok(keys.collect())
    }

    /// Returns the names of the nested buckets.
    pub fn buckets(&self) -> BucketNames<'a> {
        BucketNames {
            cursor: self.cursor(),
            state: IterState::Start,
        }
    }
}

fn element_in<'a>(leaf: &View<'a>, key: &[u8]) -> Result<Option<Element<'a>>, Error> {
    let (index, exact) = leaf.search(key)?;
    exact.then(|| leaf.element(index)).transpose()
}

/// Iterator over bucket names in ascending order. Stops after the first error.
#[derive(Debug)]
pub struct BucketNames<'a> {
    cursor: Cursor<'a>,
    state: IterState,
}

#[derive(Clone, Copy, Debug)]
enum IterState {
    Start,
    Middle,
    End,
}

impl<'a> BucketNames<'a> {
    fn step(&mut self) -> Result<Option<&'a [u8]>, Error> {
        loop {
            let item = match std::mem::replace(&mut self.state, IterState::Middle) {
                IterState::Start => self.cursor.first()?,
                IterState::Middle => self.cursor.next()?,
                IterState::End => None,
            };
            match item {
                Some((name, None)) => return Ok(Some(name)),
                Some(_) => {}
                None => return Ok(None),
            }
        }
    }
}

impl<'a> Iterator for BucketNames<'a> {
    type Item = Result<&'a [u8], Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let step = self.step();
        if !matches!(step, Ok(Some(_))) {
            self.state = IterState::End;
        }
        step.transpose()
    }
}
