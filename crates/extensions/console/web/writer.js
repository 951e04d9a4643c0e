// Changing one key, provided that it is still as the user saw it.
//
// A request that times out may take effect all the same. The next attempt then finds a changed key,
// and must not blame that on someone else.

import { ApiError, call } from "./api.js";

/** @typedef {string | false} Outcome A value in base64, or `false` for a deleted key. */

export class Writer {
  /** What the requests without a clear result would have written. @type {Set<Outcome>} */
  #unconfirmed = new Set();

  /**
   * @param {string} key A raw key.
   * @param {number} base The revision of the value to replace; 0 for a new key.
   * @param {() => Promise<Pair | null>} read Fetches the current value.
   */
  constructor(key, base, read) {
    this.key = key;
    this.base = base;
    this.read = read;
  }

  /** Whether an earlier request may have changed the key. */
  get isInDoubt() {
    return this.#unconfirmed.size > 0;
  }

  /** Fails with status 409 if someone else has changed the key. @param {Outcome} value */
  async write(value) {
    const request = { key: btoa(this.key), value, mod_revision: this.base };
    try {
      await call(value === false ? "delete" : "put", request);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      if (error.status === 0 || error.status >= 500) this.#unconfirmed.add(value);
      const own = await this.#findOwnChange();
      if (own === null) throw explained(error);
      if (own !== value) await this.write(value);
    }
  }

  /** Returns what an unconfirmed request has written, if the key holds that, and builds on it. */
  async #findOwnChange() {
    if (!this.isInDoubt) return null;
    const pair = await this.read().catch(() => undefined);
    if (pair === undefined) return null;
    const [value, revision] = pair
      ? [pair.value, pair.mod_revision]
      : [/** @type {const} */ (false), 0];
    if (revision === this.base || value === null || !this.#unconfirmed.has(value)) return null;
    this.#unconfirmed.clear();
    this.base = revision;
    return value;
  }
}

/** @param {ApiError} error */
function explained(error) {
  if (error.status !== 0 && !error.message.includes("timed out")) return error;
  const hint = "The change may still take effect. It is safe to try again.";
  return new ApiError(error.status, `${error.message.replace(/\.$/, "")}. ${hint}`);
}
