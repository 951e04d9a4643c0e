// The busiest prefixes, users, clients and calls, as in `etcdctl endpoint top`.

import { call } from "../api.js";
import { card, choice, empty, h, heading, live, meter, note, table } from "../dom.js";
import { count, duration, label, plural, size } from "../format.js";
import { watcherTable } from "./lists.js";

/** @param {number} nanoseconds */
const time = (nanoseconds) => duration(nanoseconds / 1e9);

/** @param {SlowRequest} request */
const slowRow = (request) => [
  h("span", "nowrap", `${duration(Math.round(request.age_millis / 1000))} ago`),
  request.method,
  h("span", "mono", label(atob(request.key))),
  h("span", "nowrap", [request.user, request.client].filter(Boolean).join(" at ")),
  ...[request.nanoseconds, request.queue, request.raft, request.sync, request.apply].map(time),
];

/** @param {PageContext} context */
export function topPage({ signal }) {
  let [minutes, order] = ["5 min", "By time"];
  const { element, refresh } = live(3000, signal, async () => {
    const top = await call("top", { window_seconds: Number.parseInt(minutes, 10) * 60 }, signal);
    const weight = (/** @type {Traffic} */ row) =>
      order === "By time" ? row.nanoseconds : row.bytes;
    /** @param {string} title @param {Traffic[]} traffic */
    const list = (title, traffic) => {
      const rows = traffic
        .toSorted((a, b) => weight(b) - weight(a))
        .slice(0, 10)
        .map((row) => {
          const share = weight(row) / (weight(top.total) || 1);
          return [
            row.name ? h("span", "mono", label(atob(row.name))) : h("span", "muted", "None"),
            h("div", "", `${(share * 100).toFixed(1)}%`, meter(share)),
            count(row.requests),
            time(row.nanoseconds),
            size(row.bytes),
          ];
        });
      return card(
        title,
        rows.length
          ? table(["Name", "#Share", "#Requests", "#Time", "#Bytes"], rows)
          : note("None"),
      );
    };
    const { requests, bytes } = top.total;
    if (!requests && !bytes)
      return [card("", empty("No requests", "This member has served no client in this period."))];
    const phases = [
      "When",
      "Call",
      "Key",
      "Client",
      "#Total",
      "#Queue",
      "#Raft",
      "#Sync",
      "#Apply",
    ];
    return [
      note(
        `${plural(requests, "request")} and ${size(bytes)} in the last ${duration(Math.round(top.window_millis / 1000))}. Under load, the figures are estimates.`,
      ),
      h(
        "div",
        "pairs",
        list("Prefixes", top.prefixes),
        list("Calls", top.methods),
        list("Clients", top.clients),
        list("Users", top.users),
      ),
      card(
        "Slow watchers",
        top.slow_watchers.length
          ? watcherTable(top.slow_watchers)
          : note("All watchers are up to date."),
      ),
      card(
        "Slow requests",
        top.slow_requests.length
          ? table(phases, top.slow_requests.map(slowRow))
          : note("No request was slow."),
      ),
    ];
  });
  const period = choice("Period", ["1 min", "5 min"], minutes, (chosen) => {
    minutes = chosen;
    refresh();
  });
  const sorting = choice("Order", ["By time", "By bytes"], order, (chosen) => {
    order = chosen;
    refresh();
  });
  return [
    heading("Top", "What keeps this member busy, watch traffic included.", sorting, period),
    element,
  ];
}
