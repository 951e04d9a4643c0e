//! Kubernetes programs, installed on demand and run without the user's environment.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use testkit::{Skip, cache, guard, signals, skip};

/// The installed programs of `scripts/tool.sh kubernetes`.
#[derive(Clone, Debug)]
pub struct Tools {
    bin: PathBuf,
}

impl Tools {
    /// Installs the programs if necessary. Use it with [`testkit::need!`].
    pub fn install() -> Result<Self, Skip> {
        static TOOLS: OnceLock<Result<Tools, Skip>> = OnceLock::new();
        skip::require_online()?;
        TOOLS.get_or_init(Self::run_script).clone()
    }

    fn run_script() -> Result<Self, Skip> {
        let output = Command::new("bash")
            .arg(cache::workspace().join("scripts/tool.sh"))
            .arg("kubernetes")
            .output()
            .map_err(|error| Skip::new(format!("scripts/tool.sh cannot run: {error}")))?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let reason = stderr.lines().last().unwrap_or("scripts/tool.sh failed");
            return Err(Skip::new(reason));
        }
        let prefix = String::from_utf8_lossy(&output.stdout);
        Ok(Self {
            bin: Path::new(prefix.trim_end()).join("bin"),
        })
    }

    /// Returns the path of a program, such as `helm`.
    pub fn path(&self, program: &str) -> PathBuf {
        self.bin.join(program)
    }

    /// Prepares a program for [`testkit::etcdctl::finish`], with `home` as its home, working and
    /// temporary directory. It inherits no variable, so it cannot find the user's kubeconfig, proxy
    /// or cluster.
    pub fn command(&self, program: &str, home: &Path) -> Command {
        signals::reset_for_children();
        let mut command = Command::new(self.path(program));
        command
            .env_clear()
            .env("HOME", home)
            .env("TMPDIR", home)
            // Trade memory for CPU time.
            .env("GOGC", "400")
            .current_dir(home)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }
}

/// A long-running program. It is killed on drop, and its log is shown if the test fails.
#[derive(Debug)]
pub struct Daemon {
    child: Child,
    log: PathBuf,
}

impl Daemon {
    /// Starts `command`, and replaces the file `log` with its output.
    pub fn spawn(mut command: Command, log: PathBuf) -> Self {
        let file = File::create(&log).unwrap();
        let child = command
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        guard::watch(&child);
        Self { child, log }
    }

    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        guard::release(self.child.id());
        if std::thread::panicking() {
            let log = std::fs::read(&self.log).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- last lines of {} ---", self.log.display());
            for line in &lines[lines.len().saturating_sub(20)..] {
                eprintln!("{line:.400}");
            }
        }
    }
}
