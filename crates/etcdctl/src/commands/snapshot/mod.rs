//! `etcdctl snapshot`.

mod offline;
mod part;
mod stream;

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb::SnapshotResponse;
use bytes::Bytes;
use cli::{Command, Failure, Output, exit};
use client::{Client, Config};
use disk::{File, WriteBehind};
use go_compat::GoDuration;
use go_compat::human_bytes;
use logging::{Format, Level, Record};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::arguments::exactly;
use crate::connect::{self, Log};
use crate::globals::{COMMAND_TIMEOUT, DIAL_TIMEOUT};
use crate::progress::progress;
use crate::signals::StopSignal;
use crate::{Ctl, long_running};
use part::{Part, sync_error};
use stream::{DialLog, Patience, Stream};

/// Capacity of the queue between the download and the writer thread.
const MAX_QUEUED_CHUNKS: usize = 64;

const EXAMPLES: &str = "  # Save a snapshot of the local member
  etcdctl snapshot save backup.db

  # Save a snapshot of a remote member over TLS
  etcdctl --endpoints=https://10.0.0.1:2379 --cacert=ca.crt --cert=client.crt --key=client.key snapshot save backup.db

  # Verify the snapshot
  etcdutl snapshot status backup.db -w table";

pub(super) fn command() -> Command {
    Command::new(
        "snapshot <subcommand>",
        "Saves a member's database to a file",
    )
    .examples(EXAMPLES)
    .command(
        Command::new(
            "save <filename>",
            "Downloads a consistent copy of one member's database",
        )
        .examples(EXAMPLES)
        .run(long_running(save)),
    )
    .forwarder(offline::status())
    .forwarder(offline::restore())
}

async fn save(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [path] = exactly(ctl, "snapshot save expects one argument <filename>")?;
    // The final rename would replace a device or other special file.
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
    let patience = patience(ctl, config.dial_timeout);
    let dial_log = DialLog::new(Log::for_member(ctl.call, &ctl.symptoms), endpoint.clone());
    config.observer = dial_log.clone();
    let has_deadline = ctl.call.flags.is_given(&COMMAND_TIMEOUT);
    let deadline = has_deadline.then(|| Instant::now() + ctl.timeout());
    let client = log_in(config, patience, deadline, &dial_log).await?;
    let mut stop = StopSignal::new()?;
    let err = ctl.call.err.clone();
    let work = async {
        // A bad path fails at once, but a run that waits for its member must not lock later ones out.
        let temporary_path = new_part(&path)?.path.display().to_string();
        let created = Record::new(Level::Info, "created temporary db file");
        log(&err, &created.field("path", temporary_path))?;
        let stream = Stream::open(&client, patience, &dial_log).await;
        let version = download(stream.map_err(interrupted)?, &path, endpoint, &err).await?;
        let saved = Record::new(Level::Info, "saved");
        log(&err, &saved.field("path", path.clone()))?;
        Ok::<_, Failure>(version)
    };
    let version = tokio::select! {
        version = work => version?,
        signal = stop.received() => {
            // The temporary file is removed, so the signal can now terminate the process.
            cli::signals::terminate(signal);
        }
    };
    ctl.print_line(format_args!("Snapshot saved at {path}"))?;
    if !version.is_empty() {
        ctl.print_line(format_args!("Server version {version}"))?;
    }
    Ok(())
}

/// Creates the client. Its login, if it has a user, waits for the member as the stream does.
async fn log_in(
    mut config: Config,
    patience: Patience,
    deadline: Option<Instant>,
    dial_log: &DialLog,
) -> Result<Client, Failure> {
    config.dial_timeout = Duration::ZERO;
    let login = dial_log.wait(patience, connect::quiet_client(config));
    let Some(deadline) = deadline else {
        return login.await.map_err(interrupted)?;
    };
    let login = tokio::time::timeout_at(deadline.into(), login).await;
    let login = login.map_err(|_| interrupted(client::Error::DeadlineExceeded))?;
    Ok(login.map_err(interrupted)??.with_deadline(deadline))
}

/// Either timeout flag replaces the default wait for the member.
fn patience(ctl: &Ctl<'_>, dial_timeout: Duration) -> Patience {
    let flags = &ctl.call.flags;
    match (
        flags.is_given(&DIAL_TIMEOUT),
        flags.is_given(&COMMAND_TIMEOUT),
    ) {
        (false, false) => Patience::Default,
        (true, _) if !dial_timeout.is_zero() => Patience::DialTimeout(dial_timeout),
        _ => Patience::Unlimited,
    }
}

fn interrupted(message: impl std::fmt::Display) -> Failure {
    Failure::new(exit::INTERRUPTED, message)
}

fn new_part(path: &str) -> Result<Part, Failure> {
    Part::new(disk::for_file(Path::new(path)), path).map_err(interrupted)
}

