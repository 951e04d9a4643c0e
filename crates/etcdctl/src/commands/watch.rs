//! `etcdctl watch`.

use std::io::{self, Write as _};
use std::sync::Arc;

use api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use api::mvccpb::event::EventType;
use cli::{Command, Failure, Flag, Flags, Output, exit};
use client::{Client, backlog};
use prost::Message as _;
use tokio::sync::{broadcast, mpsc};

use super::get::{DECODE, check_decode};
use super::watch_receiver::Receiver;
use crate::input::Lines;
use crate::print::{Buffer, Decoded, Format, Style, UnsupportedFormat};
use crate::range::open_range;
use crate::spool::Spool;
use crate::words::split;
use crate::{Ctl, child, long_running};

const INTERACTIVE: Flag<bool> =
    Flag::switch("interactive", "read watch commands from standard input").short('i');
const PREFIX: Flag<bool> = Flag::switch("prefix", "watch all keys with the given prefix");
const REV: Flag<i64> = Flag::int(
    "rev",
    0,
    "revision to start watching from; 0 means future changes only",
);
const PREV_KV: Flag<bool> = Flag::switch("prev-kv", "also print the previous key-value pair");
const PROGRESS_NOTIFY: Flag<bool> = Flag::switch(
    "progress-notify",
    "request periodic progress notifications from the server",
);

const KEY_VAR: &str = "ETCDCTL_WATCH_KEY";
const RANGE_END_VAR: &str = "ETCDCTL_WATCH_RANGE_END";

pub(super) fn command() -> Command {
    Command::new(
        "watch [options] [key or prefix] [range_end] [--] [exec-command arg1 arg2 ...]",
        "Prints changes to a key or range as they happen, or runs a command for each",
    )
    .flag(&INTERACTIVE)
    .flag(&PREFIX)
    .flag(&REV)
    .flag(&PREV_KV)
    .flag(&PROGRESS_NOTIFY)
    .flag(&DECODE)
    .run(long_running(watch))
}

async fn watch(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    ctl.known_variables = &[KEY_VAR, RANGE_END_VAR];
    if ctl.flag(&INTERACTIVE) {
        return interactive(ctl).await;
    }
    let watch_args = WatchArgs::new(&ctl.call.flags, &ctl.call.args, ctl.call.dash)?;
    let request = watch_args.request().map_err(Failure::arguments)?;
    let client = ctl.client().await?.with_leader();
    // Only interactive mode sends progress requests.
    let (_progress_sender, progress_requests) = broadcast::channel(1);
    Watcher::new(ctl, watch_args)?
        .watch(client, request, progress_requests)
        .await?;
    Err(Failure::new(
        exit::INTERRUPTED,
        "watch is canceled by the server",
    ))
}

/// The parsed arguments of one watch.
struct WatchArgs {
    key: Vec<u8>,
    range_end: Option<Vec<u8>>,
    /// Command to run for each event; empty if there is none.
    exec_argv: Vec<Vec<u8>>,
    flags: Flags,
}

impl WatchArgs {
    /// Takes the keys from the arguments or the environment, and the command from after `--`.
    fn new(flags: &Flags, args: &[Vec<u8>], dash: Option<usize>) -> Result<Self, Failure> {
        use std::os::unix::ffi::OsStringExt;
        let variable = |name| std::env::var_os(name).unwrap_or_default().into_vec();
        let (keys, exec_argv) = args.split_at(dash.unwrap_or(args.len()));
        if dash.is_some() && exec_argv.is_empty() {
            return Err(Failure::arguments(
                "bad number of arguments (found separator --, but no commands)",
            ));
        }
        let key = variable(KEY_VAR);
        let range_end = variable(RANGE_END_VAR);
        if key.is_empty() && !range_end.is_empty() {
            let range_end = go_compat::quote_bytes(&range_end);
            let message = format!("{KEY_VAR} is empty but got {RANGE_END_VAR}={range_end}");
            return Err(Failure::arguments(message));
        }
        let (key, range_end) = match keys {
            [] if key.is_empty() => return Err(Failure::arguments("bad number of arguments")),
            [] => (key, Some(range_end).filter(|end| !end.is_empty())),
            _ if !key.is_empty() => {
                return Err(Failure::arguments(
                    "bad number of arguments (found conflicting environment key)",
                ));
            }
            [key, end] => (key.clone(), Some(end.clone())),
            [key, ..] => (key.clone(), None),
        };
        Ok(Self {
            key,
            range_end,
            exec_argv: exec_argv.to_vec(),
            flags: flags.clone(),
        })
    }

