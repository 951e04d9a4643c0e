// The tree of keys and the search. The member lists one page of one level at a time.

import { call } from "../api.js";
import {
  button,
  card,
  choice,
  empty,
  failure,
  fill,
  h,
  heading,
  keyUrl,
  loading,
  note,
} from "../dom.js";
import { count, label, plural, size, toRaw } from "../format.js";
import { mayDiscard } from "../unsaved.js";
import { keyView, newKeyView } from "./key.js";

/** How many requests one step of a search makes. Each examines a bounded number of keys. */
const SEARCH_REQUESTS = 10;
const ORDER = "stele-key-order";

/** Moves through the rows with the arrow keys. @param {HTMLElement} tree @param {KeyboardEvent} event */
function navigate(tree, event) {
  const rows = [...tree.querySelectorAll("button")];
  const row = rows.find((each) => each === event.target);
  if (!row) return;
  const at = rows.indexOf(row);
  if (event.key === "ArrowDown") rows[at + 1]?.focus();
  else if (event.key === "ArrowUp") rows[at - 1]?.focus();
  else if (event.key === "Home") rows[0].focus();
  else if (event.key === "End") rows.at(-1)?.focus();
  else if (event.key === "ArrowRight" && row.ariaExpanded === "false") row.click();
  else if (event.key === "ArrowLeft" && row.ariaExpanded === "true") row.click();
  else if (event.key === "ArrowLeft")
    row.closest("ul")?.closest("li")?.querySelector("button")?.focus();
  else return;
  event.preventDefault();
}

