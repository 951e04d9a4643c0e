// Building blocks of the pages. Strings only ever become text nodes.

import { keyUrl, leaseUrl } from "./address.js";
import { ApiError, repeat } from "./api.js";
import { label } from "./format.js";

/** @typedef {Node | string | null | undefined | false} Content */

/** Replaces an element's content. @param {Element} parent @param {Content[]} content */
export function fill(parent, ...content) {
  parent.replaceChildren(...content.flatMap((part) => (part ? [part] : [])));
}

/**
 * Creates an element.
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {string | Partial<HTMLElementTagNameMap[T]>} properties The class, or properties to set.
 * @param {Content[]} content
 */
export function h(tag, properties = "", ...content) {
  const element = document.createElement(tag);
  if (typeof properties === "object") Object.assign(element, properties);
  else if (properties) element.className = properties;
  fill(element, ...content);
  return element;
}

/** @param {string} text @param {() => unknown} onclick */
export const button = (text, onclick, className = "") =>
  h("button", { type: "button", className, onclick }, text);

/** @param {string} text */
export const badge = (text, tone = "") => h("span", `badge ${tone}`, text);

/** @param {string} title @param {string} subtitle @param {Content[]} actions */
export const heading = (title, subtitle, ...actions) =>
  h(
    "header",
    "heading",
    h("div", "", h("h1", "", title), h("p", "", subtitle)),
    h("div", "actions", ...actions),
  );

/** @param {string} title @param {Content[]} content */
export const card = (title, ...content) =>
  h("section", "card", title && h("h2", "", title), ...content);

/** @param {string} title @param {string} hint */
export const empty = (title, hint) => h("div", "empty", h("strong", "", title), h("p", "", hint));

export const loading = () => h("div", { className: "loading", role: "status" }, "Loading…");

/** @param {string} text */
export const note = (text) => h("p", "note", text);

/** @param {unknown} error @param {() => unknown} [retry] */
export function failure(error, retry) {
  const text = error instanceof Error ? error.message.replace(/^etcdserver: /, "") : String(error);
  const isDenied = error instanceof ApiError && text === "permission denied";
  return h(
    "div",
    { className: "failure", role: "alert" },
    h(
      "span",
      "",
      isDenied ? "Your roles do not allow this." : text.charAt(0).toUpperCase() + text.slice(1),
    ),
    retry && !isDenied && button("Try again", retry),
  );
}

/** @param {string} key A raw key. */
export const keyLink = (key) => h("a", { href: keyUrl(key), className: "mono" }, label(key));

/** @param {string} id */
export const leaseLink = (id) => h("a", { href: leaseUrl(id), className: "mono nowrap" }, id);

/**
 * Creates a table. A title that starts with `#` marks a column of numbers.
 * @param {string[]} titles @param {Content[][]} rows
 */
export function table(titles, rows) {
  const kind = (/** @type {number} */ column) => (titles[column].startsWith("#") ? "number" : "");
  const head = titles.map((title, column) =>
    h("th", { className: kind(column), scope: "col" }, title.replace("#", "")),
  );
  const body = rows.map((row) =>
    h("tr", "", ...row.map((cell, column) => h("td", kind(column), cell))),
  );
  return h(
    "div",
    "scroll",
    h("table", "", h("thead", "", h("tr", "", ...head)), h("tbody", "", ...body)),
  );
}

/** Lists values under their names. @param {[string, Content][]} all */
export const facts = (...all) =>
  h(
    "dl",
    "facts",
    ...all.map(([name, value]) => h("div", "", h("dt", "", name), h("dd", "", value))),
  );

/** A bar that is filled to `share`. @param {number} share */
export function meter(share, tone = "") {
  const bar = h("span", tone);
  bar.style.width = `${Math.min(100, share * 100)}%`;
  return h("span", { className: "meter", ariaHidden: "true" }, bar);
}

/**
 * Buttons of which one is pressed. `onChange` can reject a choice by returning `false`.
 * @param {string} name @param {string[]} options @param {string} initial
 * @param {(option: string) => unknown} onChange
 */
export function choice(name, options, initial, onChange) {
  /** @param {string} chosen */
  const press = (chosen) => {
    for (const each of buttons) each.ariaPressed = `${each.textContent === chosen}`;
  };
  const buttons = options.map((option) =>
    button(option, () => {
      if (onChange(option) !== false) press(option);
    }),
  );
  press(initial);
  return h("div", { className: "choice", role: "group", ariaLabel: name }, ...buttons);
}

/**
 * Shows the result of `load`, with a placeholder before and a message if it fails.
 * @param {() => Promise<Content[]>} load
 */
export function later(load) {
  const element = h("div");
  const run = async () => {
    fill(element, loading());
    fill(element, ...(await load().catch((error) => [failure(error, run)])));
  };
  run();
  return element;
}

/**
 * Shows the result of `load` and refreshes it. After a failure, the last result stays, dimmed.
 * @param {number} millis @param {AbortSignal} signal @param {() => Promise<Content[]>} load
 */
export function live(millis, signal, load) {
  const [problem, body] = [h("div", "problem"), h("div", "stack", loading())];
  let latest = 0;
  const refresh = async () => {
    const turn = ++latest;
    try {
      const content = await load();
      if (turn !== latest) return;
      fill(problem);
      body.classList.remove("stale");
      update(body, content);
    } catch (error) {
      if (signal.aborted || turn !== latest) return;
      update(problem, [failure(error, refresh)]);
      body.querySelector(".loading")?.remove();
      body.classList.add("stale");
    }
  };
  repeat(millis, signal, refresh);
  return { element: h("div", "", problem, body), refresh };
}

/**
 * Like `fill`, but keeps the nodes that have not changed, and with them the focus, the selection
 * and scroll positions. Elements that look the same must have the same event handlers.
 * @param {Node} parent @param {Content[]} content
 */
export function update(parent, content) {
  const wanted = content.flatMap((part) =>
    part ? [typeof part === "string" ? new Text(part) : part] : [],
  );
  const attributes = (/** @type {Node} */ node) => node.cloneNode(false);
  wanted.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.appendChild(node);
    else if (old === node || old.isEqualNode(node)) return;
    else if (
      old instanceof HTMLElement &&
      !old.onclick &&
      attributes(old).isEqualNode(attributes(node))
    ) {
      update(old, [...node.childNodes]);
    } else parent.replaceChild(node, old);
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild?.remove();
}
