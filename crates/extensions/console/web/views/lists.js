// Watchers, users and roles.

import { call } from "../api.js";
import { badge, card, empty, h, heading, live, note, table } from "../dom.js";
import { count, label, plural, rangeLabel } from "../format.js";

/**
 * Lists items, and says how many more there are.
 * @param {Node[]} items @param {number} total @param {string} [href] The page that has them all.
 */
export function some(items, total, href) {
  const rest = `and ${count(total - items.length)} more`;
  return h(
    "div",
    "items",
    ...items,
    total > items.length && (href ? h("a", { href }, rest) : h("span", "muted", rest)),
    total === 0 && h("span", "muted", "None"),
  );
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
