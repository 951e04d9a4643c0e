// Leases, watchers, users and roles.

import { call } from "../api.js";
import {
  badge,
  button,
  card,
  empty,
  h,
  heading,
  keyLink,
  live,
  meter,
  note,
  table,
} from "../dom.js";
import { count, duration, label, plural, rangeLabel } from "../format.js";

/** Lists items, and says how many more there are. @param {Node[]} items @param {number} total */
const some = (items, total) =>
  h(
    "div",
    "items",
    ...items,
    total > items.length && h("span", "muted", `and ${count(total - items.length)} more`),
    total === 0 && h("span", "muted", "None"),
  );

/** @param {PageContext} context */
export function leasesPage({ session, signal }) {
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
    const rows = page.leases.map((lease) => [
      h("span", "mono nowrap", lease.id),
      some(
        // The server sends only the first 1,024 bytes of a key, which may name another key.
        lease.keys
          .map(atob)
          .map((key) => (key.length < 1024 ? keyLink(key) : h("span", "muted", "A long key"))),
        lease.key_count,
      ),
      duration(lease.granted_ttl),
      lease.ttl === null
        ? "Unknown"
        : h("div", "", duration(lease.ttl), meter(lease.ttl / lease.granted_ttl)),
    ]);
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
  const scope = session.is_root
    ? "All leases of the cluster."
    : "The leases whose keys you may all read.";
  return [heading("Leases", scope), element];
}

/** @param {Watcher[]} watchers */
export function watcherTable(watchers) {
  const hasMembers = watchers.some((watcher) => watcher.member);
  const rows = watchers.map((watcher) => [
    ...(hasMembers ? [watcher.member] : []),
    h("span", "mono", rangeLabel(watcher)),
    h("span", "mono nowrap", watcher.client || "–"),
    watcher.user || "–",
    watcher.is_blocked
      ? badge("Client is not reading", "critical")
      : watcher.lag > 0
        ? badge("Catching up", "warning")
        : badge("Up to date", "accent"),
    count(watcher.lag),
  ]);
  const titles = ["Keys", "Client", "User", "State", "#Revisions behind"];
  return table(hasMembers ? ["Member", ...titles] : titles, rows);
}

/** @param {PageContext} context */
export function watchersPage({ session, signal }) {
  const { element } = live(3000, signal, async () => {
    const { count: total, watchers } = await call("watchers", {}, signal);
    if (!total)
      return [card("", empty("No watchers", "Clients may still be watching on other members."))];
    return [
      card(plural(total, "watcher"), watcherTable(watchers)),
      total > watchers.length && note(`Only the first ${count(watchers.length)} are shown.`),
    ];
  });
  const whose = session.is_root ? "The" : "Your";
  return [heading("Watchers", `${whose} watchers on this member, the slowest first.`), element];
}

/** @param {Role} role */
function grants(role) {
  if (atob(role.name) === "root") return "Everything";
  const views = role.permissions.map((permission) =>
    h(
      "div",
      "",
      badge(permission.type.toLowerCase().replace("dw", "d, w")),
      " ",
      h("span", "mono", rangeLabel(permission)),
    ),
  );
  return some(views, role.permission_count);
}

/** @param {PageContext} context */
export function accessPage({ session, signal }) {
  const { element } = live(10_000, signal, async () => {
    const { users, roles, has_more: hasMore } = await call("access", {}, signal);
    const name = (/** @type {User | Role} */ account) => h("strong", "", label(atob(account.name)));
    const userRows = users.map((user) => [
      name(user),
      user.has_password ? "Password or certificate" : "Certificate only",
      some(
        user.roles.map((role) => badge(role, role === "root" ? "warning" : "")),
        user.role_count,
      ),
    ]);
    const roleRows = roles.map((role) => [name(role), grants(role)]);
    return [
      card(
        "Users",
        users.length
          ? table(["Name", "Signs in with", "Roles"], userRows)
          : empty("No users", "Add one with etcdctl user add."),
      ),
      card(
        "Roles",
        roles.length
          ? table(["Name", "Permissions"], roleRows)
          : empty("No roles", "Add one with etcdctl role add."),
      ),
      hasMore && note("There are more. List them with etcdctl user list and etcdctl role list."),
    ];
  });
  const state = session.auth_enabled
    ? "Authentication is on."
    : session.certificate !== null
      ? "Users and roles are not enforced, so every client with a trusted certificate may do everything."
      : "Authentication is off, so every client may do everything.";
  return [heading("Users and roles", state), element];
}
