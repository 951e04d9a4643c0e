//! Differential runner for gRPC requests, with shrinking of failing request lists.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use super::clients::Clients;
use super::generate::generate;
use super::normalize::RenderedResponse;
use super::request::Request;
use super::watcher::WatchLog;
use crate::server::Server;

/// Number of requests between two comparisons of the watch histories.
const REQUESTS_PER_CHECKPOINT: usize = 60;

/// How long to wait for the watch histories of both servers to become equal.
const WATCH_SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of replays spent on shrinking a failing list; `STELE_SHRINK` overrides it.
const DEFAULT_SHRINK_RUNS: usize = 30;

/// A request to which the two servers responded differently.
#[derive(Debug)]
pub struct Mismatch<T = Request> {
    /// The requests that reproduce the mismatch; the responses to the last one differ.
    pub requests: Vec<T>,
    /// The first line that differs, left and right.
    pub line: (String, String),
    /// The left server's response.
    pub left: RenderedResponse,
    /// The right server's response.
    pub right: RenderedResponse,
}

impl<T> Mismatch<T> {
    /// Returns the differing lines without digits, which change when earlier requests are removed.
    fn signature(&self) -> [String; 2] {
        [&self.line.0, &self.line.1].map(|line| line.replace(|c: char| c.is_ascii_digit(), ""))
    }
}

impl<T: fmt::Debug> fmt::Display for Mismatch<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "responses differ after these requests:")?;
        for (number, request) in self.requests.iter().enumerate() {
            writeln!(f, "{:3}: {request:?}", number + 1)?;
        }
        writeln!(f, "first difference:")?;
        writeln!(f, "  left:  {}", self.line.0)?;
        writeln!(f, "  right: {}", self.line.1)?;
        writeln!(f, "left response:\n{}", truncate(&self.left.0))?;
        write!(f, "right response:\n{}", truncate(&self.right.0))
    }
}

/// Sends `count` random requests to two fresh servers. Returns the first mismatch, shrunk.
pub async fn run(left: &Path, right: &Path, seed: u64, count: usize) -> Option<Box<Mismatch>> {
    let requests = generate(seed, count);
    let found = run_list(left, right, &requests).await?;
    Some(
        shrink(found, async |list: &[Request]| {
            run_list(left, right, list).await
        })
        .await,
    )
}

/// Sends `requests` to two fresh servers and returns the first mismatch.
///
/// # Panics
/// If a server fails to start.
pub async fn run_list(left: &Path, right: &Path, requests: &[Request]) -> Option<Box<Mismatch>> {
    let start = |binary: &Path| {
        let binary = binary.to_path_buf();
        tokio::task::spawn_blocking(move || {
            let server = Server::fresh(binary);
            server.wait_storage_version();
            server
        })
    };
    let left = start(left);
    let right = start(right);
    let left = left.await.expect("the left server starts");
    let right = right.await.expect("the right server starts");
    let mut ours = Clients::new(&left.url());
    let mut theirs = Clients::new(&right.url());
    let mut our_watch = WatchLog::open(&ours);
    let mut their_watch = WatchLog::open(&theirs);
    for (index, request) in requests.iter().enumerate() {
        let (l, r) = tokio::join!(
            request.send(&mut ours, &mut our_watch),
            request.send(&mut theirs, &mut their_watch)
        );
        let mut pair = (l, r);
        let checkpoint = (index + 1) % REQUESTS_PER_CHECKPOINT == 0 || index + 1 == requests.len();
        if pair.0 == pair.1 && checkpoint {
            pair = histories(&our_watch, &their_watch).await;
        }
        if let Some(line) = pair.0.first_difference(&pair.1) {
            return Some(Box::new(Mismatch {
                requests: requests[..=index].to_vec(),
                line,
                left: pair.0,
                right: pair.1,
            }));
        }
    }
    None
}

/// Returns both watch histories as soon as they are equal, or after a timeout.
pub(super) async fn histories(
    left: &WatchLog,
    right: &WatchLog,
) -> (RenderedResponse, RenderedResponse) {
    let start = Instant::now();
    loop {
        let pair = (left.history(), right.history());
        if pair.0 == pair.1 || start.elapsed() > WATCH_SYNC_TIMEOUT {
            return pair;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Removes chunks of requests, largest first, as long as the same mismatch reproduces.
pub(super) async fn shrink<T: Clone>(
    mut found: Box<Mismatch<T>>,
    replay: impl AsyncFn(&[T]) -> Option<Box<Mismatch<T>>>,
) -> Box<Mismatch<T>> {
    let runs = std::env::var("STELE_SHRINK").ok();
    let mut runs = runs
        .and_then(|runs| runs.parse().ok())
        .unwrap_or(DEFAULT_SHRINK_RUNS);
    let mut chunk_len = found.requests.len() / 2;
    while chunk_len > 0 && runs > 0 {
        let mut start = 0;
        // The last request exposes the mismatch, so it always stays.
        while start + 1 < found.requests.len() && runs > 0 {
            let end = (start + chunk_len).min(found.requests.len() - 1);
            let mut fewer = found.requests.clone();
            fewer.drain(start..end);
            runs -= 1;
            match replay(&fewer).await {
                Some(smaller) if smaller.signature() == found.signature() => found = smaller,
                _ => start = end,
            }
        }
        chunk_len /= 2;
    }
    found
}

fn truncate(text: &str) -> String {
    const MAX_CHARS: usize = 3000;
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mismatch(requests: &[u8], left: &str) -> Mismatch<u8> {
        Mismatch {
            requests: requests.to_vec(),
            line: (left.to_owned(), "refused".to_owned()),
            left: RenderedResponse(String::new()),
            right: RenderedResponse(String::new()),
        }
    }

    /// Removing requests may expose an unrelated mismatch, which shrinking must not accept.
    #[tokio::test]
    async fn shrinking_preserves_the_mismatch() {
        let replay = async |requests: &[u8]| {
            let revision = format!("revision: {}", requests.len());
            if !requests.contains(&1) {
                Some(mismatch(requests, "put").into())
            } else if requests.contains(&5) {
                Some(mismatch(requests, &revision).into())
            } else {
                None
            }
        };
        let found = replay(&[0, 1, 2, 3, 4, 5, 6, 7]).await.unwrap();
        let shrunk = shrink(found, replay).await;
        assert_eq!(shrunk.requests, [1, 5, 7]);
        assert_eq!(shrunk.line.0, "revision: 3");
    }
}
