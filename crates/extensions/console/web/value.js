// The forms in which a value can be shown, and differences between values.

import { copyButton, downloadButton } from "./clipboard.js";
import { badge, button, choice, empty, failure, fill, h, note } from "./dom.js";
import { hexByte, size, toBytes, toText } from "./format.js";

/** @typedef {Pick<Pair, "value" | "kubernetes">} Value */
/** @typedef {(options: {whole?: boolean, managed_fields?: boolean}) => Promise<Value>} Reread */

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

/** @param {string} text */
function isJson(text) {
  try {
    return /^\s*[{[]/.test(text) && Boolean(JSON.parse(text));
  } catch {
    return false;
  }
}

/** Returns the forms of a value, the most readable first. @param {Value | null} value */
function formsOf(value) {
  const raw = atob(value?.value ?? "");
  const [text, yaml] = [toText(raw), value?.kubernetes?.yaml];
  /** @type {Map<string, () => string>} */
  const forms = new Map();
  if (yaml) forms.set("YAML", () => yaml.replace(/\n$/, ""));
  if (text !== null && isJson(text)) forms.set("JSON", () => indent(text));
  if (text !== null) forms.set("Text", () => text);
  forms.set("Hex", () => hexDump(raw));
  return forms;
}

/** Colors the names, strings and literals of JSON. @param {string} json */
function highlightJson(json) {
  const parts = json.split(/("[^"\\]*(?:\\.[^"\\]*)*":?|-?\d[\d.eE+-]*|true|false|null)/);
  const kind = (/** @type {string} */ token) =>
    token.endsWith(":") ? "name" : token.startsWith('"') ? "string" : "literal";
  const fragment = new DocumentFragment();
  for (const [index, part] of parts.entries())
    fragment.append(index % 2 ? h("span", kind(part), part) : part);
  return fragment;
}

/** Colors the names and comments of YAML, outside of block strings. @param {string} yaml */
function highlightYaml(yaml) {
  const fragment = new DocumentFragment();
  // The indentation of the name that has started a block string.
  let block = Number.POSITIVE_INFINITY;
  for (const line of yaml.split(/(?<=\n)/)) {
    const [, lead, name, rest] = /^([ -]*)([^\s:#][^\s]*:(?=\s|$))?(.*)$/s.exec(line) ?? [];
    if (line === "\n" || line.search(/[^ ]/) > block) {
      fragment.append(line);
      continue;
    }
    const startsBlock = /^ ?\|[-+\d]*\n$/.test(rest);
    block = startsBlock ? lead.length - (name ? 0 : 1) : Number.POSITIVE_INFINITY;
    const isComment = /^ ?(\[\] )?#/.test(rest);
    fragment.append(lead, name ? h("span", "name", name) : "");
    fragment.append(isComment ? h("span", "muted", rest) : rest);
  }
  return fragment;
}

/** Says what a Kubernetes value is. @param {Value | null} value */
export function kubernetesLabels(value) {
  const labels = value?.kubernetes;
  if (!labels) return null;
  const { kind, api_version: version, encoding, provider, key_name: key, error } = labels;
  return h(
    "div",
    "actions",
    kind !== undefined && badge(`${kind} · ${version}`, "accent"),
    encoding && badge(labels.is_compressed ? `${encoding}, compressed` : encoding),
    provider !== undefined && badge(`Encrypted by Kubernetes (${provider}, key ${key})`, "warning"),
    error && badge(`Not decoded: ${error}`, "warning"),
  );
}

/**
 * Shows a value, with a choice of forms.
 * @param {Pair} pair @param {string} file The name for downloads.
 * @param {Reread} reread Fetches the same version again.
 * @param {{form?: string, isUnfolded?: boolean}} choices Updated, so that they outlast this view.
 */
export function valueView(pair, file, reread, choices = {}) {
  if (pair.bytes === 0) return empty("Empty value", "The key exists, and its value has no bytes.");
  const [body, raw] = [h("div"), atob(pair.value ?? "")];
  let forms = formsOf(pair);
  const names = [...forms.keys()];
  let form = choices.form && forms.has(choices.form) ? choices.form : names[0];
  const text = () => forms.get(form)?.() ?? "";
  const whole = async () =>
    raw.length === pair.bytes ? raw : atob((await reread({ whole: true })).value ?? "");

  async function toggleManagedFields() {
    try {
      forms = formsOf(await reread({ managed_fields: !choices.isUnfolded }));
      choices.isUnfolded = !choices.isUnfolded;
      show();
    } catch (error) {
      body.append(failure(error));
    }
  }

  function show(isWhole = false) {
    const all = text();
    const isLong = all.length > PREVIEW_CHARACTERS;
    const shown = isWhole ? all : all.slice(0, PREVIEW_CHARACTERS);
    const highlight = isLong ? undefined : { JSON: highlightJson, YAML: highlightYaml }[form];
    const className = `value ${form.toLowerCase()}`;
    const verb = choices.isUnfolded ? "Fold" : "Show";
    fill(
      body,
      h("pre", { className, tabIndex: 0 }, highlight?.(shown) ?? shown),
      form !== "YAML" &&
        raw.length < pair.bytes &&
        note(`Only the first ${size(raw.length)} are shown.`),
      h(
        "div",
        "actions",
        isLong && !isWhole && button("Show the whole value", () => show(true)),
        form === "YAML" &&
          /^ {2}(# )?managedFields/m.test(all) &&
          button(`${verb} managedFields`, toggleManagedFields),
      ),
    );
  }

  show();
  const formats = choice("Format", names, form, (chosen) => {
    form = choices.form = chosen;
    show();
  });
  // Indented JSON is not what is stored, and a hex dump may be cut off.
  const copy = copyButton(async () => {
    if (form === "YAML") return `${text()}\n`;
    const bytes = await whole();
    return (form !== "Hex" && toText(bytes)) || Array.from(bytes, hexByte).join("");
  });
  const tools = [
    copy,
    downloadButton("Download", file, async () => toBytes(await whole())),
    forms.has("YAML") &&
      downloadButton("Download YAML", `${file}.yaml`, async () => `${forms.get("YAML")?.()}\n`),
  ];
  return h("div", "stack", h("div", "toolbar", formats, h("div", "actions", ...tools)), body);
}

/** Shows the lines that differ between two values. @param {Value | null} before @param {Value | null} after */
export function diffView(before, after) {
  if ((before?.value ?? "") === (after?.value ?? "")) return note("The value did not change.");
  const [old, current] = [formsOf(before), formsOf(after)];
  // The most readable form that both have and that shows a difference.
  const form =
    [...(after?.value ? current : old).keys()].find(
      (name) =>
        !before?.value ||
        !after?.value ||
        (old.has(name) && old.get(name)?.() !== current.get(name)?.()),
    ) ?? "Hex";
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
