// The busiest prefixes, users, clients, connections and calls, as in `etcdctl endpoint top`.

import { call } from "../api.js";
import { card, choice, empty, h, heading, live, meter, note, table } from "../dom.js";
import { count, duration, label, plural, size } from "../format.js";
import { watcherTable } from "./lists.js";

/** @param {number} nanoseconds */
const time = (nanoseconds) => duration(nanoseconds / 1e9);

/** Shows a name that may wrap after each slash. @param {string} name */
function nameView(name) {
  const parts = label(atob(name)).split(/(?<=\/)/);
  return h("span", "mono", ...parts.flatMap((part) => [part, h("wbr")]));
}

/** @param {SlowRequest} request */
const slowRow = (request) => [
  h("span", "nowrap", `${duration(Math.round(request.age_millis / 1000))} ago`),
  request.member,
  request.method,
  h("span", "mono", label(atob(request.key))),
  h("span", "nowrap", [request.user, request.client].filter(Boolean).join(" at ")),
  ...[request.nanoseconds, request.queue, request.raft, request.sync, request.apply].map(time),
];

/** @param {PageContext} context */
export function topPage({ signal }) {
  let [scope, minutes, order] = ["Cluster", "5 min", "By load"];
  const { element, refresh } = live(3000, signal, async () => {
    const seconds = Number.parseInt(minutes, 10) * 60;
    const top = await call(
      "top",
      { window_seconds: seconds, is_local: scope !== "Cluster" },
      signal,
    );
    /** Returns a row's share of the total. @param {Traffic} row */
    const weight = (row) =>
      Math.max(
        order === "By bytes" ? 0 : row.nanoseconds / (top.total.nanoseconds || 1),
        order === "By time" ? 0 : row.bytes / (top.total.bytes || 1),
      );
    /** @param {string} title @param {Traffic[]} traffic */
    const list = (title, traffic) => {
      const rows = traffic
        .toSorted((a, b) => weight(b) - weight(a))
        .slice(0, 10)
        .map((row) => {
          const share = weight(row);
          return [
            row.name ? nameView(row.name) : h("span", "muted", "None"),
            h("div", "", `${(share * 100).toFixed(1)}%`, meter(share)),
            count(row.requests),
            time(row.nanoseconds),
            size(row.bytes),
          ];
        });
      return card(
        title,
        rows.length
          ? table(
              ["Name", order === "By load" ? "#Load" : "#Share", "#Requests", "#Time", "#Bytes"],
              rows,
            )
          : note("None"),
      );
    };
    const { requests, bytes } = top.total;
    const missing = top.missing.map(({ name, reason }) =>
      h("p", "finding warning", `Member ${name} is not included: it ${reason}.`),
    );
    if (!requests && !bytes)
      return [...missing, card("", empty("No requests", "No client was served in this period."))];
    const phases = [
      "When",
      "Member",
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
      ...missing,
      note(
        `${plural(requests, "request")} and ${size(bytes)} in the last ${duration(Math.round(top.window_millis / 1000))}. Under load, the figures are estimates.`,
      ),
      h(
        "div",
        "pairs",
        list("Prefixes", top.prefixes),
        list("Clients", top.clients),
        list("Connections", top.connections),
        list("Users", top.users),
        list("Calls", top.methods),
        top.members.length > 1 && list("Members", top.members),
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
  const sorting = choice("Order", ["By load", "By time", "By bytes"], order, (chosen) => {
    order = chosen;
    refresh();
  });
  const members = choice("Members", ["Cluster", "This member"], scope, (chosen) => {
    scope = chosen;
    refresh();
  });
  const subtitle = "What keeps the members busy. Load is the larger share, of time or of bytes.";
  return [heading("Top", subtitle, members, sorting, period), element];
}
