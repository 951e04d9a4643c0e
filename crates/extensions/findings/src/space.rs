//! Findings about the quota, and about what fills it: live keys, their history, or free pages.

use std::time::Duration;

use api::stelepb::{LimitUsage, Usage, UsageRequest, UsageResponse};
use go_compat::human_bytes;

use crate::commands::{LONG_TIMEOUT, shell_word};
use crate::words::{counted, duration, labels};
use crate::{Facts, Finding, Kind, Member, Report};

/// The share of a quota or a prefix limit at which it is reported.
const FULL_SHARE: f64 = 0.8;
/// Below this share of the quota, one burst on a young cluster can look like lasting growth. A
/// forecast then counts only if it is at most [`URGENT_SECONDS`] away.
const FORECAST_SHARE: f64 = 0.25;
const URGENT_SECONDS: u64 = 1800;
/// The free space in bytes at which a mostly empty database is reported.
const MIN_FREE_BYTES: u64 = 256 << 20;
/// The number of revisions above which a cluster that never compacted is reported.
const MAX_UNCOMPACTED_REVISIONS: i64 = 1_000_000;
/// The number of revisions that its first compaction keeps, for watchers that are behind.
const KEPT_REVISIONS: i64 = 10_000;
/// The number of levels in which the largest prefix is sought.
const MAX_DEPTH: usize = 5;
/// The number of children that are compared in each level.
const MAX_CHILDREN: u32 = 1000;

const REMOVE_KEYS: &str = "Stop the client that adds the keys, delete those that you do not need \
                           with `del --prefix`, and check again for the next step. Or raise \
                           --quota-backend-bytes on all members.";

/// What a database holds, as `etcdctl du` shows it.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// All keys.
    pub total: Usage,
    /// The largest top-level prefix or key, narrowed down for as long as one child holds most of it.
    pub largest: Option<Usage>,
    /// The use of the prefix limits.
    pub limits: Vec<LimitUsage>,
}

impl Contents {
    /// Measures a database with a few Usage calls.
    pub async fn measure<E, F>(usage: impl Fn(UsageRequest) -> F) -> Result<Self, E>
    where
        F: Future<Output = Result<UsageResponse, E>>,
    {
        let request = |prefix| UsageRequest {
            prefix,
            limit: MAX_CHILDREN,
            ..UsageRequest::default()
        };
        let mut page = usage(request(Vec::new().into())).await?;
        let mut contents = Self {
            total: page.total.clone().unwrap_or_default(),
            largest: None,
            limits: std::mem::take(&mut page.limits),
        };
        for _ in 0..MAX_DEPTH {
            let whole = page.total.as_ref().map_or(0, stored_bytes);
            let largest = page.children.into_iter().max_by_key(stored_bytes);
            let is_worth_naming =
                |child: &Usage| contents.largest.is_none() || stored_bytes(child) > whole / 2;
            let Some(child) = largest.filter(is_worth_naming) else {
                break;
            };
            let child = contents.largest.insert(child);
            if !child.is_prefix {
                break;
            }
            page = usage(request(child.name.clone())).await?;
        }
        Ok(contents)
    }

    /// Returns the part of the pages in use that the live keys take. Their own size would not do:
    /// values of a few kilobytes can leave half of each page empty.
    fn live_pages(&self, in_use: u64) -> u64 {
        let share = self.total.bytes as f64 / stored_bytes(&self.total).max(1) as f64;
        (in_use as f64 * share) as u64
    }
}

fn stored_bytes(usage: &Usage) -> u64 {
    usage.bytes.saturating_add(usage.history_bytes)
}

/// What has to go, so that a database falls below [`FULL_SHARE`] of its quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Filler {
    LiveKeys,
    History,
    FreePages,
    /// Judging by the numbers of keys and revisions, since their sizes are not known.
    ProbablyLiveKeys,
    ProbablyHistory,
    /// Live keys or history.
    Unknown,
}

impl Report {
    /// Returns the share of the quota that `bytes` are.
    pub fn share_of_quota(&self, bytes: u64) -> f64 {
        match self.quota {
            0 => 0.0,
            quota => bytes as f64 / quota as f64,
        }
    }

