// Formatting of numbers and bytes. Keys and values are held as "raw" strings, with one character
// per byte, which is what `atob` returns and `btoa` takes.

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** @param {number} number */
export const count = (number) => Math.round(number).toLocaleString("en-US");

/** @param {number} number @param {string} noun */
export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

/** Rounds to three significant digits. @param {number} number */
export const short = (number) => (number >= 100 ? count(number) : `${+number.toPrecision(3)}`);

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${short(bytes / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds === 0) return "0 s";
  if (seconds < 1e-3) return `${short(seconds * 1e6)} µs`;
  if (seconds < 1) return `${short(seconds * 1e3)} ms`;
  if (seconds < 120) return `${short(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.round(seconds / 3600)} h`;
  return `${count(seconds / 86_400)} days`;
}

/** Encodes text as UTF-8. @param {string} text */
export const toRaw = (text) =>
  Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

/** @param {string} raw */
export const toBytes = (raw) => Uint8Array.from(raw, (character) => character.charCodeAt(0));

/** Returns the text, or `null` if the bytes are not printable UTF-8. @param {string} raw */
export function toText(raw) {
  try {
    const text = decoder.decode(toBytes(raw));
    return /[^\P{Cc}\t\n\r]/u.test(text) ? null : text;
  } catch {
    return null;
  }
}

/** @param {string} byte */
export const hexByte = (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0");

/** Returns a key for display, with escapes for anything invisible. @param {string} raw */
export function label(raw) {
  const text = toText(raw) ?? raw.replace(/[^ -~]/g, (byte) => `\\x${hexByte(byte)}`);
  return text.replace(
    /[\p{Cc}\p{Cf}]/gu,
    (unseen) => `\\u{${unseen.codePointAt(0)?.toString(16)}}`,
  );
}

/** Describes the keys of a watcher or a permission. @param {KeyRange} range */
export function rangeLabel(range) {
  const [key, end] = [atob(range.key), atob(range.range_end)];
  if (end === "") return label(key);
  if (end === "\0") return key <= "\0" ? "all keys" : `${label(key)} and above`;
  const next = String.fromCharCode(key.charCodeAt(key.length - 1) + 1);
  return end === key.slice(0, -1) + next ? `${label(key)}*` : `${label(key)} … ${label(end)}`;
}
