// The list of leases, and the keys of one.

import { leaseUrl, setAddress } from "../address.js";
import { call } from "../api.js";
import {
  button,
  card,
  empty,
  facts,
  fill,
  h,
  heading,
  keyLink,
  later,
  leaseLink,
  live,
  meter,
  table,
} from "../dom.js";
import { count, duration, plural } from "../format.js";
import { some } from "./lists.js";

/** @typedef {import("../dom.js").Content} Content */

/** @param {Lease} lease */
const remaining = ({ ttl, granted_ttl: granted }) =>
  ttl === null ? "Unknown" : h("div", "", duration(ttl), meter(ttl / granted));

/** @param {Lease} lease */
const leaseRow = (lease) => [
  leaseLink(lease.id),
  some(
    // The list has only the first 1,024 bytes of a key, which may name another key.
    lease.keys
      .map(atob)
      .map((key) => (key.length < 1024 ? keyLink(key) : h("span", "muted", "A long key"))),
    lease.key_count,
    leaseUrl(lease.id),
  ),
  duration(lease.granted_ttl),
  remaining(lease),
];

/** @param {AbortSignal} signal */
function leaseList(signal) {
  let [offset, pageLength] = [0, 0];
  /** @param {number} pages */
  const turn = (pages) => {
    offset = Math.max(0, offset + pages * pageLength);
    refresh();
  };
  const { element, refresh } = live(3000, signal, async () => {
    let page = await call("leases", { offset }, signal);
    if (offset > 0 && !page.leases.length) {
      offset = 0;
      page = await call("leases", { offset }, signal);
    }
    pageLength = page.page_len;
    if (!page.count)
      return [card("", empty("No leases", "A lease makes keys expire unless a client renews it."))];
    const rows = page.leases.map(leaseRow);
    const end = offset + rows.length;
    const [back, forward] = [button("Previous", () => turn(-1)), button("Next", () => turn(1))];
    [back.disabled, forward.disabled] = [offset === 0, end >= page.count];
    return [
      card(plural(page.count, "lease"), table(["ID", "Keys", "#Granted", "#Remaining"], rows)),
      page.count > pageLength &&
        h(
          "div",
          "actions",
          back,
          forward,
          h("span", "muted", `${count(offset + 1)} to ${count(end)}`),
        ),
    ];
  });
  return element;
}

/** @param {Lease} lease @param {number} offset @param {AbortSignal} signal @returns {Content[]} */
function keysOf(lease, offset, signal) {
  const end = offset + lease.keys.length;
  const next = async () => {
    const page = (await call("lease", { id: lease.id, offset: end }, signal)).lease;
    if (!page) throw new Error("The lease has ended.");
    return keysOf(page, end, signal);
  };
  const more = button("Show more", () => more.replaceWith(later(next)), "more-items");
  return [h("div", "items", ...lease.keys.map(atob).map(keyLink)), end < lease.key_count && more];
}

/** It does not refresh itself, because the member visits every key. @param {string} id @param {AbortSignal} signal */
const leaseView = (id, signal) =>
  later(async () => {
    const { lease } = await call("lease", { id }, signal);
    if (!lease)
      return [
        card("", empty("No such lease", "It may have ended, or have keys that you may not read.")),
      ];
    const summary = facts(
      ["Granted", duration(lease.granted_ttl)],
      ["Remaining", remaining(lease)],
      ["Keys", count(lease.key_count)],
    );
    const keys = h("div", "", ...keysOf(lease, 0, signal));
    return [card(`Lease ${lease.id}`, h("div", "stack", summary, keys))];
  });

/** @param {PageContext} context */
export function leasesPage({ session, params, signal }) {
  const body = h("div");
  const search = h("input", {
    type: "search",
    placeholder: "Lease ID",
    ariaLabel: "Lease ID",
    className: "mono",
    value: params.get("id") ?? "",
  });
  let viewing = new AbortController();
  const show = () => {
    viewing.abort();
    viewing = new AbortController();
    const [id, cancel] = [search.value.trim(), AbortSignal.any([signal, viewing.signal])];
    setAddress(id ? leaseUrl(id) : "#/leases");
    fill(body, id ? leaseView(id, cancel) : leaseList(cancel));
  };
  search.oninput = show;
  show();
  const scope = session.is_root
    ? "All leases of the cluster."
    : "The leases whose keys you may all read.";
  return [heading("Leases", scope, search, button("Refresh", show)), body];
}
