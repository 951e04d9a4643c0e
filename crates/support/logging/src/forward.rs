//! Forwarding of records to the `tracing` subscriber of a program that embeds the server.

use std::fmt;

use tracing::level_filters::LevelFilter;

use crate::{Level, Record, format, redact_userinfo};

/// Returns the lowest level that any subscriber wants.
pub(crate) fn level() -> Level {
    let wanted = LevelFilter::current().into_level();
    wanted.map_or(Level::Fatal, |level| {
        Level::from_tracing(level).unwrap_or(Level::Debug)
    })
}

/// Emits a record as an event. The names of an event's fields are fixed at compile time, so the
/// record's fields become one JSON object.
pub(crate) fn emit(record: &Record) {
    macro_rules! event {
        ($level:ident) => {
            tracing::$level!(target: "stele", fields = %Fields(record), "{}", redact_userinfo(&record.message))
        };
    }
    match record.level {
        Level::Debug => event!(debug),
        Level::Info => event!(info),
        Level::Warn => event!(warn),
        Level::Error | Level::DPanic | Level::Panic | Level::Fatal => event!(error),
    }
}

struct Fields<'a>(&'a Record);

impl fmt::Display for Fields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = String::new();
        for (name, value) in self.0.fields() {
            if !fields.is_empty() {
                fields.push(',');
            }
            format::push_field(&mut fields, name, value);
        }
        write!(f, "{{{fields}}}")
    }
}
