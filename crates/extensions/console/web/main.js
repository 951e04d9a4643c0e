// The frame of the console: navigation, theme, the quorum banner and signing in.

import { claimAddress, readAddress, setAddress } from "./address.js";
import { call, hasToken, repeat, setToken } from "./api.js";
import { badge, button, empty, failure, fill, h, heading, loading } from "./dom.js";
import { hasUnsavedEdit, mayDiscard } from "./unsaved.js";
import { changesPage } from "./views/changes.js";
import { keysPage } from "./views/keys.js";
import { leasesPage } from "./views/leases.js";
import { accessPage, watchersPage } from "./views/lists.js";
import { overviewPage } from "./views/overview.js";
import { topPage } from "./views/top.js";

const PAGES = [
  { path: "", title: "Overview", render: overviewPage },
  { path: "keys", title: "Keys", render: keysPage },
  { path: "changes", title: "Live changes", render: changesPage },
  { path: "leases", title: "Leases", render: leasesPage },
  { path: "watchers", title: "Watchers", render: watchersPage },
  { path: "top", title: "Top", render: topPage, needsRoot: true },
  { path: "access", title: "Users and roles", render: accessPage, needsRoot: true },
];
const THEME = "stele-theme";

const main = h("main", { tabIndex: -1 });
const nav = h("nav", { ariaLabel: "Pages" });
const banner = h("div", { className: "banner", role: "alert" });
/** @type {Session | null} */
let session = null;
/** The session that has ended during an edit. Its page waits in `main`. @type {Session | null} */
let interrupted = null;
let leaving = new AbortController();

const brand = () => h("div", "brand", h("img", { src: "icon.svg", alt: "" }), "Stele");

/** @param {Node} content */
const showAlone = (content) =>
  fill(document.body, h("div", "page", banner, h("main", "centered", content)));

function leavePage() {
  leaving.abort();
  leaving = new AbortController();
}

function route() {
  claimAddress(session?.user ?? null);
  if (!session) return;
  leavePage();
  const { path, params } = readAddress();
  const page = PAGES.find((each) => each.path === path);
  for (const link of nav.querySelectorAll("a")) {
    link.ariaCurrent = link.hash === `#/${path}` ? "page" : null;
  }
  document.title = `${page?.title ?? "Not found"} · Stele`;
  if (!page) fill(main, empty("There is no such page", "Choose one from the menu."));
  else if (page.needsRoot && !session.is_root) {
    fill(main, heading(page.title, ""), empty("Only for root", "This page needs the root role."));
  } else {
    fill(main, ...page.render({ session, params, signal: leaving.signal }));
  }
}

function toggleTheme() {
  const { dataset } = document.documentElement;
  const isDark = dataset.theme
    ? dataset.theme === "dark"
    : matchMedia("(prefers-color-scheme: dark)").matches;
  dataset.theme = isDark ? "light" : "dark";
  localStorage.setItem(THEME, dataset.theme);
}

function signOut() {
  if (!mayDiscard()) return;
  setToken(null);
  claimAddress(null);
  start();
}

/** @param {Session} current */
function showConsole(current) {
  session = current;
  const pages = PAGES.filter((page) => current.is_root || !page.needsRoot);
  fill(nav, ...pages.map((page) => h("a", { href: `#/${page.path}` }, page.title)));
  const account = h(
    "div",
    "account",
    h(
      "div",
      "who",
      current.user === null && current.certificate && h("span", "muted", "Client certificate"),
      h(
        "strong",
        "",
        current.user ??
          (current.certificate === "" ? "Client certificate" : current.certificate) ??
          "No authentication",
      ),
      current.allows_edits ? badge("Editing on", "warning") : badge("Read-only"),
    ),
    button("Theme", toggleTheme),
    current.auth_enabled &&
      !current.is_proxied &&
      (hasToken() ? button("Sign out", signOut) : button("Sign in", showSignIn)),
  );
  fill(
    document.body,
    button("Skip to content", () => main.focus(), "skip"),
    h("aside", "", brand(), nav, account),
    h("div", "page", banner, main),
  );
  if (!hasUnsavedEdit()) route();
}

/** Ends the session. A page with an unsaved edit stays, to come back after signing in. */
function suspend() {
  if (hasUnsavedEdit()) interrupted ??= session;
  else leavePage();
  session = null;
}

function showSignIn() {
  const hint = hasToken()
    ? "Your session has ended. Sign in again."
    : "Use a user of this cluster. You will see what its roles allow.";
  setToken(null);
  suspend();
  const name = h("input", {
    name: "username",
    autocomplete: "username",
    required: true,
    autocapitalize: "none",
  });
  const password = h("input", {
    type: "password",
    name: "password",
    autocomplete: "current-password",
  });
  const [problem, submit] = [h("div", "problem"), h("button", "primary", "Sign in")];
  /** @param {Event} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    submit.disabled = true;
    try {
      setToken((await call("login", { name: name.value, password: password.value })).token);
      await start();
    } catch (error) {
      fill(problem, failure(error));
      submit.disabled = false;
      password.select();
    }
  };
  const form = h(
    "form",
    { className: "card stack", onsubmit },
    brand(),
    h("h1", "", "Sign in"),
    h("p", "muted", hasUnsavedEdit() ? `${hint} Your unsaved edit is kept.` : hint),
    h("label", "", "User", name),
    h("label", "", "Password", password),
    problem,
    submit,
  );
  document.title = "Sign in · Stele";
  showAlone(form);
  name.focus();
}

async function start() {
  suspend();
  showAlone(loading());
  try {
    const current = await call("session");
    // Another user must not see the edit.
    const isOtherUser = interrupted !== null && interrupted.user !== current.user;
    if (!current.is_signed_in || (isOtherUser && !mayDiscard())) return showSignIn();
    interrupted = null;
    showConsole(current);
  } catch (error) {
    showAlone(h("div", "card stack", brand(), failure(error, start)));
  }
}

/** Takes the token that `etcdctl console` puts into its URL, and removes it from there. */
function takeToken() {
  const token = /^#token=([0-9a-f]+)$/.exec(location.hash)?.[1];
  if (!token) return false;
  setToken(token);
  setAddress("#/");
  return true;
}

async function checkQuorum() {
  // The page itself reports a member that does not respond.
  const state = await call("quorum").catch(() => null);
  if (state?.has_leader) fill(banner);
  else if (state && !banner.hasChildNodes()) {
    const text = "This member has no leader. Writes fail, and what you see may be out of date.";
    fill(banner, h("strong", "", "No quorum. "), text);
  }
}

/** `etcdctl console --edit` is read-only while the member that allows edits is away. */
async function checkEditing() {
  if (!session?.is_proxied || session.allows_edits) return;
  const current = await call("session").catch(() => null);
  if (session && current?.allows_edits) showConsole(current);
}

const theme = localStorage.getItem(THEME);
if (theme) document.documentElement.dataset.theme = theme;
addEventListener("hashchange", ({ oldURL }) => {
  const isNewToken = takeToken();
  if (isNewToken ? hasUnsavedEdit() : !mayDiscard()) setAddress(oldURL);
  else route();
  if (isNewToken) start();
  if (hasUnsavedEdit()) return;
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
});
addEventListener("unauthorized", () => session && (session.is_proxied ? start() : showSignIn()));
takeToken();
start();
repeat(2000, new AbortController().signal, checkQuorum);
repeat(5000, new AbortController().signal, checkEditing);