    fn is_nearly_full(&self) -> bool {
        self.share_of_quota(self.size) >= FULL_SHARE
    }

    fn is_filling(&self) -> bool {
        let is_credible = self.share_of_quota(self.size) >= FORECAST_SHARE
            || self.quota_forecast <= URGENT_SECONDS;
        self.quota_forecast > 0 && is_credible
    }

    /// Returns the number of revisions since the last compaction.
    fn revisions(&self) -> u64 {
        let revisions = self.revision.saturating_sub(self.compacted.unwrap_or(0));
        revisions.max(0) as u64
    }

    /// Old releases do not report their free pages.
    fn used(&self) -> u64 {
        if self.in_use == 0 {
            self.size
        } else {
            self.in_use
        }
    }

    fn free(&self) -> u64 {
        self.size.saturating_sub(self.used())
    }
}

impl Facts {
    /// Returns whether [`Facts::contents`] would explain a finding. Measuring them reads the whole index.
    pub fn needs_contents(&self) -> bool {
        let is_tight =
            |it: &Report| it.is_nearly_full() || it.is_filling() || it.limit_share >= FULL_SHARE;
        self.has_alarm("NOSPACE") || self.reports().any(is_tight)
    }

    pub(crate) fn space_findings(&self) -> Vec<Finding> {
        let quota = self.full_database().or_else(|| self.forecast());
        let mut all = Vec::from_iter(
            quota
                .or_else(|| self.never_compacted())
                .or_else(|| self.mostly_empty()),
        );
        all.extend(self.full_prefixes());
        let invalid = self.reporting(|report| report.has_invalid_limits);
        if !invalid.is_empty() {
            let finding = Kind::LimitsFileInvalid
                .finding(&invalid, format!("The prefix limits of {} cannot be reloaded", labels(&invalid)))
                .evidence(&self.limits_error)
                .advice("Correct --prefix-limits-file. The previous limits apply, but a member does not start with this file.");
            all.push(finding);
        }
        all
    }

    fn filler(&self, report: &Report) -> Filler {
        let fits = |bytes| report.quota > 0 && report.share_of_quota(bytes) < FULL_SHARE;
        let (used, free) = (report.used(), report.free());
        let measured = self.contents.as_ref().map(|it| it.live_pages(used));
        let is_compacted = report.compacted.is_some_and(|it| it >= report.revision);
        match measured.or(is_compacted.then_some(used)) {
            Some(live) if live > report.size / 4 * 3 || !fits(live) => Filler::LiveKeys,
            Some(live) if used.saturating_sub(live) > free || !fits(used) => Filler::History,
            None if used > free || !fits(used) => self.estimate_filler(report),
            _ => Filler::FreePages,
        }
    }

    /// Compares the number of live keys with that of the overwritten and deleted ones.
    fn estimate_filler(&self, report: &Report) -> Filler {
        // Before the first compaction, the creation of each key is one of the revisions.
        let overwritten = match report.compacted {
            Some(1..) => report.revisions(),
            _ => report.revisions().saturating_sub(report.keys),
        };
        let has_no_deletions = report.totals.deletions == 0;
        let live = self.live_keys.or(has_no_deletions.then_some(report.keys));
        let at_most_live = live.unwrap_or(report.keys);
        let deleted = report.keys.saturating_sub(at_most_live);
        match live {
            _ if report.keys == 0 => Filler::Unknown,
            _ if overwritten.saturating_add(deleted) > at_most_live => Filler::ProbablyHistory,
            Some(_) => Filler::ProbablyLiveKeys,
            None => Filler::Unknown,
        }
    }

    /// Says how the size of a database divides, and where most of its data is.
    fn breakdown(&self, report: &Report) -> String {
        let free = human_bytes(report.free());
        let Some(contents) = &self.contents else {
            return format!(
                "{} hold {} and {} of history, and {free} are free pages.",
                human_bytes(report.used()),
                counted(self.live_keys.unwrap_or(report.keys), "key"),
                counted(report.revisions(), "revision")
            );
        };
        let live = contents.live_pages(report.used());
        let history = human_bytes(report.used().saturating_sub(live));
        let largest = contents.largest.as_ref().map_or_default(|usage| {
            let share = stored_bytes(usage) as f64 / stored_bytes(&contents.total).max(1) as f64;
            format!(
                " {} holds {:.0}% of the data.",
                shell_word(&usage.name),
                share * 100.0
            )
        });
        format!(
            "Live keys take {}, history {history}, and free pages {free}.{largest}",
            human_bytes(live)
        )
    }

