//! Page runner: executes each step and decides when to repeat it.

use std::time::Duration;

use testkit::{cache, wait};

use super::output::{self, Bindings};
use super::page::{self, Step};
use super::shell::Shell;

/// Parts of commands that change nothing. Such a command is repeated until its output matches.
const READ_ONLY_COMMANDS: [&str; 7] = [
    "etcdctl du ",
    " check migration",
    " endpoint ",
    " member list",
    " alarm list",
    "etcdctl get ",
    "grep -o ",
];

/// Errors of requests that had no effect and succeed once the cluster has settled.
const PREMATURE_ERRORS: [&str; 3] = [
    "etcdserver: unhealthy cluster",
    "not enough started members",
    "learner member which is in sync with leader",
];

/// Errors after which a write may or may not have been applied.
const INDETERMINATE_ERRORS: [&str; 4] = [
    "request timed out",
    "leader changed",
    "no leader",
    "deadline exceeded",
];

/// Commands that every member must have applied before the page continues. A reader cannot type the
/// next command before that, but the test can.
const BARRIER_COMMANDS: [&str; 4] = [
    " member add ",
    " auth enable",
    " grant-role ",
    " revoke-role ",
];

const MAX_PAGE_ATTEMPTS: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A step whose output did not match.
pub struct Mismatch {
    indeterminate: bool,
    report: String,
}

/// Runs a page, given by its path in the repository, and panics at the first mismatch.
pub fn page(path: &str) {
    let steps = page::steps(&cache::workspace().join(path), None);
    attempts(|| run_steps(&steps));
}

/// Runs `steps`, again if the outcome of a write is unknown, and panics at any other mismatch.
pub fn attempts(mut steps: impl FnMut() -> Result<(), Mismatch>) {
    for attempt in 1..=MAX_PAGE_ATTEMPTS {
        let Err(mismatch) = steps() else {
            return;
        };
        let retry = mismatch.indeterminate && attempt < MAX_PAGE_ATTEMPTS;
        assert!(retry, "{}", mismatch.report);
        println!("restarting the page after:\n{}", mismatch.report);
    }
}

/// Binds the default ports, which the pages use, to those of `shell`.
pub fn port_bindings(shell: &Shell) -> Bindings {
    let mut bindings = Bindings::default();
    bindings.bind("2379", &shell.client_port.number().to_string());
    bindings.bind("2380", &shell.peer_port.number().to_string());
    bindings
}

fn run_steps(steps: &[Step]) -> Result<(), Mismatch> {
    let mut shell = Shell::start();
    let mut bindings = port_bindings(&shell);
    run_in(&mut shell, &mut bindings, steps)
}

/// Runs steps in a shell that the caller has prepared.
pub fn run_in(shell: &mut Shell, bindings: &mut Bindings, steps: &[Step]) -> Result<(), Mismatch> {
    for step in steps {
        if let Err(actual) = run_step(shell, bindings, step) {
            let indeterminate = actual.lines().any(|line| {
                !output::is_log_line(line) && contains_any(line, &INDETERMINATE_ERRORS)
            });
            return Err(Mismatch {
                indeterminate: indeterminate && !contains_any(&step.command, &READ_ONLY_COMMANDS),
                report: format!(
                    "{}\n$ {}\n--- expected\n{}\n--- actual\n{actual}--- logs\n{}",
                    step.location,
                    bindings.substitute(&step.command),
                    bindings.substitute(&step.expected.join("\n")),
                    shell.log_tails(),
                ),
            });
        }
    }
    Ok(())
}

/// Runs one step. The error is the last output that did not match.
fn run_step(shell: &mut Shell, bindings: &mut Bindings, step: &Step) -> Result<(), String> {
    let command = bindings.substitute(&step.command);
    let mut actual = String::new();
    let matched = if step.interrupted {
        actual = shell.run_until(&command, |partial| bindings.clone().accept(step, partial));
        bindings.accept(step, &actual)
    } else {
        let outcome = wait::until(wait::TIMEOUT, || {
            actual = shell.run(&command);
            let matched = bindings.accept(step, &actual);
            let repeatable = contains_any(&command, &READ_ONLY_COMMANDS)
                || contains_any(&actual, &PREMATURE_ERRORS);
            if matched || !repeatable {
                return Some(matched);
            }
            std::thread::sleep(POLL_INTERVAL);
            None
        });
        outcome == Some(true)
    };
    if !matched {
        return Err(actual);
    }
    if contains_any(&command, &BARRIER_COMMANDS) {
        wait_until_applied(shell)?;
    }
    Ok(())
}

/// Waits for a linearizable read at each endpoint, which implies that it has applied all writes.
fn wait_until_applied(shell: &mut Shell) -> Result<(), String> {
    let mut output = String::new();
    let healthy = wait::until(wait::TIMEOUT, || {
        output = shell.run("etcdctl endpoint health");
        (!output.contains("unhealthy")).then_some(())
    });
    healthy.ok_or(output)
}

fn contains_any(text: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| text.contains(part))
}
