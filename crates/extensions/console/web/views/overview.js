// The overview: findings, graphs, members and prefix limits.

import { call } from "../api.js";
import { COLORS, chart } from "../chart.js";
import { copyButton } from "../clipboard.js";
import { badge, card, h, heading, live, meter, note, table, update } from "../dom.js";
import { count, duration, plural, short, size } from "../format.js";

/** The findings are withdrawn if their refresh takes this many milliseconds. */
const MAX_REFRESH_MILLIS = 3000;

/**
 * @param {string} title @param {string} value @param {string | false} tone The color of a problem.
 * @param {import("../dom.js").Content[]} details
 */
const tile = (title, value, tone, ...details) =>
  h(
    "div",
    `card tile ${tone || ""}`,
    h("span", "muted", title),
    h("strong", "", value),
    h("span", "muted", ...details),
  );

/** @param {NonNullable<Overview["backup"]>} backup */
function backupTile({ is_enabled: isEnabled, has_error: hasError, age_micros: age, revision }) {
  const tone = hasError && "warning";
  if (!isEnabled) return tile("Backup", "Off", false, "Set --backup-url");
  if (age === null) return tile("Backup", "Unknown", tone);
  return tile(
    "Backup",
    `${duration(Math.ceil(age / 1e6))} old`,
    tone,
    `Revision ${count(revision)}`,
  );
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
  const hasAlarms = data.alarms.length > 0;
  return [
    tile(
      "Members",
      `${reachable} of ${data.members.length} up`,
      reachable < data.members.length && "warning",
      `Cluster version ${data.cluster_version || "undecided"}`,
    ),
    tile(
      "Leader",
      leader ? leader.name || leader.id : "None",
      !leader && "critical",
      `Term ${count(data.term)}`,
    ),
    tile("Database", size(data.size), share >= 0.8 && "warning", ...quota),
    tile(
      "Revision",
      count(data.revision),
      false,
      data.compacted ? `Compacted at ${count(data.compacted)}` : "Never compacted",
    ),
    tile(
      "Alarms",
      data.alarms.join(", ") || "None",
      hasAlarms && "critical",
      hasAlarms && "See the findings",
    ),
    data.backup && backupTile(data.backup),
  ];
}

/** @param {{advice: string, command: string}} step */
function stepView({ advice, command }) {
  // A refresh keeps the button and changes the command beside it.
  const copy = copyButton((button) => button.previousSibling?.textContent ?? "");
  return [
    advice && h("p", "", advice),
    command && h("div", "command", h("pre", "", command), copy),
  ];
}

/** @param {Finding} finding */
const findingView = (finding) =>
  h(
    "article",
    `finding ${finding.severity}`,
    h("h3", "", badge(finding.severity, finding.severity), finding.title),
    finding.evidence && h("p", "", finding.evidence),
    ...stepView(finding),
    ...(finding.otherwise ? stepView(finding.otherwise) : []),
  );

/** @param {string} tone @param {string} verdict @param {string} text */
const verdictView = (tone, verdict, text) =>
  h("div", `finding ${tone}`, h("h3", "", badge(verdict, tone === "good" ? "accent" : tone), text));

/** @param {Overview} data @param {Session} session */
const findingsView = ({ findings, unchecked }, session) => [
  findings.every((finding) => finding.severity === "note") &&
    verdictView("good", "healthy", "Nothing needs attention"),
  ...findings.map(findingView),
  credentialsHint(findings, session),
  ...unchecked.map((gap) => note(`Not checked: ${gap}.`)),
];

