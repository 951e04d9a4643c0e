//! What containers differ in: DNS, PID 1, capabilities and the available system calls.

/// Like `need!`, but also skips the test in CI, where a kernel feature cannot be installed.
macro_rules! need_kernel {
    ($what:expr) => {
        match $what {
            Ok(value) => value,
            Err(reason) => return testkit::skip::report(&reason),
        }
    };
}

mod names;
mod privileges;
mod tool_signals;

use std::process::{Command, Stdio};

use testkit::Skip;

/// Checks that `wrapper` can run a command here. In CI, it must at least be installed.
fn require_wrapper(wrapper: &[&str]) -> Result<(), Skip> {
    let mut command = Command::new(wrapper[0]);
    let status = command
        .args(&wrapper[1..])
        .arg("true")
        .stderr(Stdio::null())
        .status();
    if let Err(error) = &status {
        testkit::skip::skipped(&Skip::new(format!("{}: {error}", wrapper[0])));
    }
    testkit::root::require()?;
    match status {
        Ok(status) if status.success() => Ok(()),
        _ => Err(Skip::new(format!("{} is not permitted", wrapper[0]))),
    }
}

fn strs(words: &[String]) -> Vec<&str> {
    words.iter().map(String::as_str).collect()
}
