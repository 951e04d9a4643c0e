//! What the last power failure of a run leaves on a disk, for another program to go on from.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use testkit::checked::history::Change;

use crate::script::{Script, What};
use crate::world::World;

/// A data directory, and what was stored by then.
#[derive(Debug)]
pub struct Remains {
    /// The directory.
    pub data_dir: PathBuf,
    /// The last revision that a client was told of.
    pub told: i64,
    /// The last one that any member has applied.
    pub last: i64,
    /// What was wrong before.
    pub broken: Vec<String>,
    changes: Vec<Change>,
}

impl Remains {
    fn of(world: &World, member: usize) -> Self {
        let everything = world.witness.everything();
        Self {
            data_dir: world.hosts[member].data_dir().to_path_buf(),
            told: world.clients.revision.max(1),
            last: everything.last,
            broken: world.witness.broken(),
            changes: everything.changes,
        }
    }

    /// All keys with their values at a revision.
    pub fn pairs(&self, revision: i64) -> BTreeMap<String, String> {
        let mut pairs = BTreeMap::new();
        let changes = self.changes.iter();
        for change in changes.filter(|change| change.revision <= revision) {
            match &change.now {
                Some(pair) => pairs.insert(change.key.clone(), pair.value.clone()),
                None => pairs.remove(&change.key),
            };
        }
        pairs
    }
}

/// Plays a script with a member that stays alone, and takes its power away at the end. `dir` is for the files of the run.
pub fn leave(mut script: Script, dir: &Path) -> Remains {
    script.founders = 1;
    let alone = |what| !matches!(what, What::Join | What::Promote | What::Remove);
    script.steps.retain(|step| alone(step.what));
    let mut world = World::new(&script, dir);
    world.run(&script);
    world.hosts[0].loses_power = true;
    world.end(0);
    world.hosts[0].mend().expect("the disk of a member");
    Remains::of(&world, 0)
}

/// Plays a script with a cluster, and takes the power of all members away at the end: what is left of one that was there from
/// the beginning. It has no keys with leases, which another program would end when it likes.
pub fn leave_one_of_many(mut script: Script, dir: &Path) -> Remains {
    script.founders = script.founders.max(3);
    let stays = |what| {
        !matches!(
            what,
            What::Lease | What::Remove | What::Damage | What::Diverge | What::OldLog | What::Ahead
        )
    };
    script.steps.retain(|step| stays(step.what));
    let mut world = World::new(&script, dir);
    world.run(&script);
    for member in 0..world.hosts.len() {
        world.hosts[member].loses_power = true;
        if world.hosts[member].process.is_some() {
            world.end(member);
        }
    }
    let member = script.seed as usize % script.founders;
    Remains::of(&world, member)
}