    fn largest_prefix(&self) -> &[u8] {
        let largest = self.contents.as_ref().and_then(|it| it.largest.as_ref());
        largest.map_or(&[][..], |usage| &usage.name[..])
    }

    fn full_database(&self) -> Option<Finding> {
        let has_alarm = self.has_alarm("NOSPACE");
        let full =
            self.reporting(|report| report.is_nearly_full() || has_alarm && report.quota == 0);
        let share = |report: &&Report| report.share_of_quota(report.size);
        let reports = full.iter().filter_map(|member| member.report());
        let Some(report) = reports.max_by(|a, b| share(a).total_cmp(&share(b))) else {
            return has_alarm.then(|| self.leftover_alarm());
        };
        let filler = self.filler(report);
        let cause = match filler {
            Filler::LiveKeys => "live keys",
            Filler::History => "history",
            Filler::FreePages => "free pages",
            Filler::ProbablyLiveKeys => "live keys (estimated)",
            Filler::ProbablyHistory => "history (estimated)",
            Filler::Unknown => "live keys or history",
        };
        let finding = if has_alarm {
            Kind::NoSpace.finding(
                &full,
                format!("The database is full of {cause}, and the NOSPACE alarm rejects writes"),
            )
        } else {
            let percent = share(&report) * 100.0;
            Kind::QuotaNearlyFull.finding(
                &full,
                format!("The database has used {percent:.0}% of its quota, because of {cause}"),
            )
        };
        let quota = match report.quota {
            0 => String::new(),
            quota => format!(" of {}", human_bytes(quota)),
        };
        let size = human_bytes(report.size);
        let evidence = format!(
            "It has {size}{quota} on {}. {}",
            labels(&full),
            self.breakdown(report)
        );
        Some(self.with_remedy(finding.evidence(evidence), filler, &full))
    }

    fn with_remedy(&self, finding: Finding, filler: Filler, full: &[&Member]) -> Finding {
        let compact = self.on_cluster(&format!(
            "compact --physical {LONG_TIMEOUT} {}",
            self.revision()
        ));
        let everyone: Vec<_> = self.members.iter().collect();
        // The other steps must run even if a client has compacted in the meantime.
        let reclaim = compact.zip(self.shrink(&everyone));
        let reclaim = reclaim.map(|(compact, shrink)| format!("{compact}\n{shrink}"));
        let sample = || self.on_cluster("get --prefix --keys-only --limit=20 ''");
        let show_keys = self.du(self.largest_prefix()).or_else(sample);
        let is_etcd_learner = |it: &&&Member| it.is_learner && it.reports(|it| !it.is_stele);
        if let Some(learner) = full.iter().find(is_etcd_learner) {
            return finding
                .advice("etcd does not defragment a learner. Remove it, make room, and then add it again without its data.")
                .command(self.remove(learner));
        }
        match filler {
            Filler::FreePages => finding.advice("Defragment.").command(self.shrink(full)),
            Filler::History => finding
                .advice("Discard the history, and defragment. To prevent this, set --auto-compaction-retention on all members.")
                .command(reclaim),
            Filler::ProbablyHistory | Filler::Unknown => finding
                .advice("Discard the history, and defragment. If that frees little, live keys fill the quota: delete some, or raise --quota-backend-bytes.")
                .command(reclaim),
            Filler::LiveKeys => finding
                .advice(format!("A compaction alone does not help. {REMOVE_KEYS}"))
                .command(show_keys),
            Filler::ProbablyLiveKeys => finding
                .advice(REMOVE_KEYS)
                .command(show_keys)
                .otherwise("A compaction helps only if large values were overwritten or deleted since the last one. If so:", reclaim),
        }
    }

