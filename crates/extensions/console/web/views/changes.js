// Changes as they happen.

import { call } from "../api.js";
import { badge, button, card, empty, h, heading, keyLink, live, note, table } from "../dom.js";
import { count, size, toRaw } from "../format.js";

const MAX_ROWS = 200;

/** @typedef {{rows: (LiveChange & {seen: Date})[], from?: number, hasGaps: boolean}} Feed */

/**
 * What the page shows when the user returns. It ends with the session.
 * @type {WeakMap<Session, {prefix: string, feed: Feed, isPaused: boolean}>}
 */
const states = new WeakMap();

/** @returns {Feed} */
const fresh = () => ({ rows: [], hasGaps: false });

/** @param {Kubernetes | null} labels */
function kindView(labels) {
  if (labels?.provider !== undefined) return badge("Encrypted", "warning");
  return labels?.kind ?? h("span", "muted", "–");
}

/** @param {PageContext} context */
export function changesPage({ session, signal }) {
  const state = states.get(session) ?? { prefix: "", feed: fresh(), isPaused: false };
  states.set(session, state);
  const prefix = h("input", {
    type: "search",
    placeholder: "Prefix",
    ariaLabel: "Prefix",
    className: "mono",
    value: state.prefix,
  });
  const pauseText = () => (state.isPaused ? "Resume" : "Pause");
  const pause = button(pauseText(), () => {
    state.isPaused = !state.isPaused;
    pause.textContent = pauseText();
  });
  prefix.oninput = () => {
    state.prefix = prefix.value;
    state.feed = { ...fresh(), from: state.feed.from };
  };

  async function poll() {
    const { feed } = state;
    const request = { prefix: btoa(toRaw(state.prefix)), from: feed.from };
    const page = await call("changes", request, signal);
    // The prefix has changed, or another request has delivered these changes.
    if (feed !== state.feed) return;
    const rows = page.changes.map((change) => ({ ...change, seen: new Date() }));
    state.feed = {
      rows: [...rows, ...feed.rows].slice(0, MAX_ROWS),
      from: page.next,
      hasGaps: feed.hasGaps || page.has_gaps,
    };
  }

  const { element } = live(1000, signal, async () => {
    if (!state.isPaused) await poll();
    const { feed } = state;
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
      `The latest ${MAX_ROWS} changes since you first opened this page.`,
      prefix,
      pause,
    ),
    element,
  ];
}
