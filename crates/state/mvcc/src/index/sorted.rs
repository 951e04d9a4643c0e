//! Sorted node contents with a cache-friendly key search.
//!
//! Adjacent keys share a prefix (`/registry/pods/…`), and each key is a separate allocation. A node
//! therefore stores the common prefix once, and the next eight bytes of each key in a contiguous
//! array. Most searches dereference only one key, to confirm the match.

/// Number of slots added when a node's vector is full. Doubling would leave half of the index's
/// memory unused.
const GROWTH_SLOTS: usize = 16;

/// Number of heads in a CPU cache line.
const HEADS_PER_LINE: usize = 8;

/// An item that has a key.
pub(crate) trait Keyed {
    /// Number of leading items whose keys are ignored in searches. They cover all keys below the
    /// next item.
    const SKIP: usize;

    fn key(&self) -> &[u8];
}

/// Items in ascending order of their keys.
#[derive(Clone, Debug)]
pub(crate) struct Sorted<T> {
    /// The common prefix of all keys, except those of skipped items.
    prefix: Box<[u8]>,
    /// The [`head`] of each key's remainder after the prefix.
    heads: Vec<u64>,
    items: Vec<T>,
}

/// Returns the first eight bytes as an integer with the same order. Shorter input is padded with
/// zeros, so the caller must compare the full keys if two heads are equal.
fn head(rest: &[u8]) -> u64 {
    match rest.first_chunk() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        None => {
            let mut bytes = [0; 8];
            bytes[..rest.len()].copy_from_slice(rest);
            u64::from_be_bytes(bytes)
        }
    }
}

/// Returns the number of ascending `heads` below `target`. It loads all cache lines at once,
/// whereas a binary search would wait for one after the other.
fn count_below(heads: &[u64], target: u64) -> usize {
    let (lines, _) = heads.as_chunks::<HEADS_PER_LINE>();
    let lines_below = lines
        .iter()
        .filter(|line| line[HEADS_PER_LINE - 1] < target);
    let start = lines_below.count() * HEADS_PER_LINE;
    let line = heads[start..].iter().take(HEADS_PER_LINE);
    start + line.filter(|head| **head < target).count()
}

/// Moves the items into an allocation of the exact size. `shrink_to_fit` is not enough, because the
/// allocator keeps a block that shrinks by only half.
fn move_to_exact_fit<T>(items: &mut Vec<T>) -> Vec<T> {
    let mut fitted = Vec::with_capacity(items.len());
    fitted.append(items);
    fitted
}

fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

impl<T: Keyed> Sorted<T> {
    /// Creates a node from items that are already sorted.
    pub fn new(items: Vec<T>) -> Self {
        let mut sorted = Self {
            prefix: Box::default(),
            heads: Vec::new(),
            items,
        };
        sorted.rebuild();
        sorted
    }

    fn rebuild(&mut self) {
        let keyed = self.items.get(T::SKIP..).unwrap_or_default();
        let prefix = match (keyed.first(), keyed.last()) {
            (Some(first), Some(last)) => common_prefix(first.key(), last.key()),
            _ => 0,
        };
        self.prefix = keyed
            .first()
            .map_or_default(|first| first.key()[..prefix].into());
        self.heads.clear();
        self.heads
            .extend(self.items.iter().take(T::SKIP).map(|_| 0));
        self.heads
            .extend(keyed.iter().map(|item| head(&item.key()[prefix..])));
    }

    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn items(&self) -> &[T] {
        &self.items
    }

    pub fn get(&self, i: usize) -> Option<&T> {
        self.items.get(i)
    }

    /// Returns an item for modification. The caller must not change its key.
    pub fn at_mut(&mut self, i: usize) -> &mut T {
        &mut self.items[i]
    }

