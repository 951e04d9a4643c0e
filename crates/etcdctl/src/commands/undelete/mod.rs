//! `etcdctl undelete`: brings deleted keys back from the cluster's own history, as an ordinary client.
//!
//! Unless the user names the revisions, [`search`] finds the latest deletion. Each [`Slice`] then lists
//! deleted keys and what has happened to them since, and the [`Restorer`] writes them back by the rules
//! of [`write_back`].

mod advice;
mod cluster;
mod history;
mod report;
mod restore;
mod search;
mod slice;

use std::io::{self, Write as _};

use api::stelepb::BackupStatusRequest;
use cli::{Command, Failure, Flag};
use go_compat::quote_bytes;
use write_back::Rules;

use self::advice::Advice;
use self::cluster::Cluster;
use self::history::KeyRange;
use self::report::{Report, check_format, counted};
use self::restore::Restorer;
use self::search::search;
use self::slice::{Slice, Window};
use crate::range::open_range;
use crate::{Ctl, online};

const PREFIX: Flag<bool> = Flag::switch("prefix", "select all keys with the given prefix");
const APPLY: Flag<bool> =
    Flag::switch("apply", "write the keys back, instead of only listing them");
const REV: Flag<i64> = Flag::int(
    "rev",
    0,
    "undo the deletion at this `revision` instead of the latest; with --since, stop at it",
);
const SINCE: Flag<i64> = Flag::int(
    "since",
    0,
    "undo all deletions from this `revision` on, for keys that were deleted one by one",
);
const LEASED: Flag<bool> = Flag::switch(
    "leased",
    "include the keys that had a lease, such as locks, if that lease still lives",
);
const FORCE: Flag<bool> = Flag::switch(
    "force",
    "include the Kubernetes objects that have a conflict; this overwrites no key either",
);

pub(super) fn command() -> Command {
    Command::new(
        "undelete [options] <key>",
        "Brings deleted keys back from the cluster's history",
    )
    .long(
        "Finds the latest deletion of a key, or of keys with a prefix, and lists what would come \
         back. It writes nothing without --apply. A key that was written since is left alone, so \
         the command is safe to repeat. It needs permission to read and write those keys, and also \
         works on etcd. If the history is compacted, it prints the commands that read the backups.",
    )
    .examples(
        "  etcdctl undelete --prefix app/\n  \
         etcdctl undelete --prefix app/ --rev 42 --apply\n  \
         etcdctl undelete --prefix app/ --since 40",
    )
    .flag(&PREFIX)
    .flag(&APPLY)
    .flag(&REV)
    .flag(&SINCE)
    .flag(&LEASED)
    .flag(&FORCE)
    .full_name_only()
    .run(online(undelete))
}

/// The key or prefix that the user has named.
#[derive(Clone)]
struct Selection {
    key: Vec<u8>,
    is_prefix: bool,
}

impl Selection {
    fn range(&self) -> KeyRange {
        let (key, end) = if self.is_prefix {
            open_range(self.key.clone(), true)
        } else {
            (self.key.clone(), Vec::new())
        };
        KeyRange {
            key: key.into(),
            end: end.into(),
        }
    }

    fn no_deletion(&self) -> String {
        let key = quote_bytes(&self.key);
        if self.is_prefix {
            format!("no deletion of a key with the prefix {key}")
        } else {
            format!("no deletion of the key {key}")
        }
    }
}

/// Why the command has ended early.
enum Stop {
    Request(client::Error),
    /// The history has no deletion since its compaction at this revision.
    NoneSinceCompaction(i64),
    /// The user may not read this prefix, which the checks of Kubernetes objects need.
    Unchecked(Vec<u8>),
    Failed(Failure),
}

impl From<client::Error> for Stop {
    fn from(error: client::Error) -> Self {
        Self::Request(error)
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.into())
    }
}

struct Undelete {
    selection: Selection,
    range: KeyRange,
    /// The revisions, as far as they are known.
    window: Option<Window>,
    rules: Rules,
    applies: bool,
    advice: Advice,
    cluster: Cluster,
}

async fn undelete(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let selection = selection(ctl)?;
    let window = window(ctl)?;
    let advice = Advice::new(&ctl.call.flags, selection.clone());
    let cluster = Cluster::connect(ctl).await?;
    check_format(ctl.style().format)?;
    let mut undelete = Undelete {
        range: selection.range(),
        selection,
        window,
        rules: Rules {
            with_leased: ctl.flag(&LEASED),
            is_forced: ctl.flag(&FORCE),
            is_namespace: false,
        },
        applies: ctl.flag(&APPLY),
        advice,
        cluster,
    };
    match undelete.run(ctl).await {
        Ok(()) => Ok(()),
        Err(stop) => Err(undelete.explain(ctl, stop).await),
    }
}

fn selection(ctl: &Ctl<'_>) -> Result<Selection, Failure> {
    let is_prefix = ctl.flag(&PREFIX);
    match &ctl.call.args[..] {
        [key] if is_prefix || !key.is_empty() => Ok(Selection {
            key: key.clone(),
            is_prefix,
        }),
        _ => Err(Failure::arguments(
            "undelete command needs one argument as key, or as prefix with --prefix",
        )),
    }
}

fn window(ctl: &Ctl<'_>) -> Result<Option<Window>, Failure> {
    let given = |flag: &Flag<i64>| ctl.call.flags.is_given(flag).then(|| ctl.flag(flag));
    let until = given(&REV);
    let Some(since) = given(&SINCE).or(until) else {
        return Ok(None);
    };
    if since < 1 {
        return Err(Failure::arguments("a revision must be positive"));
    }
    if until.is_some_and(|until| until < since) {
        return Err(Failure::arguments("--rev must not be before --since"));
    }
    Ok(Some(Window { since, until }))
}

