// The tree of keys and the search. The member lists one page of one level at a time.

import { call } from "../api.js";
import { button, choice, empty, failure, fill, h, loading, note } from "../dom.js";
import { count, label, plural, size, toRaw } from "../format.js";

/** How many requests one step of a listing makes. Each examines a bounded number of keys. */
const MAX_REQUESTS = 10;
const ORDER = "stele-key-order";
const HIDES_DELETED = "stele-hides-deleted";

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

/**
 * Fetches the next page that is not empty, unless that takes too many requests.
 * @param {"children" | "search"} route @param {object} request @param {AbortSignal} signal
 */
async function nextPage(route, request, signal) {
  let page = await call(route, request, signal);
  for (let made = 1; made < MAX_REQUESTS && page.next && !page.children.length; made++) {
    page = await call(route, { ...request, from: page.next }, signal);
  }
  return page;
}

/**
 * @param {PageContext} context @param {string | null} selected The raw key to reveal.
 * @param {(key: string) => void} onChoose
 */
export function keyTree({ session, signal }, selected, onChoose) {
  const tree = h("div", { className: "tree", onkeydown: (event) => navigate(tree, event) });
  const totals = h("p", "muted");
  const search = h("input", {
    type: "search",
    placeholder: "Search key names",
    ariaLabel: "Search key names",
  });
  /** The raw prefixes that are expanded. @type {Set<string>} */
  const expanded = new Set();
  /** The number of pages that each list shows, by its raw prefix. @type {Map<string, number>} */
  const pageCounts = new Map();
  /** The loads of pages that are in progress. @type {Set<Promise<void>>} */
  const loads = new Set();
  let order = sessionStorage.getItem(ORDER) ?? "By name";
  let listing = new AbortController();
  for (let end = 1; selected && end <= Math.min(selected.length, 1024); end++) {
    if (selected[end - 1] === "/") expanded.add(selected.slice(0, end));
  }

  /** Marks the row of a key. @param {string | null} key */
  function mark(key) {
    selected = key;
    const name = key && btoa(key);
    for (const row of tree.querySelectorAll("button"))
      row.ariaCurrent = name && row.value === name ? "true" : null;
  }

  /** @param {Child} child @param {string} parent The raw prefix that the name omits. */
  function childView({ name, is_prefix: isPrefix, usage }, parent) {
    const key = atob(name);
    const row = h(
      "button",
      {
        type: "button",
        className: usage.keys ? "row" : "row deleted",
        title: `${size(usage.bytes)} stored, and ${size(usage.history_bytes)} of history`,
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
      row.onclick = () => onChoose(key);
    }
    return item;
  }

  /**
   * Creates a list that loads as many pages as it last had, and further ones on request.
   * @param {string} parent @param {string} moreText @param {() => Node} whenEmpty
   * @param {(from: string) => Promise<Listing>} load
   */
  function paged(parent, moreText, whenEmpty, load) {
    const [list, last] = [h("ul"), h("li", "more")];
    list.append(last);
    let pages = 0;
    /** @param {string} from */
    const append = async (from) => {
      const hadFocus = last.contains(document.activeElement);
      fill(last, loading());
      const { children, next, is_partial: isPartial } = await load(from);
      const items = children.map((child) => childView(child, parent));
      if (isPartial && !from)
        last.before(
          h("li", "", note("There are too many to compare, so larger ones may be missing.")),
        );
      last.before(...items);
      pages++;
      if (next !== null && pages < (pageCounts.get(parent) ?? 0)) return more(next);
      pageCounts.set(parent, pages);
      if (next !== null)
        fill(
          last,
          button(moreText, () => more(next)),
        );
      else if (list.children.length === 1) fill(last, whenEmpty());
      else last.remove();
      if (hadFocus) (items[0] ?? last).querySelector("button")?.focus();
    };
    /** @param {string} from */
    const more = (from) => {
      const pending = append(from)
        .catch((error) =>
          fill(
            last,
            failure(error, () => more(from)),
          ),
        )
        .finally(() => loads.delete(pending));
      loads.add(pending);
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
      const request = {
        prefix: btoa(prefix),
        from,
        by_size: order === "By size",
        hides_deleted: hidesDeleted.checked,
      };
      const page = await nextPage("children", request, cancel);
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
      const page = await nextPage("search", { text: btoa(toRaw(text)), from }, cancel);
      found += page.children.length;
      fill(
        totals,
        `${count(found)} found${page.next ? " so far" : ""} in ${plural(page.total.keys, "key")}`,
      );
      return page;
    });
  }

  function build() {
    listing = new AbortController();
    return search.value ? results(search.value) : level("");
  }

  /** Shows another listing, from its start. */
  function restart() {
    listing.abort();
    pageCounts.clear();
    sorting.hidden = filter.hidden = search.value !== "";
    fill(tree, build());
  }

  /** Updates the listing. The old rows stay until the new ones are there, which keeps the place. */
  async function refresh() {
    listing.abort();
    const list = build();
    const own = listing;
    while (loads.size) await Promise.all(loads);
    if (own !== listing) return;
    const { scrollTop } = tree;
    fill(tree, list);
    tree.scrollTop = scrollTop;
    mark(selected);
  }

  const sorting = choice("Order", ["By name", "By size"], order, (chosen) => {
    order = chosen;
    sessionStorage.setItem(ORDER, order);
    restart();
  });
  const hidesDeleted = h("input", {
    type: "checkbox",
    checked: sessionStorage.getItem(HIDES_DELETED) === "true",
    onchange: () => {
      sessionStorage.setItem(HIDES_DELETED, `${hidesDeleted.checked}`);
      restart();
    },
  });
  const filter = h("label", "check", hidesDeleted, "Hide deleted");
  let typing = 0;
  search.oninput = () => {
    clearTimeout(typing);
    typing = window.setTimeout(restart, 200);
  };
  restart();
  const toolbars = [
    h("div", "toolbar", search, sorting),
    h("div", "toolbar totals", totals, filter),
  ];
  return { element: h("section", "card", ...toolbars, tree), mark, refresh };
}
