// The frame of the console: navigation, theme and signing in.

import { call, hasToken, setToken } from "./api.js";
import { badge, button, empty, failure, fill, h, heading, loading } from "./dom.js";
import { changesPage } from "./views/changes.js";
import { keysPage } from "./views/keys.js";
import { accessPage, leasesPage, watchersPage } from "./views/lists.js";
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
/** @type {Session | null} */
let session = null;
let leaving = new AbortController();

const brand = () => h("div", "brand", h("img", { src: "icon.svg", alt: "" }), "Stele");

function leavePage() {
  leaving.abort();
  leaving = new AbortController();
}

function route() {
  if (!session) return;
  leavePage();
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?");
  const page = PAGES.find((each) => each.path === path);
  for (const link of nav.querySelectorAll("a")) {
    link.ariaCurrent = link.hash === `#/${path}` ? "page" : null;
  }
  document.title = `${page?.title ?? "Not found"} · Stele`;
  if (!page) fill(main, empty("There is no such page", "Choose one from the menu."));
  else if (page.needsRoot && !session.is_root) {
    fill(main, heading(page.title, ""), empty("Only for root", "This page needs the root role."));
  } else {
    fill(
      main,
      ...page.render({ session, params: new URLSearchParams(query), signal: leaving.signal }),
    );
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
  setToken(null);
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
      h("strong", "", current.user ?? "No authentication"),
      current.allows_edits ? badge("Editing on", "warning") : badge("Read-only"),
    ),
    button("Theme", toggleTheme),
    current.auth_enabled &&
      (hasToken() ? button("Sign out", signOut) : button("Sign in", showSignIn)),
  );
  fill(
    document.body,
    button("Skip to content", () => main.focus(), "skip"),
    h("aside", "", brand(), nav, account),
    main,
  );
  route();
}

function showSignIn() {
  const hint = hasToken()
    ? "Your session has ended. Sign in again."
    : "Use a user of this cluster. You will see what its roles allow.";
  setToken(null);
  session = null;
  leavePage();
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
    h("p", "muted", hint),
    h("label", "", "User", name),
    h("label", "", "Password", password),
    problem,
    submit,
  );
  document.title = "Sign in · Stele";
  fill(document.body, h("main", "centered", form));
  name.focus();
}

async function start() {
  session = null;
  leavePage();
  fill(document.body, h("main", "centered", loading()));
  try {
    const current = await call("session");
    if (current.is_signed_in) showConsole(current);
    else showSignIn();
  } catch (error) {
    fill(
      document.body,
      h("main", "centered", h("div", "card stack", brand(), failure(error, start))),
    );
  }
}

const theme = localStorage.getItem(THEME);
if (theme) document.documentElement.dataset.theme = theme;
addEventListener("hashchange", () => {
  route();
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
});
addEventListener("unauthorized", () => session && showSignIn());
start();
