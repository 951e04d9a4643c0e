//! Files of scenarios: a YAML list in which each scenario has only the fields that differ from the
//! defaults.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde_json::{Map, Value};

use super::scenario::Scenario;
use crate::Error;

/// Reads the scenarios of a file, and checks that each can run.
pub fn parse(text: &str) -> Result<Vec<Scenario>, Error> {
    let mut scenarios: Vec<Scenario> =
        serde_saphyr::from_str(text).map_err(|error| Error::Scenario(error.to_string()))?;
    let mut taken = BTreeSet::from([String::new()]);
    for (number, scenario) in (1..).zip(&mut scenarios) {
        if scenario.name.is_empty() {
            scenario.name = format!("scenario {number}");
        }
        let clash = (!taken.insert(scenario.file_name()))
            .then_some("its name needs ASCII letters or digits that distinguish it");
        if let Some(problem) = clash.or_else(|| scenario.problem()) {
            return Err(Error::Scenario(format!("{}: {problem}", scenario.name)));
        }
    }
    Ok(scenarios)
}

/// Returns the fields that differ from the defaults, except for the name.
pub fn changed_fields(scenario: &Scenario) -> Map<String, Value> {
    let fields = |scenario| match serde_json::to_value(scenario) {
        Ok(Value::Object(fields)) => fields,
        _ => unreachable!("a scenario is a struct of plain data"),
    };
    let mut changed = fields(scenario);
    let defaults = Scenario::default();
    let defaults = fields(&defaults);
    changed.retain(|name, value| name != "name" && defaults[name] != *value);
    changed
}

/// Returns a file with one scenario, which has a line for each field.
pub fn render(scenario: &Scenario) -> String {
    let mut text = format!("- name: {}\n", Value::from(scenario.name.as_str()));
    for (name, value) in &changed_fields(scenario) {
        let _ = writeln!(text, "  {name}: {}", flow_style(value));
    }
    text
}

/// The only strings are names of fields and variants, which need no quotes.
fn flow_style(value: &Value) -> String {
    match value {
        Value::String(name) => name.clone(),
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(flow_style).collect();
            format!("[{}]", items.join(", "))
        }
        Value::Object(fields) => {
            let field = |(name, value)| format!("{name}: {}", flow_style(value));
            let fields: Vec<String> = fields.iter().map(field).collect();
            format!("{{{}}}", fields.join(", "))
        }
        _ => value.to_string().trim_end_matches(".0").to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::generate;
    use super::*;

    #[test]
    fn saved_scenario_is_read_back_unchanged() {
        for scenario in (0..300).map(generate::scenario) {
            let text = render(&scenario);
            assert_eq!(parse(&text).unwrap(), [scenario], "{text}");
        }
    }

    #[test]
    fn file_has_only_the_changed_fields() {
        let text = "- name: \"a: b\"\n  faults: [{for_s: 2, kind: {slow-wal: 40}, members: [0]}]\n  voters: 5\n";
        assert_eq!(render(&parse(text).unwrap()[0]), text);
    }

    #[test]
    fn scenario_that_cannot_run_is_rejected() {
        for (fields, problem) in [
            ("voter: 5", "unknown field"),
            ("voters: 0", "scenario 1: it needs 1 to 7 voters"),
            ("name: '..'", "distinguish it"),
            ("name: a.b}\n- {name: a b", "distinguish it"),
            ("lists_per_s: -1", "a rate"),
            ("quota_mib: 0", "its quota"),
            (
                "commands: [{kind: defrag, member: 0, at_s: 40}]",
                "within the load",
            ),
            ("sync_ms: {3: 40}", "does not exist"),
            ("etcd_members: [0, 1, 2]", "no member runs Stele"),
            ("learner: true, endpoints: [3]", "initial voters"),
            ("faults: [{kind: crash}]", "lacks its members"),
            ("faults: [{kind: join, at_s: 40}]", "within the load"),
            ("faults: [{kind: join, for_s: -1}]", "within the load"),
        ] {
            let error = parse(&format!("- {{{fields}}}")).unwrap_err().to_string();
            assert!(error.contains(problem), "{fields}: {error}");
        }
    }
}
