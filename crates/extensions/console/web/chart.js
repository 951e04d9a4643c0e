// Time series graphs, drawn by uPlot.

import { h } from "./dom.js";
import { size } from "./format.js";

/** Colors that have enough contrast in both themes. */
export const COLORS = { main: "#14a38d", second: "#7c83ee", limit: "#e5645a" };
const AXIS = { stroke: "#7d8794", font: "11px system-ui, sans-serif", ticks: { show: false } };
const HEIGHT = 150;
const POWERS_OF_TWO = Array.from({ length: 50 }, (_, exponent) => 2 ** exponent);

/** @param {number} time @param {boolean} [hasSeconds] */
const clock = (time, hasSeconds = true) =>
  new Date(time * 1000).toLocaleTimeString("en-GB", { timeStyle: hasSeconds ? "medium" : "short" });

/**
 * Creates a graph, and returns it with a function that sets its data.
 * @param {{label: string, color: string, isLimit?: boolean}[]} lines
 * @param {(value: number) => string} format @param {AbortSignal} signal
 */
export function chart(lines, format, signal) {
  const element = h("div", "chart");
  /** @type {import("uplot").Series[]} */
  const series = lines.map(({ label, color, isLimit }) => ({
    label,
    stroke: color,
    fill: isLimit ? undefined : `${color}1f`,
    dash: isLimit ? [5, 4] : undefined,
    auto: !isLimit,
    width: 1.5,
    // A single measurement makes no line.
    points: { show: (plot, line) => [...plot.data[line]].filter((y) => y != null).length === 1 },
    spanGaps: true,
    value: (plot, value, line, index) => {
      const shown = index == null ? [...(plot.data?.[line] ?? [])].at(-1) : value;
      return shown == null ? "–" : format(shown);
    },
  }));
  const limitLine = lines.findIndex((line) => line.isLimit) + 1;
  /** @param {import("uplot").AlignedData} data @param {number} max */
  const ceiling = (data, max) => {
    const limit = (limitLine && data[limitLine][0]) || 0;
    // A distant limit would flatten the other lines, so only the legend has it.
    return 1.1 * Math.max(max || 1, limit <= 10 * max ? limit : 0);
  };
  const graph = new uPlot(
    {
      width: 300,
      height: HEIGHT,
      padding: [8, 24, 0, 0],
      cursor: { y: false, drag: { x: false } },
      series: [
        { label: "Time", value: (_, time) => (time == null ? "now" : clock(time)) },
        ...series,
      ],
      scales: { y: { range: (plot, _, max) => [0, ceiling(plot.data, max)] } },
      axes: [
        {
          ...AXIS,
          size: 28,
          space: 75,
          grid: { show: false },
          values: (_, times, __, ___, step) => times.map((time) => clock(time, step < 60)),
        },
        {
          ...AXIS,
          size: (_, labels) => 16 + 6.5 * Math.max(1, ...(labels ?? []).map((text) => text.length)),
          ...(format === size && { incrs: POWERS_OF_TWO }),
          grid: { stroke: "#808a9630", width: 1 },
          values: (_, values) => values.map(format),
        },
      ],
    },
    [[], ...lines.map(() => [])],
    element,
  );
  const observer = new ResizeObserver(() =>
    graph.setSize({ width: element.clientWidth, height: HEIGHT }),
  );
  observer.observe(element);
  signal.addEventListener("abort", () => {
    observer.disconnect();
    graph.destroy();
  });
  /** @param {number[]} times @param {(number | null)[][]} values */
  const setData = (times, ...values) => {
    element.classList.toggle("waiting", times.length < 2);
    graph.setData([times, ...values]);
  };
  return { element, setData };
}
