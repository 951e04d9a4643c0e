//! CPU time per thread, from the kernel's counters.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::time::{Instant, SystemTime};

use crate::builder::{Builder, Place};

/// Resolution of the kernel's counters (`USER_HZ`), which the Linux ABI fixes.
const TICKS_PER_SECOND: u64 = 100;

/// CPU time used by a thread, in ticks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct CpuTicks {
    user: u64,
    system: u64,
}

/// The counters at the start of a profile.
pub(crate) struct Recorder {
    start: SystemTime,
    started: Instant,
    before: BTreeMap<String, (String, CpuTicks)>,
}

impl Recorder {
    pub fn start() -> io::Result<Self> {
        Ok(Self {
            start: SystemTime::now(),
            started: Instant::now(),
            before: threads()?,
        })
    }

    /// Returns a profile whose stacks consist of `process`, the thread name, and `user` or
    /// `system`. Threads that have exited meanwhile are missing.
    pub fn finish(self) -> io::Result<Vec<u8>> {
        let after = threads()?;
        let nanoseconds = (1_000_000_000 / TICKS_PER_SECOND) as i64;
        let mut builder = Builder::new(&[("samples", "count"), ("cpu", "nanoseconds")]);
        builder.period("cpu", "nanoseconds", nanoseconds);
        builder.time(self.start, self.started.elapsed());
        for (id, (name, now)) in after {
            let then = self.before.get(&id).map(|(_, used)| *used);
            let then = then.unwrap_or_default();
            for (part, ticks) in [
                ("user", now.user.saturating_sub(then.user)),
                ("system", now.system.saturating_sub(then.system)),
            ] {
                if ticks > 0 {
                    let stack = [part, &name, "process"].map(place).to_vec();
                    let ticks = ticks as i64;
                    builder.sample(
                        stack,
                        vec![ticks, ticks * nanoseconds],
                        &[("thread", &name)],
                    );
                }
            }
        }
        Ok(builder.finish())
    }
}

fn place(name: &str) -> Vec<Place> {
    vec![Place {
        function: name.to_owned(),
        file: String::new(),
        line: 0,
    }]
}

/// Returns the name and CPU time of every thread, by thread ID.
fn threads() -> io::Result<BTreeMap<String, (String, CpuTicks)>> {
    let mut found = BTreeMap::new();
    for task in fs::read_dir("/proc/self/task")?.flatten() {
        // The read fails if the thread has exited meanwhile.
        if let Some(thread) = thread(&task.path()) {
            found.insert(task.file_name().to_string_lossy().into_owned(), thread);
        }
    }
    Ok(found)
}

fn thread(dir: &Path) -> Option<(String, CpuTicks)> {
    let stat = fs::read_to_string(dir.join("stat")).ok()?;
    // The name can contain any character, so count fields from its closing parenthesis.
    let (head, rest) = stat.rsplit_once(')')?;
    let name = head.split_once('(')?.1.to_owned();
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3)?.parse().ok();
    let used = CpuTicks {
        user: field(14)?,
        system: field(15)?,
    };
    Some((name, used))
}
