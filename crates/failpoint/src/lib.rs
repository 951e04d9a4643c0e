//! Places where suites that inject faults make a member panic, sleep or fail.
//!
//! Names, terms and control protocol are those of etcd's own builds for such tests, so that upstream's suites work on
//! a member built with `cargo build -p etcd --features failpoints`; `docs/internals/testing.md` describes them. A place in the
//! code is marked by one of the macros:
//!
//! * [`pass!`] and [`pass_async!`]: the member passes here;
//! * [`fail!`]: a step that can be made to fail with a text;
//! * [`on!`]: a switch.
//!
//! Without feature `on` they expand to nothing, and of this crate nothing is left but the check that a name exists.
//!
//! Architecture invariant: the control endpoint waits for nobody. It answers on threads of its own, without the log and
//! without any lock that is held while a failpoint sleeps.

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
pub const ARE_THERE: bool = cfg!(feature = "on");

#[cfg(any(test, feature = "on"))]
pub use point::Point;

/// Activates what `GOFAIL_FAILPOINTS` says and serves the control endpoint at `GOFAIL_HTTP`. To be called once, before
/// anything else; ends the process if one of them is no good.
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
#[allow(clippy::inline_always)] // so that nothing is left of it
pub fn start() {}

/// The member passes this failpoint, if a condition (`pass!(name, if …)`) holds.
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

/// Nothing: this build has no failpoints.
#[cfg(not(feature = "on"))]
#[macro_export]
macro_rules! pass {
    ($name:ident $(, if $when:expr)?) => {{
        const _: () = $crate::points::$name;
    }};
}

/// Whether this failpoint is set to sleep. A fast path that must not block yields to the regular path then.
#[cfg(feature = "on")]
#[macro_export]
macro_rules! may_sleep {
    ($name:ident) => {
        $crate::points::$name.may_sleep()
    };
}

/// False: this build has no failpoints.
#[cfg(not(feature = "on"))]
#[macro_export]
macro_rules! may_sleep {
    ($name:ident) => {{
        const _: () = $crate::points::$name;
        false
    }};
}

/// [`pass!`] in asynchronous code: one that sleeps holds up this task only.
#[cfg(feature = "on")]
#[macro_export]
macro_rules! pass_async {
    ($name:ident) => {
        $crate::points::$name.pass_async().await
    };
}

/// Nothing: this build has no failpoints.
#[cfg(not(feature = "on"))]
#[macro_export]
macro_rules! pass_async {
    ($name:ident) => {{
        const _: () = $crate::points::$name;
    }};
}

/// Ends the function with an error when the failpoint has a text: `fail!(name => wrap)` returns `Err(wrap(error))`, where
/// `error` is an [`std::io::Error`] with that text. A condition can stand before the arrow.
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

/// Nothing: this build has no failpoints.
#[cfg(not(feature = "on"))]
#[macro_export]
macro_rules! fail {
    ($name:ident $(, if $when:expr)? => $wrap:expr) => {{
        const _: () = $crate::points::$name;
    }};
}

/// Whether the failpoint is on: its term is due, and is not `off`.
#[cfg(feature = "on")]
#[macro_export]
macro_rules! on {
    ($name:ident) => {
        $crate::points::$name.is_on()
    };
}

/// False: this build has no failpoints.
#[cfg(not(feature = "on"))]
#[macro_export]
macro_rules! on {
    ($name:ident) => {{
        const _: () = $crate::points::$name;
        false
    }};
}
