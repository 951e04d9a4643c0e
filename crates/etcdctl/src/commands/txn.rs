//! `etcdctl txn`.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{Compare, RequestOp, TxnRequest};
use cli::{Command, Failure, Flag, Layout, exit};

use super::{del, get, put};
use crate::input::Lines;
use crate::words::{SplitError, position, quoted_len, split, unquote};
use crate::{Ctl, online};

const INTERACTIVE: Flag<bool> =
    Flag::switch("interactive", "print a prompt before each section").short('i');

/// How long to wait for the end of the input after a complete transaction. The writer may keep the
/// pipe open until it has read the response.
const TRAILING_INPUT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn command() -> Command {
    Command::new(
        "txn [options]",
        "Reads conditions and requests from standard input and executes them atomically",
    )
    .long(
        "Reads a transaction from standard input and executes it atomically. An empty line terminates each of its three sections:\n\n\
         1) conditions, one per line: TARGET(\"key\") OPERATOR \"value\"\n   \
            targets: version, create, mod, value, lease; operators: = != < >\n\
         2) requests to run if all conditions hold: put, get and del with their flags\n\
         3) requests to run otherwise\n\n\
         Example:\n\n  \
         mod(\"name\") = \"0\"\n\n  \
         put name \"is new\"\n\n  \
         get name\n",
    )
    .flag(&INTERACTIVE)
    .run(online(txn))
}

async fn txn(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    if !ctl.call.args.is_empty() {
        return Err(Failure::arguments("txn command does not accept argument"));
    }
    let client = ctl.client().await?;
    let mut input = Input {
        lines: Lines::new(),
        number: 0,
    };
    let prompt = |ctl: &mut Ctl<'_>, text| -> Result<(), Failure> {
        if ctl.flag(&INTERACTIVE) {
            ctl.print_line(text)?;
            ctl.call.out.flush()?;
        }
        Ok(())
    };
    prompt(ctl, "compares:")?;
    let compare = input.section(false, compare)?;
    prompt(ctl, "success requests (get, put, del):")?;
    let success = input.section(false, |line| operation(ctl, line))?;
    prompt(ctl, "failure requests (get, put, del):")?;
    let failure = input.section(true, |line| operation(ctl, line))?;
    if !io::stdin().is_terminal() {
        let rest = tokio::task::spawn_blocking(move || input.expect_end());
        if let Ok(checked) = tokio::time::timeout(TRAILING_INPUT_TIMEOUT, rest).await {
            checked.map_err(Failure::error)??;
        }
    }
    let request = TxnRequest {
        compare,
        success,
        failure,
    };
    let response = client.txn(request).await.map_err(Failure::error)?;
    ctl.print(&response)
}

fn invalid(message: String) -> Failure {
    Failure::new(exit::INVALID_INPUT, message)
}

/// A non-empty line of the input, without surrounding whitespace.
#[derive(Clone, Copy)]
struct Line<'a> {
    text: &'a [u8],
    /// Counted from 1.
    number: usize,
}

impl Line<'_> {
    /// The error for a line of which etcdctl would silently ignore a part.
    fn rejected(self, what: &str, cause: &str) -> Failure {
        let text = cli::text(self.text);
        let number = self.number;
        invalid(format!("{what}: {text} (line {number}: {cause})"))
    }
}

/// The three sections of a transaction.
struct Input {
    lines: Lines,
    /// How many lines have been read.
    number: usize,
}

impl Input {
    /// Parses lines up to an empty one. Only the last section may end with the input instead: a
    /// transaction that is cut off earlier lacks a whole branch.
    fn section<T>(
        &mut self,
        is_last: bool,
        mut parse: impl FnMut(Line<'_>) -> Result<T, Failure>,
    ) -> Result<Vec<T>, Failure> {
        let mut all = Vec::new();
        loop {
            let line = self.lines.next()?;
            self.number += 1;
            if !line.ends_with(b"\n") && !is_last {
                return Err(invalid("EOF".to_owned()));
            }
            let number = self.number;
            match line.trim_ascii() {
                b"" => return Ok(all),
                text => all.push(parse(Line { text, number })?),
            }
        }
    }

    /// Rejects text after the last section. It usually means that an extra empty line has moved
    /// requests into the wrong branch.
    fn expect_end(mut self) -> Result<(), Failure> {
        loop {
            let line = self.lines.next()?;
            self.number += 1;
            if line.is_empty() {
                return Ok(());
            }
            let text = line.trim_ascii();
            let number = self.number;
            if !text.is_empty() {
                let cause = "text after the end of the transaction; each empty line ends a section";
                return Err(Line { text, number }.rejected("invalid txn request", cause));
            }
        }
    }
}

/// Parses a condition such as `mod("key") = "0"`.
fn compare(source: Line<'_>) -> Result<Compare, Failure> {
    let line = source.text;
    let shown = cli::text(line);
    let malformed = |more: &str| invalid(format!("malformed comparison: {shown}{more}"));
    let open = position(line, |byte| byte == b'(').ok_or_else(|| malformed(""))?;
    let target = cli::text(&line[..open]);
    let parts = Parts::scan(&line[open + 1..]);
    let operator = cli::text(parts.operator);
    let Some(value) = parts.value else {
        let key = go_compat::quote_bytes(&parts.key);
        return Err(malformed(&format!("; got {target}({key}) {operator} \"\"")));
    };
    let number = |radix| {
        go_compat::parse_int(&cli::text(&value), radix)
            .map_err(|_| invalid(format!("invalid txn compare request: {shown}")))
    };
    let (target, union) = match &*target {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number(10)?)),
        "c" | "create" => (
            CompareTarget::Create,
            TargetUnion::CreateRevision(number(10)?),
        ),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number(10)?)),
        "val" | "value" => (
            CompareTarget::Value,
            TargetUnion::Value(value.clone().into()),
        ),
        "lease" => (CompareTarget::Lease, TargetUnion::Lease(number(16)?)),
        other => return Err(malformed(&format!(" (unknown target {other})"))),
    };
    let result = match &*operator {
        "=" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        "<" => CompareResult::Less,
        ">" => CompareResult::Greater,
        other => return Err(malformed(&format!(" (unknown operator {other})"))),
    };
    if !parts.rest.is_empty() {
        let cause = "unexpected text after the value; write one condition per line";
        return Err(source.rejected("malformed comparison", cause));
    }
    Ok(Compare {
        result: result.into(),
        target: target.into(),
        key: parts.key.into(),
        target_union: Some(union),
        ..Compare::default()
    })
}

