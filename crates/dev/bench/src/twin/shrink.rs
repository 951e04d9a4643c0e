//! Shrinks a scenario towards the defaults.
//!
//! A run takes a minute, so all single steps are tried at once, and those that keep the finding are
//! then combined.

use serde_json::Value;

use super::file::changed_fields;
use super::scenario::Scenario;

/// The fields whose items can be removed one by one. Any other field is reset as a whole.
const LISTS: [&str; 6] = [
    "commands",
    "faults",
    "leases",
    "pair_links",
    "watchers",
    "writers",
];

/// The removal of a field, or of one item of a list.
type Step = (String, Option<usize>);

/// Returns the simplest scenario that is found to keep the finding. `test` returns whether each of
/// its scenarios has the finding, or `None` if the time is up.
pub fn shrink(
    scenario: &Scenario,
    mut test: impl FnMut(&[Scenario]) -> Option<Vec<bool>>,
) -> Scenario {
    let mut best = scenario.clone();
    loop {
        let steps = steps(&best).into_iter();
        let steps = steps.filter_map(|step| Some((apply(&best, &[&step])?, step)));
        let (singles, steps): (Vec<Scenario>, Vec<Step>) = steps.unzip();
        let results = test(&singles).unwrap_or_default();
        let good: Vec<&Step> = steps
            .iter()
            .zip(results)
            .filter(|it| it.1)
            .map(|it| it.0)
            .collect();
        // Steps may be harmless only on their own, as when either of two faults suffices.
        let halved = std::iter::successors(Some(good.len()), |count| Some(count / 2));
        let mut combined = halved
            .take_while(|count| *count > 0)
            .filter_map(|count| Some((apply(&best, &good[..count])?, count)));
        let confirmed = combined.find(|(it, _)| test(std::slice::from_ref(it)) == Some(vec![true]));
        match confirmed {
            Some((simpler, count)) if count == good.len() => return simpler,
            Some((simpler, _)) => best = simpler,
            None => return best,
        }
    }
}

/// Returns the steps in an order in which the items of a list keep their indexes.
fn steps(scenario: &Scenario) -> Vec<Step> {
    let mut steps = Vec::new();
    for (name, value) in changed_fields(scenario) {
        match value {
            Value::Array(items) if items.len() > 1 && LISTS.contains(&name.as_str()) => {
                steps.extend(
                    (0..items.len())
                        .rev()
                        .map(|item| (name.clone(), Some(item))),
                );
            }
            // The default duration may be the longer one.
            _ if name == "seconds" => {}
            _ => steps.push((name, None)),
        }
    }
    steps
}

/// Returns the scenario after `steps`, unless it cannot run.
fn apply(scenario: &Scenario, steps: &[&Step]) -> Option<Scenario> {
    let mut fields = changed_fields(scenario);
    for (name, item) in steps {
        match (fields.get_mut(name)?, item) {
            (Value::Array(items), Some(item)) => drop(items.remove(*item)),
            _ => drop(fields.remove(name)),
        }
    }
    let mut simpler: Scenario = serde_json::from_value(fields.into()).ok()?;
    simpler.name.clone_from(&scenario.name);
    let members = simpler.all_members();
    simpler.etcd_members.retain(|member| *member < members);
    simpler.sync_ms.retain(|member, _| *member < members);
    simpler.election_ms.retain(|member, _| *member < members);
    simpler.problem().is_none().then_some(simpler)
}

#[cfg(test)]
mod tests {
    use super::super::file;
    use super::*;

    const LARGE: &str = "
- voters: 5
  tls: true
  sync_ms: {0: 40, 4: 3}
  rollback: true
  faults: [{kind: crash, members: [1]}, {kind: pause, members: [2]}, {kind: hung-wal, members: [0]}]
";

    fn shrunk(has_finding: impl Fn(&Scenario) -> bool) -> String {
        let test = |all: &[Scenario]| Some(all.iter().map(&has_finding).collect());
        file::render(&shrink(&file::parse(LARGE).unwrap()[0], test))
    }

    #[test]
    fn only_the_causes_remain() {
        let text =
            shrunk(|it| !it.sync_ms.is_empty() && it.faults.iter().any(|it| it.members == [2]));
        assert_eq!(
            text,
            "- name: \"scenario 1\"\n  faults: [{kind: pause, members: [2]}]\n  sync_ms: {0: 40}\n"
        );
    }

    #[test]
    fn one_of_two_sufficient_causes_remains() {
        let text = shrunk(|it| it.tls || it.rollback);
        assert_eq!(text.lines().count(), 2, "{text}");
    }

    #[test]
    fn scenario_stays_when_the_time_is_up() {
        let scenario = file::parse(LARGE).unwrap().remove(0);
        assert_eq!(shrink(&scenario, |_| None), scenario);
    }
}
