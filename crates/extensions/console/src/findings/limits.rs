//! Findings about prefix limits.

use api::stelepb::LimitUsage;
use prefix_limits::NEARLY_FULL;

use super::commands::shell_word;
use super::{Facts, Finding, Severity};

impl Facts {
    pub(super) fn limit_findings(&self) -> impl Iterator<Item = Finding> {
        let invalid = self.prefixes.file_error.as_ref().map(|error| {
            Severity::Warning.finding(
                "The prefix limits cannot be reloaded",
                format!("The previous limits apply, and this member would not start again. Correct --prefix-limits-file: {error}"),
                None,
            )
        });
        let full = self
            .prefixes
            .limits
            .iter()
            .filter(|limit| limit.share() >= NEARLY_FULL);
        full.map(|limit| self.nearly_full(limit)).chain(invalid)
    }

    fn nearly_full(&self, limit: &LimitUsage) -> Finding {
        let prefix = match &limit.prefix[..] {
            [] => "''".to_owned(),
            prefix => shell_word(prefix),
        };
        let effect = if limit.is_enforced {
            "At the limit, writes that add to this prefix are refused."
        } else {
            "This limit only reports."
        };
        Severity::Warning.finding(
            format!("{prefix} is at {:.0}% of its limit", limit.share() * 100.0),
            format!("{effect} Stop the client that fills the prefix and delete its keys, or raise the limit in --prefix-limits-file."),
            self.on_stele(&format!("du --sort-by=bytes --limit=20 -- {prefix}")),
        )
    }
}
