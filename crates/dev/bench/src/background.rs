//! Background work that runs concurrently with the puts of the tails section.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::etcdserverpb::{CompactionRequest, DefragmentRequest, WatchCreateRequest};
use bytes::Bytes;

use crate::Error;
use crate::database::{connect, list_discarding, revision_of};

/// Prefix of the keys that are listed and watched.
pub const PREFIX: &str = "data/";
/// Value size of the preloaded keys.
pub const VALUE_BYTES: usize = 512;
/// Number of keys in one list request.
const LISTED_KEYS: usize = 100_000;
/// Number of clients that list concurrently.
const LIST_CLIENTS: usize = 4;
/// Pause between two compactions or defragmentations.
const MAINTENANCE_PAUSE: Duration = Duration::from_secs(1);

/// A kind of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// No background work.
    Nothing,
    /// The server's own `etcdctl` saves snapshots to the server's disk, back to back.
    SnapshotSave,
    /// Four clients repeatedly list the first [`LISTED_KEYS`] keys.
    Lists,
    /// A watcher starts at revision 1. When it has caught up, the next one starts.
    LaggingWatcher,
    /// The history is compacted every second.
    Compaction,
    /// The database is defragmented repeatedly, with one-second pauses.
    Defrag,
}

impl Work {
    /// All kinds, in run order. Compaction must follow the lagging watcher, whose history it
    /// deletes.
    pub const ALL: [Work; 6] = [
        Work::Nothing,
        Work::SnapshotSave,
        Work::Lists,
        Work::LaggingWatcher,
        Work::Compaction,
        Work::Defrag,
    ];

    /// Returns the row name in the report.
    pub fn name(self) -> &'static str {
        match self {
            Work::Nothing => "nothing",
            Work::SnapshotSave => "snapshot save",
            Work::Lists => "4 clients list 100,000 keys",
            Work::LaggingWatcher => "a watcher catches up from revision 1 (events)",
            Work::Compaction => "compaction",
            Work::Defrag => "defrag",
        }
    }

    /// Runs until the future is dropped. `done` counts completed operations, or events for the
    /// watcher.
    pub async fn run(
        self,
        endpoint: &str,
        backups: &Backups,
        done: &AtomicU64,
    ) -> Result<(), Error> {
        loop {
            match self {
                Work::Nothing => return std::future::pending().await,
                Work::Lists => return lists(endpoint, done).await,
                Work::LaggingWatcher => {
                    catch_up(endpoint, done).await?;
                    continue;
                }
                Work::SnapshotSave => backups.save(endpoint, done.load(Ordering::Relaxed)).await?,
                Work::Compaction => compact(endpoint).await?,
                Work::Defrag => defragment(endpoint).await?,
            }
            done.fetch_add(1, Ordering::Relaxed);
            if self != Work::SnapshotSave {
                tokio::time::sleep(MAINTENANCE_PAUSE).await;
            }
        }
    }
}

/// Runs the list clients until one fails.
async fn lists(endpoint: &str, done: &AtomicU64) -> Result<(), Error> {
    let list = async || -> Result<(), Error> {
        let client = connect(endpoint).await?;
        loop {
            list_discarding(&client, PREFIX, 0..LISTED_KEYS).await?;
            done.fetch_add(1, Ordering::Relaxed);
        }
    };
    const { assert!(LIST_CLIENTS == 4 && LISTED_KEYS == 100_000) };
    tokio::try_join!(list(), list(), list(), list()).map(drop)
}

/// The tool and the destination for saving snapshots.
#[derive(Debug)]
pub struct Backups {
    /// Path of the `etcdctl` binary.
    pub etcdctl: PathBuf,
    /// A directory on the server's disk.
    pub dir: PathBuf,
}

impl Backups {
    /// Saves a snapshot to a new file. Deleting a large old one would add a different kind of disk
    /// load.
    async fn save(&self, endpoint: &str, number: u64) -> Result<(), Error> {
        let mut command = tokio::process::Command::new(&self.etcdctl);
        command.args(["--endpoints", endpoint, "snapshot", "save"]);
        command.arg(self.dir.join(format!("{number}.db")));
        let output = command.kill_on_drop(true).output().await?;
        if output.status.success() {
            return Ok(());
        }
        Err(Error::Tool {
            args: "etcdctl snapshot save".to_owned(),
            problem: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }
}

async fn compact(endpoint: &str) -> Result<(), Error> {
    let client = connect(endpoint).await?;
    let request = CompactionRequest {
        revision: revision_of(&client).await?,
        physical: true,
    };
    client.compact(request).await?;
    Ok(())
}

async fn defragment(endpoint: &str) -> Result<(), Error> {
    let client = connect(endpoint).await?;
    client.defragment(DefragmentRequest::default()).await?;
    Ok(())
}

/// Watches all keys from revision 1 up to the revision that was current at the start.
async fn catch_up(endpoint: &str, done: &AtomicU64) -> Result<(), Error> {
    let client = connect(endpoint).await?;
    let target = revision_of(&client).await?;
    let create = WatchCreateRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        start_revision: 1,
        ..Default::default()
    };
    let mut watch = client.watch(create).await?;
    while let Some(response) = watch.next().await? {
        done.fetch_add(response.events.len() as u64, Ordering::Relaxed);
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        if last.is_some_and(|kv| kv.mod_revision() >= target) {
            return Ok(());
        }
    }
    Err(Error::ServerExited)
}
