//! Tools section: run time and resource use of `etcdctl` and `etcdutl`, on the same server and
//! files.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use testkit::Server;
use testkit::certs::Ca;

use crate::args::Args;
use crate::pair::{Binaries, Pair, Side, order};
use crate::report::{Column, Table};
use crate::{Error, database};

/// The columns of a timed command.
pub const COLUMNS: [Column; 3] = [
    Column {
        name: "ms",
        digits: 1,
    },
    Column {
        name: "CPU ms",
        digits: 1,
    },
    Column {
        name: "highest RSS MiB",
        digits: 0,
    },
];

/// Number of times that a short command runs in each repetition.
const REPEATS: u32 = 50;
/// Value size of the keys in the snapshot.
const VALUE_BYTES: usize = 16 << 10;

/// The server that a tool connects to.
#[derive(Clone, Copy)]
enum TargetServer {
    /// Stele, so that both tools get the same responses.
    Ours,
    /// Stele, over TLS.
    Encrypted,
    /// The server of the tool's own implementation.
    SameSide,
}

/// A command to be timed.
struct TimedCommand<'a> {
    name: &'static str,
    binary: &'static str,
    words: &'a [&'a str],
    target: TargetServer,
    repeats: u32,
}

struct Servers {
    pair: Pair,
    encrypted: Server,
    /// Path of the CA certificate of the TLS server.
    ca: String,
}

impl Servers {
    /// Starts both servers and fills each with `size` MiB of values. Also starts an empty Stele
    /// server with TLS.
    fn start(binaries: &Binaries, dir: &Path, size: usize) -> Result<Self, Error> {
        let pair = binaries.start_both()?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        for server in [&pair.ours, &pair.go] {
            let keys = (size << 20) / VALUE_BYTES;
            runtime.block_on(database::fill(
                &server.endpoint(),
                "tools/",
                keys,
                VALUE_BYTES,
            ))?;
        }
        let issuer = Ca::new("bench");
        let ca = issuer.write(dir, "ca.crt");
        let files = issuer.issue(dir, "server", "localhost").server_flags("");
        let builder = binaries.builder(Side::Ours).secure_clients();
        let encrypted = builder
            .args(&files.each_ref().map(String::as_str))
            .start()?;
        Ok(Self {
            pair,
            encrypted,
            ca,
        })
    }

    fn url(&self, target: TargetServer, side: Side) -> String {
        match target {
            TargetServer::Ours => self.pair.ours.url(),
            TargetServer::Encrypted => self.encrypted.url(),
            TargetServer::SameSide => self.pair.get(side).url(),
        }
    }
}

/// Runs each command with the tools of both sides in turn.
pub fn run(args: &Args, binaries: &Binaries) -> Result<Vec<Table>, Error> {
    let size = args.snapshot_mib();
    let note = format!(
        "`etcdctl get` is the mean of {REPEATS} runs. The snapshot has {size} MiB. Both tools use Stele, except in *at \
         home*, where each uses its own server. Times are from process start to exit; memory includes \
         mapped files."
    );
    let mut table = Table::new("Command-line clients", note, &COLUMNS);
    let dir = tempfile::tempdir()?;
    let servers = Servers::start(binaries, dir.path(), size)?;
    let file = dir.path().join("snapshot.db");
    let member = dir.path().join("member");
    let file = file.to_string_lossy();
    let data_dir = format!("--data-dir={}", member.display());
    let cacert = format!("--cacert={}", servers.ca);
    let work = |name, binary, words, target, repeats| TimedCommand {
        name,
        binary,
        words,
        target,
        repeats,
    };
    let get = ["get", "no such key"];
    let get_by_tls = ["get", "no such key", &cacert];
    let save = ["snapshot", "save", &file];
    let status = ["snapshot", "status", &file];
    let restore = ["snapshot", "restore", &file, &data_dir];
    for work in [
        work("etcdctl get", "etcdctl", &get, TargetServer::Ours, REPEATS),
        work(
            "etcdctl get, TLS",
            "etcdctl",
            &get_by_tls,
            TargetServer::Encrypted,
            REPEATS,
        ),
        work(
            "etcdctl snapshot save",
            "etcdctl",
            &save,
            TargetServer::Ours,
            1,
        ),
        work(
            "etcdutl snapshot status",
            "etcdutl",
            &status,
            TargetServer::Ours,
            1,
        ),
        work(
            "etcdutl snapshot restore",
            "etcdutl",
            &restore,
            TargetServer::Ours,
            1,
        ),
        work(
            "etcdctl snapshot save, at home",
            "etcdctl",
            &save,
            TargetServer::SameSide,
            1,
        ),
    ] {
        for repetition in 0..args.rounds() {
            for side in order(repetition) {
                if work.words == save && Path::new(&*file).exists() {
                    std::fs::remove_file(&*file)?;
                }
                // Flush earlier writes, so that they do not keep the disk busy.
                Command::new("sync").status()?;
                let binary = binaries.of(side).with_file_name(work.binary);
                let result = work.measure(&binary, &servers.url(work.target, side));
                table.add(work.name, side.label(), repetition, result);
                if member.exists() {
                    std::fs::remove_dir_all(&member)?;
                }
            }
        }
    }
    Ok(vec![table])
}

