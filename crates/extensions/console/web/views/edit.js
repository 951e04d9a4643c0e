// The forms that create, change and delete a key.

import { ApiError, call } from "../api.js";
import { button, failure, fill, h, later, note } from "../dom.js";
import { toRaw } from "../format.js";
import { mayDiscard, protect, release } from "../unsaved.js";
import { diffView } from "../value.js";
import { Writer } from "../writer.js";

/** @typedef {import("../dom.js").Content} Content */
/**
 * @typedef {object} Editing
 * @property {string} key A raw key.
 * @property {Pair} pair The version that the user saw.
 * @property {() => Promise<Pair | null>} read Fetches the current version.
 * @property {() => void} done
 * @property {() => void} cancel
 */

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

/** @param {Writer | undefined} writer @param {string} certain The message if no request is in doubt. */
const conflict = (writer, certain) =>
  failure(
    writer?.isInDoubt
      ? "The key has changed, and your earlier attempt may have taken effect. This one has not."
      : certain,
  );

/** @param {(key: string | null) => void} done Gets the raw key, or `null` after a cancellation. */
export function newKeyView(done) {
  const [name, value] = [
    h("input", { required: true, className: "mono", autocapitalize: "none" }),
    editor(""),
  ];
  /** @type {Writer | undefined} */
  let writer;
  const save = async () => {
    const key = toRaw(name.value);
    const read = async () => (await call("value", { key: btoa(key) })).pair;
    if (writer?.key !== key) writer = new Writer(key, 0, read);
    await writer.write(btoa(toRaw(value.value)));
    // The user may have left, and started another edit.
    if (!value.isConnected) return;
    release();
    done(key);
  };
  protect(name, value);
  const fields = [h("label", "", "Key", name), h("label", "", "Value", value)];
  const exists = () => [conflict(writer, "This key already exists. Nothing was written.")];
  return [
    h("h2", "", "New key"),
    form(fields, h("button", "primary", "Create"), save, () => done(null), exists),
  ];
}

/** @param {Editing} editing @param {string} text */
export function editForm({ key, pair, read, done, cancel }, text) {
  const input = editor(text);
  const writer = new Writer(key, pair.mod_revision, read);
  const save = async () => {
    await writer.write(btoa(toRaw(input.value)));
    if (!input.isConnected) return;
    release();
    done();
  };
  const otherChange = async () => {
    const current = await read();
    if (current?.value === null) return [note("The key now holds a Secret.")];
    // Saving would create a key that never expires.
    if (!current && pair.lease) return [note("It was deleted, and its lease may have ended.")];
    const accept = button("Keep my text and replace that change", () => {
      writer.base = current?.mod_revision ?? 0;
      input.form?.requestSubmit();
    });
    const change = current ? diffView(pair, current) : note("It was deleted.");
    return [h("div", "stack", change, h("div", "actions", accept))];
  };
  const changed = () => [
    conflict(writer, "Someone else has changed this key. Nothing was written."),
    later(otherChange),
  ];
  protect(input);
  return form([input], h("button", "primary", "Save"), save, cancel, changed);
}

/** @param {Editing} editing */
export function deleteForm({ key, pair, read, done, cancel }) {
  const writer = new Writer(key, pair.mod_revision, read);
  const save = () => writer.write(false).then(done);
  const question = h("p", "", "Delete this key? Its history stays until the next compaction.");
  const changed = () => [
    conflict(writer, "Someone else has changed this key. Nothing was deleted."),
  ];
  return form([question], h("button", "danger", "Delete key"), save, cancel, changed);
}
