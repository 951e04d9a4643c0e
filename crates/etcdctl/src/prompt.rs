//! Asking for passwords.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use cli::{Call, Failure};

use crate::input::Lines;

/// The error for standard input that ends before the password.
pub fn no_input() -> Failure {
    Failure::arguments("failed to ask password: EOF")
}

/// Prompts for a login password. Without this error for missing input, the request would be sent
/// anonymously.
pub fn password(call: &mut Call, question: &str) -> Result<String, Failure> {
    ask(call, question)?.ok_or_else(no_input)
}

/// Prints `question` and reads one line, without echo on a terminal and without surrounding
/// whitespace. `None` if the input ends first.
pub fn ask(call: &mut Call, question: &str) -> Result<Option<String>, Failure> {
    // First, or the beginning of what is typed at once would show.
    let hidden = Hidden::new();
    write!(call.out, "{question}")?;
    call.out.flush()?;
    let line = Lines::new().next();
    drop(hidden);
    writeln!(call.out)?;
    call.out.flush()?;
    let line = line.map_err(|error| {
        Failure::arguments(format!(
            "failed to ask password: {}",
            gotext::os_error(&error)
        ))
    })?;
    // Passwords that differ must not become the same.
    let text = String::from_utf8(line);
    let text = text.map_err(|_| Failure::arguments("the password is not UTF-8"))?;
    Ok((!text.is_empty()).then(|| text.trim().to_owned()))
}

/// A terminal that does not show what is typed, until this is dropped or a signal ends the program. Without a terminal,
/// `stty` says so, as users of etcd's tools know it.
struct Hidden {
    /// What was to happen at each of [`SIGNALS`].
    before: [libc::sigaction; SIGNALS.len()],
}

const SIGNALS: [libc::c_int; 2] = [libc::SIGINT, libc::SIGTERM];

/// The terminal as it was.
static TERMINAL: OnceLock<libc::termios> = OnceLock::new();

impl Hidden {
    fn new() -> Self {
        // SAFETY: both structures are plain numbers, for which zeros are valid; each call gets pointers to values that
        // live for its time, and the handler does only what a handler may.
        let before = unsafe {
            let mut terminal: libc::termios = std::mem::zeroed();
            if libc::tcgetattr(libc::STDIN_FILENO, &raw mut terminal) == 0 {
                let _ = TERMINAL.set(terminal);
            }
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = give_up as *const () as libc::sighandler_t;
            SIGNALS.map(|signal| {
                let mut before = std::mem::zeroed();
                libc::sigaction(signal, &raw const action, &raw mut before);
                before
            })
        };
        echo("-echo");
        Self { before }
    }
}

impl Drop for Hidden {
    fn drop(&mut self) {
        echo("echo");
        for (signal, before) in SIGNALS.iter().zip(&self.before) {
            // SAFETY: the action was the one in force, and lives for the time of the call.
            unsafe { libc::sigaction(*signal, before, std::ptr::null_mut()) };
        }
    }
}

/// Shows again what is typed and ends the program with the code that etcdctl has then.
extern "C" fn give_up(_: libc::c_int) {
    // SAFETY: both calls are allowed in handlers; the terminal's state was written before the handler was there and is
    // only read.
    unsafe {
        if let Some(terminal) = TERMINAL.get() {
            libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, terminal);
        }
        libc::_exit(255);
    }
}

fn echo(mode: &str) {
    // Without the program the password is seen and everything else works.
    let _ = Command::new("stty")
        .arg(mode)
        .stdin(Stdio::inherit())
        .status();
}
