// One key: its value, its history, and editing.

import { ApiError, call, repeat } from "../api.js";
import { badge, button, choice, empty, failure, fill, h, later, loading, note } from "../dom.js";
import { count, label, size, toRaw, toText } from "../format.js";
import { hasUnsavedEdit, mayDiscard, protect, release } from "../unsaved.js";
import { diffView, kubernetesBadges, valueView } from "../value.js";

/** @typedef {import("../dom.js").Content} Content */

/**
 * A form that runs `save` and shows why it failed.
 * @param {Content[]} fields @param {HTMLButtonElement} submit
 * @param {() => Promise<unknown>} save @param {() => unknown} cancel
 * @param {() => Content[]} onConflict
 */
function form(fields, submit, save, cancel, onConflict) {
  const problem = h("div", "problem stack");
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    // Text that is typed during the request would be lost.
    setBusy(true);
    fill(problem);
    try {
      await save();
    } catch (error) {
      fill(
        problem,
        ...(error instanceof ApiError && error.status === 409 ? onConflict() : [failure(error)]),
      );
    }
    setBusy(false);
  };
  /** @param {boolean} isBusy */
  const setBusy = (isBusy) => {
    submit.disabled = isBusy;
    for (const field of element.querySelectorAll("input, textarea"))
      field.toggleAttribute("readonly", isBusy);
  };
  const element = h(
    "form",
    { className: "stack", onsubmit },
    ...fields,
    problem,
    h(
      "div",
      "actions",
      submit,
      button("Cancel", () => mayDiscard() && cancel()),
    ),
  );
  return element;
}

/** @param {string} value */
const editor = (value) => h("textarea", { value, rows: 12, spellcheck: false, ariaLabel: "Value" });

/** @param {(key: string | null) => void} done Gets the raw key, or `null` after a cancellation. */
export function newKeyView(done) {
  const [name, value] = [
    h("input", { required: true, className: "mono", autocapitalize: "none" }),
    editor(""),
  ];
  const save = async () => {
    const key = toRaw(name.value);
    await call("put", { key: btoa(key), value: btoa(toRaw(value.value)), mod_revision: 0 });
    // The user may have left, and started another edit.
    if (!value.isConnected) return;
    release();
    done(key);
  };
  protect(name, value);
  const fields = [h("label", "", "Key", name), h("label", "", "Value", value)];
  const exists = () => [failure("This key already exists. Nothing was written.")];
  return [
    h("h2", "", "New key"),
    form(fields, h("button", "primary", "Create"), save, () => done(null), exists),
  ];
}

/** @param {Pair} pair */
function facts(pair) {
  const all = [
    ["Size", size(pair.bytes)],
    ["Version", count(pair.version)],
    ["Created at", `rev ${count(pair.create_revision)}`],
    ["Modified at", `rev ${count(pair.mod_revision)}`],
    ["Lease", pair.lease ?? "None"],
  ];
  return h(
    "dl",
    "facts",
    ...all.map(([name, value]) => h("div", "", h("dt", "", name), h("dd", "", value))),
  );
}

