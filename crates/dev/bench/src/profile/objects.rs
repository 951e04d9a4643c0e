//! The objects of a Kubernetes cluster: their sizes and rates, and their creation.
//!
//! `interop/kubeload/kinds.go` has the same numbers, so change both together.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use client::{Client, Txn};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::{Error, database};

/// The number of bytes that values are cut from. It exceeds the window of common compressors.
const NOISE_BYTES: usize = 64 << 20;
/// The number of objects that one transaction creates. Their values stay below 1 MiB together.
const OBJECTS_PER_TXN: usize = 64;
/// The number of transactions in flight while objects are created.
const FILL_CONCURRENCY: usize = 4;
/// A prime stride visits every object once per period, in an order unrelated to the keys.
const STRIDE: usize = 7919;

/// One kind of Kubernetes object.
pub struct Kind {
    /// The prefix of its keys.
    pub prefix: &'static str,
    per_node: usize,
    /// The size of a value.
    pub bytes: usize,
    /// The time between two writes of one object.
    period: Duration,
}

const fn kind(prefix: &'static str, per_node: usize, bytes: usize, seconds: u64) -> Kind {
    Kind {
        prefix,
        per_node,
        bytes,
        period: Duration::from_secs(seconds),
    }
}

/// The index of the pods in [`KINDS`].
pub const PODS: usize = 2;
/// All kinds of the profile.
pub const KINDS: [Kind; 4] = [
    kind("/registry/leases/", 1, 480, 10),
    kind("/registry/minions/", 1, 7000, 300),
    kind("/registry/pods/", 10, 15_000, 300),
    kind("/registry/events/", 10, 700, 300),
];

impl Kind {
    /// Returns the key of an object.
    pub fn key(&self, object: usize) -> Bytes {
        format!("{}default/{object:08}", self.prefix).into()
    }

    /// Returns the number of objects in a cluster.
    pub fn count(&self, nodes: u32) -> usize {
        self.per_node * nodes as usize
    }

    /// Returns the writes per second in a cluster.
    pub fn rate(&self, nodes: u32) -> f64 {
        self.count(nodes) as f64 / self.period.as_secs_f64()
    }
}

/// Returns the total size of the values in a cluster.
pub fn live_bytes(nodes: u32) -> usize {
    KINDS.iter().map(|it| it.count(nodes) * it.bytes).sum()
}

/// Returns the writes per second that a cluster sends.
pub fn write_rate(nodes: u32) -> f64 {
    KINDS.iter().map(|it| it.rate(nodes)).sum()
}

/// The objects that exist on the servers.
pub struct Objects {
    /// The size of the cluster.
    pub nodes: u32,
    /// The mod revision of each object, by kind.
    pub revisions: [Vec<i64>; KINDS.len()],
    /// The object of each kind that was written last.
    cursors: [usize; KINDS.len()],
    noise: Bytes,
}

impl Objects {
    /// Describes an empty database.
    pub fn new() -> Self {
        Self {
            nodes: 0,
            revisions: Default::default(),
            cursors: Default::default(),
            noise: database::value(1, NOISE_BYTES),
        }
    }

    /// Creates the objects that a cluster of `nodes` has in addition to the existing ones.
    pub async fn grow(&mut self, client: &Client, nodes: u32) -> Result<(), Error> {
        for (at, kind) in KINDS.iter().enumerate() {
            let end = kind.count(nodes);
            let firsts = (kind.count(self.nodes)..end).step_by(OBJECTS_PER_TXN);
            let batches = firsts.map(|first| first..end.min(first + OBJECTS_PER_TXN));
            let created = stream::iter(batches).map(|batch| self.create(client, kind, batch));
            let revisions: Vec<i64> = created.buffered(FILL_CONCURRENCY).try_concat().await?;
            self.revisions[at].extend(revisions);
        }
        self.nodes = nodes;
        Ok(())
    }

    /// Creates objects in one transaction, and returns their revisions.
    async fn create(
        &self,
        client: &Client,
        kind: &Kind,
        objects: Range<usize>,
    ) -> Result<Vec<i64>, Error> {
        let put = |object| client::put(kind.key(object), self.value(kind));
        let txn = objects.clone().map(put).fold(Txn::new(), Txn::and_then);
        let header = txn.commit(client).await?.header;
        Ok(vec![header.map_or(0, |it| it.revision); objects.len()])
    }

    /// Returns incompressible bytes for a value.
    pub fn value(&self, kind: &Kind) -> Bytes {
        let start = fastrand::usize(..NOISE_BYTES - kind.bytes);
        self.noise.slice(start..start + kind.bytes)
    }

    /// Returns the object of a kind that is written next.
    pub fn advance(&mut self, kind: usize) -> usize {
        self.cursors[kind] = (self.cursors[kind] + STRIDE) % self.revisions[kind].len();
        self.cursors[kind]
    }
}
