//! Bar chart of the CPU time per write in the Kubernetes profile, as SVG.

use super::parts::{CPU_PER_WRITE, KUBERNETES};
use super::regions::number;
use super::results::{Results, Spread};
use crate::report::{BASE, OURS};

/// The chart's heading and alternative text.
pub const TITLE: &str = "CPU time per write under the Kubernetes profile";

/// The subject, label and colour of each bar of a group.
const SERIES: [(&str, &str, &str); 2] = [(OURS, "Stele", "#3b8edb"), (BASE, "etcd", "#b6bec7")];
const WIDTH_PX: usize = 720;
const HEADER_HEIGHT_PX: usize = 72;
const GROUP_HEIGHT_PX: usize = 66;
const BAR_HEIGHT_PX: usize = 22;
const AXIS_X_PX: f64 = 195.0;
const MAX_BAR_WIDTH_PX: f64 = 400.0;

/// Renders the chart. It has its own background, so that it is legible on dark pages.
pub fn svg(results: &Results) -> String {
    let rows = KUBERNETES.rows;
    let values =
        |workload| SERIES.map(|(subject, ..)| results.value(workload, subject, CPU_PER_WRITE));
    let all = rows.iter().flat_map(|row| values(row.1)).flatten();
    let scale = MAX_BAR_WIDTH_PX / all.map(|value| value.high).fold(1.0, f64::max);
    let height = HEADER_HEIGHT_PX + rows.len() * GROUP_HEIGHT_PX;
    let mut elements = Vec::new();
    for (group, row) in rows.iter().enumerate() {
        let mut top = HEADER_HEIGHT_PX + group * GROUP_HEIGHT_PX;
        elements.push(label(16.0, top + BAR_HEIGHT_PX, row.0));
        for ((_, name, colour), value) in SERIES.into_iter().zip(values(row.1)) {
            elements.extend(value.map(|value| bar(top, scale, value, name, colour)));
            top += BAR_HEIGHT_PX + 2;
        }
    }
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH_PX}" height="{height}"
 viewBox="0 0 {WIDTH_PX} {height}" font-family="sans-serif" font-size="13">
<rect width="{WIDTH_PX}" height="{height}" fill="white"/>
<text x="16" y="28" font-size="16" font-weight="bold">{TITLE}</text>
<text x="16" y="49">Sum of all members; less is better. Bars are medians, and lines the range of the runs.</text>
{}
</svg>
"#,
        elements.join("\n")
    )
}

fn bar(top: usize, scale: f64, value: Spread, name: &str, colour: &str) -> String {
    let (width, middle) = (value.median * scale, top + BAR_HEIGHT_PX / 2);
    let [low, high] = [value.low, value.high].map(|end| AXIS_X_PX + end * scale);
    let caption = format!("{name} {} µs", number(value.median, 0));
    format!(
        r#"<rect x="{AXIS_X_PX}" y="{top}" width="{width:.1}" height="{BAR_HEIGHT_PX}" fill="{colour}"/>
<path d="M{low:.1} {middle}m0 -4v8m0 -4H{high:.1}m0 -4v8" fill="none" stroke="black"/>
{}"#,
        label(high + 8.0, middle, &caption)
    )
}

fn label(left: f64, middle: usize, content: &str) -> String {
    format!(r#"<text x="{left:.1}" y="{}">{content}</text>"#, middle + 5)
}
