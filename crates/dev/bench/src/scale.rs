//! Scale section: loading, maintaining and restarting a very large database.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use api::etcdserverpb::{CompactionRequest, DefragmentRequest};
use api::stelepb::BackupNowRequest;
use primitives::Mutex;
use testkit::{Cluster, Etcdctl, Server};
use tokio::runtime::Runtime;

use crate::args::Args;
use crate::pair::{Binaries, Side};
use crate::report::{Column, Table};
use crate::{Error, database, kubeload, load, process};

const COLUMNS: [Column; 6] = [
    Column::new("seconds", 1),
    Column::new("peak heap MiB", 0),
    Column::new("file MiB", 0),
    Column::new("put p99 ms", 1),
    Column::new("put p99.9 ms", 1),
    Column::new("failed puts", 0),
];

const PREFIX: &str = "/registry/objects/default/";
/// A quota of 32 GiB.
pub const QUOTA_FLAG: &str = "--quota-backend-bytes=34359738368";
/// One in this many keys is rewritten before the compaction.
const GARBAGE_RATIO: usize = 20;
const PUTS_PER_SECOND: u32 = 1000;
const STEP_TIMEOUT: Duration = Duration::from_hours(1);
/// File bytes per key in addition to its value.
const KEY_OVERHEAD_BYTES: usize = 100;
/// Peak disk use as a multiple of the database: it, its WAL, a snapshot and the restored copy.
const DISK_FACTOR: f64 = 3.5;

/// The p99 and p99.9 latency of concurrent puts and the number that failed, if there were any.
type Tails = Option<[f64; 3]>;
type Step = fn(&mut Subject, &Mutex<Vec<u32>>) -> Result<Tails, Error>;

const LOAD_STEP: (&str, Step) = ("load", |s, _| s.fill());

/// The steps that follow, in order. Those without a name prepare the next one and are not measured.
const START_STEPS: [(&str, Step); 5] = [
    ("", |s, _| s.kill_and_evict()),
    ("reading the file once", |s, _| s.read_file()),
    ("", |s, _| s.kill_and_evict()),
    ("cold start after SIGKILL", Subject::start),
    ("Kubernetes profile", |s, _| s.kubernetes()),
];

const MAINTENANCE_STEPS: [(&str, Step); 8] = [
    ("", |s, _| s.make_garbage()),
    ("compaction under load", |s, _| s.compact()),
    ("snapshot save under load", |s, _| s.save()),
    ("snapshot restore under load", |s, _| s.restore()),
    ("", |s, _| s.remove_copies()),
    ("new member under load", Subject::add_member),
    ("", |s, _| s.remove_copies()),
    ("defragmentation under load", |s, _| s.defragment()),
];

/// The further steps that only Stele has.
const BACKUP_STEPS: [(&str, Step); 3] = [
    ("", |s, _| s.enable_backups()),
    ("backup under load", |s, _| s.back_up()),
    ("backup restore under load", |s, _| s.restore_backup()),
];

/// Runs all steps with many large values, and with many small keys.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let mut tables = Vec::new();
    for (name, keys, value_bytes) in [
        ("large values", args.large_values, 15_000),
        ("small keys", args.small_keys, 100),
    ] {
        if !args.matches_filter(name) {
            continue;
        }
        let note = format!(
            "{keys} keys with values of {value_bytes} bytes on one member. The heap is the largest anonymous memory of \
             any member. \"Under load\" means {PUTS_PER_SECOND} puts per second. One key in {GARBAGE_RATIO} is rewritten \
             before the compaction."
        );
        let mut table = Table::new(&format!("Scale: {name}"), note, &COLUMNS);
        for side in args.sides() {
            check_disk_space((keys * (value_bytes + KEY_OVERHEAD_BYTES)) as f64 * DISK_FACTOR)?;
            let subject = Subject::new(binaries, *side, keys, value_bytes, args.tail_time())?;
            run_steps(args, subject, *side, &mut table);
        }
        tables.push(table);
    }
    Ok(tables)
}

/// Fails unless the temporary directory has `needed` bytes free.
pub fn check_disk_space(needed: f64) -> io::Result<()> {
    let dir = std::env::temp_dir();
    let stats = rustix::fs::statvfs(&dir)?;
    let free = stats.f_bavail * stats.f_frsize;
    if free as f64 >= needed {
        return Ok(());
    }
    let free = free >> 30;
    let needed = needed as u64 >> 30;
    let problem = format!(
        "{} has {free} GiB free, and this section needs {needed} GiB",
        dir.display()
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, problem))
}

