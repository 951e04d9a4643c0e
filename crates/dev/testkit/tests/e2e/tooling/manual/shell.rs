//! Shell session: one `bash` with a clean environment, a temporary directory and reserved ports.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use testkit::ports::Port;
use testkit::{Skip, own, wait};

const SYSTEM_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// Requires a system tool that a page uses.
pub fn require(tool: &str) -> Result<(), Skip> {
    std::env::split_paths(SYSTEM_PATH)
        .any(|directory| directory.join(tool).exists())
        .then_some(())
        .ok_or_else(|| Skip::new(format!("{tool} is not in {SYSTEM_PATH}")))
}

/// A running shell. Dropping it kills the shell and everything that it started.
pub struct Shell {
    bash: Child,
    commands_sent: usize,
    root: TempDir,
    pub client_port: Port,
    pub peer_port: Port,
}

impl Shell {
    pub fn start() -> Self {
        let root = TempDir::with_prefix("stele-manual-").expect("a temporary directory");
        let client_port = Port::reserve();
        let peer_port = Port::reserve();
        let bin = root.path().join("bin");
        let work = root.path().join("work");
        fs::create_dir(&bin).unwrap();
        fs::create_dir(&work).unwrap();
        let wrapper =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/tooling/manual/wrapper.sh");
        symlink(&wrapper, bin.join("etcd")).unwrap();
        symlink(&wrapper, bin.join("etcdctl")).unwrap();
        symlink(own::etcdutl(), bin.join("etcdutl")).unwrap();
        let bash = Command::new("bash")
            .args(["--noprofile", "--norc"])
            .current_dir(&work)
            .env_clear()
            .envs(own::coverage_variable())
            .env("PATH", format!("{}:{SYSTEM_PATH}", bin.display()))
            .env("HOME", &work)
            .env("LC_ALL", "C")
            .env("STELE_RELEASE_FILE", work.join("act-as-release"))
            .env("MANUAL_ETCD", own::etcd())
            .env("MANUAL_ETCDCTL", own::etcdctl())
            .env("MANUAL_CLIENT_PORT", client_port.number().to_string())
            .env("MANUAL_PEER_PORT", peer_port.number().to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .expect("bash can be started");
        let mut shell = Self {
            bash,
            commands_sent: 0,
            root,
            client_port,
            peer_port,
        };
        // If the test process is killed, bash reads end-of-file and kills its own process group.
        shell.run("trap 'kill -KILL -- -$$' EXIT");
        shell
    }

    /// The shell's home and initial working directory.
    pub fn home(&self) -> PathBuf {
        self.root.path().join("work")
    }

    /// Runs a command to completion and returns its output.
    pub fn run(&mut self, command: &str) -> String {
        let output = self.send(command);
        let finished = wait::until(wait::TIMEOUT, || {
            output.with_extension("done").exists().then_some(())
        });
        let output = read(&output);
        assert!(finished.is_some(), "`{command}` hangs after:\n{output}");
        output
    }

    /// Runs a command until `is_complete` accepts its output or the wait times out, then stops it.
    pub fn run_until(
        &mut self,
        command: &str,
        mut is_complete: impl FnMut(&str) -> bool,
    ) -> String {
        let output = self.send(&format!("{command} &"));
        wait::until(wait::TIMEOUT, || is_complete(&read(&output)).then_some(()));
        let output = read(&output);
        self.run("kill $!; wait $!");
        output
    }

    /// The last lines of each member's log, for a failure report.
    pub fn log_tails(&mut self) -> String {
        self.run("tail -n 8 ~/*.log")
    }

    /// Starts a command and returns the path of its output file.
    fn send(&mut self, command: &str) -> PathBuf {
        self.commands_sent += 1;
        let script = self.root.path().join(self.commands_sent.to_string());
        fs::write(&script, format!("{command}\n")).unwrap();
        let stdin = self.bash.stdin.as_mut().expect("stdin is a pipe");
        let path = format!("~/../{}", self.commands_sent);
        writeln!(
            stdin,
            ". {path} </dev/null >{path}.out 2>&1; : >{path}.done"
        )
        .expect("bash is running");
        script.with_extension("out")
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // Bash has not been reaped yet, so its ID still names the process group that it leads.
        let _ = kill_process_group(Pid::from_child(&self.bash), Signal::KILL);
        let _ = self.bash.wait();
    }
}

fn read(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}
