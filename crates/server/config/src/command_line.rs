//! Command-line parser, following the rules of Go's `flag` package.

use go_compat::quote;

use crate::removed::Occurrence;
use crate::{Flag, Kind, Origin, RemovedOption, Settings, Value, removed_options, table};

/// The parts of the command line that are not current options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandLine {
    /// Options that etcd 3.7 removed, in the given order.
    pub(crate) removed: Vec<Occurrence>,
    /// `-h` or `--help` was given.
    pub(crate) help: bool,
    /// The first argument that is not an option.
    pub(crate) positional: Option<String>,
}

/// Parses arguments as Go's `flag` package does: one or two dashes, `=value` or a separate value,
/// and boolean flags without a value. Parsing stops at the first argument that is not an option.
/// The error is the line that etcd prints.
pub(crate) fn parse(args: &[String], settings: &mut Settings) -> Result<CommandLine, String> {
    let mut parsed = CommandLine::default();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let Some(body) = arg.strip_prefix('-').filter(|body| !body.is_empty()) else {
            parsed.positional = Some(arg.clone());
            return Ok(parsed);
        };
        if body == "-" {
            parsed.positional = args.next().cloned();
            return Ok(parsed);
        }
        let body = body.strip_prefix('-').unwrap_or(body);
        if body.starts_with(['-', '=']) {
            return Err(format!("bad flag syntax: {arg}"));
        }
        let (name, value) = body
            .split_once('=')
            .map_or((body, None), |(n, v)| (n, Some(v)));
        let flag = table::find(name).filter(|flag| on_command_line(flag));
        let removed = removed_options().iter().find(|option| option.name == name);
        let Some(kind) = flag
            .map(|flag| flag.kind)
            .or(removed.map(RemovedOption::kind))
        else {
            if matches!(name, "h" | "help") {
                parsed.help = true;
                return Ok(parsed);
            }
            return Err(undefined(name));
        };
        let value = match value {
            Some(value) => value,
            None if kind.is_boolean() => "true",
            None => args
                .next()
                .ok_or_else(|| format!("flag needs an argument: -{name}"))?,
        };
        let invalid = |cause: String| invalid(name, kind, value, &cause);
        if let Some(option) = removed.filter(|option| option.covers(value)) {
            option
                .kind()
                .parse(value, &Value::Ignored)
                .map_err(invalid)?;
            parsed.removed.push(Occurrence {
                option,
                text: value.to_owned(),
                origin: Origin::CommandLine,
            });
        } else if let Some(flag) = flag {
            settings
                .parse(flag, value, Origin::CommandLine)
                .map_err(invalid)?;
        }
    }
    Ok(parsed)
}

/// Returns etcd's error for an unknown flag, followed by the flag that was probably meant.
fn undefined(name: &str) -> String {
    let error = format!("flag provided but not defined: -{name}");
    let name = name.strip_prefix("experimental-").unwrap_or(name);
    let name = name.to_lowercase().replace('_', "-");
    let closest = table::flags()
        .filter(|flag| on_command_line(flag) && flag.kind != Kind::Ignored)
        .map(|flag| (strsim::osa_distance(&name, flag.name), flag.name))
        .filter(|(distance, flag)| {
            let is_abbreviation = name.len() >= 4 && flag.starts_with(&name);
            *distance <= name.len().div_ceil(4) || is_abbreviation
        })
        .min();
    match closest {
        Some((_, flag)) => format!("{error}\nDid you mean --{flag}?"),
        None => error,
    }
}

fn on_command_line(flag: &Flag) -> bool {
    flag.section != crate::Section::FileOnly
}

fn invalid(name: &str, kind: Kind, value: &str, cause: &str) -> String {
    let value = quote(value);
    if kind == Kind::Bool {
        format!("invalid boolean value {value} for -{name}: {cause}")
    } else {
        format!("invalid value {value} for flag -{name}: {cause}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(args: &[&str]) -> (Result<CommandLine, String>, Settings) {
        let args: Vec<String> = args.iter().map(|&a| a.to_owned()).collect();
        let mut settings = Settings::defaults();
        (parse(&args, &mut settings), settings)
    }

    #[test]
    fn parses_dashes_values_and_boolean_flags() {
        let (parsed, settings) =
            run(&["-name", "a", "--data-dir=b=c", "--pre-vote=F", "-auto-tls"]);
        assert_eq!(parsed, Ok(CommandLine::default()));
        assert_eq!(settings.text(table::NAME), "a");
        assert_eq!(settings.text(table::DATA_DIR), "b=c");
        assert!(!settings.flag(table::PRE_VOTE) && settings.flag(table::AUTO_TLS));
        assert_eq!(settings.origin("name"), Origin::CommandLine);
        assert!(!settings.is_set("wal-dir"));
    }

    #[test]
    fn last_value_wins_but_gates_accumulate() {
        let (_, settings) = run(&[
            "--name=a",
            "--name=b",
            "--feature-gates=LeaseCheckpoint=true",
            "--feature-gates=PriorityRequest=true",
        ]);
        assert_eq!(settings.text(table::NAME), "b");
        let Value::Gates(gates) = settings.value("feature-gates") else {
            panic!("gates")
        };
        assert_eq!(
            gates.to_string(),
            "LeaseCheckpoint=true,PriorityRequest=true"
        );
    }

    #[test]
    fn errors_match_go() {
        for (args, want) in [
            (vec!["--foo"], "flag provided but not defined: -foo"),
            (vec!["--foo=bar"], "flag provided but not defined: -foo"),
            (
                vec!["--client-cert-allowed-cn=x"],
                "flag provided but not defined: -client-cert-allowed-cn",
            ),
            (vec!["---name"], "bad flag syntax: ---name"),
            (vec!["--=x"], "bad flag syntax: --=x"),
            (vec!["--name"], "flag needs an argument: -name"),
            (
                vec!["--max-wals", "x"],
                "invalid value \"x\" for flag -max-wals: parse error",
            ),
            (
                vec!["--auto-tls=x"],
                "invalid boolean value \"x\" for -auto-tls: parse error",
            ),
        ] {
            assert_eq!(run(&args).0.unwrap_err().lines().next(), Some(want));
        }
    }

    #[test]
    fn unknown_flag_gets_the_closest_flag_as_a_suggestion() {
        for (given, meant) in [
            ("--datadir", "data-dir"),
            ("--data_dir", "data-dir"),
            ("--nmae", "name"),
            ("--listen-client-url", "listen-client-urls"),
            ("--quota", "quota-backend-bytes"),
            ("--experimental-pre-vote", "pre-vote"),
        ] {
            let error = run(&[given]).0.unwrap_err();
            let name = &given[1..];
            let expected =
                format!("flag provided but not defined: {name}\nDid you mean --{meant}?");
            assert_eq!(error, expected);
        }
    }

    #[test]
    fn positional_argument_stops_parsing() {
        for (args, positional) in [
            (vec!["a", "--foo"], Some("a")),
            (vec!["-"], Some("-")),
            (vec!["--", "--name"], Some("--name")),
            (vec!["--"], None),
            (vec!["--auto-tls", "false"], Some("false")),
        ] {
            assert_eq!(run(&args).0.unwrap().positional.as_deref(), positional);
        }
        assert!(run(&["--name=a", "-h", "--foo"]).0.unwrap().help);
    }
}
