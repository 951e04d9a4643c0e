//! `/debug/*`: profiles, and what the member knows about itself (docs/operating/monitoring.md).

use std::fmt::Write;
use std::time::Duration;

use http::{HeaderValue, Request, StatusCode, header};
use service::Frontend;

use super::reply::{self, Reply};
use super::{Endpoints, json, query};

/// What of `/debug` is served beside `/debug/vars`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DebugOptions {
    /// `/debug/pprof/`: with `--enable-pprof`, or when everything is logged.
    pub pprof: bool,
    /// `/debug/requests`: when everything is logged.
    pub requests: bool,
}

/// Where profiles are.
pub const PPROF: &str = "/debug/pprof";
/// How long a profile of the CPU is taken unless asked otherwise, and at most.
const CPU_SECONDS: u64 = 30;
const MAX_CPU_SECONDS: u64 = 600;

/// The profiles there are. Those of Go's scheduler and its locks have no counterpart.
const PROFILES: [(&str, &str); 5] = [
    ("cmdline", "The command line of the program."),
    (
        "heap",
        "Memory in use, by what it is for; parameters are ignored.",
    ),
    (
        "profile",
        "CPU profile; the parameter seconds says how long it is taken. Open it with go tool pprof.",
    ),
    (
        "symbol",
        "Names of addresses; there are none to ask for, since profiles carry theirs.",
    ),
    ("threadcreate", "Threads by name."),
];

impl<F: Frontend> Endpoints<F> {
    /// What is below `/debug`; `None` if nothing is there.
    pub(super) async fn debug<B: Sync>(&self, request: &Request<B>) -> Option<Reply> {
        let path = request.uri().path();
        if path == "/debug/vars" {
            return Some(reply::unless_get(request).unwrap_or_else(|| self.vars()));
        }
        if path == "/debug/requests" && self.debug.requests {
            return Some(html(self.requests()));
        }
        if !self.debug.pprof {
            return None;
        }
        profile_of(request, self.member.gauges().cached_bytes).await
    }

    /// What Go's `expvar` would tell, as far as it means something here.
    fn vars(&self) -> Reply {
        let mut body = String::from("{\n\"cmdline\": [");
        for argument in command_line() {
            json::item(&mut body);
            json::string(&mut body, &argument);
        }
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
        // Writing to a string does not fail.
        let _ = write!(
            body,
            "],\n\"file_descriptor_limit\": {},\n\"raft.status\": {}\n}}\n",
            limit.current.unwrap_or(u64::MAX),
            self.raft_status()
        );
        reply::with_type(
            body,
            HeaderValue::from_static("application/json; charset=utf-8"),
        )
    }

    fn raft_status(&self) -> String {
        let status = self.member.raft_status();
        let leads = status.leader == status.id;
        let state = if leads {
            "StateLeader"
        } else {
            "StateFollower"
        };
        let mut text = format!(
            "{{\"id\":\"{:x}\",\"term\":{},\"vote\":\"{:x}\",\"commit\":{},\"lead\":\"{:x}\",\"raftState\":\"{state}\",\
             \"applied\":{},\"progress\":{{",
            status.id, status.term, status.vote, status.commit, status.leader, status.applied,
        );
        for member in self.member.raft_progress() {
            json::item(&mut text);
            let state = if member.active { "Replicate" } else { "Probe" };
            // Writing to a string does not fail.
            let _ = write!(
                text,
                "\"{:x}\":{{\"match\":{},\"next\":{},\"state\":\"State{state}\"}}",
                member.id, member.matched, member.next
            );
        }
        text.push_str("},\"leadtransferee\":\"0\"}");
        text
    }

    /// Calls by method.
    fn requests(&self) -> String {
        let mut page = String::from(
            "<html>\n<head>\n<title>/debug/requests</title>\n</head>\n<body>\n<h1>/debug/requests</h1>\n<table>\n\
             <tr><th>method</th><th>started</th><th>under way</th><th>ended</th></tr>\n",
        );
        for (name, started, ended) in self.metrics.grpc.calls() {
            let active = started.saturating_sub(ended);
            // Writing to a string does not fail.
            let _ = writeln!(
                page,
                "<tr><td>{name}</td><td>{started}</td><td>{active}</td><td>{ended}</td></tr>"
            );
        }
        page.push_str("</table>\n</body>\n</html>\n");
        page
    }
}

