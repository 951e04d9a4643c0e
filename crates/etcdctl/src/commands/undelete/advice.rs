//! The commands that `undelete` prints for the user to run.

use api::stelepb::BackupStatusResponse;
use cli::{Flags, Value};
use logging::redact_userinfo;

use super::slice::Window;
use super::{FORCE, LEASED, Selection};
use crate::environment;
use crate::globals::{
    AUTH_JWT_TOKEN, COMMAND_TIMEOUT, DIAL_TIMEOUT, HEX, PASSWORD, USER, WRITE_OUT,
};

pub(super) struct Advice {
    selection: Selection,
    /// The connection flags of the command line, so that a pasted command reaches the same cluster.
    globals: Vec<(&'static str, String)>,
    /// The flags for the rules, which both tools share.
    rules: Vec<String>,
}

impl Advice {
    /// The environment must not have been applied to `flags` yet.
    pub fn new(flags: &Flags, selection: Selection) -> Self {
        let mut names = environment::names();
        let secrets = [PASSWORD.spec().name, AUTH_JWT_TOKEN.spec().name];
        let styles = [WRITE_OUT.spec().name, HEX.spec().name];
        let timeouts = [COMMAND_TIMEOUT.spec().name, DIAL_TIMEOUT.spec().name];
        let omitted = [secrets, styles, timeouts].concat();
        names.retain(|name| !omitted.contains(name));
        let given = flags
            .iter()
            .filter(|(spec, _, is_given)| *is_given && names.contains(&spec.name));
        let globals = given.map(|(spec, value, _)| (spec.name, global_word(spec.name, value)));
        let rules = [&LEASED, &FORCE]
            .into_iter()
            .filter(|flag| flags.get(*flag));
        Self {
            selection,
            globals: globals.collect(),
            rules: rules
                .map(|flag| format!("--{}", flag.spec().name))
                .collect(),
        }
    }

    /// Returns the command that lists the deletions of a window.
    pub fn preview(&self, window: Window) -> String {
        format!("{} {}", self.undelete(window), self.key_argument())
    }

    /// Returns the command that undoes the deletions of a window.
    pub fn apply(&self, window: Window) -> String {
        format!("{} --apply {}", self.undelete(window), self.key_argument())
    }

    fn undelete(&self, Window { since, until }: Window) -> String {
        let mut words = vec![self.etcdctl("undelete")];
        if until != Some(since) {
            words.push(format!("--since {since}"));
        }
        words.extend(until.map(|until| format!("--rev {until}")));
        words.extend(self.rules.iter().cloned());
        words.join(" ")
    }

    /// Returns how to get space for the keys without the usual cure, which would destroy them.
    pub fn make_room(&self, window: Window, has_alarm: bool) -> Vec<String> {
        let last = window.since - 1;
        let mut lines = vec![
            format!(
                "Do not compact beyond revision {last}, even if `etcdctl status` advises it: that discards the deleted keys."
            ),
            "Raise --quota-backend-bytes on all members, or compact up to that revision and defragment. Then run:".to_owned(),
        ];
        if has_alarm {
            let automatic =
                "A member with --auto-compact-on-nospace compacts by itself, so act at once.";
            lines.insert(1, automatic.to_owned());
            lines.push(format!("  {}", self.etcdctl("alarm disarm")));
        }
        lines.push(format!("  {}", self.apply(window)));
        lines
    }

    /// Returns the lines that lead to the backups. Without a window, the deletion has yet to be found.
    pub fn backups(
        &self,
        status: Option<&BackupStatusResponse>,
        window: Option<Window>,
    ) -> Vec<String> {
        let mut lines = vec!["To list the deletions in the continuous backups, run:".to_owned()];
        if status.is_some() {
            lines.push(format!("  {} > /dev/null", self.etcdctl("backup now")));
        }
        let source = source(status);
        if let Some(window) = window {
            lines.extend(self.diff(&source, window));
        } else {
            let key = self.key_argument();
            lines.push(format!(
                "  etcdutl backup history {source} {key} | grep '^[^\"]*DELETE'"
            ));
            lines.push(
                "Each line begins with a revision. Repeat undelete with that as --rev.".to_owned(),
            );
        }
        match status {
            Some(status) if status.encrypted => {
                lines.push("Replace KEY_FILE with the file of the backups' private key.".to_owned());
            }
            Some(_) => {}
            None => lines.push(
                "Replace BACKUP_URL with the members' --backup-url. Without such backups, restore a \
                 snapshot on another machine, and copy the keys from there."
                    .to_owned(),
            ),
        }
        lines
    }

    fn diff(&self, source: &str, window: Window) -> Vec<String> {
        let mut words = vec![format!(
            "etcdutl backup diff {source} --deleted --from {}",
            window.since - 1
        )];
        words.extend(window.until.map(|until| format!("--to {until}")));
        let flag = if self.selection.is_prefix {
            "prefix"
        } else {
            "key"
        };
        words.push(format!("--{flag}={}", shell_word(&self.selection.key)));
        let listing = words.join(" ");
        words.extend(self.rules.iter().cloned());
        let variables = self.globals.iter();
        let variables =
            variables.map(|(name, word)| format!("{}={word} ", environment::variable(name)));
        vec![
            format!("  {listing}"),
            "To bring those keys back, run:".to_owned(),
            format!(
                "  (umask 077 && {} --emit-puts > undo.sh) && {}sh undo.sh",
                words.join(" "),
                variables.collect::<Vec<_>>().concat()
            ),
        ]
    }

    fn etcdctl(&self, command: &str) -> String {
        let mut words = vec![format!("etcdctl {command}")];
        words.extend(
            self.globals
                .iter()
                .map(|(name, word)| format!("--{name}={word}")),
        );
        words.join(" ")
    }

    fn key_argument(&self) -> String {
        let key = &self.selection.key;
        let prefix = if self.selection.is_prefix {
            "--prefix "
        } else {
            ""
        };
        let dashes = if key.starts_with(b"-") { "-- " } else { "" };
        format!("{prefix}{dashes}{}", shell_word(key))
    }
}

/// Returns the value of a global flag without any password, for which `etcdctl` then asks.
fn global_word(name: &str, value: &Value) -> String {
    let text = match value {
        Value::List(items) => items.join(","),
        other => other.to_string(),
    };
    let text = match text.split_once(':') {
        Some((user, _)) if name == USER.spec().name => user,
        _ => &text,
    };
    shell_word(redact_userinfo(text).as_bytes())
}

/// Returns the arguments with which `etcdutl` opens the backups.
fn source(status: Option<&BackupStatusResponse>) -> String {
    let Some(status) = status else {
        return "BACKUP_URL".to_owned();
    };
    let mut words = vec![shell_word(status.url.as_bytes())];
    if !status.history.is_empty() {
        words.push(format!(
            "--history {}",
            shell_word(status.history.as_bytes())
        ));
    }
    if status.encrypted {
        words.push("--identity KEY_FILE".to_owned());
    }
    words.join(" ")
}

/// Quotes bytes for a shell. Any that are not printable ASCII need `$'…'`.
fn shell_word(bytes: &[u8]) -> String {
    if bytes.iter().all(|byte| matches!(byte, b' '..=b'~')) {
        return go_compat::shell_word(&cli::text(bytes));
    }
    format!("$'{}'", bytes.escape_ascii())
}
