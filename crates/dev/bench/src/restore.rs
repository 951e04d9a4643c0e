//! Restore section: time and memory of `etcdutl backup restore`, against `snapshot restore` of the
//! same data.
//!
//! A writer makes a new full copy once the increments outgrow the last one. However long the
//! increments have accumulated, a restore therefore reads at most about twice the database. This
//! section builds nearly that worst case.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use api::etcdserverpb::CompactionRequest;
use api::stelepb::BackupNowRequest;

use crate::args::Args;
use crate::pair::{Binaries, Side};
use crate::report::{Column, Table, mib};
use crate::{Error, database, process};

const COLUMNS: [Column; 3] = [
    Column::new("ms", 1),
    Column::new("CPU ms", 1),
    Column::new("highest RSS MiB", 0),
];

/// Value size, the mean of a Kubernetes cluster's writes.
const VALUE_BYTES: usize = 2300;
/// Percentage of the keys that the increments overwrite.
const OVERWRITTEN_PERCENT: usize = 90;

/// Backs up a database and its increments, and times the three restores.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let note = format!(
        "A full copy of {} MiB of incompressible values in a directory, and increments that overwrite \
         {OVERWRITTEN_PERCENT}% of them. `snapshot restore` restores the output of the first command.",
        args.backup_mib
    );
    let mut table = Table::with_subjects("Restore", note, &COLUMNS, &[Side::Ours.label()]);
    let dir = tempfile::tempdir()?;
    let path = |name| dir.path().join(name).display().to_string();
    let url = format!("file://{}", path("backups"));
    let file = path("restored.db");
    let member = path("member");
    std::fs::create_dir(path("backups"))?;
    write_backup(binaries, &url, (args.backup_mib << 20) / VALUE_BYTES)?;
    let binary = binaries.ours.with_file_name("etcdutl");
    for repetition in 0..args.rounds() {
        for (name, words) in [
            (
                "backup restore --output",
                ["backup", "restore", &url, "--output", &file],
            ),
            (
                "backup restore --data-dir",
                ["backup", "restore", &url, "--data-dir", &member],
            ),
            (
                "snapshot restore",
                ["snapshot", "restore", &file, "--data-dir", &member],
            ),
        ] {
            table.add(
                name,
                Side::Ours.label(),
                repetition,
                measure(&binary, &words),
            );
            if Path::new(&member).exists() {
                std::fs::remove_dir_all(&member)?;
            }
        }
        std::fs::remove_file(&file)?;
    }
    Ok(vec![table])
}

fn write_backup(binaries: &Binaries, url: &str, keys: usize) -> Result<(), Error> {
    let builder = binaries
        .builder(Side::Ours)
        .arg(format!("--backup-url={url}"))
        .arg("--backup-encryption-recipient=none");
    let server = builder.arg("--backup-interval=1s").start()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let endpoint = server.endpoint();
        let now = |full| BackupNowRequest { full };
        let client = database::connect(&endpoint).await?;
        database::fill(&endpoint, "restore/", keys, VALUE_BYTES).await?;
        // The first request may be satisfied by a copy that began before the last write.
        for _ in 0..2 {
            client.backup_now(now(true)).await?;
        }
        database::fill(
            &endpoint,
            "restore/",
            keys * OVERWRITTEN_PERCENT / 100,
            VALUE_BYTES,
        )
        .await?;
        let revision = client.backup_now(now(false)).await?.revision;
        client
            .compact(CompactionRequest {
                revision,
                physical: false,
            })
            .await?;
        client.backup_now(now(false)).await?;
        Ok(())
    })
}

fn measure(binary: &Path, words: &[&str]) -> Result<Vec<Option<f64>>, Error> {
    // Flush earlier writes, so that they do not keep the disk busy.
    Command::new("sync").status()?;
    let begun = Instant::now();
    let child = Command::new(binary)
        .args(words)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    let (status, spent) = process::reap(child)?;
    if !status.success() {
        return Err(Error::Tool {
            args: format!("{} {}", binary.display(), words.join(" ")),
            problem: status.to_string(),
        });
    }
    let [wall, cpu] = [begun.elapsed(), spent.cpu].map(|time| time.as_secs_f64() * 1000.0);
    Ok(vec![Some(wall), Some(cpu), Some(mib(spent.memory))])
}
