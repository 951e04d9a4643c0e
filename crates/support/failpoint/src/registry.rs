//! Failpoint registry: lookup and activation by name.

use std::fmt;

use crate::endpoint;
use crate::point::Point;
use crate::points::LISTED;
use crate::terms::Terms;

/// An error from looking up or setting failpoints.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RegistryError {
    /// No failpoint has this name.
    Unknown(String),
    /// The terms, or a list of them, cannot be parsed.
    Malformed(String),
}

impl fmt::Display for RegistryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(name) => write!(f, "failpoint {name} does not exist"),
            Self::Malformed(text) => write!(f, "failpoint: could not parse {text}"),
        }
    }
}

/// Finds a failpoint by name.
pub(crate) fn find(name: &str) -> Result<&'static Point, RegistryError> {
    let found = LISTED.iter().find(|point| point.name() == name);
    found
        .copied()
        .ok_or_else(|| RegistryError::Unknown(name.to_owned()))
}

/// Lists all failpoints with their terms, one per line, sorted by name.
pub(crate) fn list() -> String {
    let lines = LISTED.iter();
    let mut lines: Vec<String> = lines
        .map(|point| format!("{}={}\n", point.name(), point.terms().unwrap_or_default()))
        .collect();
    lines.sort_unstable();
    lines.concat()
}

/// Sets the terms of one failpoint.
pub(crate) fn set(name: &str, terms: &str) -> Result<(), RegistryError> {
    let point = find(name)?;
    point.set(parse_terms(terms)?);
    Ok(())
}

fn parse_terms(terms: &str) -> Result<Terms, RegistryError> {
    Terms::parse(terms).ok_or_else(|| RegistryError::Malformed(terms.to_owned()))
}

/// Applies a list of the form `name=terms;name=terms`, either entirely or not at all.
pub(crate) fn set_all(list: &str) -> Result<(), RegistryError> {
    set_entries(&entries(list)?)
}

fn set_entries(entries: &[(&str, &str)]) -> Result<(), RegistryError> {
    let mut parsed = Vec::new();
    for (name, terms) in entries {
        parsed.push((find(name)?, parse_terms(terms)?));
    }
    for (point, terms) in parsed {
        point.set(terms);
    }
    Ok(())
}

/// Splits a list into its entries. Semicolons inside quotes do not separate entries.
fn entries(list: &str) -> Result<Vec<(&str, &str)>, RegistryError> {
    let mut quoted = false;
    let mut escaped = false;
    let parts = list.split(|c: char| {
        quoted ^= c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        c == ';' && !quoted
    });
    let parts = parts.map(str::trim).filter(|part| !part.is_empty());
    let pair = |part: &'_ str| RegistryError::Malformed(part.to_owned());
    parts
        .map(|part| part.split_once('=').ok_or_else(|| pair(part)))
        .collect()
}

/// Applies `GOFAIL_FAILPOINTS` and starts the endpoint at `GOFAIL_HTTP`.
pub(crate) fn start(variable: impl Fn(&str) -> Option<String>) -> Result<(), String> {
    let non_empty = |name| variable(name).filter(|value| !value.is_empty());
    if let Some(list) = non_empty("GOFAIL_FAILPOINTS") {
        let describe = |error: RegistryError| format!("GOFAIL_FAILPOINTS: {error}");
        // Ignore unknown names: the same list may be used for binaries with different failpoints.
        let mut known = entries(&list).map_err(describe)?;
        known.retain(|(name, _)| find(name).is_ok());
        set_entries(&known).map_err(describe)?;
    }
    if let Some(address) = non_empty("GOFAIL_HTTP") {
        endpoint::serve(&address).map_err(|error| format!("GOFAIL_HTTP={address}: {error}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::points::{afterIsMemberExist, beforePublishing};

    #[test]
    fn a_list_is_set_as_a_whole_or_not_at_all() {
        let state = || (afterIsMemberExist.terms(), beforePublishing.terms());
        for (list, expected) in [
            (
                "afterIsMemberExist=print;nobody=print",
                "failpoint nobody does not exist",
            ),
            (
                "afterIsMemberExist=print;beforePublishing",
                "failpoint: could not parse beforePublishing",
            ),
            (
                "afterIsMemberExist=print;beforePublishing=x",
                "failpoint: could not parse x",
            ),
        ] {
            assert_eq!(set_all(list).unwrap_err().to_string(), expected);
            assert_eq!(state(), (None, None));
        }
        let texts = "return(\"a;b=\\\"c\")";
        let variables = |name: &str| {
            let list = format!("afterIsMemberExist={texts};;nobody=off;beforePublishing=off;");
            (name == "GOFAIL_FAILPOINTS").then_some(list)
        };
        start(variables).unwrap();
        assert_eq!(state(), (Some(texts.to_owned()), Some("off".to_owned())));
    }

    #[test]
    fn names_are_unique() {
        for point in LISTED {
            assert!(std::ptr::eq(find(point.name()).unwrap(), *point));
        }
    }
}
