//! `/livez` and `/readyz`: individual health checks for orchestrators.

use std::fmt::Write;

use api::etcdserverpb::AlarmType;
use http::{StatusCode, Uri};
use member_api::Frontend;

use super::reply::{self, Reply};
use super::{Endpoints, query};

/// The kind of probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Liveness: on failure, the member should be restarted.
    Live,
    /// Readiness: on failure, the member should receive no client traffic.
    Ready,
}

/// A single health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// No corruption alarm, and no unrepaired corruption in this member.
    DataCorruption,
    /// This member can read its own data.
    SerializableRead,
    /// A linearizable read succeeds.
    LinearizableRead,
    /// This member is not a learner.
    NonLearner,
}

impl Kind {
    const ALL: [Self; 2] = [Self::Live, Self::Ready];

    const fn path(self) -> &'static str {
        match self {
            Self::Live => "/livez",
            Self::Ready => "/readyz",
        }
    }

    const fn checks(self) -> &'static [Check] {
        match self {
            Self::Live => &[Check::SerializableRead],
            Self::Ready => &[
                Check::DataCorruption,
                Check::SerializableRead,
                Check::LinearizableRead,
                Check::NonLearner,
            ],
        }
    }
}

impl Check {
    const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }
}

/// Returns all paths that [`parse_path`] accepts.
pub fn paths() -> impl Iterator<Item = String> {
    Kind::ALL.into_iter().flat_map(|kind| {
        let checks = kind.checks().iter();
        let single = checks.map(move |check| format!("{}/{}", kind.path(), check.name()));
        single.chain([kind.path().to_owned()])
    })
}

/// Parses a path into the probe kind and, if it names one, a single check.
pub fn parse_path(path: &str) -> Option<(Kind, Option<Check>)> {
    for kind in Kind::ALL {
        match path.strip_prefix(kind.path()) {
            Some("") => return Some((kind, None)),
            Some(rest) => {
                let name = rest.strip_prefix('/')?;
                let check = kind.checks().iter().find(|check| check.name() == name)?;
                return Some((kind, Some(*check)));
            }
            None => {}
        }
    }
    None
}

impl<F: Frontend> Endpoints<F> {
    pub(super) async fn run_checks(&self, kind: Kind, only: Option<Check>, uri: &Uri) -> Reply {
        // `exclude` does not apply when a single check is requested.
        let mut excluded = match only {
            None => query::values(uri.query(), "exclude"),
            Some(_) => Vec::new(),
        };
        let checks = only.as_ref().map_or(kind.checks(), std::slice::from_ref);
        let mut lines = String::new();
        let mut reasons = Vec::new();
        for check in checks {
            let name = check.name();
            if let Some(at) = excluded.iter().position(|excluded| excluded == name) {
                excluded.remove(at);
                continue;
            }
            let result = self.check(*check).await;
            self.count(kind, name, result.is_ok());
            // Writing to a string does not fail.
            let _ = match &result {
                Ok(()) => writeln!(lines, "[+]{name} ok"),
                Err(error) => writeln!(lines, "[-]{name} failed: {error}"),
            };
            reasons.extend(
                result
                    .err()
                    .map(|error| format!("[-]{name} failed: {error}")),
            );
        }
        if !excluded.is_empty() {
            let missing = excluded.join(",");
            tracing::warn!(
                "missing-health-checks" = missing,
                "some health checks cannot be excluded"
            );
        }
        if !reasons.is_empty() {
            let path = uri.path();
            let reason = reasons.join("\n");
            tracing::error!(path, reason, "status-code" = 503, "Health check error");
            return reply::error(StatusCode::SERVICE_UNAVAILABLE, &lines);
        }
        let verbose = query::first(uri.query(), "verbose").is_some();
        let body = if verbose {
            format!("{lines}ok\n")
        } else {
            "ok\n".to_owned()
        };
        reply::no_sniff(reply::text(body))
    }

    async fn check(&self, check: Check) -> Result<(), String> {
        let text = |error: api::Error| error.to_string();
        match check {
            Check::DataCorruption => {
                let corrupt = AlarmType::Corrupt as i32;
                if self
                    .member
                    .alarms()
                    .iter()
                    .any(|alarm| alarm.alarm == corrupt)
                {
                    return Err("alarm activated: CORRUPT".to_owned());
                }
                self.member.corruption().map_or(Ok(()), Err)
            }
            Check::SerializableRead => self.read(true).await.map_err(text),
            Check::LinearizableRead => self.read(false).await.map_err(text),
            Check::NonLearner if self.member.is_learner() => {
                Err("not supported for learner".to_owned())
            }
            Check::NonLearner => Ok(()),
        }
    }

    fn count(&self, kind: Kind, name: &str, passed: bool) {
        let kind = &kind.path()[1..];
        let status = if passed { "success" } else { "error" };
        self.metrics
            .server
            .healthcheck
            .with_label_values(&[kind, name])
            .set(passed.into());
        self.metrics
            .server
            .healthchecks
            .with_label_values(&[kind, name, status])
            .inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths() {
        assert_eq!(parse_path("/livez"), Some((Kind::Live, None)));
        assert_eq!(
            parse_path("/readyz/non_learner"),
            Some((Kind::Ready, Some(Check::NonLearner)))
        );
        assert_eq!(parse_path("/livez/non_learner"), None);
        assert_eq!(parse_path("/readyzz"), None);
        assert_eq!(parse_path("/readyz/"), None);
        assert_eq!(parse_path("/health"), None);
    }
}