    /// Returns the commands that defragment `members`, and end the NOSPACE alarm if it is active.
    fn shrink(&self, members: &[&Member]) -> Option<String> {
        let defrag = self.defrag(members)?;
        Some(match self.disarm_no_space() {
            Some(disarm) => format!("{defrag} &&\n{disarm}"),
            None => defrag,
        })
    }

    /// `alarm disarm` would end a CORRUPT alarm too.
    fn disarm_no_space(&self) -> Option<String> {
        let is_only_alarm = self.has_alarm("NOSPACE") && !self.has_alarm("CORRUPT");
        self.on_cluster("alarm disarm").filter(|_| is_only_alarm)
    }

    fn leftover_alarm(&self) -> Finding {
        Kind::NoSpace
            .finding(
                &[],
                "The database is full no longer, but the NOSPACE alarm still rejects writes",
            )
            .evidence("No member that responds is near its quota.")
            .advice("End the alarm.")
            .command(self.disarm_no_space())
    }

    fn forecast(&self) -> Option<Finding> {
        let growing = self.reporting(Report::is_filling);
        let reports = growing.iter().filter_map(|member| member.report());
        let report = reports.min_by_key(|report| report.quota_forecast)?;
        let left = duration(Duration::from_secs(report.quota_forecast));
        let (growth, prefix) = match &self.growing_prefix[..] {
            [] => (String::new(), self.largest_prefix()),
            prefix => (format!(" {} grows the most.", shell_word(prefix)), prefix),
        };
        let finding = Kind::QuotaFilling
            .finding(&growing, format!("The quota will be reached in about {left}"))
            .evidence(self.breakdown(report) + &growth)
            .advice("Stop the client that causes the growth. If history takes the space, check that compaction runs.");
        Some(finding.command(self.du(prefix)))
    }

    fn never_compacted(&self) -> Option<Finding> {
        let revision = self.revision();
        let compacted = self.reports().filter_map(|report| report.compacted).max()?;
        (compacted == 0 && revision > MAX_UNCOMPACTED_REVISIONS).then(|| {
            Kind::NeverCompacted
                .finding(&[], "The history has never been compacted")
                .evidence(format!("All {revision} revisions are still stored."))
                .advice("Compact now, and set --auto-compaction-retention on all members.")
                .command(self.on_cluster(&format!("compact {}", revision - KEPT_REVISIONS)))
        })
    }

    fn mostly_empty(&self) -> Option<Finding> {
        let members =
            self.reporting(|it| it.free() >= MIN_FREE_BYTES.max(it.used().saturating_mul(3)));
        let free = members.first()?.report()?.free();
        let finding = Kind::MostlyEmpty
            .finding(
                &members,
                format!("The database of {} is mostly empty", labels(&members)),
            )
            .evidence(format!("A defragmentation frees {}.", human_bytes(free)));
        Some(finding.command(self.defrag(&members)))
    }

    fn full_prefixes(&self) -> Vec<Finding> {
        const ADVICE: &str = "Stop the client that fills the prefix and delete its keys, or raise the limit in --prefix-limits-file.";
        let about = |name: &str, share: f64| {
            let title = format!("{name} is at {:.0}% of its limit", share * 100.0);
            Kind::PrefixNearlyFull.finding(&[], title).advice(ADVICE)
        };
        if self.limits.is_empty() {
            let share = self.reports().map(|it| it.limit_share).fold(0.0, f64::max);
            return Vec::from_iter((share >= FULL_SHARE).then(|| about("A prefix", share)));
        }
        let full = self
            .limits
            .iter()
            .filter(|limit| limit.share() >= FULL_SHARE);
        let findings = full.map(|limit| {
            let effect = if limit.is_enforced {
                "At the limit, writes that add to it are refused."
            } else {
                "This limit only reports."
            };
            about(&shell_word(&limit.prefix), limit.share())
                .evidence(format!(
                    "It has {} keys and {}. {effect}",
                    limit.keys,
                    human_bytes(limit.bytes)
                ))
                .command(self.du(&limit.prefix))
        });
        findings.collect()
    }
}
