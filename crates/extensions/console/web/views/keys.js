// The page of the keys: the tree, and beside it the selected key.

import { keyUrl, setAddress } from "../address.js";
import { button, empty, fill, h, heading } from "../dom.js";
import { mayDiscard } from "../unsaved.js";
import { newKeyView } from "./edit.js";
import { keyView } from "./key.js";
import { keyTree } from "./tree.js";

/** @param {PageContext} context */
export function keysPage(context) {
  const { session, params } = context;
  const detail = h("section", { className: "card detail", tabIndex: -1, ariaLabel: "Key" });
  const tree = keyTree(context, params.get("key"), choose);
  let viewing = new AbortController();

  /** @param {string | null} key */
  function select(key) {
    setAddress(key ? keyUrl(key) : "#/keys");
    tree.mark(key);
    viewing.abort();
    viewing = new AbortController();
    const signal = AbortSignal.any([context.signal, viewing.signal]);
    if (key) fill(detail, ...keyView(key, { session, signal }, tree.refresh));
    else fill(detail, empty("No key selected", "Choose a key to see its value and its history."));
  }

  /** @param {string} key */
  function choose(key) {
    if (!mayDiscard()) return;
    select(key);
    // On a narrow screen, the details are below the tree.
    if (detail.offsetTop > tree.element.offsetTop) detail.scrollIntoView();
  }

  function create() {
    if (!mayDiscard()) return;
    select(null);
    const done = (/** @type {string | null} */ key) => {
      select(key);
      tree.refresh();
    };
    fill(detail, ...newKeyView(done));
    detail.querySelector("input")?.focus();
  }

  select(params.get("key"));
  return [
    heading(
      "Keys",
      "The keys that you may read. The tree's sizes are as stored: key, value and metadata.",
      button("Refresh", tree.refresh),
      session.allows_edits && button("New key", create, "primary"),
    ),
    h("div", "split", tree.element, detail),
  ];
}
