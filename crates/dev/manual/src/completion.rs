//! Shell completion scripts for the server.

use std::fmt::Write as _;

use clap_complete::Shell;
use config::{Flag, Kind};

use crate::command::{help_of, is_file, is_listed};

/// The kind of value that a flag takes.
enum Value {
    /// No value.
    None,
    /// `=true`, `=false` or nothing.
    Switch,
    /// One of a fixed set.
    Words(&'static [&'static str]),
    File,
    Directory,
    /// Free text, which cannot be completed.
    Text,
}

struct Entry {
    name: &'static str,
    help: String,
    value: Value,
}

impl Entry {
    fn of(flag: &'static Flag) -> Self {
        let value = match flag.kind {
            Kind::Bool => Value::Switch,
            Kind::Choice(words) | Kind::VerboseChoice(words) => Value::Words(words),
            _ if flag.name.ends_with("-dir") => Value::Directory,
            _ if is_file(flag.name) => Value::File,
            _ => Value::Text,
        };
        let name = flag.name;
        // Use only the first sentence; the man page has the rest.
        let help = help_of(flag);
        let help = help.split(['.', ';']).next().unwrap_or_default().to_owned();
        Self { name, help, value }
    }
}

fn entries() -> Vec<Entry> {
    let entry = |name, help: &str, value| {
        let help = help.to_owned();
        Entry { name, help, value }
    };
    let mut entries = vec![
        entry("help", "Print the help", Value::None),
        entry("version", "Print the version", Value::None),
        entry(
            "config-file",
            "Read the configuration from this YAML or JSON file",
            Value::File,
        ),
    ];
    entries.extend(
        config::flags()
            .filter(|flag| is_listed(flag))
            .map(Entry::of),
    );
    entries
}

/// Returns the file name that a shell expects, and its completion script.
///
/// Flags are completed with one or two dashes, which etcd treats alike. A value is completed after
/// `=` and, except for boolean flags, as the next word.
pub fn completion(shell: Shell) -> (&'static str, String) {
    let entries = entries();
    match shell {
        Shell::Fish => ("etcd.fish", fish(&entries)),
        Shell::Zsh => ("_etcd", zsh(&entries)),
        _ => ("etcd.bash", bash(&entries)),
    }
}

/// Generates the bash script, with one `case` arm per flag that takes a value. `$flag` is matched
/// with one dash.
fn bash(entries: &[Entry]) -> String {
    let names: Vec<&str> = entries.iter().map(|entry| entry.name).collect();
    let mut cases = String::new();
    for Entry { name, value, .. } in entries {
        let action = match value {
            // A boolean flag does not take the next word as its value.
            Value::Switch => "[[ $glued ]] && { _etcd_words 'true false'; return; }",
            Value::Words(words) => &format!("_etcd_words '{}'; return", words.join(" ")),
            Value::File => "_etcd_paths -f; return",
            Value::Directory => "_etcd_paths -d; return",
            Value::None | Value::Text => "return",
        };
        if !matches!(value, Value::None) {
            // Writing to a string does not fail.
            let _ = writeln!(cases, "        -{name}) {action} ;;");
        }
    }
    BASH.replace("NAMES", &names.join(" "))
        .replace("CASES\n", &cases)
}

/// Bash splits `--flag=value` into three words.
const BASH: &str = r#"# Completion of etcd for bash
_etcd_words() {
    COMPREPLY=($(compgen -W "$1" -- "$word"))
}
_etcd_paths() {
    compopt -o filenames 2>/dev/null
    mapfile -t COMPREPLY < <(compgen "$1" -- "$word")
}
_etcd() {
    local word=${COMP_WORDS[COMP_CWORD]} flag=${COMP_WORDS[COMP_CWORD-1]} glued= name dashes
    if [[ $word == = ]]; then
        word= glued=1
    elif [[ $flag == = ]]; then
        flag=${COMP_WORDS[COMP_CWORD-2]} glued=1
    fi
    COMPREPLY=()
    case ${flag/#--/-} in
CASES
    esac
    [[ $glued ]] && return
    [[ $word == -[^-]* || $word == - ]] && dashes=- || dashes=--
    for name in NAMES; do
        [[ $dashes$name == "$word"* ]] && COMPREPLY+=("$dashes$name")
    done
}
complete -F _etcd etcd
"#;

fn zsh(entries: &[Entry]) -> String {
    let mut out = String::from("#compdef etcd\n_arguments \\\n");
    for Entry { name, help, value } in entries {
        let (after, action) = match value {
            Value::None => ("", String::new()),
            Value::Switch => ("=-", "::boolean:(true false)".to_owned()),
            Value::Words(words) => ("=", format!(":value:({})", words.join(" "))),
            Value::File => ("=", ":file:_files".to_owned()),
            Value::Directory => ("=", ":directory:_files -/".to_owned()),
            Value::Text => ("=", ":value: ".to_owned()),
        };
        let help = help
            .replace('\'', "'\\''")
            .replace('[', "\\[")
            .replace(']', "\\]")
            .replace(':', "\\:");
        for dashes in ["--", "-"] {
            // Writing to a string does not fail.
            let _ = writeln!(out, "  '*{dashes}{name}{after}[{help}]{action}' \\");
        }
    }
    out.push_str("  && return 0\n");
    out
}

fn fish(entries: &[Entry]) -> String {
    let mut out = String::from("complete -c etcd -f\n");
    for Entry { name, help, value } in entries {
        let value = match value {
            Value::None => String::new(),
            // Without `-r`, fish completes the value only after `=`.
            Value::Switch => " -a 'true false'".to_owned(),
            Value::Words(words) => format!(" -x -a '{}'", words.join(" ")),
            Value::File => " -r -F".to_owned(),
            Value::Directory => " -x -a '(__fish_complete_directories)'".to_owned(),
            Value::Text => " -x".to_owned(),
        };
        let help = help.replace('\\', "\\\\").replace('\'', "\\'");
        // Writing to a string does not fail.
        let _ = writeln!(
            out,
            "complete -c etcd -l {name} -o {name}{value} -d '{help}'"
        );
    }
    out
}
