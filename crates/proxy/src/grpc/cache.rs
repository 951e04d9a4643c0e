//! Answers to serializable reads, remembered for a moment.
//!
//! Such a read may be answered with what was true a little earlier, so many clients that ask the same cost a member one
//! read in a while. No client is answered with less than it has caused or seen through this proxy: writes and watched
//! events forget what they touch.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use metrics::Metrics;

/// How long an answer is good.
const LIFETIME: Duration = Duration::from_secs(1);
/// Answers that are kept, and their bytes.
const MAX_ANSWERS: usize = 2048;
const MAX_BYTES: usize = 64 << 20;
/// A longer answer is not kept.
const MAX_ANSWER: usize = 1 << 20;
/// The response to a longer request is not cached: requests do not count towards the size of the cache.
const MAX_REQUEST_BYTES: usize = 4 << 10;

/// Keys from `key` on and before `end`; an empty end means the key alone, a NUL byte no end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub key: Bytes,
    pub end: Bytes,
}

impl Span {
    /// All keys there can be.
    pub fn everything() -> Self {
        Self {
            key: Bytes::new(),
            end: Bytes::from_static(b"\0"),
        }
    }

    pub fn holds(&self, key: &[u8]) -> bool {
        match &self.end[..] {
            [] => self.key == key,
            b"\0" => self.key <= key,
            end => self.key <= key && key < end,
        }
    }

    fn meets(&self, other: &Self) -> bool {
        self.holds(&other.key) || other.holds(&self.key)
    }
}

struct Answer {
    span: Span,
    bytes: Bytes,
    revision: i64,
    since: Instant,
}

#[derive(Default)]
struct Answers {
    by_question: HashMap<Bytes, Answer>,
    /// Questions in the order in which they were answered; some may be forgotten or answered again.
    order: VecDeque<(Instant, Bytes)>,
    bytes: usize,
    /// An answer from before this revision may lack a change that somebody knows of.
    newest: i64,
}

/// Remembered answers by question.
pub(crate) struct Cache {
    answers: Mutex<Answers>,
    metrics: Arc<Metrics>,
}

impl Cache {
    pub fn new(metrics: Arc<Metrics>) -> Self {
        Self {
            answers: Mutex::default(),
            metrics,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Answers> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The answer to a question, unless it is from before `revision`.
    pub fn get(&self, question: &[u8], revision: i64) -> Option<Bytes> {
        let answers = self.lock();
        let answer = answers.by_question.get(question);
        let answer = answer.filter(|a| a.since.elapsed() < LIFETIME && a.revision >= revision);
        let found = answer.map(|answer| answer.bytes.clone());
        let counts = &self.metrics.proxy;
        let counter = if found.is_some() {
            &counts.cache_hits
        } else {
            &counts.cache_misses
        };
        counter.inc();
        found
    }

    /// Remembers what was answered at a revision.
    pub fn add(&self, question: Bytes, span: Span, bytes: Bytes, revision: i64) {
        if bytes.len() > MAX_ANSWER || question.len() > MAX_REQUEST_BYTES {
            return;
        }
        let mut answers = self.lock();
        if revision < answers.newest {
            return;
        }
        let since = Instant::now();
        answers.bytes += bytes.len();
        let answer = Answer {
            span,
            bytes,
            revision,
            since,
        };
        answers.order.push_back((since, question.clone()));
        if let Some(old) = answers.by_question.insert(question, answer) {
            answers.bytes -= old.bytes.len();
        }
        answers.trim(since);
        self.count(&answers);
    }

    /// Forgets what these keys have to do with, which changed at `revision`, or maybe, if that is zero.
    pub fn forget(&self, spans: &[Span], revision: i64) {
        let mut answers = self.lock();
        answers.newest = answers.newest.max(revision);
        if answers.by_question.is_empty() {
            return;
        }
        let mut freed = 0;
        answers.by_question.retain(|_, answer| {
            let stays = !spans.iter().any(|span| span.meets(&answer.span));
            if !stays {
                freed += answer.bytes.len();
            }
            stays
        });
        answers.bytes -= freed;
        self.count(&answers);
    }

    fn count(&self, answers: &Answers) {
        let keys = answers.by_question.len() as i64;
        self.metrics.proxy.cache_keys.set(keys);
    }
}

impl Answers {
    /// Drops what is too old or too much.
    fn trim(&mut self, now: Instant) {
        while let Some((since, question)) = self.order.front() {
            let too_much = self.order.len() > MAX_ANSWERS || self.bytes > MAX_BYTES;
            if !too_much && now.duration_since(*since) < LIFETIME {
                return;
            }
            if self
                .by_question
                .get(question)
                .is_some_and(|answer| answer.since == *since)
                && let Some(old) = self.by_question.remove(question)
            {
                self.bytes -= old.bytes.len();
            }
            self.order.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(key: &'static str, end: &'static str) -> Span {
        Span {
            key: key.into(),
            end: end.into(),
        }
    }

    #[test]
    fn spans_meet_where_they_have_keys_in_common() {
        assert!(span("a", "").meets(&span("a", "c")));
        assert!(span("a", "c").meets(&span("b", "\0")));
        assert!(!span("a", "b").meets(&span("b", "c")));
        assert!(!span("c", "\0").meets(&span("b", "")));
    }

    #[test]
    fn changes_are_not_hidden_by_older_answers() {
        let cache = Cache::new(Arc::new(Metrics::new("3.7.3", 0)));
        let add = |revision| cache.add("q".into(), span("a", "c"), "old".into(), revision);
        add(5);
        assert_eq!(cache.get(b"q", 0).unwrap(), "old");
        assert_eq!(cache.get(b"q", 6), None);
        cache.forget(&[span("x", "")], 6);
        assert!(cache.get(b"q", 0).is_some());
        cache.forget(&[span("b", "")], 7);
        assert_eq!(cache.get(b"q", 0), None);
        // This answer was on its way while the key changed.
        add(6);
        assert_eq!(cache.get(b"q", 0), None);
        add(7);
        assert!(cache.get(b"q", 0).is_some());
    }
}
