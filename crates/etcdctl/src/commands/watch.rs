//! `etcdctl watch`.

use std::io::{self, Write as _};

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use api::mvccpb::event::EventType;
use cli::{Command, Failure, Flag, Flags, Output, exit};
use client::{Client, Code, Error, Reconnect, Status, WatchCanceled};
use tokio::sync::{broadcast, mpsc};

use crate::input::Lines;
use crate::print::Style;
use crate::range::open_range;
use crate::words::split;
use crate::{Ctl, child, online};

const INTERACTIVE: Flag<bool> =
    Flag::switch("interactive", "read watches from standard input").short('i');
const PREFIX: Flag<bool> = Flag::switch("prefix", "watch all keys with this beginning");
const REV: Flag<i64> = Flag::int("rev", 0, "begin with the changes of this revision");
const PREV_KV: Flag<bool> = Flag::switch("prev-kv", "show key and value as they were, too");
const PROGRESS_NOTIFY: Flag<bool> = Flag::switch(
    "progress-notify",
    "have the member say now and then how far it is",
);

const KEY: &str = "ETCDCTL_WATCH_KEY";
const RANGE_END: &str = "ETCDCTL_WATCH_RANGE_END";

pub(super) fn command() -> Command {
    Command::new(
        "watch [options] [key or prefix] [range_end] [--] [exec-command arg1 arg2 ...]",
        "Watches events stream on keys or prefixes",
    )
    .flag(&INTERACTIVE)
    .flag(&PREFIX)
    .flag(&REV)
    .flag(&PREV_KV)
    .flag(&PROGRESS_NOTIFY)
    .run(online(watch))
}

async fn watch(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    ctl.known_variables = &[KEY, RANGE_END];
    if ctl.flag(&INTERACTIVE) {
        return interactive(ctl).await;
    }
    let wanted = Wanted::new(&ctl.call.flags, &ctl.call.args, ctl.call.dash)?;
    let request = wanted.request().map_err(Failure::arguments)?;
    let client = ctl.client().await?.with_leader();
    // Nobody asks for progress.
    let (_asking, asked) = broadcast::channel(1);
    Watcher::new(ctl, wanted.program)
        .follow(client, request, asked)
        .await?;
    Err(Failure::new(
        exit::INTERRUPTED,
        "watch is canceled by the server",
    ))
}

/// What somebody wants to watch.
struct Wanted {
    key: Vec<u8>,
    range_end: Option<Vec<u8>>,
    /// Runs for each event.
    program: Vec<Vec<u8>>,
    flags: Flags,
}

