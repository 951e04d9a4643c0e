// The overview: findings, graphs and members.

import { call } from "../api.js";
import { COLORS, chart } from "../chart.js";
import { badge, card, h, heading, live, meter, table, update } from "../dom.js";
import { count, duration, plural, short, size } from "../format.js";

/** @param {string} title @param {string} value @param {import("../dom.js").Content[]} details */
const tile = (title, value, ...details) =>
  h(
    "div",
    "card tile",
    h("span", "muted", title),
    h("strong", "", value),
    h("span", "muted", ...details),
  );

/** @param {NonNullable<Overview["backup"]>} backup */
function backupTile({ is_enabled: isEnabled, age_micros: age, revision }) {
  if (!isEnabled) return tile("Backup", "Off", "Set --backup-url");
  if (age === null) return tile("Backup", "None yet");
  return tile("Backup", `${duration(Math.ceil(age / 1e6))} old`, `Revision ${count(revision)}`);
}

/** @param {Overview} data */
function tiles(data) {
  const leader = data.members.find((member) => member.is_leader);
  const reachable = data.members.filter((member) => member.version !== null).length;
  const share = data.size / data.quota;
  const quota =
    data.quota > 0
      ? [
          `${short(Math.round(share * 1000) / 10)}% of ${size(data.quota)}`,
          meter(share, share >= 0.8 ? "critical" : ""),
        ]
      : ["No quota"];
  return [
    tile(
      "Members",
      `${reachable} of ${data.members.length} up`,
      `Cluster version ${data.cluster_version || "undecided"}`,
    ),
    tile("Leader", leader ? leader.name || leader.id : "None", `Term ${count(data.term)}`),
    tile("Database", size(data.size), ...quota),
    tile(
      "Revision",
      count(data.revision),
      data.compacted ? `Compacted at ${count(data.compacted)}` : "Never compacted",
    ),
    tile("Alarms", data.alarms.join(", ") || "None", data.alarms.length ? "See the findings" : ""),
    data.backup && backupTile(data.backup),
  ];
}

/** Copies the command next to the pressed button. @param {Event} event */
async function copyCommand({ currentTarget: pressed }) {
  if (!(pressed instanceof HTMLElement) || !pressed.previousSibling) return;
  getSelection()?.selectAllChildren(pressed.previousSibling);
  // Without TLS there is no clipboard, and the selection has to do.
  await navigator.clipboard?.writeText(pressed.previousSibling.textContent ?? "");
  pressed.textContent = navigator.clipboard ? "Copied" : "Selected";
}

/** @param {Finding} finding */
function findingView({ severity, title, detail, command }) {
  const copy = h("button", { type: "button", onclick: copyCommand }, "Copy");
  return h(
    "article",
    `finding ${severity}`,
    h("h3", "", badge(severity, severity), title),
    h("p", "", detail),
    h("div", "command", h("pre", "", command), copy),
  );
}

/** @param {Member} member */
function memberRow(member) {
  const role = member.is_leader
    ? badge("Leader", "accent")
    : badge(member.is_learner ? "Learner" : "Follower");
  return [
    h(
      "div",
      "",
      h("strong", "", member.name || "Not started"),
      member.is_local && h("span", "muted", " · this member"),
      h("div", "muted mono", member.id),
    ),
    member.version === null ? badge("Unreachable", "critical") : role,
    member.version === null
      ? "–"
      : h("span", "nowrap", `${member.is_stele ? "Stele" : "etcd"} ${member.version}`),
    h("span", "mono nowrap", member.client_urls[0] ?? "–"),
    member.lag === null ? "–" : count(member.lag),
    member.in_use === null ? "–" : size(member.in_use),
    member.size === null ? "–" : size(member.size),
  ];
}

/** @param {PageContext} context */
export function overviewPage({ signal }) {
  const requests = chart([{ label: "Per second", color: COLORS.main }], short, signal);
  const latency = chart(
    [
      { label: "p99", color: COLORS.second },
      { label: "Median", color: COLORS.main },
    ],
    (micros) => duration(micros / 1e6),
    signal,
  );
  const database = chart(
    [
      { label: "File", color: COLORS.second },
      { label: "In use", color: COLORS.main },
      { label: "Quota", color: COLORS.limit, isLimit: true },
    ],
    size,
    signal,
  );
  const graphs = h(
    "div",
    "graphs",
    card("Requests", requests.element),
    card("Latency", latency.element),
    card("Database size", database.element),
  );
  const [summary, findings, members] = [h("div", "tiles"), h("div", "stack"), card("")];
  const title = heading("Overview", "\u00a0");
  const { element } = live(2000, signal, async () => {
    const data = await call("overview", {}, signal);
    const name = data.members.find((member) => member.is_local)?.name;
    const build = `Stele ${data.stele_version}, commit ${data.stele_commit.slice(0, 12)}`;
    title
      .querySelector("p")
      ?.replaceChildren(`Cluster ${data.cluster_id}, as seen by member ${name} (${build})`);
    update(summary, tiles(data));
    const healthy = h(
      "div",
      "finding good",
      h("h3", "", badge("healthy", "accent"), "Nothing needs attention"),
    );
    update(findings, data.findings.length ? data.findings.map(findingView) : [healthy]);
    const titles = ["Name", "Role", "Version", "Client URL", "#Lag", "#In use", "#File"];
    update(members, [
      h("h2", "", plural(data.members.length, "member")),
      table(titles, data.members.map(memberRow)),
    ]);
    /** @param {keyof Sample} field */
    const column = (field) => data.samples.map((sample) => sample[field]);
    const times = data.samples.map((sample) => sample.time);
    requests.setData(times, column("requests"));
    latency.setData(times, column("p99"), column("p50"));
    database.setData(
      times,
      column("size"),
      column("in_use"),
      times.map(() => (data.quota > 0 ? data.quota : null)),
    );
    return [summary, findings, graphs, members];
  });
  return [title, element];
}
