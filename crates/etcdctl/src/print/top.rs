//! Output of `endpoint top`.

use std::collections::BTreeMap;
use std::time::Duration;

use api::stelepb::{SlowRequest, TopResponse, Traffic, Watcher};
use api::top::{bytes, load};
use cli::Table;
use go_compat::{GoDuration, human_bytes};

use super::columns::{self, printable};
use super::{Buffer, Json, JsonFields, Lines, Object, Printable};

const WATCHER_HEADINGS: [&str; 5] = ["lag", "state", "client", "user", "slow watcher"];
const REQUEST_HEADINGS: [&str; 10] = [
    "ago",
    "took",
    "queue",
    "raft",
    "sync",
    "apply",
    "client",
    "user",
    "slow call",
    "key",
];

/// The order of the lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopOrder {
    /// The largest share of the time or of the bytes first.
    Load,
    /// The most time first.
    Time,
    /// The most bytes first.
    Bytes,
}

/// The recent activity of the member at an endpoint.
#[derive(Clone, Debug, PartialEq)]
pub struct EndpointTop {
    /// The endpoint as the user gave it.
    pub endpoint: String,
    /// The member's response.
    pub top: TopResponse,
    /// The order of the lists.
    pub order: TopOrder,
    /// Maximum length of each list; 0 means no limit.
    pub limit: usize,
}

/// An entry of a list, and the total that its shares refer to.
struct Share<'a>(&'a Traffic, &'a Traffic);

/// A share of a total, from 0 to 1.
struct Fraction(f64);

impl Share<'_> {
    fn time(&self) -> f64 {
        self.0.nanoseconds as f64 / self.1.nanoseconds.max(1) as f64
    }

    fn bytes(&self) -> f64 {
        bytes(self.0) as f64 / bytes(self.1).max(1) as f64
    }

    fn row(&self) -> [String; 7] {
        [
            format!("{:.1}%", self.time() * 100.0),
            format!("{:.1}%", self.bytes() * 100.0),
            self.0.requests.to_string(),
            time(self.0.nanoseconds),
            human_bytes(bytes(self.0)),
            human_bytes(self.0.watch_bytes),
            name(&self.0.name),
        ]
    }
}

impl EndpointTop {
    /// Returns the sum of `tops` if they come from several members. A member with several endpoints
    /// counts once.
    pub fn sum(tops: &[Self]) -> Option<Self> {
        let id = |top: &TopResponse| top.header.map(|header| header.member_id);
        let members: BTreeMap<_, _> = tops.iter().map(|one| (id(&one.top), &one.top)).collect();
        let first = tops.first().filter(|_| members.len() > 1)?;
        Some(Self {
            endpoint: format!("all {} members", members.len()),
            top: api::top::merge(&members.into_values().collect::<Vec<_>>()),
            order: first.order,
            limit: first.limit,
        })
    }

    /// Returns the number of entries shown in the longest list.
    pub fn longest_list(&self) -> usize {
        let top = &self.top;
        let lists = self.lists().map(|(_, _, list)| list.len()).into_iter();
        let lengths = lists.chain([top.slow_watchers.len(), top.slow_requests.len()]);
        lengths.max().unwrap_or(0).min(self.limit())
    }

    fn limit(&self) -> usize {
        if self.limit == 0 {
            usize::MAX
        } else {
            self.limit
        }
    }

    /// Returns each list with its heading and its JSON name.
    fn lists(&self) -> [(&'static str, &'static str, Vec<Share<'_>>); 5] {
        let top = &self.top;
        let lists = [
            ("prefix", "prefixes", &top.prefixes),
            ("user", "users", &top.users),
            ("client", "clients", &top.clients),
            ("connection", "connections", &top.connections),
            ("call", "calls", &top.methods),
        ];
        lists.map(|(heading, name, list)| {
            let shares = list
                .iter()
                .filter_map(|row| Some(Share(row, top.total.as_ref()?)));
            let mut shares: Vec<_> = shares.collect();
            shares.sort_by(|a, b| match self.order {
                TopOrder::Load => load(b.0, b.1).total_cmp(&load(a.0, a.1)),
                TopOrder::Time => b.0.nanoseconds.cmp(&a.0.nanoseconds),
                TopOrder::Bytes => bytes(b.0).cmp(&bytes(a.0)),
            });
            shares.truncate(self.limit());
            (heading, name, shares)
        })
    }

    /// Returns the line with the totals.
    pub fn summary(&self) -> String {
        let top = &self.top;
        let total = self.top.total.clone().unwrap_or_default();
        format!(
            "{}, last {}: {} requests, {}, {} received, {} sent ({} to watchers)",
            self.endpoint,
            GoDuration(Duration::from_secs(top.window_millis.div_ceil(1000))),
            total.requests,
            time(total.nanoseconds),
            human_bytes(total.received_bytes),
            human_bytes(total.sent_bytes),
            human_bytes(total.watch_bytes),
        )
    }

    /// Adds the summary and each list that has entries, as tables with or without borders.
    fn write_text(&self, lines: &mut Lines<'_>, has_borders: bool) {
        let top = &self.top;
        lines.line(self.summary());
        for (heading, _, list) in self.lists() {
            let headings = [
                "%time", "%bytes", "requests", "time", "bytes", "watch", heading,
            ];
            section(lines, has_borders, headings, 6, list.iter().map(Share::row));
        }
        let watchers = top.slow_watchers.iter().take(self.limit()).map(watcher_row);
        section(lines, has_borders, WATCHER_HEADINGS, 1, watchers);
        let requests = top.slow_requests.iter().take(self.limit()).map(request_row);
        section(lines, has_borders, REQUEST_HEADINGS, 6, requests);
    }
}

fn section<const N: usize>(
    lines: &mut Lines<'_>,
    has_borders: bool,
    headings: [&str; N],
    numbers: usize,
    rows: impl ExactSizeIterator<Item = [String; N]> + Clone,
) {
    if rows.len() == 0 {
        return;
    }
    if has_borders {
        return lines.bytes(Table::new(headings, rows).render().as_bytes());
    }
    lines.line("");
    columns::write(lines, headings, numbers, rows);
}

fn name(name: &[u8]) -> String {
    if name.is_empty() {
        "-".to_owned()
    } else {
        printable(name)
    }
}

/// Formats a duration with three significant digits.
fn time(nanos: u64) -> String {
    let unit = 10_u64.pow(nanos.max(1).ilog10().saturating_sub(2));
    GoDuration(Duration::from_nanos(nanos / unit * unit)).to_string()
}

fn state(watcher: &Watcher) -> &'static str {
    if watcher.blocked {
        "not reading"
    } else {
        "catching up"
    }
}