/// Runs the steps until one fails.
fn run_steps(args: &Args, mut subject: Subject, side: Side, table: &mut Table) {
    const MIB: f64 = (1 << 20) as f64;
    let mut steps = vec![LOAD_STEP];
    if !args.maintenance_only {
        steps.extend(START_STEPS);
    }
    steps.extend(MAINTENANCE_STEPS);
    if side == Side::Ours {
        steps.extend(BACKUP_STEPS);
    }
    for (name, step) in steps {
        let pids = Mutex::new(subject.server().pid().into_iter().collect());
        let start = Instant::now();
        let (result, heap) = process::with_peak_heap(&pids, || step(&mut subject, &pids));
        let seconds = start.elapsed().as_secs_f64();
        let file = std::fs::metadata(subject.file())
            .ok()
            .map(|file| file.len() as f64 / MIB);
        let row = result.map(|tails| {
            let puts = tails.map_or([None; 3], |tails| tails.map(Some));
            [[Some(seconds), Some(heap as f64 / MIB), file], puts].concat()
        });
        let has_failed = row.is_err();
        if has_failed || !name.is_empty() {
            table.add(name, side.label(), 0, row);
        }
        if has_failed {
            return;
        }
    }
}

/// The member under measurement.
struct Subject {
    cluster: Cluster,
    keys: usize,
    value_bytes: usize,
    profile_time: Duration,
    /// Holds the snapshot and the restored directory.
    copies: tempfile::TempDir,
    runtime: Runtime,
}

impl Subject {
    fn new(
        binaries: &Binaries,
        side: Side,
        keys: usize,
        value_bytes: usize,
        profile_time: Duration,
    ) -> Result<Self, Error> {
        let mut flags = binaries.flags(side);
        flags.push(QUOTA_FLAG);
        let cluster = Cluster::start_with(&[binaries.of(side)], &flags, |builder| {
            builder.start_timeout(STEP_TIMEOUT)
        });
        let copies = tempfile::tempdir()?;
        let runtime = Runtime::new()?;
        Ok(Self {
            cluster,
            keys,
            value_bytes,
            profile_time,
            copies,
            runtime,
        })
    }

    fn server(&self) -> &Server {
        &self.cluster.servers[0]
    }

    fn file(&self) -> PathBuf {
        database_file(self.server())
    }

    /// Runs requests on a new connection.
    fn call(
        &self,
        requests: impl AsyncFnOnce(client::Client) -> Result<(), Error>,
    ) -> Result<Tails, Error> {
        let endpoint = self.server().endpoint();
        self.runtime
            .block_on(async { requests(database::connect(&endpoint).await?).await })?;
        Ok(None)
    }

    /// Writes every `step`th key.
    fn write(&self, step: usize) -> Result<Tails, Error> {
        let count = self.keys / step;
        let len = self.value_bytes;
        let put = |i| {
            client::put(
                database::key(PREFIX, i * step),
                database::value(i as u64, len),
            )
        };
        self.call(async |client| database::put_all(&client, count, len, put).await)
    }

    fn fill(&self) -> Result<Tails, Error> {
        self.write(1)
    }

    fn make_garbage(&self) -> Result<Tails, Error> {
        self.write(GARBAGE_RATIO)
    }

    fn kill_and_evict(&mut self) -> Result<Tails, Error> {
        kill_and_evict(&mut self.cluster.servers[0])?;
        Ok(None)
    }

    fn read_file(&self) -> Result<Tails, Error> {
        read_file(&self.file())?;
        Ok(None)
    }

    fn start(&mut self, pids: &Mutex<Vec<u32>>) -> Result<Tails, Error> {
        self.cluster.servers[0].respawn();
        watch_heap(pids, self.server());
        let endpoint = self.server().endpoint();
        self.runtime
            .block_on(database::wait_for_reads(&endpoint, STEP_TIMEOUT))?;
        Ok(None)
    }

    fn kubernetes(&self) -> Result<Tails, Error> {
        let flags = ["--compact=false".to_owned()];
        let outcome = kubeload::run(&self.cluster.servers, self.profile_time, &flags)?;
        Ok(Some([outcome.p99, outcome.p999, 0.0]))
    }

    fn compact(&self) -> Result<Tails, Error> {
        under_load(self.server().endpoint(), || {
            self.call(async |client| {
                let revision = database::revision_of(&client).await?;
                client
                    .compact(CompactionRequest {
                        revision,
                        physical: true,
                    })
                    .await?;
                Ok(())
            })
        })
    }

