//! Log records.

use std::borrow::Cow;

use crate::caller::Caller;
use crate::{Level, Value};

/// A log line before it is rendered.
///
/// The `tracing` macros create records automatically. Build one by hand and pass it to
/// [`crate::emit`] if the fields are not known at compile time or exceed the macros' limit.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    pub(crate) level: Level,
    pub(crate) logger: Option<&'static str>,
    pub(crate) caller: Caller,
    pub(crate) message: Cow<'static, str>,
    pub(crate) fields: Vec<(Cow<'static, str>, Value)>,
}

impl Record {
    /// Creates a record without fields. The call site becomes its `caller`.
    #[track_caller]
    pub fn new(level: Level, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            level,
            logger: None,
            caller: Caller::here(),
            message: message.into(),
            fields: Vec::new(),
        }
    }

    /// Sets the logger name.
    pub fn logger(mut self, name: &'static str) -> Self {
        self.logger = Some(name);
        self
    }

    /// Appends a field.
    pub fn field(mut self, name: impl Into<Cow<'static, str>>, value: impl Into<Value>) -> Self {
        self.fields.push((name.into(), value.into()));
        self
    }

    /// Returns the level.
    pub fn level(&self) -> Level {
        self.level
    }

    /// Returns the message.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Iterates over the field names and values in order.
    pub fn fields(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.fields
            .iter()
            .map(|(name, value)| (name.as_ref(), value))
    }
}
