//! `etcdctl snapshot`.

mod part;
mod stream;

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use api::etcdserverpb::SnapshotResponse;
use bytes::Bytes;
use cli::{Command, Failure, Output, exit, human_size};
use disk::{File, WriteBehind};
use gotext::GoDuration;
use logging::{Format, Level, Record};
use signal_hook::low_level::emulate_default_handler;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::arguments::exactly;
use crate::connect::{self, Log};
use crate::globals::COMMAND_TIMEOUT;
use crate::progress::progress;
use crate::signals::Stop;
use crate::{Ctl, online};
use part::{Part, unsynced};
use stream::{DialLog, Stream};

/// Pieces that wait for the disk.
const QUEUE: usize = 64;

const EXAMPLES: &str = "  # Save what the local member has
  etcdctl snapshot save backup.db

  # Save what another member has, with certificates
  etcdctl --endpoints=https://10.0.0.1:2379 --cacert=ca.crt --cert=client.crt --key=client.key snapshot save backup.db

  # Look at the result
  etcdutl snapshot status backup.db -w table";

pub(super) fn command() -> Command {
    Command::new("snapshot <subcommand>", "Manages etcd node snapshots")
        .examples(EXAMPLES)
        .command(
            Command::new(
                "save <filename>",
                "Stores an etcd node backend snapshot to a given file",
            )
            .examples(EXAMPLES)
            .run(online(save)),
        )
        .retired("status", "Use `etcdutl snapshot status FILE` instead.")
        .retired(
            "restore",
            "Use `etcdutl snapshot restore FILE --data-dir DIR` instead.",
        )
}

async fn save(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [path] = exactly(ctl, "snapshot save expects one argument <filename>")?;
    // The snapshot gets its name when it is complete, and would take the place of a device.
    if std::fs::metadata(&path).is_ok_and(|found| !found.is_file()) {
        return Err(interrupted(format!("{path} is not a regular file")));
    }
    let mut config = ctl.config().await?;
    let [endpoint] = &config.endpoints[..] else {
        return Err(interrupted(format!(
            "snapshot must be requested to one selected node, not multiple [{}]",
            config.endpoints.join(" ")
        )));
    };
    let endpoint = endpoint.clone();
    let dial_timeout = config.dial_timeout;
    let dial_log = DialLog::new(Log::of_member(ctl.call));
    config.observer = dial_log.clone();
    let mut client = connect::quiet_client(config).await?;
    if ctl.call.flags.is_given(&COMMAND_TIMEOUT) {
        client = client.with_timeout(ctl.timeout());
    }
    let mut stop = Stop::new()?;
    let err = ctl.call.err.clone();
    let work = async {
        let part = Part::new(disk::for_file(Path::new(&path)), &path).map_err(interrupted)?;
        let created = Record::new(Level::Info, "created temporary db file");
        log(
            &err,
            &created.field("path", part.path.display().to_string()),
        )?;
        let stream = Stream::open(&client, dial_timeout, &dial_log).await;
        let version = download(stream.map_err(interrupted)?, &part, endpoint, &err).await?;
        part.finish(Path::new(&path)).map_err(interrupted)?;
        let saved = Record::new(Level::Info, "saved");
        log(&err, &saved.field("path", path.clone()))?;
        Ok::<_, Failure>(version)
    };
    let version = tokio::select! {
        version = work => version?,
        signal = stop.asked() => {
            // The temporary file is gone. Ends the process, as somebody wants.
            let _ = emulate_default_handler(signal);
            return Err(Failure::silent(exit::INTERRUPTED));
        }
    };
    ctl.say(format_args!("Snapshot saved at {path}"))?;
    if !version.is_empty() {
        ctl.say(format_args!("Server version {version}"))?;
    }
    Ok(())
}

fn interrupted(message: impl std::fmt::Display) -> Failure {
    Failure::new(exit::INTERRUPTED, message)
}

