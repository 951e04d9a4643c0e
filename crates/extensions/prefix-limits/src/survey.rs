//! The search for the fullest scopes of each rule. No decision on a write depends on it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::stelepb::LimitUsage;
use bytes::Bytes;
use mvcc::{KeyRanges, Store, Usage};

use crate::PrefixLimits;
use crate::rules::{Mode, Rule, Rules};

/// The share of a limit from which a prefix needs attention.
pub const NEARLY_FULL: f64 = 0.8;
/// Maximum number of scopes that are listed for one rule.
const MAX_LISTED: usize = 10;
/// Maximum number of children that one survey visits, shared by the rules that have a depth.
const MAX_VISITED: usize = 100_000;
const CHILDREN_PER_PAGE: usize = 1000;
/// The pause after a survey is this many times its duration, within the bounds below.
const PAUSE_FACTOR: u32 = 500;
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Keeps the metrics and the status up to date.
pub(crate) async fn run(limits: Arc<PrefixLimits>) {
    let runtime = &limits.member.runtime;
    let metrics = &limits.member.metrics.own;
    let mut exported = BTreeSet::new();
    while !limits.member.is_stopping() {
        let rules = limits.rules.load_full();
        let this = Arc::clone(&limits);
        let surveyed = Arc::clone(&rules);
        let survey = runtime.blocking("limits-survey", move || {
            let started = this.member.runtime.now();
            let found = fullest(&surveyed, this.inspector.store(), b"");
            (found, this.member.runtime.since(started))
        });
        let Ok((found, took)) = survey.await else {
            runtime.sleep(MIN_PAUSE).await;
            continue;
        };
        let previous = std::mem::take(&mut exported);
        for (rule, scopes) in rules.list.iter().zip(&found) {
            let Some(first) = scopes.first() else {
                continue;
            };
            let labels = rule.labels();
            metrics
                .prefix_limit_usage
                .with_label_values(&labels)
                .set(first.share());
            // Prometheus sees the first increase only of a series that has been 0.
            metrics
                .prefix_limit_exceeded
                .with_label_values(&labels)
                .inc_by(0);
            exported.insert(labels);
        }
        for labels in previous.difference(&exported) {
            // This fails only if the series is already gone.
            let _ = metrics.prefix_limit_usage.remove_label_values(labels);
            let _ = metrics.prefix_limit_exceeded.remove_label_values(labels);
        }
        limits.status.lock().limits = found.concat();
        runtime
            .sleep((took * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE))
            .await;
    }
}

/// Returns, for each rule, its fullest scope that overlaps `prefix`, followed by others that are
/// nearly full. Blocks.
pub(crate) fn fullest(rules: &Rules, store: &Store, prefix: &[u8]) -> Vec<Vec<LimitUsage>> {
    let searches = rules.list.iter().filter(|rule| rule.depth > 0).count();
    let search = |rule| Search {
        rules,
        rule,
        store,
        prefix,
        budget: MAX_VISITED / searches.max(1),
        found: Vec::new(),
    };
    rules.list.iter().map(search).map(Search::run).collect()
}

struct Search<'a> {
    rules: &'a Rules,
    rule: &'a Rule,
    store: &'a Store,
    prefix: &'a [u8],
    /// How many more children may be visited.
    budget: usize,
    /// The fullest first.
    found: Vec<LimitUsage>,
}

impl Search<'_> {
    fn run(mut self) -> Vec<LimitUsage> {
        let rule = self.rule;
        let root = self.rule.prefix.as_bytes();
        if rule.mode == Mode::Exempt || !self.overlaps(root) {
            return Vec::new();
        }
        if let Some(scope) = rule.scope_of(self.prefix).or_else(|| rule.scope_of(root)) {
            self.measure(scope);
            return self.found;
        }
        // The budget may run out before the search reaches this one.
        let culprit = rule.last_excess.lock().clone();
        if let Some((_, scope)) = culprit.filter(|(_, scope)| self.overlaps(scope)) {
            self.measure(&scope);
        }
        self.descend(root, rule.depth);
        if self.found.is_empty() {
            let pattern = rule.prefix.clone() + &"*/".repeat(rule.depth.into());
            self.found
                .push(self.describe(pattern.into(), Usage::default()));
        }
        for scope in &mut self.found {
            scope.is_partial = self.budget == 0;
        }
        self.found
    }

    fn overlaps(&self, prefix: &[u8]) -> bool {
        prefix.starts_with(self.prefix) || self.prefix.starts_with(prefix)
    }

    fn measure(&mut self, scope: &[u8]) {
        if let Some(usage) = self.store.browser().prefix_usage(scope, None) {
            self.add(self.describe(Bytes::copy_from_slice(scope), usage));
        }
    }

    /// Visits the scopes that are `levels` below `parent`.
    fn descend(&mut self, parent: &[u8], levels: u8) {
        let all = KeyRanges(vec![(Bytes::new(), None)]);
        let mut next = Some(Bytes::new());
        while self.budget > 0
            && let Some(from) = next.take()
        {
            let page = self
                .store
                .browser()
                .children(&all, parent, &from, CHILDREN_PER_PAGE);
            self.budget = self.budget.saturating_sub(page.children.len());
            next = page.next;
            for child in page.children.into_iter().filter(|child| child.is_prefix) {
                let child = self.describe(child.name, child.usage);
                // No scope is fuller than the prefix that contains it.
                let best = self.found.first().map_or(0.0, LimitUsage::share);
                let may_be_listed = child.share() > best || child.share() >= NEARLY_FULL;
                if !may_be_listed || !self.overlaps(&child.prefix) {
                    continue;
                }
                match levels {
                    1 => self.add(child),
                    _ => self.descend(&child.prefix, levels - 1),
                }
            }
        }
    }

    fn add(&mut self, scope: LimitUsage) {
        let found = &mut self.found;
        let is_known = found.iter().any(|known| known.prefix == scope.prefix);
        if is_known || !self.rules.applies(self.rule, &scope.prefix) {
            return;
        }
        let position = found.partition_point(|known| known.share() >= scope.share());
        found.insert(position, scope);
        let nearly_full = found.partition_point(|known| known.share() >= NEARLY_FULL);
        found.truncate(nearly_full.clamp(1, MAX_LISTED));
    }

    fn describe(&self, prefix: Bytes, usage: Usage) -> LimitUsage {
        LimitUsage {
            prefix,
            keys: usage.keys,
            bytes: usage.live_bytes,
            max_keys: self.rule.max_keys.unwrap_or(0),
            max_bytes: self.rule.max_bytes.unwrap_or(0),
            is_enforced: self.rule.mode == Mode::Enforce,
            is_partial: false,
        }
    }
}
