//! Optional fields that tell a missing value from a missing field.

use serde::{Deserialize, Deserializer};

/// An optional field, which needs `#[serde(default)]`.
///
/// `Option` takes `name:` without a value for a field that is left out. That is usually a mistake,
/// such as a template's unset variable, and `--prune` would take `users:` for an empty list.
#[derive(Default)]
pub enum Field<T> {
    /// The field is left out.
    #[default]
    Absent,
    /// The field has no value, or `null`.
    Blank,
    /// The field has this value.
    Set(T),
}

impl<T> Field<T> {
    /// Returns the value, if there is one.
    pub const fn value(&self) -> Option<&T> {
        match self {
            Self::Set(value) => Some(value),
            Self::Absent | Self::Blank => None,
        }
    }

    /// Returns whether the field is present without a value.
    pub const fn is_blank(&self) -> bool {
        matches!(self, Self::Blank)
    }
}

/// Fails if a field has no value. Each pair is the name of a field and its [`Field::is_blank`].
pub fn reject_blanks(fields: &[(&str, bool)]) -> Result<(), String> {
    match fields.iter().find(|(_, is_blank)| *is_blank) {
        Some((name, _)) => Err(format!(
            "{name} has no value; set one, or leave the field out"
        )),
        None => Ok(()),
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Field<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Option::deserialize(deserializer)?.map_or(Self::Blank, Self::Set))
    }
}
