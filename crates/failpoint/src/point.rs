//! One failpoint: what it is to do, and doing it.

use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::endpoint::ANSWERING;
use crate::terms::{Act, Terms};

/// Exit code of a panic, as in Go.
const PANICKED: libc::c_int = 2;

/// A place in the code that can be told to do something.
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
    /// Passes at which a term of the last ones was due.
    hits: u64,
}

impl Point {
    /// One that does nothing yet.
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

    /// Its name.
    pub(crate) fn name(&self) -> &'static str {
        self.name
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From the next pass on it does this. Hits are counted anew.
    pub(crate) fn set(&self, terms: Terms) {
        let mut state = self.lock();
        *state = State {
            terms: Some(terms),
            hits: 0,
        };
        self.active.store(true, Ordering::Release);
    }

    /// It does nothing any more; false if it did nothing before.
    pub(crate) fn clear(&self) -> bool {
        let mut state = self.lock();
        self.active.store(false, Ordering::Release);
        state.terms.take().is_some()
    }

    /// Whether a pass may sleep.
    pub fn may_sleep(&self) -> bool {
        self.active.load(Ordering::Acquire)
            && self.terms().is_some_and(|terms| terms.contains("sleep"))
    }

    /// Its terms as they were given; `None` if it does nothing.
    pub(crate) fn terms(&self) -> Option<String> {
        let state = self.lock();
        state.terms.as_ref().map(|terms| terms.text().to_owned())
    }

    /// How often something was done since terms were last given.
    pub(crate) fn hits(&self) -> u64 {
        self.lock().hits
    }

    /// What is to be done at this pass, unless that is done already. Nobody may hold a lock meanwhile that the control
    /// endpoint needs, so sleeping is left to the caller.
    fn next(&self) -> Option<Act> {
        if !self.active.load(Ordering::Acquire) {
            return None;
        }
        let mut state = self.lock();
        let act = state.terms.as_mut()?.next(random)?;
        state.hits += 1;
        drop(state);
        match &act {
            Act::Panic(text) => die(text.as_deref().unwrap_or(self.name)),
            Act::Print => println!("failpoint print: {}", self.name),
            Act::Off | Act::Return(_) | Act::Sleep(_) => {}
        }
        Some(act)
    }

    /// The member passes here.
    pub fn pass(&self) {
        sleep(self.next().as_ref());
    }

    /// The member passes here, in a task that others must not wait for.
    pub async fn pass_async(&self) {
        if let Some(Act::Sleep(time)) = self.next() {
            tokio::time::sleep(time).await;
        }
    }

    /// The error with which the step that begins here has to fail.
    pub fn error(&self) -> Option<io::Error> {
        let act = self.next();
        sleep(act.as_ref());
        match act {
            Some(Act::Return(Some(text))) => Some(io::Error::other(text)),
            _ => None,
        }
    }

    /// Whether the switch is on.
    pub fn is_on(&self) -> bool {
        let act = self.next();
        sleep(act.as_ref());
        matches!(act, Some(Act::Return(_)))
    }
}

fn sleep(act: Option<&Act>) {
    if let Some(Act::Sleep(time)) = act {
        std::thread::sleep(*time);
    }
}

/// A number between 0 and 1.
fn random() -> f64 {
    // The keys are what is random here.
    RandomState::new().hash_one(0) as f64 / 2_f64.powi(64)
}

/// Ends the process at once: nothing is written, synced or closed, as if it had been killed.
fn die(text: &str) -> ! {
    // Whoever asked for this gets an answer first.
    let _answered = ANSWERING.write();
    // Not `eprintln!`: the thread that has the lock of standard error may be asleep at a failpoint.
    if let Ok(own) = io::stderr().as_fd().try_clone_to_owned() {
        let _ = File::from(own).write_all(format!("panic: failpoint panic: {text}\n").as_bytes());
    }
    // SAFETY: it takes any number, does not return, and runs no code of this process.
    unsafe { libc::_exit(PANICKED) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(point: &Point, terms: &str) {
        point.set(Terms::parse(terms).unwrap());
    }

    #[test]
    fn hits_are_counted_until_terms_are_given_anew() {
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
    fn a_step_fails_with_a_text_and_only_with_that() {
        static POINT: Point = Point::new("point");
        assert!(POINT.error().is_none());
        set(&POINT, "return->1*return(\"boom\")");
        assert!(POINT.error().is_none());
        set(&POINT, "1*return(\"boom\")->off");
        assert_eq!(POINT.error().unwrap().to_string(), "boom");
        assert!(POINT.error().is_none());
    }

    #[test]
    fn a_switch_is_on_when_something_is_returned() {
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
    async fn a_task_that_sleeps_holds_up_no_other() {
        static POINT: Point = Point::new("point");
        set(&POINT, "sleep(50)");
        let mut other = false;
        tokio::join!(POINT.pass_async(), async { other = true });
        assert!(other);
        assert_eq!(POINT.hits(), 1);
    }
}
