//! Crash images: the data directory that a run's final power failure leaves, for starting etcd on
//! it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use testkit::checked::history::Change;

use crate::script::{Action, Script};
use crate::world::World;

/// A data directory after a power failure, and the changes made before it.
#[derive(Debug)]
pub struct CrashImage {
    /// The data directory.
    pub data_dir: PathBuf,
    /// The highest revision that any client has seen.
    pub acknowledged: i64,
    /// The highest revision that any member has applied.
    pub last_applied: i64,
    /// Violations found during the run.
    pub violations: Vec<String>,
    changes: Vec<Change>,
}

impl CrashImage {
    fn capture(world: &World, member: usize) -> Self {
        let reference = world.oracle.reference_log();
        Self {
            data_dir: world.hosts[member].data_dir().to_path_buf(),
            acknowledged: world.clients.revision.max(1),
            last_applied: reference.last,
            violations: world.oracle.violations(),
            changes: reference.changes,
        }
    }

    /// Returns all keys and values at `revision`.
    pub fn pairs(&self, revision: i64) -> BTreeMap<String, String> {
        let mut pairs = BTreeMap::new();
        let changes = self.changes.iter();
        for change in changes.filter(|change| change.revision <= revision) {
            match &change.after {
                Some(pair) => pairs.insert(change.key.clone(), pair.value.clone()),
                None => pairs.remove(&change.key),
            };
        }
        pairs
    }
}

/// Runs `script` on a single-member cluster in `dir`, and cuts the power at the end.
pub fn crash_single_member(mut script: Script, dir: &Path) -> CrashImage {
    script.initial_members = 1;
    let keeps_single_member =
        |action| !matches!(action, Action::Join | Action::Promote | Action::Remove);
    script.steps.retain(|step| keeps_single_member(step.action));
    let mut world = World::new(&script, dir);
    world.run(&script);
    world.hosts[0].loses_power = true;
    world.terminate(0);
    world.hosts[0]
        .restore_records()
        .expect("the disk of a member");
    CrashImage::capture(&world, 0)
}

/// Runs `script` on a cluster in `dir`, cuts the power of all members at the end, and returns the
/// image of one initial member. Lease steps are dropped, because etcd would expire the leases at
/// unpredictable times.
pub fn crash_cluster(mut script: Script, dir: &Path) -> CrashImage {
    script.initial_members = script.initial_members.max(3);
    let is_kept = |action| {
        !matches!(
            action,
            Action::Lease
                | Action::LeaseBurst
                | Action::Remove
                | Action::Damage
                | Action::Diverge
                | Action::OldLog
                | Action::Ahead
        )
    };
    script.steps.retain(|step| is_kept(step.action));
    let mut world = World::new(&script, dir);
    world.run(&script);
    for member in 0..world.hosts.len() {
        world.hosts[member].loses_power = true;
        if world.hosts[member].process.is_some() {
            world.terminate(member);
        }
    }
    let member = script.seed as usize % script.initial_members;
    CrashImage::capture(&world, member)
}