/** @param {Pair | null} pair */
const labels = (pair) => h("div", "actions", ...kubernetesBadges(pair?.kubernetes ?? null));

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

  /** @param {Pair} pair @param {number} [revision] Absent for the current value. */
  function show(pair, revision) {
    const file = label(key)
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
    return valueView(pair, file, reread, revision ? {} : choices);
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

  /** @param {Pair} pair @param {string} text */
  function edit(pair, text) {
    const input = editor(text);
    let base = pair.mod_revision;
    const save = async () => {
      await call("put", { key: request.key, value: btoa(toRaw(input.value)), mod_revision: base });
      if (signal.aborted || !input.isConnected) return;
      release();
      finish();
    };
    const conflict = () => [
      failure("Someone else has changed this key. Nothing was written."),
      later(async () => {
        const current = await read();
        if (current?.value === null) return [note("The key now holds a Secret.")];
        // Saving would create a key that never expires.
        if (!current && pair.lease) return [note("It was deleted, and its lease may have ended.")];
        const accept = button("Keep my text and replace that change", () => {
          base = current?.mod_revision ?? 0;
          input.form?.requestSubmit();
        });
        const change = current ? diffView(pair, current) : note("It was deleted.");
        return [h("div", "stack", change, h("div", "actions", accept))];
      }),
    ];
    open(pair, form([input], h("button", "primary", "Save"), save, render, conflict));
    protect(input);
    input.focus();
  }

  /** @param {Pair} pair */
  function remove(pair) {
    const save = async () => {
      await call("delete", { key: request.key, mod_revision: pair.mod_revision });
      finish();
    };
    const question = h("p", "", "Delete this key? Its history stays until the next compaction.");
    const conflict = () => [failure("Someone else has changed this key. Nothing was deleted.")];
    open(pair, form([question], h("button", "danger", "Delete key"), save, render, conflict));
    [...body.querySelectorAll("button")].at(-1)?.focus();
  }

  /** @param {Pair} pair @param {HTMLFormElement} content */
  function open(pair, content) {
    isEditing = true;
    latest++;
    fill(body, facts(pair), content);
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
      facts(pair),
      labels(pair),
      raw === null ? hidden() : show(pair),
      session.allows_edits &&
        pair.may_write &&
        h(
          "div",
          "actions",
          isEditable && button("Edit", () => edit(pair, text)),
          button("Delete", () => remove(pair)),
        ),
    ];
  }

  /** Compares a change with the version before it. @param {Change} change */
  async function difference(change) {
    const older = await call("history", { ...request, revision: change.revision }, signal);
    const previous = older.changes[0];
    /** @param {boolean} isUnfolded */
    const readBoth = (isUnfolded) =>
      Promise.all(
        [previous, change].map((each) =>
          each && !each.is_deletion ? read(each.revision, { managed_fields: isUnfolded }) : null,
        ),
      );
    let [before, after] = await readBoth(false);
    const kind = labels(after ?? before);
    if (before?.value === null || after?.value === null) return [kind, hidden()];
    if (!previous && after?.version !== 1) {
      const compacted = note("The version before this one has been compacted.");
      return [kind, compacted, after && show(after, change.revision)];
    }
    // Only `managedFields` can differ then.
    if (after?.kubernetes?.yaml && after.kubernetes.yaml === before?.kubernetes?.yaml)
      [before, after] = await readBoth(true);
    const isCut = [before, after].some(
      (pair) => pair && !pair.kubernetes?.yaml && atob(pair.value ?? "").length < pair.bytes,
    );
    return [
      kind,
      diffView(before, after),
      isCut && note("Only the start of the values is compared."),
    ];
  }

  /** @param {Change} change @param {boolean} open */
  function changeView(change, open) {
    const summary = h(
      "summary",
      "",
      h("strong", "", `Revision ${count(change.revision)}`),
      change.is_deletion ? badge("Deleted", "critical") : h("span", "muted", size(change.bytes)),
    );
    const view = h("details", { open }, summary);
    view.ontoggle = () => {
      if (view.open && view.children.length === 1) view.append(later(() => difference(change)));
    };
    return view;
  }

  /** @param {number} [revision] @returns {Promise<Content[]>} */
  async function historyTab(revision) {
    const page = await call("history", { ...request, revision }, signal);
    if (!page.changes.length) return [empty("No history", "This key has no uncompacted changes.")];
    const more = button("Show older changes", () =>
      more.replaceWith(later(() => historyTab(page.changes.at(-1)?.revision))),
    );
    return [
      h(
        "div",
        "",
        ...page.changes.map((change, index) => changeView(change, !revision && index === 0)),
      ),
      page.has_more
        ? more
        : page.compacted > 0 &&
          note(`The history was compacted at revision ${count(page.compacted)}.`),
    ];
  }

  async function render() {
    const turn = ++latest;
    isEditing = false;
    const content = await (tab === "Value" ? valueTab() : historyTab()).catch((error) => [
      failure(error, render),
    ]);
    if (turn === latest) fill(body, ...content);
  }

  // The value follows the key. The history does not, because that would close its open entries.
  repeat(2000, signal, async () => {
    const isPaused = () => isEditing || (tab !== "Value" && shown !== null);
    // Polling continues during an edit, so that the token does not expire meanwhile.
    if (isPaused() && !isEditing) return;
    try {
      const newest = (await call("history", request, signal)).changes[0]?.revision;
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
