//! Password prompts.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use cli::{Failure, Flag, Invocation};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::input::Lines;

/// The error for standard input that ends before the password.
pub fn no_input() -> Failure {
    Failure::arguments("failed to ask password: EOF")
}

/// Returns the user name and password of two flags. The name may include the password, as in
/// `name:password`. Prompts if the password is missing.
pub fn login(
    call: &mut Invocation,
    user_flag: &Flag<String>,
    password_flag: &Flag<String>,
    prompt: &str,
) -> Result<(String, String), Failure> {
    let user = call.flags.get(user_flag);
    let given = call.flags.get(password_flag);
    if user.is_empty() {
        return Ok((user, String::new()));
    }
    if !given.is_empty() {
        return Ok((user, given));
    }
    match user.split_once(':') {
        Some((name, password)) => Ok((name.to_owned(), password.to_owned())),
        None => Ok((user, password(call, prompt)?)),
    }
}

/// Prompts for a login password. Without this error for missing input, the request would be sent
/// anonymously.
fn password(call: &mut Invocation, prompt: &str) -> Result<String, Failure> {
    read_secret(call, prompt)?.ok_or_else(no_input)
}

/// Prints `prompt` and reads one line, without echo on a terminal and without surrounding
/// whitespace. Returns `None` at EOF.
pub fn read_secret(call: &mut Invocation, prompt: &str) -> Result<Option<String>, Failure> {
    // Disable echo before prompting, or input that arrives immediately would be visible.
    let echo_guard = EchoGuard::new();
    write!(call.out, "{prompt}")?;
    call.out.flush()?;
    let line = Lines::new().next();
    drop(echo_guard);
    writeln!(call.out)?;
    call.out.flush()?;
    let line = line.map_err(|error| {
        Failure::arguments(format!(
            "failed to ask password: {}",
            go_compat::os_error(&error)
        ))
    })?;
    // A lossy conversion could map different passwords to the same string.
    let text = String::from_utf8(line);
    let text = text.map_err(|_| Failure::arguments("the password is not UTF-8"))?;
    Ok((!text.is_empty()).then(|| text.trim().to_owned()))
}

/// Disables terminal echo until it is dropped or a signal terminates the process. Without a
/// terminal, `stty` prints an error, as it does with etcd's tools.
struct EchoGuard {
    /// The previous action for each of [`SIGNALS`].
    previous: [libc::sigaction; SIGNALS.len()],
}

const SIGNALS: [libc::c_int; 2] = [libc::SIGINT, libc::SIGTERM];

/// The original terminal settings.
static SAVED_TERMIOS: OnceLock<libc::termios> = OnceLock::new();

impl EchoGuard {
    fn new() -> Self {
        // SAFETY: both structs are plain data for which all zeros are valid. Each call gets
        // pointers to values that outlive it, and the handler is async-signal-safe.
        let previous = unsafe {
            let mut terminal: libc::termios = std::mem::zeroed();
            if libc::tcgetattr(libc::STDIN_FILENO, &raw mut terminal) == 0 {
                let _ = SAVED_TERMIOS.set(terminal);
            }
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = restore_and_exit as *const () as libc::sighandler_t;
            SIGNALS.map(|signal| {
                let mut previous = std::mem::zeroed();
                libc::sigaction(signal, &raw const action, &raw mut previous);
                previous
            })
        };
        set_echo(false);
        Self { previous }
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        set_echo(true);
        for (signal, previous) in SIGNALS.iter().zip(&self.previous) {
            // SAFETY: the action was installed before, and it outlives the call.
            unsafe { libc::sigaction(*signal, previous, std::ptr::null_mut()) };
        }
    }
}

/// Signal handler that restores the terminal and exits with the same code as etcd's etcdctl.
extern "C" fn restore_and_exit(_: libc::c_int) {
    // SAFETY: both calls are async-signal-safe. The terminal settings were stored before the
    // handler was installed and are only read here.
    unsafe {
        if let Some(terminal) = SAVED_TERMIOS.get() {
            libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, terminal);
        }
        libc::_exit(255);
    }
}

/// Changes a terminal directly, because the container image has no `stty`.
fn set_echo(is_on: bool) {
    let stdin = std::io::stdin();
    if let Ok(mut terminal) = tcgetattr(&stdin) {
        terminal.local_modes.set(LocalModes::ECHO, is_on);
        let _ = tcsetattr(&stdin, OptionalActions::Now, &terminal);
        return;
    }
    let _ = Command::new("stty")
        .arg(if is_on { "echo" } else { "-echo" })
        .stdin(Stdio::inherit())
        .status();
}
