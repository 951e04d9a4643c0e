//! Collects the log messages of a run. They show which safeguards have acted, and need no hook in
//! production code.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Once;

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

thread_local! {
    /// The messages of the run on this thread.
    static MESSAGES: RefCell<BTreeSet<String>> = RefCell::default();
}

struct Collector;

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::INFO
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" {
                let text = format!("{value:?}");
                MESSAGES.with_borrow_mut(|messages| messages.insert(text));
            }
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Returns the messages that this thread has logged since the last call. A process that has set up
/// its own logging before the first call keeps that, and collects nothing.
pub(crate) fn take() -> BTreeSet<String> {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| drop(tracing::subscriber::set_global_default(Collector)));
    MESSAGES.take()
}
