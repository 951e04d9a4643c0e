//! Progress reporting in etcdctl's log format.

use std::io::Write as _;

use cli::{Output, Progress, Step};
use logging::{Format, Level, Record};

/// Creates a progress indicator for the step `what`. `unit` formats an amount such as `total`.
pub fn progress(err: &Output, what: &'static str, total: u64, unit: fn(u64) -> String) -> Progress {
    let log = err.clone();
    Progress::new(err.clone(), what, total, unit, move |step: &Step| {
        let record = Record::new(Level::Info, "progress")
            .field("step", step.what)
            .field("done", (step.unit)(step.done))
            .field("total", (step.unit)(step.total));
        let line = logging::line(&record, Format::Json);
        // A failure to write to standard error cannot be reported.
        let _ = log.clone().write_all(line.as_bytes());
    })
}
