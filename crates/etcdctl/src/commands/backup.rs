//! `etcdctl backup`, which etcd's client does not have.

use std::time::Duration;

use api::stelepb::{BackupNowRequest, BackupStatusRequest, BackupStatusResponse};
use cli::{Command, Failure, Flag, Table};
use go_compat::{GoDuration, Hex};
use serde_json::{Map, Value};

use crate::globals::COMMAND_TIMEOUT;
use crate::print::{Buffer, Fields, Lines, Printable};
use crate::{Ctl, online};

const FULL: Flag<bool> = Flag::switch("full", "make a full copy, not only an increment");
/// The hint for scripts that were written for the `backup` command of etcd 2.
const HINT: &str = "`backup` takes `status` or `now`. For a file use `etcdctl snapshot save FILE`, or `etcdutl backup` for a \
                    member with v2 keys";
/// What a successful `backup now` has and has not checked.
const CHECKED: &str = "that the files exist; `etcdutl backup verify` checks their content";

/// Pairs each name with the advice to run it with `etcdutl`.
macro_rules! offline {
    ($($name:literal),*) => {
        [$(($name, concat!("`backup ", $name, "` works offline: use `etcdutl backup ", $name, "`"))),*]
    };
}
/// The subcommands that read the backups themselves.
const OFFLINE: [(&str, &str); 6] =
    offline!("restore", "list", "verify", "history", "diff", "prune");

pub(super) fn command() -> Command {
    let status = Command::new("status", "Shows the state of the continuous backups");
    let now = Command::new("now [options]", "Backs up all writes so far, and waits until they are restorable")
        .long(
            "Backs up all writes so far, and waits until they are restorable. There is no timeout unless --command-timeout \
             is given.",
        );
    let group = Command::new("backup <subcommand>", "Manages the continuous backups of members that run with --backup-url")
        .long(
            "Manages the continuous backups of members that run with --backup-url. For a single file use `etcdctl snapshot \
             save FILE`, and for a stopped member with v2 keys `etcdutl backup`.",
        )
        // Printing the help and exiting with 0 would let a script believe that it has a backup.
        .run(|_| Err(Failure::error(HINT)))
        // The command's own name is on every command line, so any unknown flag prints the hint.
        .retired("backup", HINT)
        .command(status.exactly(0).run(online(show_status)))
        .command(now.flag(&FULL).exactly(0).run(online(back_up)));
    let retire = |group: Command, (name, advice)| group.retired(name, advice);
    OFFLINE.into_iter().fold(group, retire)
}

async fn show_status(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let client = ctl.client_with_deadline().await?;
    let status = client.backup_status(BackupStatusRequest {}).await;
    ctl.print(&Status {
        response: status.map_err(failure)?,
        checked: None,
    })
}

async fn back_up(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    // Without a deadline, the next call would wait forever for an unreachable endpoint.
    let client = ctl.client_with_deadline().await?;
    client
        .backup_status(BackupStatusRequest {})
        .await
        .map_err(failure)?;
    let has_timeout = ctl.call.flags.is_given(&COMMAND_TIMEOUT);
    let client = if has_timeout {
        client
    } else {
        client.without_deadline()
    };
    let full = ctl.flag(&FULL);
    let status = client.backup_now(BackupNowRequest { full }).await;
    ctl.print(&Status {
        response: status.map_err(failure)?,
        checked: Some(CHECKED),
    })
}

fn failure(error: client::Error) -> Failure {
    if error.code() == api::Code::Unimplemented {
        return Failure::error(
            "this member has no built-in backups; ask a Stele member, or use `etcdctl snapshot save`",
        );
    }
    Failure::error(error)
}

struct Status {
    response: BackupStatusResponse,
    /// An additional line of the `simple` format.
    checked: Option<&'static str>,
}

impl Status {
    /// Returns the headings and texts of the `simple` and `table` formats.
    fn rows(&self) -> [(&'static str, String); 9] {
        let status = &self.response;
        // A member that cannot read the store knows of no backup, although there may be one.
        let moment = |revision, time: &str| match time {
            "" if status.empty => "none".to_owned(),
            "" => "unknown".to_owned(),
            time => format!("revision {revision} at {time}"),
        };
        let or_none = |text: &str| match text {
            "" => "none".to_owned(),
            text => text.chars().filter(|c| !c.is_control()).collect(),
        };
        let age = u64::try_from(status.age_micros).map(|age| Duration::from_millis(age / 1000));
        let encrypted = if status.encrypted { ", encrypted" } else { "" };
        [
            ("URL", format!("{}{encrypted}", or_none(&status.url))),
            ("Writer", Hex(status.writer).to_string()),
            ("History", or_none(&status.history)),
            ("Restorable", moment(status.revision, &status.time)),
            (
                "Age",
                age.map_or("unknown".to_owned(), |age| GoDuration(age).to_string()),
            ),
            ("Full copy", moment(status.full_revision, &status.full_time)),
            ("Failures", status.failures.to_string()),
            ("Gaps", status.gaps.to_string()),
            ("Error", or_none(&status.error)),
        ]
    }

    /// Returns the names in the `fields` and `json` formats, and the values.
    fn values(&self) -> [(&'static str, &'static str, Value); 12] {
        let status = &self.response;
        let age = (status.age_micros >= 0).then(|| status.age_micros as f64 / 1e6);
        [
            ("URL", "url", status.url.clone().into()),
            ("Encrypted", "encrypted", status.encrypted.into()),
            ("Writer", "writer", status.writer.into()),
            ("History", "history", status.history.clone().into()),
            ("Revision", "revision", status.revision.into()),
            ("Time", "time", status.time.clone().into()),
            ("AgeSeconds", "age_seconds", age.into()),
            ("FullRevision", "full_revision", status.full_revision.into()),
            ("FullTime", "full_time", status.full_time.clone().into()),
            ("Failures", "failures", status.failures.into()),
            ("Gaps", "gaps", status.gaps.into()),
            ("Error", "error", status.error.clone().into()),
        ]
    }
}

impl Printable for Status {
    fn simple(&self, lines: &mut Lines<'_>) {
        let checked = self.checked.map(|text| ("Checked", text.to_owned()));
        for (heading, text) in self.rows().into_iter().chain(checked) {
            lines.line(format_args!("{heading:<12}{text}"));
        }
    }

    fn fields(&self, fields: &mut Fields<'_>) -> bool {
        for (name, _, value) in self.values() {
            fields.value(name, value);
        }
        true
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        let pairs = self
            .values()
            .map(|(_, name, value)| (name.to_owned(), value));
        out.text(Value::Object(Map::from_iter(pairs)));
        true
    }

    fn protobuf(&self, out: &mut Buffer) -> bool {
        out.message(&self.response);
        true
    }

    fn table(&self) -> Option<Table> {
        let rows = self.rows();
        Some(Table::new(
            rows.each_ref().map(|row| row.0),
            [rows.map(|row| row.1)],
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_knows_of_no_backup_does_not_claim_that_there_is_none() {
        let status = Status {
            response: BackupStatusResponse::default(),
            checked: None,
        };
        for heading in ["Restorable", "Full copy"] {
            assert!(status.rows().contains(&(heading, "unknown".to_owned())));
        }
    }
}
