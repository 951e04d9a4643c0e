//! What goes on beside the puts of the tails section.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::etcdserverpb::{CompactionRequest, DefragmentRequest, WatchCreateRequest};
use bytes::Bytes;

use crate::Error;
use crate::database::{connect, list_discarding, revision_of};

/// Prefix of the keys that are listed and watched.
pub const PREFIX: &str = "data/";
/// Size of their values.
pub const VALUE: usize = 512;
/// How many of them are listed.
const LISTED: usize = 100_000;
/// Clients that list at the same time.
const LISTERS: usize = 4;
/// Rest between two compactions, or two defragmentations.
const PAUSE: Duration = Duration::from_secs(1);

/// A kind of work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Nothing but the puts.
    Nothing,
    /// Snapshots of the database are saved to the server's disk by its own `etcdctl`, one after the other.
    SnapshotSave,
    /// Four clients list the first keys, again and again.
    Lists,
    /// A watcher starts at revision 1; when it has caught up, the next one starts.
    LaggingWatcher,
    /// The history is compacted every second.
    Compaction,
    /// The database is defragmented, with a rest of a second between.
    Defrag,
}

impl Work {
    /// All kinds. Compaction comes last but one: it takes the history away from the watcher.
    pub const ALL: [Work; 6] = [
        Work::Nothing,
        Work::SnapshotSave,
        Work::Lists,
        Work::LaggingWatcher,
        Work::Compaction,
        Work::Defrag,
    ];

    /// Name in the report.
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

    /// Works until it is cancelled by dropping the future; `done` counts finished pieces, or events.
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
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Lists with several clients until one fails.
async fn lists(endpoint: &str, done: &AtomicU64) -> Result<(), Error> {
    let list = async || -> Result<(), Error> {
        let client = connect(endpoint).await?;
        loop {
            list_discarding(&client, PREFIX, 0..LISTED).await?;
            done.fetch_add(1, Ordering::Relaxed);
        }
    };
    const { assert!(LISTERS == 4 && LISTED == 100_000) };
    tokio::try_join!(list(), list(), list(), list()).map(drop)
}

/// Who saves snapshots, and where to.
#[derive(Debug)]
pub struct Backups {
    /// The program.
    pub etcdctl: PathBuf,
    /// A directory on the server's disk.
    pub dir: PathBuf,
}

impl Backups {
    /// Saves one beside the others: to remove a long file would be another kind of work for the disk.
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

/// Watches everything from revision 1 until it sees what was current at its start.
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
    while let Some(answer) = watch.next().await? {
        done.fetch_add(answer.events.len() as u64, Ordering::Relaxed);
        let last = answer.events.last().and_then(|event| event.kv.as_ref());
        if last.is_some_and(|kv| kv.mod_revision() >= target) {
            return Ok(());
        }
    }
    Err(Error::Ended)
}
