//! What containers differ in: DNS, PID 1, capabilities and the available system calls.

mod names;
mod privileges;
mod tool_signals;

use std::process::{Command, Stdio};

use testkit::Skip;

/// Checks that `wrapper` can run a command here.
fn require_wrapper(wrapper: &[&str]) -> Result<(), Skip> {
    let mut command = Command::new(wrapper[0]);
    let status = command
        .args(&wrapper[1..])
        .arg("true")
        .stderr(Stdio::null())
        .status();
    match status {
        Ok(status) if status.success() && rustix::process::getuid().is_root() => Ok(()),
        _ => Err(Skip::new(format!("needs root and {}", wrapper[0]))),
    }
}

fn strs(words: &[String]) -> Vec<&str> {
    words.iter().map(String::as_str).collect()
}