impl TimedCommand<'_> {
    fn measure(&self, binary: &Path, endpoint: &str) -> Result<Vec<Option<f64>>, Error> {
        let mut total = Usage::default();
        for _ in 0..self.repeats {
            let begun = Instant::now();
            let child = Command::new(binary)
                .args(self.words)
                .env("ETCDCTL_ENDPOINTS", endpoint)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()?;
            let usage = finish(&child, binary, self.words)?;
            total.wall += begun.elapsed();
            total.cpu += usage.cpu;
            total.memory = total.memory.max(usage.memory);
        }
        let mean = |time: Duration| Some(time.as_secs_f64() * 1000.0 / f64::from(self.repeats));
        let memory = total.memory as f64 / f64::from(1 << 20);
        Ok(vec![mean(total.wall), mean(total.cpu), Some(memory)])
    }
}

/// The resource usage of a process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    wall: Duration,
    pub cpu: Duration,
    /// Peak resident memory, in bytes.
    pub memory: u64,
}

/// Waits for a child to exit and returns its resource usage.
pub fn finish(child: &Child, binary: &Path, words: &[&str]) -> Result<Usage, Error> {
    let pid = child.id() as libc::pid_t;
    let mut status = 0;
    // SAFETY: `rusage` consists of integers, for which all zeros are valid.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers refer to live variables of the right types. Nothing else waits for this
    // child: `child` is borrowed here and has no other user.
    let reaped = unsafe { libc::wait4(pid, &raw mut status, 0, &raw mut usage) };
    if reaped != pid {
        return Err(std::io::Error::last_os_error().into());
    }
    if status != 0 {
        return Err(Error::Tool {
            args: format!("{} {}", binary.display(), words.join(" ")),
            problem: format!("exited with status {status}"),
        });
    }
    let time = |time: libc::timeval| {
        Duration::from_secs(time.tv_sec as u64) + Duration::from_micros(time.tv_usec as u64)
    };
    Ok(Usage {
        wall: Duration::ZERO,
        cpu: time(usage.ru_utime) + time(usage.ru_stime),
        memory: usage.ru_maxrss as u64 * 1024,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_usage_and_failure_of_a_process() {
        let run = |words: &[&str]| {
            // `finish` reaps the child.
            #[allow(clippy::zombie_processes)]
            let child = Command::new("sh").args(words).spawn().unwrap();
            finish(&child, Path::new("sh"), words)
        };
        assert!(run(&["-c", "true"]).unwrap().memory > 0);
        assert!(matches!(run(&["-c", "exit 3"]), Err(Error::Tool { .. })));
    }
}
