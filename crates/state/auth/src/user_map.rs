//! A sharded copy-on-write map of users.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hasher as _};
use std::sync::Arc;

use bytes::Bytes;

use crate::permissions::User;

/// Number of shards. A change copies only one of them.
const SHARDS: usize = 64;

type Shard = HashMap<Bytes, Arc<User>, BuildFnv>;

/// Users by name. A clone shares each shard with the original until one of them modifies it.
#[derive(Clone, Debug)]
pub(crate) struct UserMap {
    shards: Vec<Arc<Shard>>,
}

impl Default for UserMap {
    fn default() -> Self {
        Self {
            shards: vec![Arc::default(); SHARDS],
        }
    }
}

impl UserMap {
    pub(crate) fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.shards[shard_of(name)].get(name)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.shards.iter().all(|shard| shard.is_empty())
    }

    pub(crate) fn insert(&mut self, name: Bytes, user: User) {
        let shard = shard_of(&name);
        Arc::make_mut(&mut self.shards[shard]).insert(name, Arc::new(user));
    }

    pub(crate) fn remove(&mut self, name: &[u8]) {
        Arc::make_mut(&mut self.shards[shard_of(name)]).remove(name);
    }
}

fn shard_of(name: &[u8]) -> usize {
    shard_index(name, SHARDS)
}

/// Returns a key's shard index below `count`. The distribution is even, even if keys differ only in
/// their last byte.
pub(crate) fn shard_index(key: &[u8], count: usize) -> usize {
    let mut hasher = Fnv::default();
    hasher.write(key);
    (hasher.finish().wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32) as usize % count
}

/// FNV-1a. Hash flooding is no concern: only root creates user names, and only members create
/// stored tokens.
#[derive(Clone, Copy)]
pub(crate) struct Fnv(u64);

impl Default for Fnv {
    fn default() -> Self {
        Self(0xCBF2_9CE4_8422_2325)
    }
}

impl std::hash::Hasher for Fnv {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01B3);
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BuildFnv;

impl BuildHasher for BuildFnv {
    type Hasher = Fnv;

    fn build_hasher(&self) -> Fnv {
        Fnv::default()
    }
}