/// The profile a path below [`PPROF`] asks for; `None` for other paths. `cached` says how much of the memory holds values
/// of keys.
pub async fn profile_of<B: Sync>(request: &Request<B>, cached: u64) -> Option<Reply> {
    let name = request.uri().path().strip_prefix(PPROF)?;
    Some(match name {
        "" => moved(),
        "/" => html(index()),
        "/cmdline" => reply::no_sniff(reply::text(command_line().join("\0"))),
        "/symbol" => reply::no_sniff(reply::text("num_symbols: 1\n")),
        "/profile" => cpu(request.uri().query()).await,
        "/heap" => attachment("heap", heap(cached).await),
        "/threadcreate" => attachment("threadcreate", threads()),
        _ => unknown(),
    })
}

/// Memory that is resident, by file; of the rest, what the process accounts for.
async fn heap(cached: u64) -> Vec<u8> {
    let work = move || profile::memory(&[("values of keys", cached)]);
    process::blocking("heap-profile", work)
        .await
        .unwrap_or_default()
}

fn command_line() -> Vec<String> {
    std::env::args_os()
        .map(|argument| argument.to_string_lossy().into_owned())
        .collect()
}

fn html(page: String) -> Reply {
    reply::no_sniff(reply::with_type(
        page,
        HeaderValue::from_static("text/html; charset=utf-8"),
    ))
}

fn moved() -> Reply {
    let mut reply = html("<a href=\"/debug/pprof/\">Temporary Redirect</a>.\n\n".to_owned());
    *reply.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    let to = HeaderValue::from_static("/debug/pprof/");
    reply.headers_mut().insert(header::LOCATION, to);
    reply
}

fn index() -> String {
    let mut page = String::from(
        "<html>\n<head>\n<title>/debug/pprof/</title>\n</head>\n<body>\n/debug/pprof/\n<br>\n<table>\n\
         <thead><td>Profile</td><td></td></thead>\n",
    );
    for (name, what) in PROFILES {
        // Writing to a string does not fail.
        let _ = writeln!(
            page,
            "<tr><td><a href='{name}'>{name}</a></td><td>{what}</td></tr>"
        );
    }
    page.push_str("</table>\n</body>\n</html>\n");
    page
}

/// A profile as a file to download.
fn attachment(name: &str, profile: Vec<u8>) -> Reply {
    let mut reply = reply::with_type(
        profile,
        HeaderValue::from_static("application/octet-stream"),
    );
    if let Ok(value) = HeaderValue::try_from(format!("attachment; filename=\"{name}\"")) {
        reply
            .headers_mut()
            .insert(header::CONTENT_DISPOSITION, value);
    }
    reply::no_sniff(reply)
}

fn threads() -> Vec<u8> {
    let mut table = profile::Table::new("threadcreate", "count");
    for (name, count) in profile::threads() {
        table.add(&["process", &name], count);
    }
    table.finish()
}

/// Samples for so many seconds, on a thread of its own.
async fn cpu(query: Option<&str>) -> Reply {
    let seconds = query::first(query, "seconds").and_then(|text| text.parse::<u64>().ok());
    let seconds = seconds
        .filter(|seconds| *seconds > 0)
        .unwrap_or(CPU_SECONDS);
    let time = Duration::from_secs(seconds.min(MAX_CPU_SECONDS));
    match process::blocking("cpu-profile", move || profile::cpu(time)).await {
        Ok(Ok(profile)) => attachment("profile", profile),
        Ok(Err(error)) => no_profile(
            StatusCode::INTERNAL_SERVER_ERROR,
            &format!("Could not enable CPU profiling: {error}"),
        ),
        Err(error) => no_profile(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

fn unknown() -> Reply {
    no_profile(StatusCode::NOT_FOUND, "Unknown profile")
}

fn no_profile(status: StatusCode, message: &str) -> Reply {
    let mut reply = reply::error(status, message);
    let mark = HeaderValue::from_static("1");
    reply.headers_mut().insert("x-go-pprof", mark);
    reply
}