    fn request(&self) -> Result<WatchCreateRequest, &'static str> {
        let (key, range_end) = match &self.range_end {
            Some(_) if self.flags.get(&PREFIX) => {
                return Err("`range_end` and `--prefix` are mutually exclusive");
            }
            Some(end) => (self.key.clone(), end.clone()),
            None if self.flags.get(&PREFIX) => open_range(self.key.clone(), true),
            None => (self.key.clone(), Vec::new()),
        };
        Ok(WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: self.flags.get(&REV),
            progress_notify: self.flags.get(&PROGRESS_NOTIFY),
            prev_kv: self.flags.get(&PREV_KV),
            ..Default::default()
        })
    }
}

/// Prints the events of one watch and runs the command for each.
struct Watcher {
    style: Style,
    decodes: bool,
    out: Spool,
    err: Output,
    exec_argv: Vec<Vec<u8>>,
}

impl Watcher {
    fn new(ctl: &Ctl<'_>, watch_args: WatchArgs) -> Result<Self, Failure> {
        // `watch -i --decode` applies to every input line.
        let decodes = ctl.flag(&DECODE) || watch_args.flags.get(&DECODE);
        check_decode(decodes, ctl.style().format)?;
        Ok(Self {
            style: ctl.style(),
            decodes,
            out: ctl.spool(),
            err: ctl.call.err.clone(),
            exec_argv: watch_args.exec_argv,
        })
    }

    /// Runs the watch until the server cancels or closes it, reconnecting as needed. Sends a
    /// progress request for each message on `progress_requests`.
    async fn watch(
        mut self,
        client: Client,
        request: WatchCreateRequest,
        progress_requests: broadcast::Receiver<()>,
    ) -> Result<(), Failure> {
        let (backlog, mut unprinted) = backlog::channel(backlog::MAX_BYTES);
        let receiver = Receiver {
            client,
            request,
            progress_requests,
            backlog,
        };
        let receiving = tokio::spawn(receiver.run());
        while let Some(response) = unprinted.recv().await.map_err(Failure::error)? {
            self.print_response(response).await?;
            if unprinted.is_empty() {
                // Otherwise only the next event would reveal a failed write.
                self.out.written().await?;
            }
        }
        let Some(canceled) = receiving.await.map_err(Failure::error)? else {
            return Ok(());
        };
        writeln!(self.err, "watch was canceled ({})", canceled.reason)?;
        self.print_response(canceled.response).await
    }

    /// Prints a response and runs the command for its events.
    async fn print_response(&mut self, response: WatchResponse) -> Result<(), Failure> {
        let (style, decodes) = (self.style, self.decodes);
        // The spool's thread could not report this.
        if style.format == Format::Table {
            return Err(UnsupportedFormat(style.format).into());
        }
        let response = Arc::new(response);
        let printed = Arc::clone(&response);
        let print = move |out: &mut Buffer| write_response(&printed, style, decodes, out);
        self.out.send(response.encoded_len(), print).await?;
        if self.exec_argv.is_empty() {
            return Ok(());
        }
        // The command writes to the same output, and its lines belong after the event.
        self.out.written().await?;
        for event in &response.events {
            self.run_command(revision(&response), event).await?;
        }
        Ok(())
    }

