//! Runner for etcd's `benchmark` tool.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use testkit::guard;

use crate::Error;

/// The throughput and latency of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Summary {
    /// Operations per second.
    pub rate: f64,
    /// The median latency, if reported.
    pub p50: Option<Duration>,
    /// The 99th percentile latency, if reported.
    pub p99: Option<Duration>,
    /// The 99.9th percentile latency, if reported.
    pub p999: Option<Duration>,
}

/// Runs the tool against one endpoint, or several separated by commas, and parses its summary.
pub fn run(binary: &Path, endpoint: &str, args: &[String]) -> Result<Summary, Error> {
    let shown = args.join(" ");
    let failed = |problem: String| Error::Tool {
        args: shown.clone(),
        problem,
    };
    let child = Command::new(binary)
        .arg(format!("--endpoints={endpoint}"))
        .arg("--precise")
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    guard::watch(&child);
    let pid = child.id();
    let output = child.wait_with_output();
    guard::release(pid);
    let output = output?;
    let text = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        let all = format!("{text}{}", String::from_utf8_lossy(&output.stderr));
        let last = all.lines().rev().take(3).collect::<Vec<_>>().join(" / ");
        return Err(failed(format!("{}: {last}", output.status)));
    }
    parse(&text).ok_or_else(|| failed(format!("no summary in its output: {text}")))
}

/// Parses the last summary in the output. An earlier one may describe the setup phase.
fn parse(text: &str) -> Option<Summary> {
    let last = &text[text.rfind("Summary:")?..];
    let rate = last
        .lines()
        .find_map(|line| line.trim().strip_prefix("Requests/sec:"))?;
    if let Some(errors) = last.find("Error distribution:") {
        // A run with errors is not a valid measurement.
        eprintln!("{}", &last[errors..]);
        return None;
    }
    Some(Summary {
        rate: rate.trim().parse().ok()?,
        p50: percentile(last, "50% in "),
        p99: percentile(last, "99% in "),
        p999: percentile(last, "99.9% in "),
    })
}

fn percentile(text: &str, label: &str) -> Option<Duration> {
    let line = text
        .lines()
        .find_map(|line| line.trim().strip_prefix(label))?;
    let seconds: f64 = line.trim_end_matches(" secs.").trim().parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_last_summary() {
        let text = "\nSummary:\n  Requests/sec:\t5.0\n\nWatch events received summary:\n\nSummary:
  Total:\t1.2 secs.
  Requests/sec:\t78512.7613

Latency distribution:
  50% in 0.0028 secs.
  99% in 0.0093 secs.
  99.9% in 0.0113 secs.
";
        let summary = parse(text).unwrap();
        assert!((summary.rate - 78512.7613).abs() < 1e-6);
        assert_eq!(summary.p50, Some(Duration::from_micros(2800)));
        assert_eq!(summary.p99, Some(Duration::from_micros(9300)));
        assert_eq!(summary.p999, Some(Duration::from_micros(11300)));
    }

    #[test]
    fn rejects_summary_with_errors() {
        let text = "Summary:\n  Requests/sec:\t5.0\nError distribution:\n  [1] x\n";
        assert_eq!(parse(text), None);
        assert_eq!(parse("nothing"), None);
    }
}
