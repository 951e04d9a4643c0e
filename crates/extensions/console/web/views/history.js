// The history of one key: each change as a difference, or as the value that it wrote.

import { badge, button, choice, empty, fill, h, later, note } from "../dom.js";
import { count, size } from "../format.js";
import { diffView, kubernetesLabels } from "../value.js";

/** @typedef {import("../dom.js").Content} Content */
/**
 * @typedef {object} Versions
 * @property {(before?: number) => Promise<Routes["history"]>} changes Fetches a page, newest first.
 * @property {(revision: number, options?: {managed_fields: boolean}) => Promise<Pair | null>} read
 * @property {(pair: Pair, revision: number) => Node} show Shows a value, unless it is a hidden Secret.
 */

/** @param {Versions} versions @param {Change} change */
async function version({ read, show }, change) {
  const pair = await read(change.revision);
  if (!pair) throw new Error("This version no longer exists.");
  return [kubernetesLabels(pair), show(pair, change.revision)];
}

/** Compares a change with the version before it. @param {Versions} versions @param {Change} change */
async function difference({ changes, read, show }, change) {
  const previous = (await changes(change.revision)).changes[0];
  /** @param {boolean} isUnfolded */
  const readBoth = (isUnfolded) =>
    Promise.all(
      [previous, change].map((each) =>
        each && !each.is_deletion ? read(each.revision, { managed_fields: isUnfolded }) : null,
      ),
    );
  let [before, after] = await readBoth(false);
  const kind = kubernetesLabels(after ?? before);
  const secret = [before, after].find((pair) => pair?.value === null);
  if (secret) return [kind, show(secret, change.revision)];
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

/** @param {Versions} versions @param {Change} change */
function changeBody(versions, change) {
  const body = h(
    "div",
    "revision",
    later(() => difference(versions, change)),
  );
  if (change.is_deletion) return body;
  const views = choice("Revision", ["Difference", "Whole value"], "Difference", (chosen) => {
    const view = chosen === "Difference" ? difference : version;
    fill(
      body,
      later(() => view(versions, change)),
    );
  });
  return h("div", "", h("div", "actions", views), body);
}

/** @param {Versions} versions @param {Change} change @param {boolean} open */
function changeView(versions, change, open) {
  const summary = h(
    "summary",
    "",
    h("strong", "", `Revision ${count(change.revision)}`),
    change.is_deletion
      ? badge("Deleted", "critical")
      : h("span", "muted", `${size(change.bytes)} stored`),
  );
  const view = h("details", { open }, summary);
  view.ontoggle = () => {
    if (view.open && view.children.length === 1) view.append(changeBody(versions, change));
  };
  return view;
}

/** @param {Versions} versions @param {number} [before] @returns {Promise<Content[]>} */
export async function historyView(versions, before) {
  const page = await versions.changes(before);
  if (!page.changes.length) return [empty("No history", "This key has no uncompacted changes.")];
  const more = button("Show older changes", () =>
    more.replaceWith(later(() => historyView(versions, page.changes.at(-1)?.revision))),
  );
  const views = page.changes.map((change, index) =>
    changeView(versions, change, !before && index === 0),
  );
  return [
    h("div", "", ...views),
    page.has_more
      ? more
      : page.compacted > 0 &&
        note(`The history was compacted at revision ${count(page.compacted)}.`),
  ];
}