/** Says what the commands need besides their text. @param {Finding[]} findings @param {Session} session */
function credentialsHint(findings, session) {
  const commands = findings
    .flatMap((finding) => [finding.command, finding.otherwise?.command])
    .join();
  const variables = [
    commands.includes("https://") && "ETCDCTL_CACERT",
    session.certificate !== null && "ETCDCTL_CERT, ETCDCTL_KEY",
    session.auth_enabled && "ETCDCTL_USER",
  ].filter(Boolean);
  const credentials = variables.length
    ? `Give etcdctl its credentials in ${variables.join(", ")}. `
    : "";
  return (
    commands.includes("etcdctl ") &&
    note(`${credentials}The commands name their endpoints, so ETCDCTL_ENDPOINTS must not be set.`)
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

/** @param {Limit} limit */
const limitRow = (limit) => [
  h("span", "mono", limit.prefix),
  limit.is_enforced ? badge("Enforced", "accent") : badge("Report only"),
  count(limit.keys) + (limit.max_keys ? ` of ${count(limit.max_keys)}` : ""),
  size(limit.bytes) + (limit.max_bytes ? ` of ${size(limit.max_bytes)}` : ""),
  `${Math.round(limit.share * 100)}%`,
];

/** @param {Limit[]} limits */
const limitsView = (limits) => [
  h("h2", "", "Prefix limits"),
  table(["Prefix", "Mode", "#Keys", "#Size", "#Used"], limits.map(limitRow)),
  limits.some((limit) => limit.is_partial) &&
    note("There are too many children to compare them all, so others may be fuller."),
];

/** @param {PageContext} context */
export function overviewPage({ session, signal }) {
  const requests = chart([{ label: "Per second", color: COLORS.main }], short, signal);
  /** @param {string} upper @param {string} lower */
  const latencies = (upper, lower) =>
    chart(
      [
        { label: upper, color: COLORS.second },
        { label: lower, color: COLORS.main },
      ],
      (micros) => duration(micros / 1e6),
      signal,
    );
  const latency = latencies("p99", "Median");
  const syncs = latencies("p99 at most", "Mean");
  const peers = latencies("Slowest", "Fastest");
  const database = chart(
    [
      { label: "File", color: COLORS.second },
      { label: "In use", color: COLORS.main },
      { label: "Quota", color: COLORS.limit, isLimit: true },
    ],
    size,
    signal,
  );
  const peerCard = card("Peer round trip", peers.element);
  const graphs = h(
    "div",
    "graphs",
    card("Requests", requests.element),
    card("Latency", latency.element),
    card("Database size", database.element),
    card("Disk sync latency", syncs.element),
    peerCard,
  );
  const [summary, findings, members] = [h("div", "tiles"), h("div", "stack"), card("")];
  const limits = card("");
  const title = heading("Overview", "\u00a0");
  const withdrawFindings = () =>
    update(findings, [verdictView("warning", "unknown", "This member does not report its state")]);
  const { element } = live(2000, signal, async () => {
    const timer = setTimeout(withdrawFindings, MAX_REFRESH_MILLIS);
    const data = await call("overview", {}, signal)
      .catch((error) => {
        withdrawFindings();
        throw error;
      })
      .finally(() => clearTimeout(timer));
    const name = data.members.find((member) => member.is_local)?.name;
    const build = `Stele ${data.stele_version}, commit ${data.stele_commit.slice(0, 12)}`;
    title
      .querySelector("p")
      ?.replaceChildren(`Cluster ${data.cluster_id}, as seen by member ${name} (${build})`);
    update(summary, tiles(data));
    update(findings, findingsView(data, session));
    const titles = ["Name", "Role", "Version", "Client URL", "#Lag", "#In use", "#File"];
    update(members, [
      h("h2", "", plural(data.members.length, "member")),
      table(titles, data.members.map(memberRow)),
    ]);
    update(limits, limitsView(data.limits));
    limits.hidden = data.limits.length === 0;
    /** @param {keyof Sample} field */
    const column = (field) => data.samples.map((sample) => sample[field]);
    const times = data.samples.map((sample) => sample.time);
    requests.setData(times, column("requests"));
    latency.setData(times, column("p99"), column("p50"));
    syncs.setData(times, column("sync_p99"), column("sync_mean"));
    peers.setData(times, column("peer_max"), column("peer_min"));
    peerCard.hidden = data.members.length === 1;
    database.setData(
      times,
      column("size"),
      column("in_use"),
      times.map(() => (data.quota > 0 ? data.quota : null)),
    );
    return [summary, findings, graphs, members, limits];
  });
  return [title, element];
}