    fn strip_prefix<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        // `memcmp` takes a slow path for the dangling pointer of an empty slice.
        if self.prefix.is_empty() {
            return Some(key);
        }
        key.strip_prefix(&*self.prefix)
    }

    /// Returns the index of the key, or the index at which to insert it.
    pub fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let first = T::SKIP.min(self.items.len());
        let Some(rest) = self.strip_prefix(key) else {
            return Err(if *key < *self.prefix {
                first
            } else {
                self.items.len()
            });
        };
        let target = head(rest);
        let heads = &self.heads[first..];
        let low = first + count_below(heads, target);
        let equal = self.heads[low..]
            .iter()
            .take_while(|head| **head == target)
            .count();
        let candidates = &self.items[low..low + equal];
        match candidates.binary_search_by(|item| item.key().cmp(key)) {
            Ok(i) => Ok(low + i),
            Err(i) => Err(low + i),
        }
    }

    /// Inserts an item at the index that [`Sorted::search`] returned.
    pub fn insert(&mut self, i: usize, item: T) {
        let head = self.strip_prefix(item.key()).map(head);
        if self.items.len() == self.items.capacity() {
            self.items.reserve_exact(GROWTH_SLOTS);
        }
        self.items.insert(i, item);
        match head {
            Some(head) if self.items.len() > T::SKIP + 1 => self.heads.insert(i, head),
            _ => self.rebuild(),
        }
    }

    pub fn remove(&mut self, i: usize) -> T {
        self.heads.remove(i);
        let item = self.items.remove(i);
        if i < T::SKIP {
            self.rebuild();
        }
        item
    }

    /// Removes and returns the items from index `i` on.
    pub fn split_off(&mut self, i: usize) -> Self {
        let right = self.items.split_off(i);
        self.rebuild();
        self.items = move_to_exact_fit(&mut self.items);
        self.heads = move_to_exact_fit(&mut self.heads);
        Self::new(right)
    }

    /// Removes the items for which `keep` returns `false`. `keep` may modify an item, but not its
    /// key.
    pub fn retain(&mut self, keep: &mut dyn FnMut(&mut T) -> bool) {
        let before = self.items.len();
        self.items.retain_mut(keep);
        if self.items.len() != before {
            self.rebuild();
        }
    }

    /// Appends items whose keys are all higher.
    pub fn append(&mut self, right: Self) {
        self.items.extend(right.items);
        self.rebuild();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    impl Keyed for Vec<u8> {
        const SKIP: usize = 0;

        fn key(&self) -> &[u8] {
            self
        }
    }

    fn key() -> impl Strategy<Value = Vec<u8>> {
        let byte = prop_oneof![Just(0_u8), Just(1), Just(b'a'), Just(255)];
        (prop::bool::ANY, proptest::collection::vec(byte, 0..14)).prop_map(|(long, mut tail)| {
            if long {
                tail.splice(0..0, *b"/registry/pods/");
            }
            tail
        })
    }

    proptest! {
        #[test]
        fn search_matches_plain_binary_search(keys in proptest::collection::vec(key(), 0..80), wanted in proptest::collection::vec(key(), 20), cut in 0..80_usize) {
            let mut sorted = Sorted::new(Vec::new());
            let mut model: Vec<Vec<u8>> = Vec::new();
            for key in keys {
                let place = sorted.search(&key);
                prop_assert_eq!(place, model.binary_search(&key));
                if let Err(i) = place {
                    sorted.insert(i, key.clone());
                    model.insert(i, key);
                }
            }
            for key in wanted.iter().chain(&model) {
                prop_assert_eq!(sorted.search(key), model.binary_search(key));
            }
            let right = sorted.split_off(cut.min(model.len()));
            let model_right = model.split_off(cut.min(model.len()));
            for key in wanted.iter().chain(&model).chain(&model_right) {
                prop_assert_eq!(sorted.search(key), model.binary_search(key));
                prop_assert_eq!(right.search(key), model_right.binary_search(key));
            }
        }
    }
}
