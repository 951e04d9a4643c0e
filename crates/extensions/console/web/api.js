// Requests to the member that served the page.

// A reverse proxy may serve several clusters under one origin.
const TOKEN = `stele-token ${new URL(".", location.href).pathname}`;

/** A failed request. `status` is 0 if the member did not respond. */
export class ApiError extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** Sets or forgets the token, which lasts as long as the tab. @param {string | null} token */
export function setToken(token) {
  if (token === null) sessionStorage.removeItem(TOKEN);
  else sessionStorage.setItem(TOKEN, token);
}

export const hasToken = () => sessionStorage.getItem(TOKEN) !== null;

/**
 * @template {keyof Routes} R
 * @param {R} route @param {object} [request] @param {AbortSignal} [signal]
 * @returns {Promise<Routes[R]>}
 */
export async function call(route, request = {}, signal) {
  const headers = new Headers({ "content-type": "application/json" });
  const token = sessionStorage.getItem(TOKEN);
  if (token !== null) headers.set("authorization", `Bearer ${token}`);
  const timeout = AbortSignal.timeout(20_000);
  const response = await fetch(`api/${route}`, {
    method: "POST",
    headers,
    body: JSON.stringify(request),
    signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
  }).catch(() => null);
  const body = await response?.json().catch(() => null);
  signal?.throwIfAborted();
  if (!response) throw new ApiError(0, "The member does not respond.");
  if (response.ok && body) return body;
  // The router asks the user to sign in again.
  if (response.status === 401 && route !== "login") dispatchEvent(new Event("unauthorized"));
  throw new ApiError(response.status, body?.error ?? `The request failed (${response.status}).`);
}

/**
 * Runs `step` now and then repeatedly, until `signal` aborts. A hidden tab makes no requests.
 * @param {number} millis @param {AbortSignal} signal @param {() => Promise<void>} step
 */
export async function repeat(millis, signal, step) {
  for (let isFirst = true; !signal.aborted; isFirst = false) {
    if (isFirst || !document.hidden) await step();
    await new Promise((resolve) => setTimeout(resolve, millis));
  }
}
