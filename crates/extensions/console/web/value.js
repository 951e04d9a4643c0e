// The forms in which a value can be shown, and differences between values.

import { badge, button, choice, empty, fill, h, note } from "./dom.js";
import { hexByte, size, toText } from "./format.js";
import { decodeObject, encryptionProvider } from "./kubernetes.js";

/** Longer values are shown only on request, because the layout takes time. */
const PREVIEW_CHARACTERS = 100_000;
const MAX_HEX_BYTES = 256 * 1024;
const MAX_INDENT = 24;
const MAX_DIFF_LINES = 2000;

/** @param {string} raw */
function hexDump(raw) {
  const lines = [];
  for (let at = 0; at < Math.min(raw.length, MAX_HEX_BYTES); at += 16) {
    const part = raw.slice(at, at + 16);
    const hex = Array.from(part, hexByte).join(" ").padEnd(47);
    lines.push(`${at.toString(16).padStart(6, "0")}  ${hex}  ${part.replace(/[^ -~]/g, ".")}`);
  }
  if (raw.length > MAX_HEX_BYTES) lines.push(`… ${size(raw.length - MAX_HEX_BYTES)} more`);
  return lines.join("\n");
}

/** Indents valid JSON without parsing it, which would round large numbers. @param {string} text */
function indent(text) {
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|{\s*}|\[\s*]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") {
      depth++;
      return token + newline();
    }
    if (token === "}" || token === "]") {
      depth--;
      return newline() + token;
    }
    if (token === ",") return token + newline();
    return token === ":" ? ": " : token.trim();
  });
}

/** @param {string | null} text */
function parseJson(text) {
  try {
    return text !== null && /^\s*[{[]/.test(text) ? JSON.parse(text) : null;
  } catch {
    return null;
  }
}

/** Returns a value's Kubernetes kind, and its forms with the most readable first. @param {string} raw */
function analyze(raw) {
  const [text, object] = [toText(raw), decodeObject(raw)];
  const json = parseJson(text);
  /** @type {Map<string, () => string>} */
  const forms = new Map();
  if (object) forms.set("Fields", () => JSON.stringify(object, null, 2));
  if (text !== null && json) forms.set("JSON", () => indent(text));
  if (text !== null) forms.set("Text", () => text);
  forms.set("Hex", () => hexDump(raw));
  const { kind, apiVersion } = object ?? json ?? {};
  const isTyped = typeof kind === "string" && typeof apiVersion === "string";
  return { forms, kind: isTyped ? `${kind} · ${apiVersion}` : null };
}

/** Colors the names, strings and literals of JSON. @param {string} json */
function highlight(json) {
  const parts = json.split(/("[^"\\]*(?:\\.[^"\\]*)*":?|-?\d[\d.eE+-]*|true|false|null)/);
  const kind = (/** @type {string} */ token) =>
    token.endsWith(":") ? "name" : token.startsWith('"') ? "string" : "literal";
  const fragment = new DocumentFragment();
  for (const [index, part] of parts.entries())
    fragment.append(index % 2 ? h("span", kind(part), part) : part);
  return fragment;
}

/** Shows a value, with a choice of forms. @param {string} raw */
export function valueView(raw) {
  if (raw === "") return empty("Empty value", "The key exists, and its value has no bytes.");
  const { forms, kind } = analyze(raw);
  const body = h("div");
  /** @param {string} form */
  const show = (form, isWhole = false) => {
    const text = forms.get(form)?.() ?? "";
    const isLong = text.length > PREVIEW_CHARACTERS;
    const shown = isWhole ? text : text.slice(0, PREVIEW_CHARACTERS);
    const content = (form === "JSON" || form === "Fields") && !isLong ? highlight(shown) : shown;
    fill(
      body,
      h("pre", { className: `value ${form.toLowerCase()}`, tabIndex: 0 }, content),
      isLong && !isWhole && button("Show the whole value", () => show(form, true)),
    );
  };
  const [names, provider] = [[...forms.keys()], encryptionProvider(raw)];
  show(names[0]);
  const labels = [
    kind && badge(kind, "accent"),
    provider && badge(`Encrypted by Kubernetes (${provider})`),
  ];
  return h(
    "div",
    "stack",
    h("div", "actions", choice("Format", names, names[0], show), ...labels),
    body,
  );
}

/** Shows the lines that differ between two values. @param {string} before @param {string} after */
export function diffView(before, after) {
  if (before === after) return note("The value did not change.");
  const [old, current] = [analyze(before).forms, analyze(after).forms];
  // The most readable form that both have and that shows a difference.
  const form =
    [...current].find(
      ([name, text]) => (before === "" || old.has(name)) && old.get(name)?.() !== text(),
    )?.[0] ?? "Hex";
  const [from, to] = [old, current].map((forms) =>
    `${forms.get(form)?.() ?? ""}\n`.replace(/^\n$/, ""),
  );
  const patch = Diff.structuredPatch("", "", from, to, "", "", { context: 3, timeout: 500 });
  if (!patch) return note("The values differ too much to compare.");
  const lines = patch.hunks.flatMap((hunk) => [`@ line ${hunk.newStart}`, ...hunk.lines]);
  /** @param {string} line */
  const row = (line) =>
    h(
      line[0] === "+" ? "ins" : line[0] === "-" ? "del" : "span",
      line[0] === "@" ? "muted" : "",
      line,
    );
  return h(
    "div",
    "",
    h("pre", { className: "value diff", tabIndex: 0 }, ...lines.slice(0, MAX_DIFF_LINES).map(row)),
    lines.length > MAX_DIFF_LINES && note("Further differences are not shown."),
  );
}