/// Saves the stream at `path` and logs each step. Returns the member's storage version.
async fn download(
    mut stream: Stream,
    path: &str,
    endpoint: String,
    err: &Output,
) -> Result<String, Failure> {
    let started = Instant::now();
    let opened = Record::new(Level::Info, "opened snapshot stream; downloading");
    log(err, &opened.logger("client"))?;
    let first = match stream.first().await {
        Ok(first) => first.unwrap_or_default(),
        Err(error) => {
            let message = "failed to receive from snapshot stream; closing";
            let record = Record::new(Level::Warn, message).field("error", error.clone());
            log(err, &record.logger("client"))?;
            return Err(interrupted(error));
        }
    };
    let part = new_part(path)?;
    let version = first.version.clone();
    let fetching = Record::new(Level::Info, "fetching snapshot");
    log(err, &fetching.field("endpoint", endpoint.clone()))?;
    let size = fetch(first, stream, &part, err)
        .await
        .map_err(interrupted)?;
    let completed = Record::new(Level::Info, "completed snapshot read; closing");
    log(err, &completed.logger("client"))?;
    let fetched = Record::new(Level::Info, "fetched snapshot")
        .field("endpoint", endpoint)
        .field("size", human_bytes(size))
        .field("took", GoDuration(started.elapsed()).to_string())
        .field("etcd-version", version.clone());
    log(err, &fetched)?;
    part.finish(Path::new(path)).map_err(interrupted)?;
    Ok(version)
}

fn log(err: &Output, record: &Record) -> io::Result<()> {
    let line = logging::line(record, Format::Json);
    err.clone().write_all(line.as_bytes())
}

/// Downloads the chunks while another thread writes them. Returns the size in bytes.
async fn fetch(
    first: SnapshotResponse,
    mut stream: Stream,
    part: &Part,
    err: &Output,
) -> Result<u64, String> {
    let total = first
        .remaining_bytes
        .saturating_add(first.blob.len() as u64);
    let progress = progress(err, "saving", total, human_bytes);
    let (queue, receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
    let file = Arc::clone(&part.file);
    let writer = spawn_blocking(move || write(&file, receiver));
    let mut size = 0;
    let mut next = Some(first);
    while let Some(chunk) = next {
        size += chunk.blob.len() as u64;
        if queue.send(chunk.blob).await.is_err() {
            // The writer has failed; its error is returned below.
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
    let synced = written.map_err(|error| part.write_error(&error))?;
    synced.map_err(sync_error)?;
    // The database size is a multiple of 512 bytes, and a 32-byte SHA-256 checksum follows.
    if size % 512 != 32 {
        return Err(format!("sha256 checksum not found [bytes: {size}]"));
    }
    Ok(size)
}

/// Writes the chunks sequentially. The outer error is a failed write, the inner one a failed
/// writeback.
fn write(file: &Arc<dyn File>, mut receiver: mpsc::Receiver<Bytes>) -> io::Result<io::Result<()>> {
    let mut write_behind = WriteBehind::new(Arc::clone(file))?;
    let mut offset = 0;
    while let Some(chunk) = receiver.blocking_recv() {
        file.write_all_at(&chunk, offset)?;
        offset += chunk.len() as u64;
        write_behind.on_progress(offset);
    }
    Ok(write_behind.finish())
}

#[cfg(test)]
mod tests {
    use disk::testing::RecordingFs;

    use super::*;

    /// After a power failure at any point, the target is either the previous file or the complete
    /// snapshot. Once the save has succeeded, it is always the complete snapshot.
    #[test]
    fn save_is_atomic_and_durable_across_power_failure() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("db"), "older").unwrap();
        let fs = RecordingFs::new(dir.path()).unwrap();
        let path = dir.path().join("db");
        let part = Part::new(Arc::new(fs.clone()), path.to_str().unwrap()).unwrap();
        let (queue, receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let chunks = (0..3).map(|chunk| vec![chunk; 4500]);
        let expected: Vec<u8> = chunks.clone().flatten().collect();
        chunks.for_each(|chunk| queue.try_send(Bytes::from(chunk)).unwrap());
        drop(queue);
        write(&part.file, receiver).unwrap().unwrap();
        part.finish(&path).unwrap();
        for ops in 0..=fs.op_count() {
            for seed in 0..8 {
                let image = tempfile::tempdir().unwrap();
                fs.crash_image(ops, seed, image.path()).unwrap();
                let found = std::fs::read(image.path().join("db")).unwrap();
                let is_new = found == expected;
                assert!(is_new || found == b"older", "operation {ops}, seed {seed}");
                assert!(
                    is_new || ops < fs.op_count(),
                    "a completed save must be durable"
                );
            }
        }
    }
}
