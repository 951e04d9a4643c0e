//! A long-running `etcdctl` command whose output a test can wait for.

use std::fs::File;
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use testkit::{Etcdctl, guard, wait};

/// Killed when dropped.
pub struct Running {
    child: Child,
    dir: TempDir,
}

impl Running {
    pub fn start(etcdctl: &Etcdctl, args: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = |name| File::create(dir.path().join(name)).unwrap();
        let mut command = etcdctl.command(args);
        command.stdout(file("out")).stderr(file("err"));
        let child = command.spawn().unwrap();
        guard::watch(&child);
        Self { child, dir }
    }

    pub fn out(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("out")).unwrap()
    }

    pub fn err(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("err")).unwrap()
    }

    pub fn count(&self, text: &str) -> usize {
        self.out().matches(text).count()
    }

    /// Waits until standard output contains `text` this many times. Fails if the command exits.
    pub fn wait_for_count(&mut self, text: &str, count: usize) {
        wait::until(wait::TIMEOUT, || {
            let has_exited = self.child.try_wait().unwrap().is_some();
            (has_exited || self.count(text) >= count).then_some(())
        });
        assert!(
            self.count(text) >= count,
            "no {text:?} in {:?}: {}",
            self.out(),
            self.err()
        );
    }

    pub fn wait_for(&mut self, text: &str) {
        self.wait_for_count(text, 1);
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    pub fn exit_code(&mut self) -> i32 {
        let status = wait::until(wait::TIMEOUT, || self.child.try_wait().unwrap());
        testkit::etcdctl::code(status.expect("the command exits"))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        guard::release(self.child.id());
    }
}

/// Waits until `get` with these arguments prints a line that equals `line`.
pub fn wait_for_line(etcdctl: &Etcdctl, args: &[&str], line: &str) {
    let has_line = || {
        let out = etcdctl.run(["get"].iter().chain(args)).out();
        out.lines().any(|printed| printed == line).then_some(())
    };
    wait::until(wait::TIMEOUT, has_line).unwrap_or_else(|| panic!("no {line:?} in {args:?}"));
}