impl Wanted {
    /// Keys are arguments or variables; the program stands behind `--`.
    fn new(flags: &Flags, args: &[Vec<u8>], dash: Option<usize>) -> Result<Self, Failure> {
        use std::os::unix::ffi::OsStringExt;
        let variable = |name| std::env::var_os(name).unwrap_or_default().into_vec();
        let (keys, program) = args.split_at(dash.unwrap_or(args.len()));
        if dash.is_some() && program.is_empty() {
            return Err(Failure::arguments(
                "bad number of arguments (found separator --, but no commands)",
            ));
        }
        let (key, range_end) = (variable(KEY), variable(RANGE_END));
        if key.is_empty() && !range_end.is_empty() {
            let range_end = gotext::quote_bytes(&range_end);
            let message = format!("{KEY} is empty but got {RANGE_END}={range_end}");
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
            program: program.to_vec(),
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

/// Prints what happens to some keys, and runs a program for each event.
struct Watcher {
    style: Style,
    out: Output,
    err: Output,
    program: Vec<Vec<u8>>,
}

impl Watcher {
    fn new(ctl: &Ctl<'_>, program: Vec<Vec<u8>>) -> Self {
        Self {
            style: ctl.style(),
            out: ctl.call.out.clone(),
            err: ctl.call.err.clone(),
            program,
        }
    }

    /// Goes on until the server ends it, over as many connections as it takes. Asks for progress whenever `asked` says so.
    async fn follow(
        mut self,
        client: Client,
        mut request: WatchCreateRequest,
        mut asked: broadcast::Receiver<()>,
    ) -> Result<(), Failure> {
        let mut reconnect = Reconnect::new(&client);
        loop {
            let stream = self.stream(&client, &mut request, &mut asked, &mut reconnect);
            let (error, canceled) = match stream.await? {
                End::Closed => return Ok(()),
                End::Failed(error) => (error, None),
                End::Canceled(response) => {
                    let canceled = WatchCanceled {
                        reason: response.cancel_reason.clone(),
                        compact_revision: response.compact_revision,
                    };
                    (canceled.into(), Some(response))
                }
            };
            let Err(error) = reconnect.after(error).await else {
                continue;
            };
            return match canceled {
                Some(response) if !is_rejection(&response) => {
                    let reason = reason(&response);
                    self.show(response, &reason).await
                }
                _ => self.refused(&error.to_string()).await,
            };
        }
    }

    /// Runs the watch on one stream, and advances `request` past everything that was printed.
    async fn stream(
        &mut self,
        client: &Client,
        request: &mut WatchCreateRequest,
        asked: &mut broadcast::Receiver<()>,
        reconnect: &mut Reconnect,
    ) -> Result<End, Failure> {
        let (requests, mut answers) = match client.watch_stream().await {
            Ok(stream) => stream.split(),
            Err(error) => return Ok(End::Failed(error)),
        };
        let mut next = Some(RequestUnion::CreateRequest(request.clone()));
        loop {
            if next.is_some() {
                let request_union = next.take();
                // When the connection is lost, its answers say why.
                let _ = requests.send(&WatchRequest { request_union }).await;
            }
            let answer = tokio::select! {
                answer = answers.message() => answer,
                Ok(()) = asked.recv() => {
                    next = Some(RequestUnion::ProgressRequest(WatchProgressRequest {}));
                    continue;
                }
            };
            let answer = match answer {
                Ok(Some(answer)) => answer,
                Ok(None) => return Ok(End::Closed),
                Err(error) => return Ok(End::Failed(error)),
            };
            if answer.canceled || is_rejection(&answer) {
                return Ok(End::Canceled(answer));
            }
            reconnect.succeeded();
            request.start_revision = go_on_at(request.start_revision, &answer);
            if !answer.created {
                self.show(answer, "").await?;
            }
        }
    }

    /// The watch was never there. Go's client tells that without the server's answer.
    async fn refused(&mut self, reason: &str) -> Result<(), Failure> {
        let answer = WatchResponse {
            header: Some(ResponseHeader::default()),
            canceled: true,
            ..Default::default()
        };
        self.show(answer, reason).await
    }

    /// `reason` is why the server has ended it, if it has.
    async fn show(&mut self, answer: WatchResponse, reason: &str) -> Result<(), Failure> {
        if answer.canceled {
            writeln!(self.err, "watch was canceled ({reason})")?;
        }
        let revision = answer.header.as_ref().map_or(0, |header| header.revision);
        if answer.events.is_empty() && !answer.canceled {
            writeln!(self.out, "progress notify: {revision}")?;
        }
        let printed = self.style.print(&answer);
        let printed = printed.map_err(|error| Failure::new(exit::BAD_FEATURE, error))?;
        self.out.write_all(&printed)?;
        self.out.flush()?;
        if self.program.is_empty() {
            return Ok(());
        }
        for event in &answer.events {
            self.run(revision, event).await?;
        }
        Ok(())
    }

    async fn run(&mut self, revision: i64, event: &api::mvccpb::Event) -> Result<(), Failure> {
        let kv = event.kv.clone().unwrap_or_default();
        let kind = EventType::try_from(event.r#type).unwrap_or_default();
        let quoted = |bytes: &[u8]| gotext::quote_bytes(bytes).into_bytes();
        let variables = vec![
            ("ETCD_WATCH_REVISION", revision.to_string().into_bytes()),
            (
                "ETCD_WATCH_EVENT_TYPE",
                quoted(kind.as_str_name().as_bytes()),
            ),
            ("ETCD_WATCH_KEY", quoted(kv.key_slice())),
            ("ETCD_WATCH_VALUE", quoted(kv.value_slice())),
        ];
        let Err(error) = child::run(&self.program, variables).await else {
            return Ok(());
        };
        let words: Vec<String> = self
            .program
            .iter()
            .map(|word| gotext::quote_bytes(word))
            .collect();
        writeln!(self.err, "command [{}] error ({error})", words.join(" "))?;
        Err(Failure::silent(exit::ERROR))
    }
}

/// How a watch stream ended.
enum End {
    /// The server closed the stream without an error.
    Closed,
    Failed(Error),
    /// The server canceled the watch, or rejected its creation.
    Canceled(WatchResponse),
}

fn is_rejection(response: &WatchResponse) -> bool {
    response.created && (response.watch_id == -1 || !response.cancel_reason.is_empty())
}

/// The revision at which a watch that was to go on at `before` goes on after an answer.
fn go_on_at(before: i64, answer: &WatchResponse) -> i64 {
    let last = answer.events.last().and_then(|event| event.kv.as_ref());
    if let Some(kv) = last {
        return kv.mod_revision().saturating_add(1);
    }
    // Progress counts, too: what nothing happened in may be compacted before the watch goes on.
    let is_progress = !answer.created && !answer.canceled;
    if is_progress || answer.created && before == 0 {
        let revision = answer.header.as_ref().map_or(0, |header| header.revision);
        return before.max(revision.saturating_add(1));
    }
    before
}

/// Why a server ended a watch.
fn reason(answer: &WatchResponse) -> String {
    if answer.compact_revision != 0 {
        return api::Error::Compacted.text().to_owned();
    }
    if answer.cancel_reason.is_empty() {
        return api::Error::FutureRev.text().to_owned();
    }
    let status = Status {
        code: Code::FailedPrecondition,
        message: answer.cancel_reason.clone(),
    };
    Error::from(status).to_string()
}

/// `watch -i`: every line is a watch of its own, or asks all of them for their progress.
async fn interactive(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let client = ctl.client().await?.with_leader();
    let mut lines = lines()?;
    let (ask, _) = broadcast::channel(16);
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
        let wanted = match words.split_first() {
            None => Err("Invalid command:  (watch and progress supported)".to_owned()),
            Some((name, _)) if name == b"progress" => {
                // Without a watch there is nobody to ask.
                let _ = ask.send(());
                continue;
            }
            Some((name, rest)) => {
                parse(name, rest)?.map_err(|why| format!("Invalid command {line} ({why})"))
            }
        };
        match wanted {
            Err(message) => writeln!(ctl.call.err, "{message}")?,
            Ok((program, request)) => {
                let watcher = Watcher::new(ctl, program);
                let (client, asked, failed) = (client.clone(), ask.subscribe(), failed.clone());
                tokio::spawn(async move {
                    if let Err(failure) = watcher.follow(client, request, asked).await {
                        // The program is at its end.
                        let _ = failed.send(failure);
                    }
                });
            }
        }
    }
}

type Parsed = Result<(Vec<Vec<u8>>, WatchCreateRequest), &'static str>;

/// A line of `watch -i`. What is wrong with it ends the program, or is told (the inner error).
fn parse(name: &[u8], rest: &[Vec<u8>]) -> Result<Parsed, Failure> {
    if name != b"watch" {
        return Ok(Err("only support watch"));
    }
    if rest.is_empty() && std::env::var_os(KEY).is_none_or(|key| key.is_empty()) {
        return Ok(Err("command type or key is not provided"));
    }
    let command = command();
    let parsed = command
        .parse(rest)
        .map_err(|misuse| Failure::arguments(misuse.message))?;
    if parsed.wants_help() {
        return Err(Failure::arguments("pflag: help requested"));
    }
    let wanted = Wanted::new(&parsed.flags, &parsed.args, parsed.dash)?;
    Ok(wanted.request().map(|request| (wanted.program, request)))
}

/// Lines of standard input, until it ends.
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
