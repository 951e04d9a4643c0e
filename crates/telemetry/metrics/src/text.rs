//! Writer for the Prometheus text format 0.0.4, matching Go's client library.
//!
//! The `prometheus` crate's own writer formats numbers differently. That matters because bucket
//! bounds are labels: `le="1.048576e+06"` and `le="1048576"` are different series.

use core::fmt::NumBuffer;
use std::fmt::Write;

use prometheus::proto::{LabelPair, Metric, MetricFamily, MetricType};

/// Renders the gathered metric families.
#[cfg(test)]
pub fn render(families: &[MetricFamily]) -> String {
    let mut out = String::new();
    for family in families {
        write_family(&mut out, family);
    }
    out
}

/// Writes the lines that precede the samples of a family.
pub fn write_header(out: &mut String, name: &str, help: &str, kind: &str) {
    out.extend(["# HELP ", name, " "]);
    escape(out, help, false);
    out.extend(["\n# TYPE ", name, " ", kind, "\n"]);
}

/// Writes a gathered family.
pub fn write_family(out: &mut String, family: &MetricFamily) {
    let name = family.name();
    let kind = match family.get_field_type() {
        MetricType::COUNTER => "counter",
        MetricType::GAUGE => "gauge",
        MetricType::HISTOGRAM => "histogram",
        MetricType::SUMMARY => "summary",
        MetricType::UNTYPED => return,
    };
    write_header(out, name, family.help(), kind);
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
    let mut plain_from = 0;
    for (at, byte) in text.bytes().enumerate() {
        let escaped = match byte {
            b'\\' => r"\\",
            b'\n' => r"\n",
            b'"' if quotes => "\\\"",
            _ => continue,
        };
        out.extend([&text[plain_from..at], escaped]);
        plain_from = at + 1;
    }
    out.push_str(&text[plain_from..]);
}

/// Writes a number in Go's shortest form, which uses an exponent of at least two digits from 1e6 up
/// and below 1e-4.
pub fn number(out: &mut String, value: f64) {
    // Writing to a string does not fail.
    if (0.0..1e6).contains(&value) && value.fract() == 0.0 {
        // Most values are small counts, and integers are much cheaper to format.
        out.push_str((value as u32).format_into(&mut NumBuffer::new()));
    } else if (1e-4..1e6).contains(&value.abs()) {
        let _ = write!(out, "{value}");
    } else if value.is_nan() {
        out.push_str("NaN");
    } else if value.is_infinite() {
        out.push_str(if value > 0.0 { "+Inf" } else { "-Inf" });
    } else {
        let scientific = format!("{value:e}");
        let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
        let exponent: i32 = exponent.parse().unwrap_or(0);
        let _ = write!(out, "{digits}e{exponent:+03}");
    }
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