/// The part of a condition after its target, as far as it could be parsed.
#[derive(Default)]
struct Parts<'a> {
    key: Vec<u8>,
    operator: &'a [u8],
    value: Option<Vec<u8>>,
    /// Text after the value.
    rest: &'a [u8],
}

impl<'a> Parts<'a> {
    /// Parses `"key") OPERATOR "value"`.
    fn scan(text: &'a [u8]) -> Self {
        let mut parts = Self::default();
        let Some((key, rest)) = literal(text) else {
            return parts;
        };
        parts.key = key;
        let Some(rest) = rest
            .strip_prefix(b")")
            .filter(|rest| rest.starts_with(b" "))
        else {
            return parts;
        };
        let rest = rest.trim_ascii_start();
        let end = position(rest, |byte| byte.is_ascii_whitespace());
        let (operator, rest) = rest.split_at(end.unwrap_or(rest.len()));
        parts.operator = operator;
        if let Some((value, rest)) = literal(rest) {
            parts.value = Some(value);
            parts.rest = rest;
        }
        parts
    }
}

/// Parses a leading quoted string. Returns its value and the remaining input.
fn literal(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let text = text.trim_ascii_start();
    let length = match text.first()? {
        b'"' => quoted_len(text)?,
        b'`' => position(&text[1..], |byte| byte == b'`')? + 2,
        _ => return None,
    };
    let (literal, rest) = text.split_at(length);
    Some((unquote(literal)?, rest))
}

/// Parses `put key value`, `get key` or `del key`, with the flags of those commands.
fn operation(ctl: &mut Ctl<'_>, source: Line<'_>) -> Result<RequestOp, Failure> {
    let rejected = |cause| source.rejected("invalid txn request", cause);
    let words = split(source.text).map_err(|error| match error {
        SplitError::OpenQuote => rejected(error.message()),
        SplitError::BadEscape => error.into(),
    })?;
    let line = cli::text(source.text);
    if words.len() < 2 {
        return Err(invalid(format!("invalid txn compare request: {line}")));
    }
    let commands = Command::new("", "")
        .command(put::command())
        .command(get::command())
        .command(del::command());
    let unknown = || invalid(format!("invalid txn request: {line}"));
    let parsed = match commands.parse(&words) {
        Ok(parsed) if parsed.path.len() == 2 && !parsed.wants_help() => parsed,
        Err(usage_error) if usage_error.unknown.is_none() => {
            let usage = Layout::default().usage(&usage_error.path, true);
            writeln!(ctl.call.err, "{usage}")?;
            return Err(unknown());
        }
        _ => return Err(unknown()),
    };
    let flags = &parsed.flags;
    let args = &parsed.args;
    let request = match parsed.path[1].name() {
        "put" | "get" if args.len() > 2 => {
            return Err(rejected(
                "too many arguments; quote a key or value that contains spaces",
            ));
        }
        // Standard input holds the transaction, so it cannot supply a value.
        "put" => Request::RequestPut(put::request(flags, args, || Ok(Vec::new()))?),
        "get" => Request::RequestRange(get::request(flags, args)?),
        _ => Request::RequestDeleteRange(del::request(flags, args, &mut ctl.call.err)?),
    };
    Ok(RequestOp {
        request: Some(request),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(text: &[u8]) -> Result<Compare, Failure> {
        super::compare(Line { text, number: 1 })
    }

    #[test]
    fn parses_conditions_and_reports_partial_parse() {
        for (line, want) in [
            ("mod(\"k\")= \"0\"", "; got mod(\"k\")  \"\""),
            ("mod(\"k\") =\"0\"", "; got mod(\"k\") =\"0\" \"\""),
            ("mod(\"k\") = 0", "; got mod(\"k\") = \"\""),
            ("mod(\"\\xzz\") = `0`", "; got mod(\"\")  \"\""),
            ("mod (\"k\") = \"0\"", " (unknown target mod )"),
            ("mod(\"k\") >= \"0\"", " (unknown operator >=)"),
            ("mod \"k\" = \"0\"", ""),
        ] {
            let failure = compare(line.as_bytes()).unwrap_err();
            let want = format!("malformed comparison: {line}{want}");
            assert_eq!((failure.code, failure.message), (3, Some(want)));
        }
        let read = compare(b"lease( \"a\\tb\")  !=  `ff`").unwrap();
        assert_eq!(read.key, "a\tb");
        assert_eq!(read.result(), CompareResult::NotEqual);
        assert_eq!(read.target_union, Some(TargetUnion::Lease(255)));
    }
}
