//! Shrinking of failing scripts.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::script::Script;
use crate::world::{Report, simulate};

/// Runs a script, and reports a panic as a violation.
pub fn simulate_catching_panics(script: &Script) -> Report {
    catch_unwind(AssertUnwindSafe(|| simulate(script))).unwrap_or_else(|panic| {
        let message = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied());
        Report {
            violations: vec![format!("panic: {}", message.unwrap_or("?"))],
            ..Report::default()
        }
    })
}

/// Removes steps as long as the script still fails, using at most `runs` runs. The result may fail
/// with a different violation.
pub fn shrink(script: &Script, mut runs: usize) -> Script {
    let mut shrunk = script.clone();
    let mut chunk_len = shrunk.steps.len().div_ceil(2).max(1);
    loop {
        let mut at = 0;
        let mut made_progress = false;
        while at < shrunk.steps.len() && runs > 0 {
            let mut candidate = shrunk.clone();
            let end = (at + chunk_len).min(candidate.steps.len());
            candidate.steps.drain(at..end);
            runs -= 1;
            if simulate_catching_panics(&candidate).violations.is_empty() {
                at = end;
            } else {
                shrunk = candidate;
                made_progress = true;
            }
        }
        if runs == 0 || (chunk_len == 1 && !made_progress) {
            return shrunk;
        }
        chunk_len = chunk_len.div_ceil(2);
    }
}