impl Undelete {
    async fn run(&mut self, ctl: &mut Ctl<'_>) -> Result<(), Stop> {
        let named = self.window.map_or(0, |it| it.until.unwrap_or(it.since));
        // This fails for a revision of the future, and soon for a cluster that is down.
        let first_contact = self.cluster.client.with_timeout(ctl.timeout());
        let present = cluster::revision(&first_contact, &self.range, named).await?;
        let mut window = match self.window {
            Some(window) => window,
            None => self.find(ctl, present).await?,
        };
        self.window = Some(window);
        let mut slice = Slice::read(&self.cluster, &self.range, window).await?;
        // A watch can start at the compaction revision, but the values are one revision older.
        cluster::revision(&self.cluster.client, &self.range, window.since - 1).await?;
        let extent = slice.extent.ok_or_else(|| self.nothing_in(window))?;
        window.until = Some(extent.last);
        self.window = Some(window);
        let restorer = Restorer {
            cluster: &self.cluster,
            rules: self.rules,
            since: window.since,
            applies: self.applies,
        };
        let mut report = Report::start(ctl, extent, self.applies)?;
        loop {
            restorer.restore(&slice, &mut report).await?;
            let Some(rest) = slice.rest() else { break };
            drop(slice);
            slice = Slice::read(&self.cluster, &rest, window).await?;
        }
        let counts = report.finish(&self.advice.apply(window.since, extent.last))?;
        if counts.too_large > 0 {
            return Err(Stop::Failed(Failure::error(format!(
                "{} did not fit into a transaction; raise the members' --max-request-bytes, or copy \
                 each with `get --rev` and `put`, from the revision before its deletion",
                counted(counts.too_large, "key")
            ))));
        }
        Ok(())
    }

    /// Returns the window of the latest deletion.
    async fn find(&self, ctl: &mut Ctl<'_>, present: i64) -> Result<Window, Stop> {
        let found = search(&self.cluster, &self.range, self.rules, present).await?;
        let Some(latest) = found.latest else {
            return Err(match found.compacted {
                Some(revision) => Stop::NoneSinceCompaction(revision),
                None => self.nothing("in its history"),
            });
        };
        let revision = found.admitted.unwrap_or(latest);
        if revision != latest {
            let passed = format!(
                "the deletions after revision {revision}, up to {latest}, removed only keys that had a lease"
            );
            // The user may have meant one of those, and has not seen the earlier one.
            if self.applies {
                return Err(Stop::Failed(Failure::error(format!(
                    "{passed}; choose a deletion with --rev"
                ))));
            }
            writeln!(ctl.call.err, "Note: {passed}.")?;
        }
        if let (None, Some(compacted)) = (found.admitted, found.compacted) {
            writeln!(
                ctl.call.err,
                "Note: the history before revision {compacted} is compacted."
            )?;
            writeln!(ctl.call.err, "{}", self.backups(ctl).await.join("\n"))?;
        }
        Ok(Window {
            since: revision,
            until: Some(revision),
        })
    }

    fn nothing_in(&self, Window { since, until }: Window) -> Stop {
        self.nothing(&match until {
            Some(until) if until == since => format!("at revision {since}"),
            Some(until) => format!("in revisions {since} to {until}"),
            None => format!("since revision {since}"),
        })
    }

    fn nothing(&self, when: &str) -> Stop {
        let message = format!("the cluster has {} {when}", self.selection.no_deletion());
        let mut failure = Failure::error(message);
        if !self.selection.is_prefix {
            failure
                .advice
                .push("Hint: for a prefix, add --prefix.".to_owned());
        }
        Stop::Failed(failure)
    }

    async fn explain(&self, ctl: &Ctl<'_>, stop: Stop) -> Failure {
        let (message, advice) = match stop {
            Stop::Failed(failure) => return failure,
            Stop::NoneSinceCompaction(revision) => (
                format!(
                    "the history before revision {revision} is compacted, and the rest has {}",
                    self.selection.no_deletion()
                ),
                self.backups(ctl).await,
            ),
            Stop::Unchecked(prefix) => (
                format!(
                    "permission denied: the Kubernetes objects cannot be checked for conflicts without reading the prefix {}",
                    quote_bytes(&prefix)
                ),
                Vec::new(),
            ),
            Stop::Request(error) if error.is(&api::Error::Compacted) => {
                (error.to_string(), self.backups(ctl).await)
            }
            Stop::Request(error) => (error.to_string(), self.after_failure(&error)),
        };
        Failure {
            advice,
            ..Failure::error(message)
        }
    }

    fn after_failure(&self, error: &client::Error) -> Vec<String> {
        if error
            .to_string()
            .contains(api::Error::PermissionDenied.text())
        {
            let hint = "Hint: undelete needs permission to read the whole key range, and with --apply to write the deleted keys.";
            return vec![hint.to_owned()];
        }
        match self.window {
            Some(Window {
                since,
                until: Some(until),
            }) if self.applies && !error.is(&api::Error::FutureRev) => vec![
                "To continue, run:".to_owned(),
                format!("  {}", self.advice.apply(since, until)),
            ],
            _ => Vec::new(),
        }
    }

    /// Returns the lines that lead to the backups. Only a Stele member names them, and only to root.
    async fn backups(&self, ctl: &Ctl<'_>) -> Vec<String> {
        let client = self.cluster.client.with_timeout(ctl.timeout());
        let status = client.backup_status(BackupStatusRequest {}).await.ok();
        let status = status.filter(|status| !status.url.is_empty());
        self.advice.backups(status.as_ref(), self.window)
    }
}
