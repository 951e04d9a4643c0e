// The address of the page. Its parameters are raw strings, and can name a key, so each entry of the
// browser's history records its user.

import { hexByte, toRaw } from "./format.js";

/** The user of the page. @type {string | null} */
let user = null;

/** @param {string} key A raw key. */
export const keyUrl = (key) =>
  `#/keys?key=${key.replace(/[^\w./-]/g, (byte) => `%${hexByte(byte)}`)}`;

/** @param {string} id */
export const leaseUrl = (id) => `#/leases?${new URLSearchParams({ id })}`;

export function readAddress() {
  const [, path = "", query = ""] = /^#?\/?([^?]*)\??(.*)/.exec(location.hash) ?? [];
  // `URLSearchParams` would decode the bytes as UTF-8, which a key need not be.
  const raw = toRaw(query).replace(/%([89a-f][\da-f])/gi, (_, hex) =>
    String.fromCharCode(Number.parseInt(hex, 16)),
  );
  return { path, params: new URLSearchParams(raw) };
}

/** Changes the address without leaving the page. @param {string} url */
export const setAddress = (url) => history.replaceState({ user }, "", url);

/** Gives the address to a user. It loses its parameters if it was another's. @param {string | null} name */
export function claimAddress(name) {
  user = name;
  const previous = history.state?.user;
  setAddress(previous && previous !== user ? `#/${readAddress().path}` : location.href);
}