    fn defragment(&self) -> Result<Tails, Error> {
        under_load(self.server().endpoint(), || {
            self.call(async |client| Ok(client.defragment(DefragmentRequest {}).await.map(drop)?))
        })
    }

    fn backup_url(&self) -> String {
        format!("file://{}/backups", self.copies.path().display())
    }

    /// Restarts the member with a backup store. It then begins its first full backup.
    fn enable_backups(&mut self) -> Result<Tails, Error> {
        let flag = format!("--backup-url={}", self.backup_url());
        std::fs::create_dir_all(self.copies.path().join("backups"))?;
        let server = &mut self.cluster.servers[0];
        server.stop();
        server.add_arg(&flag);
        server.add_arg("--backup-encryption-recipient=none");
        server.restart()?;
        Ok(None)
    }

    /// Waits until the store has a backup of the current revision.
    fn back_up(&self) -> Result<Tails, Error> {
        let request = BackupNowRequest { full: false };
        under_load(self.server().endpoint(), || {
            self.call(async |client| Ok(client.backup_now(request).await.map(drop)?))
        })
    }

    fn restore_backup(&self) -> Result<Tails, Error> {
        let url = self.backup_url();
        self.tool(
            "etcdutl",
            &["backup", "restore", &url, "--data-dir=restored"],
        )
    }

    /// Runs a tool from the directory of the server's binary under load.
    fn tool(&self, name: &str, args: &[&str]) -> Result<Tails, Error> {
        under_load(self.server().endpoint(), || self.run_tool(name, args))
    }

    fn run_tool(&self, name: &str, args: &[&str]) -> Result<Tails, Error> {
        let mut command =
            Etcdctl::offline(self.server().binary().with_file_name(name)).command(args);
        let output = command.current_dir(self.copies.path()).output()?;
        if output.status.success() {
            return Ok(None);
        }
        let problem = String::from_utf8_lossy(&output.stderr).into_owned();
        Err(Error::Tool {
            args: args.join(" "),
            problem,
        })
    }

    fn save(&self) -> Result<Tails, Error> {
        self.tool(
            "etcdctl",
            &[
                "--endpoints",
                &self.server().url(),
                "snapshot",
                "save",
                "snapshot.db",
            ],
        )
    }

    fn restore(&self) -> Result<Tails, Error> {
        self.tool(
            "etcdutl",
            &["snapshot", "restore", "snapshot.db", "--data-dir=restored"],
        )
    }

    /// Deletes the snapshot, the restored directory and the added member.
    fn remove_copies(&mut self) -> Result<Tails, Error> {
        self.cluster.servers.truncate(1);
        self.copies = tempfile::tempdir()?;
        Ok(None)
    }

    /// Adds an empty learner and waits until it has caught up, as when a member is replaced.
    fn add_member(&mut self, pids: &Mutex<Vec<u32>>) -> Result<Tails, Error> {
        let binary = self.server().binary().to_owned();
        under_load(self.server().endpoint(), || {
            self.runtime.block_on(self.cluster.add(0, &binary, true));
            watch_heap(pids, &self.cluster.servers[1]);
            self.cluster.servers[1].wait_ready()?;
            Ok(None)
        })
    }
}

fn watch_heap(pids: &Mutex<Vec<u32>>, server: &Server) {
    pids.lock().extend(server.pid());
}

fn under_load(
    endpoint: String,
    step: impl FnOnce() -> Result<Tails, Error>,
) -> Result<Tails, Error> {
    let (result, puts) = load::during(&[endpoint], PUTS_PER_SECOND, step)?;
    result?;
    Ok(Some([
        puts.millis(99.0),
        puts.millis(99.9),
        puts.failed as f64,
    ]))
}

/// Returns the path of a member's database.
pub fn database_file(server: &Server) -> PathBuf {
    server.data_dir().join("member/snap/db")
}

/// Reads a file from its start to its end.
pub fn read_file(path: &Path) -> io::Result<()> {
    let mut file = File::open(path)?;
    let mut buffer = vec![0; 1 << 20];
    while file.read(&mut buffer)? > 0 {}
    Ok(())
}

/// Kills a member, if it runs, and drops its files from the page cache.
pub fn kill_and_evict(server: &mut Server) -> io::Result<()> {
    server.kill();
    for dir in ["member/snap", "member/wal"] {
        for entry in std::fs::read_dir(server.data_dir().join(dir))? {
            evict(&entry?.path())?;
        }
    }
    Ok(())
}

/// Drops a file from the page cache.
fn evict(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    file.sync_all()?;
    Ok(rustix::fs::fadvise(
        &file,
        0,
        None,
        rustix::fs::Advice::DontNeed,
    )?)
}
