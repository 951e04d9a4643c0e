// Changes as they happen.

import { call } from "../api.js";
import { badge, button, card, empty, h, heading, keyLink, live, note, table } from "../dom.js";
import { count, size, toRaw } from "../format.js";

const MAX_ROWS = 200;

/** @param {Kubernetes | null} labels */
function kindView(labels) {
  if (labels?.provider !== undefined) return badge("Encrypted", "warning");
  return labels?.kind ?? h("span", "muted", "–");
}

/** @param {PageContext} context */
export function changesPage({ signal }) {
  const prefix = h("input", {
    type: "search",
    placeholder: "Prefix",
    ariaLabel: "Prefix",
    className: "mono",
  });
  /** @returns {{rows: (LiveChange & {seen: Date})[], from?: number, hasGaps: boolean}} */
  const fresh = () => ({ rows: [], hasGaps: false });
  let [feed, isPaused] = [fresh(), false];
  const pause = button("Pause", () => {
    isPaused = !isPaused;
    pause.textContent = isPaused ? "Resume" : "Pause";
  });
  prefix.oninput = () => {
    feed = { ...fresh(), from: feed.from };
  };

  async function poll() {
    const [polled, from] = [feed, feed.from];
    const page = await call("changes", { prefix: btoa(toRaw(prefix.value)), from }, signal);
    // The prefix has changed, or another request has delivered these changes.
    if (polled !== feed || from !== feed.from) return;
    const rows = page.changes.map((change) => ({ ...change, seen: new Date() }));
    feed = {
      rows: [...rows, ...feed.rows].slice(0, MAX_ROWS),
      from: page.next,
      hasGaps: feed.hasGaps || page.has_gaps,
    };
  }

  const { element } = live(1000, signal, async () => {
    if (!isPaused) await poll();
    const rows = feed.rows.map((change) => [
      h("span", "muted", change.seen.toLocaleTimeString("en-GB")),
      change.is_deletion ? badge("Delete", "critical") : badge("Put", "accent"),
      keyLink(atob(change.key)),
      kindView(change.kubernetes),
      count(change.revision),
      change.is_deletion ? "–" : size(change.bytes),
    ]);
    const waiting = empty(
      "Waiting for changes",
      "Puts and deletes of the keys that you may read appear here.",
    );
    return [
      card(
        "",
        rows.length ? table(["Seen", "Type", "Key", "Kind", "#Revision", "#Value"], rows) : waiting,
      ),
      feed.hasGaps && note("Changes came faster than they could be shown, so some are missing."),
    ];
  });
  return [
    heading(
      "Live changes",
      `The latest ${MAX_ROWS} changes since you opened this page.`,
      prefix,
      pause,
    ),
    element,
  ];
}
