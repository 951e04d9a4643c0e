//! Line chart of the latency against the size of a Kubernetes cluster, as SVG. Both axes are
//! logarithmic.

use super::regions::number;
use super::results::Results;
use crate::capacity::{self, LIMIT_MS, SIZES, THREE_MEMBERS};
use crate::report::{BASE, OURS};

/// The chart's heading and alternative text.
pub const TITLE: &str = "p99 latency against the size of the Kubernetes cluster";

/// The subject, label and colour of each server.
const SERVERS: [(&str, &str, &str); 2] = [(OURS, "Stele", "#1f6fbf"), (BASE, "etcd", "#7a8591")];
const NODE_TICKS: [f64; 7] = [500., 1000., 2000., 5000., 10_000., 20_000., 60_000.];
const LATENCY_TICKS_MS: [f64; 5] = [1., 10., LIMIT_MS, 1000., 10_000.];
/// The edges of the plot, in pixels.
const LEFT: f64 = 90.0;
const RIGHT: f64 = 680.0;
const TOP: f64 = 100.0;
const BOTTOM: f64 = 380.0;

/// Maps `value` from the range of `ticks` to that from `from` to `to`.
fn scale(value: f64, ticks: &[f64], from: f64, to: f64) -> f64 {
    let low = ticks[0];
    let high = ticks[ticks.len() - 1];
    from + (to - from) * (value.clamp(low, high) / low).ln() / (high / low).ln()
}

fn x_of(nodes: f64) -> f64 {
    scale(nodes, &NODE_TICKS, LEFT, RIGHT)
}

fn y_of(millis: f64) -> f64 {
    scale(millis, &LATENCY_TICKS_MS, BOTTOM, TOP)
}

/// Renders the chart. It has its own background, so that it is legible on dark pages.
pub fn svg(results: &Results) -> String {
    let mut elements = axes();
    let mut legend_x = 16.0;
    for (subject, server, colour) in SERVERS {
        let style = format!(r#"stroke="{colour}" stroke-width="2""#);
        let points = points(results, subject);
        let path: Vec<_> = points
            .iter()
            .map(|(x, y)| format!("{x:.1},{y:.1}"))
            .collect();
        let path = path.join(" ");
        elements.push(format!(
            r#"<polyline points="{path}" fill="none" {style}/>"#
        ));
        let dot = |(x, y)| format!(r#"<circle cx="{x:.1}" cy="{y:.1}" r="3" fill="{colour}"/>"#);
        elements.extend(points.into_iter().map(dot));
        elements.push(format!(r#"<path d="M{legend_x} 74h20" {style}/>"#));
        elements.push(label(legend_x + 24.0, 78.0, "start", server));
        legend_x += 88.0;
    }
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="720" height="430"
 viewBox="0 0 720 430" font-family="sans-serif" font-size="12">
<rect width="720" height="430" fill="white"/>
<text x="16" y="28" font-size="16" font-weight="bold">{TITLE}</text>
<text x="16" y="49">The slowest of writes, consistent reads and watch events; less is better. The red line is the limit.</text>
{}
</svg>
"#,
        elements.join("\n")
    )
}

/// Returns the position of each size that has a result.
fn points(results: &Results, subject: &str) -> Vec<(f64, f64)> {
    let point = |nodes| {
        let row = capacity::row(THREE_MEMBERS, nodes);
        let value = |column| Some(results.value(&row, subject, column)?.median);
        let requests = value("p99 ms")?.max(value("read p99 ms")?);
        let millis = requests.max(value("event p99 ms")?);
        Some((x_of(f64::from(nodes)), y_of(millis)))
    };
    SIZES.into_iter().filter_map(point).collect()
}

fn axes() -> Vec<String> {
    let line = |y: f64, colour| format!(r#"<path d="M{LEFT} {y:.1}H{RIGHT}" stroke="{colour}"/>"#);
    let mut elements = Vec::new();
    for millis in LATENCY_TICKS_MS {
        let y = y_of(millis);
        let text = format!("{} ms", number(millis, 0));
        elements.extend([line(y, "#dde1e6"), label(LEFT - 8.0, y + 4.0, "end", &text)]);
    }
    elements.push(line(y_of(LIMIT_MS), "#d1242f"));
    let tick = |nodes| label(x_of(nodes), BOTTOM + 18.0, "middle", &number(nodes, 0));
    elements.extend(NODE_TICKS.map(tick));
    elements.push(label(
        LEFT.midpoint(RIGHT),
        BOTTOM + 38.0,
        "middle",
        "Nodes",
    ));
    elements
}

fn label(x: f64, y: f64, anchor: &str, content: &str) -> String {
    format!(r#"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}">{content}</text>"#)
}
