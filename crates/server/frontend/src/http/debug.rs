//! `/debug/*`: profiles and member introspection (docs/operating/monitoring.md).

use std::fmt::Write;
use std::time::Duration;

use http::{HeaderValue, Request, StatusCode, header};
use member_api::Frontend;

use super::reply::{self, Reply};
use super::table::Endpoint;
use super::{Endpoints, json, query};

/// The optional `/debug` endpoints. `/debug/vars` is always served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DebugOptions {
    /// `/debug/pprof/`: enabled by `--enable-pprof` or the debug log level.
    pub pprof: bool,
    /// `/debug/requests`: enabled by the debug log level.
    pub requests: bool,
}

/// Path prefix of the profiles.
pub const PPROF: &str = "/debug/pprof";
/// Default duration of a CPU profile.
const DEFAULT_CPU_SECONDS: u64 = 30;
const MAX_CPU_SECONDS: u64 = 600;

/// The available profiles. Go's scheduler and lock profiles have no equivalent.
const PROFILES: [(&str, &str); 5] = [
    ("cmdline", "The command line of the process."),
    ("heap", "Memory in use, by purpose; parameters are ignored."),
    (
        "profile",
        "CPU profile; the seconds parameter sets its duration. Open it with go tool pprof.",
    ),
    (
        "symbol",
        "Symbol lookup; not needed, because profiles include their symbols.",
    ),
    ("threadcreate", "Threads by name."),
];

/// Returns the paths of the profiles and of their index.
pub(super) fn paths() -> impl Iterator<Item = String> {
    let names = PROFILES.iter().map(|(name, _)| *name).chain([""]);
    names.map(|name| format!("{PPROF}/{name}"))
}

impl<F: Frontend> Endpoints<F> {
    /// Serves an endpoint under `/debug`. Returns `None` if it is disabled, or is not one of those.
    pub(super) async fn debug<B: Sync>(
        &self,
        endpoint: Endpoint,
        request: &Request<B>,
    ) -> Option<Reply> {
        match endpoint {
            Endpoint::Vars => Some(reply::unless_get(request).unwrap_or_else(|| self.vars())),
            Endpoint::Requests if self.debug.requests => Some(html(self.requests())),
            Endpoint::Profiles if self.debug.pprof => {
                serve_profile(request, self.member.gauges().cached_bytes).await
            }
            _ => None,
        }
    }

    /// Renders the subset of Go's `expvar` output that applies to Stele.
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
        let is_leader = status.leader == status.id;
        let state = if is_leader {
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

    /// Renders the call counts per method.
    fn requests(&self) -> String {
        let mut page = String::from(
            "<html>\n<head>\n<title>/debug/requests</title>\n</head>\n<body>\n<h1>/debug/requests</h1>\n<table>\n\
             <tr><th>method</th><th>started</th><th>in flight</th><th>finished</th></tr>\n",
        );
        for (name, started, finished) in self.metrics.grpc.calls() {
            let active = started.saturating_sub(finished);
            // Writing to a string does not fail.
            let _ = writeln!(
                page,
                "<tr><td>{name}</td><td>{started}</td><td>{active}</td><td>{finished}</td></tr>"
            );
        }
        page.push_str("</table>\n</body>\n</html>\n");
        page
    }
}

/// Serves the profile at a path under [`PPROF`], or returns `None` for other paths. `cached` is the
/// size of the value cache in bytes.
pub async fn serve_profile<B: Sync>(request: &Request<B>, cached: u64) -> Option<Reply> {
    let name = request.uri().path().strip_prefix(PPROF)?;
    Some(match name {
        "" => moved(),
        "/" => html(index()),
        _ if !paths().any(|known| known == request.uri().path()) => unknown(),
        "/cmdline" => reply::no_sniff(reply::text(command_line().join("\0"))),
        "/symbol" => reply::no_sniff(reply::text("num_symbols: 1\n")),
        "/profile" => cpu(request.uri().query()).await,
        "/heap" => attachment("heap", heap(cached).await),
        "/threadcreate" => attachment("threadcreate", threads()),
        _ => unknown(),
    })
}

/// Returns a profile of resident memory: mapped files by name, and anonymous memory as far as the
/// process accounts for it.
async fn heap(cached: u64) -> Vec<u8> {
    let work = move || profile::memory(&[("values of keys", cached)]);
    super::blocking::blocking("heap-profile", work)
        .await
        .unwrap_or_default()
}

/// Returns the arguments of the process without their secrets, because these pages need no login.
fn command_line() -> Vec<String> {
    let args = std::env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    config::loggable_args(&args.collect::<Vec<_>>())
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
    for (name, description) in PROFILES {
        // Writing to a string does not fail.
        let _ = writeln!(
            page,
            "<tr><td><a href='{name}'>{name}</a></td><td>{description}</td></tr>"
        );
    }
    page.push_str("</table>\n</body>\n</html>\n");
    page
}

/// Returns a profile as a file download.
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

/// Takes a CPU profile of the requested duration on a dedicated thread.
async fn cpu(query: Option<&str>) -> Reply {
    let seconds = query::first(query, "seconds").and_then(|text| text.parse::<u64>().ok());
    let seconds = seconds
        .filter(|seconds| *seconds > 0)
        .unwrap_or(DEFAULT_CPU_SECONDS);
    let time = Duration::from_secs(seconds.min(MAX_CPU_SECONDS));
    // The profile ends early if this request is dropped, so that it cannot delay a shutdown.
    let (_request, dropped) = std::sync::mpsc::channel::<()>();
    let record = move || profile::cpu(|| _ = dropped.recv_timeout(time));
    match super::blocking::blocking("cpu-profile", record).await {
        Ok(Ok(profile)) => attachment("profile", profile),
        Ok(Err(error)) => profile_error(
            StatusCode::INTERNAL_SERVER_ERROR,
            &format!("Could not enable CPU profiling: {error}"),
        ),
        Err(error) => profile_error(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

fn unknown() -> Reply {
    profile_error(StatusCode::NOT_FOUND, "Unknown profile")
}

fn profile_error(status: StatusCode, message: &str) -> Reply {
    let mut reply = reply::error(status, message);
    let value = HeaderValue::from_static("1");
    reply.headers_mut().insert("x-go-pprof", value);
    reply
}
