//! Failpoints: places where fault-injection suites make a member panic, sleep or fail.
//!
//! The names, terms and control protocol are those of etcd's gofail builds, so upstream's suites
//! work on a member built with `cargo build -p etcd --features failpoints`. These macros mark a
//! failpoint in the code:
//!
//! * [`pass!`] and [`pass_async!`]: a point that execution passes;
//! * [`fail!`]: a step that can be made to fail with a message;
//! * [`on!`]: a boolean flag.
//!
//! Without the `on` feature they expand to nothing but a check that the name exists.
//!
//! `GOFAIL_FAILPOINTS="name=term;name=term"` activates failpoints at startup.
//! `GOFAIL_HTTP=host:port` serves the control API, where `PUT /name` sets a term and `DELETE /name`
//! clears it. A term is `panic`, `sleep("200ms")`, `return("message")`, `print` or `off`.
//! `3*sleep(10)->30.0%panic` sleeps 10 ms three times, and then panics with 30% probability.
//!
//! Architecture invariant: the control endpoint never waits for the member. It responds on its own
//! threads, without logging and without any lock that is held while a failpoint sleeps.

#[cfg(any(test, feature = "on"))]
mod endpoint;
mod names;
#[cfg(any(test, feature = "on"))]
mod point;
#[cfg(any(test, feature = "on"))]
mod registry;
#[cfg(any(test, feature = "on"))]
mod request;
#[cfg(any(test, feature = "on"))]
mod terms;

pub use names::points;

/// Whether this build has failpoints.
pub const ENABLED: bool = cfg!(feature = "on");

#[cfg(any(test, feature = "on"))]
pub use point::Point;

/// Activates the failpoints in `GOFAIL_FAILPOINTS` and serves the control endpoint at
/// `GOFAIL_HTTP`. Must be called once, before anything else. Exits the process if either variable
/// is invalid.
#[cfg(feature = "on")]
pub fn start() {
    if let Err(error) = registry::start(|name| std::env::var(name).ok()) {
        eprintln!("{error}");
        std::process::exit(1);
    }
}

/// Does nothing: this build has no failpoints.
#[cfg(not(feature = "on"))]
#[inline(always)]
#[allow(clippy::inline_always)] // so that the call compiles to nothing
pub fn start() {}

/// Evaluates a failpoint, optionally only if a condition holds (`pass!(name, if …)`).
#[cfg(feature = "on")]
#[macro_export]
macro_rules! pass {
    ($name:ident) => {
        $crate::points::$name.pass()
    };
    ($name:ident, if $when:expr) => {
        if $when {
            $crate::points::$name.pass();
        }
    };
}

/// Does nothing: this build has no failpoints.
#[cfg(not(feature = "on"))]
#[macro_export]
macro_rules! pass {
    ($name:ident $(, if $when:expr)?) => {{
        const _: () = $crate::points::$name;
    }};
}

/// Returns whether this failpoint is set to sleep. A fast path that must not block then falls back
/// to the regular path.
#[cfg(feature = "on")]
#[macro_export]
macro_rules! may_sleep {
    ($name:ident) => {
        $crate::points::$name.may_sleep()
    };
}

/// Returns false: this build has no failpoints.
#[cfg(not(feature = "on"))]
#[macro_export]
macro_rules! may_sleep {
    ($name:ident) => {{
        const _: () = $crate::points::$name;
        false
    }};
}

/// The async form of [`pass!`]: a sleep suspends only the calling task.
#[cfg(feature = "on")]
#[macro_export]
macro_rules! pass_async {
    ($name:ident) => {
        $crate::points::$name.pass_async().await
    };
}

/// Does nothing: this build has no failpoints.
#[cfg(not(feature = "on"))]
#[macro_export]
macro_rules! pass_async {
    ($name:ident) => {{
        const _: () = $crate::points::$name;
    }};
}

/// Returns an error from the enclosing function if the failpoint yields a message:
/// `fail!(name => wrap)` returns `Err(wrap(error))`, where `error` is an [`std::io::Error`] with
/// that message. A condition may precede the arrow.
#[cfg(feature = "on")]
#[macro_export]
macro_rules! fail {
    ($name:ident $(, if $when:expr)? => $wrap:expr) => {
        if true $(&& $when)? && let Some(error) = $crate::points::$name.error() {
            #[allow(clippy::redundant_closure_call)]
            return Err(($wrap)(error));
        }
    };
}

/// Does nothing: this build has no failpoints.
#[cfg(not(feature = "on"))]
#[macro_export]
macro_rules! fail {
    ($name:ident $(, if $when:expr)? => $wrap:expr) => {{
        const _: () = $crate::points::$name;
    }};
}

/// Returns whether the failpoint is on, that is, whether a `return` term fires.
#[cfg(feature = "on")]
#[macro_export]
macro_rules! on {
    ($name:ident) => {
        $crate::points::$name.is_on()
    };
}

/// Returns false: this build has no failpoints.
#[cfg(not(feature = "on"))]
#[macro_export]
macro_rules! on {
    ($name:ident) => {{
        const _: () = $crate::points::$name;
        false
    }};
}
