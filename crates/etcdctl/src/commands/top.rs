//! `etcdctl endpoint top`.

use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use api::stelepb::TopRequest;
use cli::{Command, Failure, Flag, exit};
use client::{Client, Error};

use super::targets::{client_of, endpoints, is_unsupported};
use crate::print::{EndpointTop, Format, TopOrder};
use crate::signals::StopSignal;
use crate::{Ctl, online};

const WINDOW: Flag<Duration> = Flag::long_duration(
    "window",
    Duration::from_mins(5),
    "how far back to look, at most 5m; rounded up to 30s",
);
/// The default and the maximum number of entries in a list, as on the member.
const DEFAULT_LIMIT: u32 = 10;
const MAX_LIMIT: u32 = 100;
const LIMIT: Flag<u32> = Flag::uint32(
    "limit",
    DEFAULT_LIMIT,
    "number of entries in each list, at most 100",
);
const SORT_BY: Flag<String> = Flag::text(
    "sort-by",
    "load",
    "order of the lists: time, bytes, or load, which is the larger of the two shares",
)
.values(&["load", "time", "bytes"]);
const INTERVAL: Flag<Duration> = Flag::long_duration(
    "interval",
    Duration::from_secs(2),
    "time between refreshes on a terminal; 0 prints once",
);

/// Switches to the alternate screen, hides the cursor and turns line wrapping off.
const ENTER_SCREEN: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE_SCREEN: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";
/// The height assumed for a terminal that does not report one.
const DEFAULT_HEIGHT: usize = 50;

pub(super) fn command() -> Command {
    Command::new(
        "top",
        "Prints the busiest prefixes, users, clients and calls of each endpoint",
    )
    .long(
        "Prints what each endpoint has spent its time and bandwidth on in the last minutes, its \
         slow watchers, and its recent slow requests. The text formats end with the sum over all \
         members. On a terminal, the simple format refreshes until it is interrupted, and shows \
         only the totals of each member and the lists of the sum. Needs Stele members and, with authentication, the root role.",
    )
    .flag(&WINDOW)
    .flag(&LIMIT)
    .flag(&SORT_BY)
    .flag(&INTERVAL)
    .run(online(top))
}

/// The endpoints to query, and how.
struct Survey {
    clients: Vec<(String, Result<Client, Error>)>,
    request: TopRequest,
    order: TopOrder,
    /// Number of entries to print in each list.
    limit: usize,
}

/// The results of one query of all endpoints.
#[derive(Default)]
struct Results {
    tops: Vec<EndpointTop>,
    /// A line for each endpoint without a result.
    errors: Vec<String>,
    has_failed: bool,
}

async fn top(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let order = match ctl.flag(&SORT_BY).to_lowercase().as_str() {
        "load" => TopOrder::Load,
        "time" => TopOrder::Time,
        "bytes" => TopOrder::Bytes,
        _ => return Err(Failure::arguments("--sort-by must be load, time or bytes")),
    };
    let all = endpoints(ctl).await?;
    let mut clients = Vec::new();
    let limit = match ctl.flag(&LIMIT) {
        0 => DEFAULT_LIMIT,
        limit => limit,
    };
    let request = TopRequest {
        window_seconds: ctl.flag(&WINDOW).as_secs_f64().ceil() as u32,
        // A client that spreads its requests may lead the sum, but no member's list.
        limit: if all.len() > 1 { MAX_LIMIT } else { limit },
    };
    for endpoint in &all {
        clients.push((endpoint.clone(), client_of(ctl, endpoint, &all).await?));
    }
    let survey = Survey {
        clients,
        request,
        order,
        limit: limit as usize,
    };
    let results = survey.run().await;
    let interval = ctl.flag(&INTERVAL);
    let is_live = ctl.style().format == Format::Simple && std::io::stdout().is_terminal();
    if is_live && !interval.is_zero() && !results.tops.is_empty() {
        let mut stop = StopSignal::new()?;
        write!(ctl.call.out, "{ENTER_SCREEN}")?;
        let result = tokio::select! {
            result = refresh(ctl, &survey, results, interval) => result,
            _ = stop.received() => Ok(()),
        };
        write!(ctl.call.out, "{LEAVE_SCREEN}")?;
        return result;
    }
    for error in &results.errors {
        writeln!(ctl.call.err, "{error}")?;
    }
    if !results.tops.is_empty() {
        ctl.print(&results.tops)?;
    }
    // The etcd members of a mixed cluster are no failure.
    if results.has_failed || results.tops.is_empty() {
        return Err(Failure::silent(exit::ERROR));
    }
    Ok(())
}

impl Survey {
    async fn run(&self) -> Results {
        let query = async |client: &Result<Client, Error>| match client {
            Ok(client) => client.top(self.request).await.map_err(|e| describe(&e)),
            Err(error) => Err(describe(error)),
        };
        let queries = self.clients.iter().map(|(_, client)| query(client));
        let mut results = Results::default();
        let responses = futures_util::future::join_all(queries).await;
        for ((endpoint, _), response) in self.clients.iter().zip(responses) {
            match response {
                Ok(top) => results.tops.push(EndpointTop {
                    endpoint: endpoint.clone(),
                    top,
                    order: self.order,
                    limit: self.limit,
                }),
                Err(None) => results.errors.push(format!(
                    "Endpoint {endpoint} does not support top, which needs a Stele member"
                )),
                Err(Some(error)) => {
                    results.has_failed = true;
                    let line = format!("Failed to get the top of endpoint {endpoint} ({error})");
                    results.errors.push(line);
                }
            }
        }
        results
    }
}

/// Returns the message of an error, or `None` if the member lacks the method.
fn describe(error: &Error) -> Option<String> {
    (!is_unsupported(error)).then(|| error.to_string())
}

/// Redraws the screen until writing to it fails.
async fn refresh(
    ctl: &mut Ctl<'_>,
    survey: &Survey,
    mut results: Results,
    interval: Duration,
) -> Result<(), Failure> {
    loop {
        let size = rustix::termios::tcgetwinsize(std::io::stdout());
        let rows = size
            .ok()
            .map(|size| usize::from(size.ws_row))
            .filter(|rows| *rows > 0);
        let lines = screen(ctl, results, rows.unwrap_or(DEFAULT_HEIGHT))?;
        write!(ctl.call.out, "{CLEAR_SCREEN}{}", lines.join("\n"))?;
        ctl.call.out.flush()?;
        tokio::time::sleep(interval).await;
        results = survey.run().await;
    }
}

/// Returns the lines to show: one for each endpoint, and then the lists of their sum, shortened to
/// fit into `height` lines.
fn screen(ctl: &Ctl<'_>, results: Results, height: usize) -> Result<Vec<String>, Failure> {
    let Results {
        mut tops,
        errors: mut lines,
        ..
    } = results;
    if let Some(sum) = EndpointTop::sum(&tops) {
        lines.extend(tops.iter().map(EndpointTop::summary));
        tops = vec![sum];
    }
    tops.truncate(1);
    let endpoint_lines = lines.len();
    loop {
        let text = cli::text(&ctl.style().print(&tops).map_err(Failure::error)?);
        lines.truncate(endpoint_lines);
        lines.extend(text.lines().map(str::to_owned));
        match tops.first_mut() {
            Some(top) if top.longest_list() > 1 && lines.len() > height => {
                top.limit = top.longest_list() - 1;
            }
            _ => {
                lines.truncate(height);
                return Ok(lines);
            }
        }
    }
}
