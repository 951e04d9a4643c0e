//! Supervision of a command that may run only while a lock is held.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::descendants::Descendants;
use super::{ChildError, Forwarded, Variables, check, command};

/// Time between SIGTERM and SIGKILL. It is short because another client may hold the lock already.
const KILL_DELAY: Duration = Duration::from_secs(2);
/// Interval at which signalled processes are polled for their exit.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running command and the processes it has started.
pub struct Supervised {
    pid: Pid,
    exit: JoinHandle<io::Result<ExitStatus>>,
    descendants: Descendants,
}

impl Supervised {
    /// Starts a command with this process's standard output and error, and no standard input.
    pub fn spawn(argv: &[Vec<u8>], variables: Variables) -> Result<Self, ChildError> {
        let descendants = Descendants::track();
        let mut command = command(argv, variables);
        let child = command.spawn();
        let child = child.map_err(|error| ChildError::start(&command, error))?;
        let pid = Pid::from_child(&child);
        Ok(Self {
            pid,
            exit: tokio::task::spawn_blocking(move || reap_until(pid)),
            descendants,
        })
    }

    /// Forwards signals until the command exits. If a signal terminated it, this also stops what it
    /// left running, such as the current step of a shell script.
    pub async fn wait(&mut self, signals: &mut Forwarded) -> Result<(), ChildError> {
        let mut was_interrupted = false;
        let exit = loop {
            let received = tokio::select! {
                biased;
                received = signals.next() => received,
                exit = &mut self.exit => break exit,
            };
            was_interrupted |= received.is_termination();
            if !received.is_termination() {
                send(self.own_pid(), received.signal);
            } else if !received.is_from_keyboard {
                send(self.processes(), received.signal);
            }
        };
        let status = exit.unwrap_or_else(|error| Err(io::Error::other(error)));
        let status = status.map_err(ChildError::Wait)?;
        if was_interrupted || status.signal().is_some() {
            self.stop().await;
        }
        check(status)
    }

    /// Stops the command and its descendants: SIGTERM first, SIGKILL after [`KILL_DELAY`].
    pub async fn stop(&self) {
        let processes = self.processes();
        send(processes.iter().copied(), Signal::TERM);
        // A stopped process handles SIGTERM only once it continues.
        send(processes, Signal::CONT);
        let started = Instant::now();
        // The limit covers processes that cannot be killed, such as those of another user.
        while started.elapsed() < KILL_DELAY * 2 {
            let processes = self.processes();
            if processes.is_empty() {
                return;
            }
            if started.elapsed() >= KILL_DELAY {
                send(processes, Signal::KILL);
            }
            sleep(EXIT_POLL_INTERVAL).await;
        }
    }

    /// The command's id until it is reaped. After that, the id may belong to another process.
    fn own_pid(&self) -> Option<Pid> {
        (!self.exit.is_finished()).then_some(self.pid)
    }

    fn processes(&self) -> Vec<Pid> {
        let mut processes = self.descendants.list();
        if processes.is_empty() {
            // `/proc` may not be mounted.
            processes.extend(self.own_pid());
        }
        processes
    }
}

fn send(processes: impl IntoIterator<Item = Pid>, signal: Signal) {
    for pid in processes {
        // The process may have exited meanwhile.
        let _ = kill_process(pid, signal);
    }
}

/// Waits for the command, and reaps the orphans that this process adopts in the meantime.
fn reap_until(command: Pid) -> io::Result<ExitStatus> {
    loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) if pid == command => {
                return Ok(ExitStatus::from_raw(status.as_raw()));
            }
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}
