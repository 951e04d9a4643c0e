//! Commands that need root, and run through `sudo` for another user.

use std::io;
use std::process::Command;

/// Returns a command that runs `words` as root.
pub fn command(words: &[&str]) -> Command {
    let is_root = rustix::process::geteuid().is_root();
    let mut command = Command::new(if is_root { "env" } else { "sudo" });
    command.args(words);
    command
}

/// Runs a command that must succeed, and returns its output.
pub fn output(command: &mut Command) -> io::Result<String> {
    let output = command.output()?;
    if !output.status.success() {
        let problem = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{command:?}: {}", problem.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