fn watcher_row(watcher: &Watcher) -> [String; 5] {
    let key = printable(&watcher.key);
    let end = &watcher.range_end;
    let keys = if end.is_empty() {
        key
    } else if *end == client::prefix_end(&watcher.key) {
        format!("{key}*")
    } else {
        format!("[{key}, {})", printable(end))
    };
    [
        watcher.lag.to_string(),
        state(watcher).to_owned(),
        name(watcher.client.as_bytes()),
        name(watcher.user.as_bytes()),
        keys,
    ]
}

fn request_row(request: &SlowRequest) -> [String; 10] {
    [
        GoDuration(Duration::from_secs(request.age_millis / 1000)).to_string(),
        time(request.nanoseconds),
        time(request.queue_nanoseconds),
        time(request.raft_nanoseconds),
        time(request.sync_nanoseconds),
        time(request.apply_nanoseconds),
        name(request.client.as_bytes()),
        name(request.user.as_bytes()),
        name(request.method.as_bytes()),
        name(&request.key),
    ]
}

fn write_all(tops: &[EndpointTop], lines: &mut Lines<'_>, has_borders: bool) {
    let sum = EndpointTop::sum(tops);
    for (number, top) in tops.iter().chain(&sum).enumerate() {
        if number > 0 {
            lines.line("");
        }
        top.write_text(lines, has_borders);
    }
}

impl Printable for Vec<EndpointTop> {
    fn simple(&self, lines: &mut Lines<'_>) {
        write_all(self, lines, false);
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        self.write(out);
        true
    }

    fn tables(&self, lines: &mut Lines<'_>) -> bool {
        write_all(self, lines, true);
        true
    }
}

impl JsonFields for EndpointTop {
    fn members(&self, object: &mut Object<'_>) {
        let top = &self.top;
        let total = self.top.total.clone().unwrap_or_default();
        object.always("endpoint", &self.endpoint);
        object.always(
            "member_id",
            &top.header.map_or(0, |header| header.member_id),
        );
        object.always("window_millis", &top.window_millis);
        object.always("total", &Share(&total, &total));
        for (_, name, list) in self.lists() {
            object.always(name, &list);
        }
        let watchers = top.slow_watchers.iter().take(self.limit()).cloned();
        object.always("slow_watchers", &watchers.collect::<Vec<_>>());
        let requests = top.slow_requests.iter().take(self.limit()).cloned();
        object.always("slow_requests", &requests.collect::<Vec<_>>());
    }
}

impl Json for Fraction {
    fn write(&self, out: &mut Buffer) {
        out.text((self.0 * 1e4).round() / 1e4);
    }
}

impl JsonFields for Share<'_> {
    fn members(&self, object: &mut Object<'_>) {
        object.always("name", &cli::text(&self.0.name));
        object.always("time_share", &Fraction(self.time()));
        object.always("bytes_share", &Fraction(self.bytes()));
        object.always("requests", &self.0.requests);
        object.always("nanoseconds", &self.0.nanoseconds);
        object.always("received_bytes", &self.0.received_bytes);
        object.always("sent_bytes", &self.0.sent_bytes);
        object.always("watch_bytes", &self.0.watch_bytes);
    }
}

impl JsonFields for Watcher {
    fn members(&self, object: &mut Object<'_>) {
        object.always("key", &cli::text(&self.key));
        object.always("range_end", &cli::text(&self.range_end));
        object.always("client", &self.client);
        object.always("user", &self.user);
        object.always("lag", &self.lag);
        object.always("blocked", &self.blocked);
    }
}

impl JsonFields for SlowRequest {
    fn members(&self, object: &mut Object<'_>) {
        object.always("age_millis", &self.age_millis);
        object.always("call", &self.method);
        object.always("key", &cli::text(&self.key));
        object.always("client", &self.client);
        object.always("user", &self.user);
        object.always("nanoseconds", &self.nanoseconds);
        object.always("queue_nanoseconds", &self.queue_nanoseconds);
        object.always("raft_nanoseconds", &self.raft_nanoseconds);
        object.always("sync_nanoseconds", &self.sync_nanoseconds);
        object.always("apply_nanoseconds", &self.apply_nanoseconds);
        object.always("received_bytes", &self.received_bytes);
        object.always("sent_bytes", &self.sent_bytes);
    }
}