/** @param {PageContext} context */
export function keysPage({ session, params, signal }) {
  const tree = h("div", { className: "tree", onkeydown: (event) => navigate(tree, event) });
  const [detail, totals] = [
    h("section", { className: "card detail", tabIndex: -1, ariaLabel: "Key" }),
    h("p", "totals"),
  ];
  const search = h("input", {
    type: "search",
    placeholder: "Search key names",
    ariaLabel: "Search key names",
  });
  /** The raw prefixes that are expanded. @type {Set<string>} */
  const expanded = new Set();
  let selected = params.get("key");
  let order = sessionStorage.getItem(ORDER) ?? "By name";
  let [listing, viewing] = [new AbortController(), new AbortController()];
  for (let end = 1; selected && end <= Math.min(selected.length, 1024); end++) {
    if (selected[end - 1] === "/") expanded.add(selected.slice(0, end));
  }

  /** Cancels the requests of the previous details. */
  function nextDetail() {
    viewing.abort();
    viewing = new AbortController();
    return { session, signal: AbortSignal.any([signal, viewing.signal]) };
  }

  /** @param {string | null} key */
  function select(key) {
    selected = key;
    history.replaceState(null, "", key ? keyUrl(key) : "#/keys");
    for (const row of tree.querySelectorAll("button"))
      row.ariaCurrent = key && row.value === btoa(key) ? "true" : null;
    const context = nextDetail();
    if (key) fill(detail, ...keyView(key, context, reload));
    else fill(detail, empty("No key selected", "Choose a key to see its value and its history."));
  }

  /** @param {Child} child @param {string} parent The raw prefix that the name omits. */
  function childView({ name, is_prefix: isPrefix, usage }, parent) {
    const key = atob(name);
    const row = h(
      "button",
      {
        type: "button",
        className: usage.keys ? "row" : "row deleted",
        title: `${size(usage.history_bytes)} of history`,
      },
      h("span", "name mono", label(key.slice(parent.length) || key)),
      h("span", "muted", usage.keys === 0 ? "deleted" : isPrefix && plural(usage.keys, "key")),
      h("span", "muted bytes", usage.keys > 0 && size(usage.bytes)),
    );
    const item = h("li", "", row);
    if (isPrefix) {
      const render = () => {
        row.ariaExpanded = `${expanded.has(key)}`;
        row.nextSibling?.remove();
        if (expanded.has(key)) item.append(level(key));
      };
      row.onclick = () => {
        if (!expanded.delete(key)) expanded.add(key);
        render();
      };
      render();
    } else {
      row.value = name;
      row.ariaCurrent = key === selected ? "true" : null;
      row.onclick = () => {
        if (!mayDiscard()) return;
        select(key);
        // On a narrow screen, the details are below the tree.
        if (detail.offsetTop > tree.offsetTop) detail.scrollIntoView();
      };
    }
    return item;
  }

  /**
   * Creates a list that loads its first page, and further ones on request.
   * @param {string} parent @param {string} moreText @param {() => Node} whenEmpty
   * @param {(from: string) => Promise<Listing>} load
   */
  function paged(parent, moreText, whenEmpty, load) {
    const [list, last] = [h("ul"), h("li", "more")];
    list.append(last);
    /** @param {string} from */
    const more = async (from) => {
      const hadFocus = last.contains(document.activeElement);
      fill(last, loading());
      try {
        const { children, next, is_partial: isPartial } = await load(from);
        const items = children.map((child) => childView(child, parent));
        if (isPartial && !from)
          last.before(
            h("li", "", note("There are too many to compare, so larger ones may be missing.")),
          );
        last.before(...items);
        if (next !== null)
          fill(
            last,
            button(moreText, () => more(next)),
          );
        else if (list.children.length === 1) fill(last, whenEmpty());
        else last.remove();
        if (hadFocus) (items[0] ?? last).querySelector("button")?.focus();
      } catch (error) {
        fill(
          last,
          failure(error, () => more(from)),
        );
      }
    };
    more("");
    return list;
  }

  /** @param {string} prefix @returns {HTMLElement} */
  function level(prefix) {
    const hint = session.is_root
      ? "Write one with etcdctl put."
      : "Your roles cover no existing key.";
    const whenEmpty = () => (prefix ? note("No keys") : empty("No keys", hint));
    const cancel = AbortSignal.any([signal, listing.signal]);
    return paged(prefix, "Show more", whenEmpty, async (from) => {
      const request = { prefix: btoa(prefix), from, by_size: order === "By size" };
      const page = await call("children", request, cancel);
      const { keys, bytes, history_bytes: old } = page.total;
      if (!prefix)
        fill(totals, `${plural(keys, "key")} · ${size(bytes)} · ${size(old)} of history`);
      return page;
    });
  }

  /** @param {string} text */
  function results(text) {
    const whenEmpty = () => empty("No matches", "No key that you may read contains this text.");
    const cancel = AbortSignal.any([signal, listing.signal]);
    let found = 0;
    return paged("", "Search further", whenEmpty, async (from) => {
      const request = { text: btoa(toRaw(text)), from };
      let page = await call("search", request, cancel);
      for (let made = 1; made < SEARCH_REQUESTS && page.next && !page.children.length; made++) {
        page = await call("search", { ...request, from: page.next }, cancel);
      }
      found += page.children.length;
      fill(
        totals,
        `${count(found)} found${page.next ? " so far" : ""} in ${plural(page.total.keys, "key")}`,
      );
      return page;
    });
  }

  function reload() {
    listing.abort();
    listing = new AbortController();
    sorting.hidden = search.value !== "";
    fill(tree, search.value ? results(search.value) : level(""));
  }

  function create() {
    if (!mayDiscard()) return;
    select(null);
    const done = (/** @type {string | null} */ key) => {
      select(key);
      reload();
    };
    fill(detail, ...newKeyView(done));
    detail.querySelector("input")?.focus();
  }

  const sorting = choice("Order", ["By name", "By size"], order, (chosen) => {
    order = chosen;
    sessionStorage.setItem(ORDER, order);
    reload();
  });
  let typing = 0;
  search.oninput = () => {
    clearTimeout(typing);
    typing = window.setTimeout(reload, 200);
  };
  select(selected);
  reload();
  return [
    heading(
      "Keys",
      "Counts and sizes cover the keys that you may read.",
      button("Refresh", reload),
      session.allows_edits && button("New key", create, "primary"),
    ),
    h("div", "split", card("", h("div", "toolbar", search, sorting), totals, tree), detail),
  ];
}