/// Writes the stream to `part` and logs each step. Returns the member's storage version.
async fn download(
    mut stream: Stream,
    part: &Part,
    endpoint: String,
    err: &Output,
) -> Result<String, Failure> {
    let begun = Instant::now();
    let opened = Record::new(Level::Info, "opened snapshot stream; downloading");
    log(err, &opened.logger("client"))?;
    let first = match stream.next().await {
        Ok(first) => first.unwrap_or_default(),
        Err(error) => {
            let text = "failed to receive from snapshot stream; closing";
            let record = Record::new(Level::Warn, text).field("error", error.clone());
            log(err, &record.logger("client"))?;
            return Err(interrupted(error));
        }
    };
    let version = first.version.clone();
    let fetching = Record::new(Level::Info, "fetching snapshot");
    log(err, &fetching.field("endpoint", endpoint.clone()))?;
    let size = fetch(first, stream, part, err).await.map_err(interrupted)?;
    let completed = Record::new(Level::Info, "completed snapshot read; closing");
    log(err, &completed.logger("client"))?;
    let fetched = Record::new(Level::Info, "fetched snapshot")
        .field("endpoint", endpoint)
        .field("size", human_size(size))
        .field("took", GoDuration(begun.elapsed()).to_string())
        .field("etcd-version", version.clone());
    log(err, &fetched)?;
    Ok(version)
}

fn log(err: &Output, record: &Record) -> io::Result<()> {
    let line = logging::line(record, Format::Json);
    err.clone().write_all(line.as_bytes())
}

/// Writes all pieces while the next ones arrive. Returns the size in bytes.
async fn fetch(
    first: SnapshotResponse,
    mut stream: Stream,
    part: &Part,
    err: &Output,
) -> Result<u64, String> {
    let total = first
        .remaining_bytes
        .saturating_add(first.blob.len() as u64);
    let progress = progress(err, "saving", total, human_size);
    let (queue, waiting) = mpsc::channel(QUEUE);
    let file = Arc::clone(&part.file);
    let writer = spawn_blocking(move || write(&file, waiting));
    let mut size = 0;
    let mut next = Some(first);
    while let Some(piece) = next {
        size += piece.blob.len() as u64;
        if queue.send(piece.blob).await.is_err() {
            // The writer has failed and says why below.
            break;
        }
        progress.reached(size);
        next = stream
            .next()
            .await
            .map_err(|error| format!("could not write snapshot: {error}"))?;
    }
    drop(queue);
    let written = writer
        .await
        .unwrap_or_else(|error| Err(io::Error::other(error)));
    let synced = written.map_err(|error| part.unwritten(&error))?;
    synced.map_err(unsynced)?;
    // Pages are multiples of a sector; a checksum follows them.
    if size % 512 != 32 {
        return Err(format!("sha256 checksum not found [bytes: {size}]"));
    }
    Ok(size)
}

/// Writes all pieces, one behind the other; then, what the disk says of them.
fn write(file: &Arc<dyn File>, mut waiting: mpsc::Receiver<Bytes>) -> io::Result<io::Result<()>> {
    let mut behind = WriteBehind::new(Arc::clone(file))?;
    let mut offset = 0;
    while let Some(piece) = waiting.blocking_recv() {
        file.write_all_at(&piece, offset)?;
        offset += piece.len() as u64;
        behind.on_progress(offset);
    }
    Ok(behind.finish())
}

#[cfg(test)]
mod tests {
    use disk::testing::RecordingFs;

    use super::*;

    /// Power may fail at any moment: under its name is the whole snapshot, or the one from before, and the whole one once it
    /// counts as saved.
    #[test]
    fn a_snapshot_has_its_name_only_when_it_is_complete() {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("db"), "older").unwrap();
        let fs = RecordingFs::new(home.path()).unwrap();
        let path = home.path().join("db");
        let part = Part::new(Arc::new(fs.clone()), path.to_str().unwrap()).unwrap();
        let (queue, waiting) = mpsc::channel(QUEUE);
        let pieces = (0..3).map(|piece| vec![piece; 4500]);
        let expected: Vec<u8> = pieces.clone().flatten().collect();
        pieces.for_each(|piece| queue.try_send(Bytes::from(piece)).unwrap());
        drop(queue);
        write(&part.file, waiting).unwrap().unwrap();
        part.finish(&path).unwrap();
        for ops in 0..=fs.op_count() {
            for seed in 0..8 {
                let image = tempfile::tempdir().unwrap();
                fs.crash_image(ops, seed, image.path()).unwrap();
                let found = std::fs::read(image.path().join("db")).unwrap();
                let is_new = found == expected;
                assert!(is_new || found == b"older", "operation {ops}, seed {seed}");
                assert!(is_new || ops < fs.op_count(), "it was saved");
            }
        }
    }
}
