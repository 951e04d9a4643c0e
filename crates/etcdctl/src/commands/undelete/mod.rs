//! `etcdctl undelete`: brings deleted keys back from the cluster's own history, as an ordinary client.
//!
//! Unless the user names the revisions, [`search`] finds the latest deletion. Each [`Slice`] then lists
//! deleted keys and what has happened to them since, and the [`Restorer`] writes them back by the rules
//! of [`write_back`]. `--apply` first makes a silent preview, so that a refusal precedes every write.

mod advice;
mod cluster;
mod earlier;
mod history;
mod report;
mod restore;
mod search;
mod slice;
mod stop;

use std::io::Write as _;

use cli::{Command, Failure, Flag};
use go_compat::quote_bytes;
use write_back::Rules;

use self::advice::Advice;
use self::cluster::{Cluster, MAX_BATCH_KEYS, Room, stored_bytes};
use self::history::KeyRange;
use self::report::{Counts, Report, check_format, counted};
use self::restore::Restorer;
use self::search::search;
use self::slice::{Slice, Window};
use self::stop::Stop;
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
const SINCE: Flag<String> = Flag::text(
    "since",
    "",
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
    let flags = &ctl.call.flags;
    let until = flags.is_given(&REV).then(|| ctl.flag(&REV));
    let since = flags
        .is_given(&SINCE)
        .then(|| ctl.flag(&SINCE).parse::<i64>());
    let since = since.transpose().map_err(|_| {
        Failure::arguments(
            "--since takes a revision, because the history has no times; --since 1 lists the revision of each deletion",
        )
    })?;
    let Some(since) = since.or(until) else {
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
        if let Some(window) = self.window {
            return self.undo(ctl, window).await;
        }
        let revision = self.find(ctl, present).await?;
        let window = Window::at(revision);
        let notes = self.review_earlier(revision).await?;
        self.window = Some(window);
        self.undo(ctl, window).await?;
        for note in notes {
            writeln!(ctl.call.err, "Note: {note}")?;
        }
        Ok(())
    }

    async fn undo(&mut self, ctl: &mut Ctl<'_>, window: Window) -> Result<(), Stop> {
        let slice = Slice::read(&self.cluster, &self.range, window).await?;
        // A watch can start at the compaction revision, but the values are one revision older.
        cluster::revision(&self.cluster.client, &self.range, window.since - 1).await?;
        let extent = slice.extent.ok_or_else(|| self.nothing_in(window))?;
        let window = Window {
            until: Some(extent.last),
            ..window
        };
        self.window = Some(window);
        let command = self.advice.apply(window);
        let mut preview = if self.applies {
            Report::silent(ctl, extent)
        } else {
            Report::start(ctl, extent, false)?
        };
        self.pass(slice, window, &mut preview).await?;
        let mut counts = preview.finish(&command)?;
        self.check_room(counts).await?;
        if self.applies {
            // Printed in advance, it also survives SIGKILL and a lost connection to the terminal.
            if counts.restored > MAX_BATCH_KEYS as u64 {
                writeln!(ctl.call.err, "If this is interrupted, run: {command}")?;
            }
            let slice = Slice::read(&self.cluster, &self.range, window).await?;
            let mut report = Report::start(ctl, extent, true)?;
            if let Err(stop) = self.pass(slice, window, &mut report).await {
                report.abandon()?;
                return Err(stop);
            }
            counts = report.finish(&command)?;
        }
        if counts.too_large > 0 {
            return Err(Stop::Failed(Failure::error(format!(
                "{} did not fit into a transaction; raise the members' --max-request-bytes, or copy \
                 each with `get --rev` and `put`, from the revision before its deletion",
                counted(counts.too_large, "key")
            ))));
        }
        Ok(())
    }

    /// Goes through `slice` and those that follow it. It writes if the report is that of `--apply`.
    async fn pass(
        &self,
        mut slice: Slice,
        window: Window,
        report: &mut Report,
    ) -> Result<(), Stop> {
        let restorer = self.restorer(window, report.applies());
        loop {
            restorer.restore(&slice, report).await?;
            let Some(rest) = slice.rest() else {
                return Ok(());
            };
            drop(slice);
            slice = Slice::read(&self.cluster, &rest, window).await?;
        }
    }

    const fn restorer(&self, window: Window, applies: bool) -> Restorer<'_> {
        Restorer {
            cluster: &self.cluster,
            rules: self.rules,
            since: window.since,
            applies,
        }
    }

    /// Fails if the keys of a preview would raise the NOSPACE alarm, which stops all clients' writes.
    async fn check_room(&self, preview: Counts) -> Result<(), Stop> {
        if preview.restored == 0 {
            return Ok(());
        }
        let needed = stored_bytes(preview.restored, preview.bytes);
        match self.cluster.room().await {
            Some(Room::Alarm) => Err(Stop::Alarm),
            Some(Room::Bytes(free)) if free < needed => Err(Stop::NoRoom { needed, free }),
            _ => Ok(()),
        }
    }

    /// Returns the revision of the latest deletion.
    async fn find(&self, ctl: &mut Ctl<'_>, present: i64) -> Result<i64, Stop> {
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
        Ok(revision)
    }
}
