// One key: its value and its history.

import { call, repeat } from "../api.js";
import { button, choice, empty, facts, failure, fill, h, leaseLink, loading } from "../dom.js";
import { count, label, size, toText } from "../format.js";
import { hasUnsavedEdit, mayDiscard } from "../unsaved.js";
import { kubernetesLabels, valueView } from "../value.js";
import { deleteForm, editForm } from "./edit.js";
import { historyView } from "./history.js";

/** @param {Pair} pair */
const pairFacts = (pair) =>
  facts(
    ["Value size", size(pair.bytes)],
    ["Stored, with key and metadata", size(pair.stored_bytes)],
    ["Version", count(pair.version)],
    ["Created at", `rev ${count(pair.create_revision)}`],
    ["Modified at", `rev ${count(pair.mod_revision)}`],
    ["Lease", pair.lease ? leaseLink(pair.lease) : "None"],
  );

/**
 * @param {string} key A raw key.
 * @param {Pick<PageContext, "session" | "signal">} context @param {() => void} onEdit
 */
export function keyView(key, { session, signal }, onEdit) {
  const [body, problem] = [h("div", "stack", loading()), h("div", "problem")];
  const request = { key: btoa(key), reveal: false };
  let tab = "Value";
  /** The revision of the change that is shown. Editing pauses the refresh. */
  let shown = /** @type {number | undefined | null} */ (null);
  let [isEditing, latest] = [false, 0];

  /** @type {Parameters<typeof valueView>[3] & {}} */
  const choices = {};

  /** @param {number} [revision] @param {Parameters<import("../value.js").Reread>[0]} [options] */
  const read = async (revision, options) =>
    (await call("value", { ...request, revision, ...options }, signal)).pair;

  /** @param {number} [revision] */
  const changes = (revision) => call("history", { ...request, revision }, signal);

  /** @param {Pair} pair @param {number} [revision] Absent for the current value. */
  function show(pair, revision) {
    if (pair.value === null) return hidden();
    const name = label(key)
      .replace(/^.*\/(?=.)/, "")
      .replace(/[^\w.-]/g, "_")
      .slice(0, 100);
    /** @type {import("../value.js").Reread} */
    const reread = async (options) => {
      let again = await read(revision, options);
      if (again?.mod_revision !== pair.mod_revision) again = await read(pair.mod_revision, options);
      if (!again) throw new Error("This version no longer exists.");
      return again;
    };
    if (revision) return valueView(pair, `${name}-rev${revision}`, reread);
    return valueView(pair, name, reread, choices);
  }

  function hidden() {
    const reveal = () => {
      request.reveal = true;
      render();
    };
    const view = empty(
      "This is a Kubernetes Secret",
      "Its value has not been sent to your browser.",
    );
    view.append(button("Reveal", reveal));
    return view;
  }

  /** @param {Pair} pair @param {(editing: import("./edit.js").Editing) => HTMLFormElement} create */
  function open(pair, create) {
    isEditing = true;
    latest++;
    const form = create({ key, pair, read: () => read(), done: finish, cancel: render });
    fill(body, pairFacts(pair), form);
    // The last button cancels.
    (form.querySelector("textarea") ?? [...form.querySelectorAll("button")].at(-1))?.focus();
  }

  function finish() {
    if (!hasUnsavedEdit()) render();
    onEdit();
  }

  async function valueTab() {
    const pair = await read(undefined, { managed_fields: choices.isUnfolded });
    if (!pair)
      return [
        empty("This key does not exist", "If it was deleted, its history may still be there."),
      ];
    const raw = pair.value === null ? null : atob(pair.value);
    const isWhole = raw?.length === pair.bytes;
    const text = isWhole ? toText(raw ?? "") : null;
    // A text area would silently change line endings.
    const isEditable = text !== null && !text.includes("\r");
    return [
      pairFacts(pair),
      kubernetesLabels(pair),
      show(pair),
      session.allows_edits &&
        pair.may_write &&
        h(
          "div",
          "actions",
          isEditable && button("Edit", () => open(pair, (editing) => editForm(editing, text))),
          button("Delete", () => open(pair, deleteForm)),
        ),
    ];
  }

  async function render() {
    const turn = ++latest;
    isEditing = false;
    const view = tab === "Value" ? valueTab() : historyView({ changes, read, show });
    const content = await view.catch((error) => [failure(error, render)]);
    if (turn === latest) fill(body, ...content);
  }

  // The value follows the key. The history does not, because that would close its open entries.
  repeat(2000, signal, async () => {
    const isPaused = () => isEditing || (tab !== "Value" && shown !== null);
    // Polling continues during an edit, so that the token does not expire meanwhile.
    if (isPaused() && !isEditing) return;
    try {
      const newest = (await changes()).changes[0]?.revision;
      fill(problem);
      if (newest === shown || isPaused()) return;
      shown = newest;
      await render();
    } catch (error) {
      body.querySelector(".loading")?.remove();
      fill(problem, failure(error));
    }
  });
  const tabs = choice("View", ["Value", "History"], tab, (chosen) => {
    if (!mayDiscard()) return false;
    tab = chosen;
    render();
  });
  return [h("header", "", h("h2", "mono", label(key)), tabs), problem, body];
}
