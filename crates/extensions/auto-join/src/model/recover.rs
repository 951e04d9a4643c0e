//! `etcdutl recover` in the model.

use data_dir::recovery::{Method, Remnant, best_method};
use data_dir::{Evidence, Intent, LogSurvey, Plan, Run, plan};

use super::translate::wide;
use super::world::{Entry, Roles, World};

/// Returns the host whose directory `recover --apply` forces, given those of the hosts on one `side`.
/// The model leaves out the restore of a database, which creates a cluster with another ID.
pub fn choose(world: &World, side: &[usize]) -> Option<usize> {
    let logs = || side.iter().map(|at| world.log(*at));
    let longest = logs().max_by_key(|log| log.len())?;
    // The command refuses to compare the two sides of a fork.
    if !logs().all(|log| longest.starts_with(log)) {
        return None;
    }
    let remnants: Vec<_> = side.iter().map(|at| remnant(world, *at)).collect();
    match best_method(&remnants, None)? {
        Method::Force(position) => Some(side[position]),
        Method::Restart | Method::Database(_) | Method::Backup => None,
    }
}

fn remnant(world: &World, at: usize) -> Remnant {
    let volume = &world.hosts[at].volume;
    let Some(id) = volume.id else {
        return Remnant::default();
    };
    let mut survey = volume.survey(at);
    let logged = volume.membership();
    survey.log = if volume.ends_early {
        LogSurvey::ends_early(&logged, volume.committed())
    } else {
        let is_sole_voter = logged.is_last_voter(wide(id));
        LogSurvey::Open {
            is_sole_voter,
            logged,
        }
    };
    let run = |force| -> Option<Run> {
        let intent = Intent {
            force,
            ..Intent::default()
        };
        match plan(&survey, &intent, &Evidence::default()) {
            Ok(Plan::Run(run)) if !volume.log.contains(&Entry::Remove(id)) => Some(run),
            _ => None,
        }
    };
    let roles = Roles::after(&volume.log);
    let is_marked = survey.state.removed_id().is_some();
    let (last, last_term) = volume.last();
    Remnant {
        member_id: wide(id),
        last,
        last_term,
        committed: volume.committed(),
        applied: volume.committed(),
        voters: roles.voters.into_iter().map(wide).collect(),
        learners: roles.learners.into_iter().map(wide).collect(),
        vote: run(false).filter(|_| !is_marked).map(|run| run.vote),
        can_force: run(true).is_some(),
        ..Remnant::default()
    }
}
