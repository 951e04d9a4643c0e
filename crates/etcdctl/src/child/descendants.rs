//! The processes that a command has started, directly or indirectly.
//!
//! They are found in `/proc` and not through a process group: in a group of its own, the command
//! could no longer use the terminal, for example to prompt for a password.

use std::collections::HashMap;

use rustix::io::Errno;
use rustix::process::{Pid, WaitId, WaitIdOptions, getpid, set_child_subreaper, waitid};

/// The live descendants of this process that were started after this value was created.
pub(super) struct Descendants {
    /// Children inherited through `exec`, such as a shell's `tee`. They are not the command's.
    inherited: Vec<Pid>,
}

impl Descendants {
    pub(super) fn track() -> Self {
        // Orphans are then reparented to this process and stay visible. If the kernel refuses,
        // only processes with a live parent are found.
        let _ = set_child_subreaper(Some(getpid()));
        Self {
            inherited: children_by_parent().remove(&getpid()).unwrap_or_default(),
        }
    }

    /// Parents come before their children, so a signalled shell does not start its next command.
    pub(super) fn list(&self) -> Vec<Pid> {
        let mut children = children_by_parent();
        let mut found = children.remove(&getpid()).unwrap_or_default();
        found.retain(|pid| !self.inherited.contains(pid));
        let mut visited = 0;
        while let Some(parent) = found.get(visited).copied() {
            found.extend(children.remove(&parent).unwrap_or_default());
            visited += 1;
        }
        found
    }
}

fn children_by_parent() -> HashMap<Pid, Vec<Pid>> {
    let mut children: HashMap<Pid, Vec<Pid>> = HashMap::new();
    // Reading `/proc` takes time for every process of the machine.
    if is_childless() {
        return children;
    }
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        if let Some(pid) = entry.file_name().to_str().and_then(parse_pid)
            && let Ok(stat) = std::fs::read(entry.path().join("stat"))
            && let Some(parent) = parent_if_alive(&String::from_utf8_lossy(&stat))
        {
            children.entry(parent).or_default().push(pid);
        }
    }
    children
}

fn is_childless() -> bool {
    let without_reaping = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    matches!(waitid(WaitId::All, without_reaping), Err(Errno::CHILD))
}

/// Parses `pid (name) state ppid …`. The name can contain spaces and parentheses.
fn parent_if_alive(stat: &str) -> Option<Pid> {
    let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace();
    let is_alive = !matches!(fields.next()?, "Z" | "X");
    parse_pid(fields.next()?).filter(|_| is_alive)
}

fn parse_pid(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok().filter(|pid| *pid > 0)?)
}
