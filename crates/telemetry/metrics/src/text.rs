//! Writer for the Prometheus text format 0.0.4, matching Go's client library.
//!
//! The `prometheus` crate's own writer formats numbers differently. That matters because bucket
//! bounds are labels: `le="1.048576e+06"` and `le="1048576"` are different series.

use std::fmt::Write;

use prometheus::proto::{LabelPair, Metric, MetricFamily, MetricType};

/// Renders the gathered metric families.
pub fn render(families: &[MetricFamily]) -> String {
    let mut out = String::with_capacity(256 << 10);
    for family in families {
        write_family(&mut out, family);
    }
    out
}

fn write_family(out: &mut String, family: &MetricFamily) {
    let name = family.name();
    let kind = match family.get_field_type() {
        MetricType::COUNTER => "counter",
        MetricType::GAUGE => "gauge",
        MetricType::HISTOGRAM => "histogram",
        MetricType::SUMMARY => "summary",
        MetricType::UNTYPED => return,
    };
    // Writing to a string does not fail.
    let _ = write!(out, "# HELP {name} ");
    escape(out, family.help(), false);
    let _ = write!(out, "\n# TYPE {name} {kind}\n");
    for metric in family.get_metric() {
        match family.get_field_type() {
            MetricType::COUNTER => {
                sample(
                    out,
                    name,
                    "",
                    metric,
                    None,
                    metric.get_counter().get_value(),
                );
            }
            MetricType::HISTOGRAM => write_histogram(out, name, metric),
            MetricType::SUMMARY => write_summary(out, name, metric),
            _ => sample(out, name, "", metric, None, metric.get_gauge().get_value()),
        }
    }
}

fn write_histogram(out: &mut String, name: &str, metric: &Metric) {
    let histogram = metric.get_histogram();
    let count = histogram.get_sample_count() as f64;
    for bucket in histogram.get_bucket() {
        let bound = bucket.upper_bound();
        if bound.is_finite() {
            let total = bucket.cumulative_count() as f64;
            sample(out, name, "_bucket", metric, Some(("le", bound)), total);
        }
    }
    let all = Some(("le", f64::INFINITY));
    sample(out, name, "_bucket", metric, all, count);
    sample(out, name, "_sum", metric, None, histogram.get_sample_sum());
    sample(out, name, "_count", metric, None, count);
}

fn write_summary(out: &mut String, name: &str, metric: &Metric) {
    let summary = metric.get_summary();
    for quantile in summary.get_quantile() {
        let part = Some(("quantile", quantile.quantile()));
        sample(out, name, "", metric, part, quantile.value());
    }
    let count = summary.sample_count() as f64;
    sample(out, name, "_sum", metric, None, summary.sample_sum());
    sample(out, name, "_count", metric, None, count);
}

/// Writes one sample line. `extra` is the `le` or `quantile` label of a distribution.
fn sample(
    out: &mut String,
    name: &str,
    suffix: &str,
    metric: &Metric,
    extra: Option<(&str, f64)>,
    value: f64,
) {
    out.push_str(name);
    out.push_str(suffix);
    let labels = metric.get_label();
    let mut separator = '{';
    for pair in labels {
        out.push(separator);
        label(out, pair);
        separator = ',';
    }
    if let Some((label, part)) = extra {
        out.push(separator);
        out.push_str(label);
        out.push_str("=\"");
        number(out, part);
        out.push('"');
    }
    if extra.is_some() || !labels.is_empty() {
        out.push('}');
    }
    out.push(' ');
    number(out, value);
    out.push('\n');
}

fn label(out: &mut String, pair: &LabelPair) {
    out.push_str(pair.name());
    out.push_str("=\"");
    escape(out, pair.value(), true);
    out.push('"');
}

fn escape(out: &mut String, text: &str, quotes: bool) {
    for character in text.chars() {
        match character {
            '\\' => out.push_str(r"\\"),
            '\n' => out.push_str(r"\n"),
            '"' if quotes => out.push_str("\\\""),
            other => out.push(other),
        }
    }
}

/// Writes a number in Go's shortest form, which uses an exponent of at least two digits from 1e6 up
/// and below 1e-4.
fn number(out: &mut String, value: f64) {
    if value.is_nan() {
        out.push_str("NaN");
        return;
    }
    if value.is_infinite() {
        out.push_str(if value > 0.0 { "+Inf" } else { "-Inf" });
        return;
    }
    let scientific = format!("{value:e}");
    let Some((digits, exponent)) = scientific.split_once('e') else {
        out.push_str(&scientific);
        return;
    };
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if (-4..6).contains(&exponent) {
        let _ = write!(out, "{value}");
        return;
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    let _ = write!(out, "{digits}e{sign}{:02}", exponent.abs());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_match_go_format() {
        let cases = [
            (0.0, "0"),
            (1.0, "1"),
            (-3.0, "-3"),
            (0.0001, "0.0001"),
            (0.00001, "1e-05"),
            (52.4288, "52.4288"),
            (819_200.0, "819200"),
            (999_999.5, "999999.5"),
            (1_048_576.0, "1.048576e+06"),
            (1_795_194_572.593_911, "1.795194572593911e+09"),
            (2_147_483_648.0, "2.147483648e+09"),
            (18_446_744_073_709_551_615.0, "1.8446744073709552e+19"),
            (f64::INFINITY, "+Inf"),
        ];
        for (value, expected) in cases {
            let mut out = String::new();
            number(&mut out, value);
            assert_eq!(out, expected);
        }
    }

    #[test]
    fn labels_are_escaped() {
        let mut out = String::new();
        escape(&mut out, "a\"b\\c\nd", true);
        assert_eq!(out, "a\\\"b\\\\c\\nd");
    }
}
