//! Parsed flag values.

use crate::flag::{Flag, Spec};
use crate::value::{FlagType, Value};

/// The values of a command's flags.
#[derive(Clone, Debug)]
pub struct Flags {
    entries: Vec<Entry>,
}

#[derive(Clone, Debug)]
struct Entry {
    spec: Spec,
    value: Value,
    given: bool,
}

impl Flags {
    pub(crate) fn new(specs: Vec<Spec>) -> Self {
        let entry = |spec: Spec| Entry {
            value: spec.value(),
            spec,
            given: false,
        };
        Self {
            entries: specs.into_iter().map(entry).collect(),
        }
    }

    /// Returns the value of a flag. Panics if the command does not define it, which is a
    /// programming error.
    pub fn get<T: FlagType>(&self, flag: &Flag<T>) -> T {
        let name = flag.spec.name;
        let entry = self.entries.iter().find(|entry| entry.spec.name == name);
        entry
            .and_then(|entry| T::from_value(&entry.value))
            .unwrap_or_else(|| panic!("the command has no flag --{name} of this type"))
    }

    /// Whether the flag was set explicitly, even if to its default.
    pub fn is_given<T>(&self, flag: &Flag<T>) -> bool {
        self.is_set(flag.spec.name)
    }

    /// Like [`Flags::is_given`], by name.
    pub fn is_set(&self, name: &str) -> bool {
        self.entries
            .iter()
            .any(|entry| entry.spec.name == name && entry.given)
    }

    /// Iterates over all flags with their values and whether they were set.
    pub fn iter(&self) -> impl Iterator<Item = (&Spec, &Value, bool)> {
        self.entries
            .iter()
            .map(|entry| (&entry.spec, &entry.value, entry.given))
    }

    /// Sets a flag as the command line would. The error is the bare cause, without the flag's name.
    /// An unknown name is also an error.
    pub fn set(&mut self, name: &str, text: &[u8]) -> Result<(), String> {
        let entry = self
            .entries
            .iter_mut()
            .find(|entry| entry.spec.name == name)
            .ok_or("no such flag")?;
        entry.value.assign(&entry.spec, text, entry.given)?;
        entry.given = true;
        Ok(())
    }

    pub(crate) fn find(&self, predicate: impl Fn(&Spec) -> bool) -> Option<Spec> {
        let mut specs = self.entries.iter().map(|entry| entry.spec);
        specs.find(|spec| predicate(spec))
    }

    /// Returns the sorted names of the required flags that are not set.
    pub(crate) fn missing(&self) -> impl Iterator<Item = &'static str> {
        let missing = |entry: &&Entry| entry.spec.required && !entry.given;
        let mut names: Vec<_> = self
            .entries
            .iter()
            .filter(missing)
            .map(|e| e.spec.name)
            .collect();
        names.sort_unstable();
        names.into_iter()
    }
}
