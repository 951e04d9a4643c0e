//! Raw option values and their origins.

use std::collections::BTreeMap;

use crate::kind::Type;
use crate::table::{find, flags};
use crate::{FeatureGates, Flag, Value, units};

/// The name of an option in the table. `TYPE` is the [`Type`] of its value, so that reading it as
/// another type does not compile.
#[derive(Clone, Copy)]
pub(crate) struct Key<const TYPE: u8> {
    pub name: &'static str,
}

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The option was not set.
    Default,
    /// The command line.
    CommandLine,
    /// An environment variable.
    Environment,
    /// The configuration file.
    File,
    /// The release file, which sets only `--act-as-release`.
    ReleaseFile,
}

/// The value of every option, before conversion to a typed configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    values: BTreeMap<&'static str, (Value, Origin)>,
}

impl Settings {
    /// Returns all options at their defaults.
    pub fn defaults() -> Self {
        let value = |flag: &Flag| (flag.kind.default_value(flag.default), Origin::Default);
        Self {
            values: flags().map(|flag| (flag.name, value(flag))).collect(),
        }
    }

    /// Returns the value of an option.
    ///
    /// # Panics
    /// If the table has no such option. Names are compile-time constants, so that is a bug.
    pub fn value(&self, name: &str) -> &Value {
        &self.entry(name).0
    }

    /// Returns where the value of an option comes from.
    pub fn origin(&self, name: &str) -> Origin {
        self.entry(name).1
    }

    /// Returns whether the user set the option, from any source.
    pub fn is_set(&self, name: &str) -> bool {
        self.origin(name) != Origin::Default
    }

    fn entry(&self, name: &str) -> &(Value, Origin) {
        self.values
            .get(name)
            .expect("the option is in the flag table")
    }

    /// Parses and stores a value in command-line syntax. The error is the cause only.
    pub(crate) fn parse(&mut self, flag: &Flag, text: &str, origin: Origin) -> Result<(), String> {
        let value = match units::parse(flag, text) {
            Some(value) => value?,
            None => flag.kind.parse(text, self.value(flag.name))?,
        };
        self.put(flag.name, value, origin);
        Ok(())
    }

    pub(crate) fn put(&mut self, name: &'static str, value: Value, origin: Origin) {
        debug_assert!(find(name).is_some());
        self.values.insert(name, (value, origin));
    }
}

/// Defines a getter for each [`Type`], which accepts only the keys of that type.
macro_rules! getters {
    ($($getter:ident: $variant:ident -> $output:ty,)*) => {
        impl Settings {$(
            pub(crate) fn $getter(&self, key: Key<{ Type::$variant as u8 }>) -> $output {
                match self.value(key.name) {
                    Value::$variant(value) => value.clone(),
                    other => unreachable!("{} has a value of another kind: {other:?}", key.name),
                }
            }
        )*}
    };
}

getters! {
    text: Text -> String,
    flag: Bool -> bool,
    unsigned: Unsigned -> u64,
    signed: Signed -> i64,
    nanos: Duration -> i64,
    urls: Urls -> Vec<go_compat::Url>,
    texts: Texts -> Vec<String>,
    gates: Gates -> FeatureGates,
}
