//! `etcdctl status`: what is wrong with a cluster, and what to do.
//!
//! `targets` finds the members, a `probe` observes each of them, `survey` decides for how long, and
//! `details` adds what only some findings need. The crate `findings` judges the facts.

mod details;
mod print;
mod probe;
mod survey;
mod targets;

use std::time::Duration;

use cli::{Command, Failure};
use findings::{Verdict, shell_word};
use tokio::time::Instant;

use self::print::Status;
use crate::print::{Format, UnsupportedFormat};
use crate::{Ctl, environment, globals, online};

/// Exit code of a cluster that works despite a fault.
const EXIT_DEGRADED: u8 = 6;
/// Exit code of a cluster that accepts no writes, or cannot be reached.
const EXIT_UNAVAILABLE: u8 = 7;

pub(super) fn command() -> Command {
    Command::new(
        "status",
        "Says what is wrong with the cluster, and what to do",
    )
    .long(
        "Observes all members for one to three seconds, and prints a verdict, the state of each \
             member, and the findings with their commands. One endpoint is enough. Ends within \
             --command-timeout, and writes nothing, except that a login with a password is a log \
             entry. The exit code is 0 if the cluster is healthy, 6 if \
             it is degraded, and 7 if it is unavailable.",
    )
    .run(online(status))
}

/// The division of `--command-timeout`.
#[derive(Clone, Copy)]
struct Schedule {
    start: Instant,
    timeout: Duration,
}

impl Schedule {
    /// Returns the deadline for the login and the member list.
    fn discovery(self) -> Instant {
        self.start + self.timeout.mul_f64(0.4)
    }

    /// Returns the deadline for observing the members.
    fn observation(self) -> Instant {
        self.start + self.timeout.mul_f64(0.8)
    }

    /// Returns the deadline for the details.
    fn end(self) -> Instant {
        self.start + self.timeout.mul_f64(0.95)
    }

    /// Returns the timeout of one read.
    fn read(self) -> Duration {
        self.timeout.mul_f64(0.35)
    }
}

async fn status(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    if !ctl.call.args.is_empty() {
        return Err(Failure::arguments("status takes no arguments"));
    }
    // This comes first, because the variables would count as flags afterwards.
    let etcdctl = command_start(ctl);
    let config = ctl.config().await?;
    let format = ctl.style().format;
    if matches!(format, Format::Fields | Format::Protobuf) {
        return Err(UnsupportedFormat(format).into());
    }
    let schedule = Schedule {
        start: Instant::now(),
        timeout: ctl.timeout(),
    };
    let cluster = targets::discover(ctl, config, schedule).await?;
    let mut facts = survey::observe(&cluster, schedule).await;
    Box::pin(details::add(&mut facts, &cluster.access, schedule.end())).await;
    facts.etcdctl = etcdctl;
    let status = Status {
        diagnosis: facts.diagnose(),
        facts,
    };
    ctl.print(&status)?;
    match status.diagnosis.verdict {
        Verdict::Healthy => Ok(()),
        Verdict::Degraded => Err(Failure::silent(EXIT_DEGRADED)),
        Verdict::Unavailable => Err(Failure::silent(EXIT_UNAVAILABLE)),
    }
}

/// Returns how a printed command starts, so that it connects as this one does. It asks for the
/// password, unless a variable has it.
fn command_start(ctl: &Ctl<'_>) -> String {
    // A variable conflicts with the flag of the same name, or overrules it.
    let overruled = ["endpoints", "command-timeout", "discovery-srv"].map(environment::variable);
    let set = overruled
        .iter()
        .filter(|name| std::env::var_os(name).is_some());
    let mut words: Vec<_> = set.map(|name| format!("-u {name}")).collect();
    if !words.is_empty() {
        words.insert(0, "env".to_owned());
    }
    words.push("etcdctl".to_owned());
    let flags = &ctl.call.flags;
    for flag in [&globals::CACERT, &globals::CERT, &globals::KEY] {
        if flags.is_given(flag) {
            words.push(format!(
                "--{}={}",
                flag.spec().name,
                shell_word(flags.get(flag).as_bytes())
            ));
        }
    }
    for flag in [
        &globals::INSECURE_TRANSPORT,
        &globals::INSECURE_SKIP_TLS_VERIFY,
    ] {
        if flags.is_given(flag) {
            words.push(format!("--{}={}", flag.spec().name, flags.get(flag)));
        }
    }
    if flags.is_given(&globals::USER) {
        let login = flags.get(&globals::USER);
        let name = login.split_once(':').map_or(&*login, |(name, _)| name);
        words.push(format!("--user={}", shell_word(name.as_bytes())));
    }
    if flags.is_given(&globals::AUTH_JWT_TOKEN) {
        words.push("--auth-jwt-token=\"${TOKEN:?}\"".to_owned());
    }
    words.join(" ")
}
