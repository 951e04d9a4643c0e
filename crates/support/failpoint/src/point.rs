//! A single failpoint: its state and its evaluation.

use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicBool, Ordering};

use primitives::Mutex;

use crate::endpoint::RESPONSE_LOCK;
use crate::terms::{Action, Terms};

/// Exit code of a panic, as in Go.
const PANIC_EXIT_CODE: libc::c_int = 2;

/// A place in the code at which a fault can be injected.
#[derive(Debug)]
pub struct Point {
    name: &'static str,
    /// Whether there are terms, readable without the lock.
    active: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    terms: Option<Terms>,
    /// Number of evaluations at which one of the current terms fired.
    hits: u64,
}

impl Point {
    /// Creates an inactive failpoint.
    pub(crate) const fn new(name: &'static str) -> Self {
        Self {
            name,
            active: AtomicBool::new(false),
            state: Mutex::new(State {
                terms: None,
                hits: 0,
            }),
        }
    }

    /// Returns the failpoint's name.
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    /// Sets the terms for subsequent evaluations, and resets the hit count.
    pub(crate) fn set(&self, terms: Terms) {
        let mut state = self.state.lock();
        *state = State {
            terms: Some(terms),
            hits: 0,
        };
        self.active.store(true, Ordering::Release);
    }

    /// Deactivates the failpoint. Returns false if it was already inactive.
    pub(crate) fn clear(&self) -> bool {
        let mut state = self.state.lock();
        self.active.store(false, Ordering::Release);
        state.terms.take().is_some()
    }

    /// Returns whether an evaluation may sleep.
    pub fn may_sleep(&self) -> bool {
        self.active.load(Ordering::Acquire)
            && self.terms().is_some_and(|terms| terms.contains("sleep"))
    }

    /// Returns the terms as they were given, or `None` if the failpoint is inactive.
    pub(crate) fn terms(&self) -> Option<String> {
        let state = self.state.lock();
        state.terms.as_ref().map(|terms| terms.text().to_owned())
    }

    /// Returns how often a term has fired since the terms were last set.
    pub(crate) fn hits(&self) -> u64 {
        self.state.lock().hits
    }

    /// Evaluates the terms and returns the action; `panic` and `print` are performed here. Sleeping
    /// is left to the caller, because it must not hold a lock that the control endpoint needs.
    fn evaluate(&self) -> Option<Action> {
        if !self.active.load(Ordering::Acquire) {
            return None;
        }
        let mut state = self.state.lock();
        let action = state.terms.as_mut()?.next(random)?;
        state.hits += 1;
        drop(state);
        match &action {
            Action::Panic(text) => die(text.as_deref().unwrap_or(self.name)),
            Action::Print => println!("failpoint print: {}", self.name),
            Action::Off | Action::Return(_) | Action::Sleep(_) => {}
        }
        Some(action)
    }

    /// Evaluates the failpoint. A sleep blocks the thread.
    pub fn pass(&self) {
        sleep(self.evaluate().as_ref());
    }

    /// Evaluates the failpoint. A sleep suspends only the calling task.
    pub async fn pass_async(&self) {
        if let Some(Action::Sleep(time)) = self.evaluate() {
            tokio::time::sleep(time).await;
        }
    }

    /// Evaluates the failpoint and returns the error to inject, if any.
    pub fn error(&self) -> Option<io::Error> {
        let action = self.evaluate();
        sleep(action.as_ref());
        match action {
            Some(Action::Return(Some(text))) => Some(io::Error::other(text)),
            _ => None,
        }
    }

    /// Evaluates the failpoint as a boolean flag.
    pub fn is_on(&self) -> bool {
        let action = self.evaluate();
        sleep(action.as_ref());
        matches!(action, Some(Action::Return(_)))
    }
}

fn sleep(action: Option<&Action>) {
    if let Some(Action::Sleep(time)) = action {
        std::thread::sleep(*time);
    }
}

/// Returns a random number between 0 and 1.
fn random() -> f64 {
    // The randomness comes from the hasher's keys.
    RandomState::new().hash_one(0) as f64 / 2_f64.powi(64)
}

/// Exits the process immediately, as if it had been killed: nothing is written, synced or closed.
fn die(text: &str) -> ! {
    // Let the client that set this failpoint get its response first.
    let _guard = RESPONSE_LOCK.write();
    // Avoid `eprintln!`: the thread that holds the stderr lock may be sleeping at a failpoint.
    if let Ok(own) = io::stderr().as_fd().try_clone_to_owned() {
        let _ = File::from(own).write_all(format!("panic: failpoint panic: {text}\n").as_bytes());
    }
    // SAFETY: `_exit` accepts any value, does not return, and runs no code of this process.
    unsafe { libc::_exit(PANIC_EXIT_CODE) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(point: &Point, terms: &str) {
        point.set(Terms::parse(terms).unwrap());
    }

    #[test]
    fn hit_count_resets_when_terms_are_set() {
        static POINT: Point = Point::new("point");
        POINT.pass();
        assert_eq!((POINT.hits(), POINT.terms()), (0, None));
        set(&POINT, "2*print->0*off");
        for _ in 0..5 {
            POINT.pass();
        }
        assert_eq!(POINT.terms().as_deref(), Some("2*print->0*off"));
        assert_eq!(POINT.hits(), 2);
        assert!(POINT.clear());
        assert!(!POINT.clear());
        POINT.pass();
        assert_eq!(POINT.hits(), 2);
        set(&POINT, "off");
        assert_eq!(POINT.hits(), 0);
    }

    #[test]
    fn injects_error_only_for_return_with_message() {
        static POINT: Point = Point::new("point");
        assert!(POINT.error().is_none());
        set(&POINT, "return->1*return(\"boom\")");
        assert!(POINT.error().is_none());
        set(&POINT, "1*return(\"boom\")->off");
        assert_eq!(POINT.error().unwrap().to_string(), "boom");
        assert!(POINT.error().is_none());
    }

    #[test]
    fn flag_is_on_only_for_return() {
        static POINT: Point = Point::new("point");
        assert!(!POINT.is_on());
        for (terms, on) in [
            ("return", true),
            ("print", false),
            ("sleep(1)", false),
            ("off", false),
            ("0*return", false),
        ] {
            set(&POINT, terms);
            assert_eq!(POINT.is_on(), on, "{terms}");
        }
    }

    #[tokio::test]
    async fn async_sleep_does_not_block_other_tasks() {
        static POINT: Point = Point::new("point");
        set(&POINT, "sleep(50)");
        let mut other = false;
        tokio::join!(POINT.pass_async(), async { other = true });
        assert!(other);
        assert_eq!(POINT.hits(), 1);
    }
}