    async fn run_command(
        &mut self,
        revision: i64,
        event: &api::mvccpb::Event,
    ) -> Result<(), Failure> {
        let kv = event.kv.clone().unwrap_or_default();
        let kind = EventType::try_from(event.r#type).unwrap_or_default();
        let quoted = |bytes: &[u8]| go_compat::quote_bytes(bytes).into_bytes();
        let variables = vec![
            ("ETCD_WATCH_REVISION", revision.to_string().into_bytes()),
            (
                "ETCD_WATCH_EVENT_TYPE",
                quoted(kind.as_str_name().as_bytes()),
            ),
            ("ETCD_WATCH_KEY", quoted(kv.key_slice())),
            ("ETCD_WATCH_VALUE", quoted(kv.value_slice())),
        ];
        let Err(error) = child::run(&self.exec_argv, variables).await else {
            return Ok(());
        };
        let words: Vec<String> = self
            .exec_argv
            .iter()
            .map(|word| go_compat::quote_bytes(word))
            .collect();
        writeln!(self.err, "command [{}] error ({error})", words.join(" "))?;
        Err(Failure::silent(exit::ERROR))
    }
}

fn revision(response: &WatchResponse) -> i64 {
    response.header.map_or(0, |header| header.revision)
}

fn write_response(response: &WatchResponse, style: Style, decodes: bool, out: &mut Buffer) {
    if response.events.is_empty() && !response.canceled {
        // In YAML, the line would be a field of the previous object.
        let is_yaml = decodes && style.format == Format::Simple;
        let comment = if is_yaml { "# " } else { "" };
        out.text(format_args!(
            "{comment}progress notify: {}\n",
            revision(response)
        ));
    }
    let written = if decodes {
        style.write(&Decoded(response), out)
    } else {
        style.write(response, out)
    };
    written.expect("the format was checked");
}

/// `watch -i`: each input line starts a watch or requests progress from all watches.
async fn interactive(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let client = ctl.client().await?.with_leader();
    let mut lines = lines()?;
    let (progress_sender, _) = broadcast::channel(16);
    let (failed, mut failures) = mpsc::unbounded_channel();
    loop {
        let line = tokio::select! {
            line = lines.recv() => line,
            Some(failure) = failures.recv() => return Err(failure),
        };
        let Some(line) = line else {
            return Err(Failure::new(
                exit::INVALID_INPUT,
                "error reading watch request line: EOF",
            ));
        };
        let words = split(&line)?;
        let line = cli::text(line.trim_ascii());
        let watch_args = match words.split_first() {
            None => Err("Invalid command:  (watch and progress supported)".to_owned()),
            Some((name, _)) if name == b"progress" => {
                // Fails only if there is no watch yet.
                let _ = progress_sender.send(());
                continue;
            }
            Some((name, rest)) => {
                parse(name, rest)?.map_err(|reason| format!("Invalid command {line} ({reason})"))
            }
        };
        match watch_args {
            Err(message) => writeln!(ctl.call.err, "{message}")?,
            Ok((watch_args, request)) => {
                let watcher = Watcher::new(ctl, watch_args)?;
                let client = client.clone();
                let progress_requests = progress_sender.subscribe();
                let failed = failed.clone();
                tokio::spawn(async move {
                    if let Err(failure) = watcher.watch(client, request, progress_requests).await {
                        // Fails only if the process is already exiting.
                        let _ = failed.send(failure);
                    }
                });
            }
        }
    }
}

type Parsed = Result<(WatchArgs, WatchCreateRequest), &'static str>;

/// Parses a line of `watch -i`. The outer error is fatal; the inner error is only printed.
fn parse(name: &[u8], rest: &[Vec<u8>]) -> Result<Parsed, Failure> {
    if name != b"watch" {
        return Ok(Err("only support watch"));
    }
    if rest.is_empty() && std::env::var_os(KEY_VAR).is_none_or(|key| key.is_empty()) {
        return Ok(Err("command type or key is not provided"));
    }
    let command = command();
    let parsed = command
        .parse(rest)
        .map_err(|usage_error| Failure::arguments(usage_error.message))?;
    if parsed.wants_help() {
        return Err(Failure::arguments("pflag: help requested"));
    }
    let watch_args = WatchArgs::new(&parsed.flags, &parsed.args, parsed.dash)?;
    Ok(watch_args.request().map(|request| (watch_args, request)))
}

/// Reads lines from standard input on a separate thread until EOF.
fn lines() -> io::Result<mpsc::Receiver<Vec<u8>>> {
    let (line, lines) = mpsc::channel(1);
    let read = move || {
        let mut input = Lines::new();
        while let Ok(next) = input.next()
            && next.ends_with(b"\n")
            && line.blocking_send(next).is_ok()
        {}
    };
    std::thread::Builder::new()
        .name("stdin".to_owned())
        .spawn(read)?;
    Ok(lines)
}
