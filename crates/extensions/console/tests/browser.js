// Uses the console in headless Chromium. The test `operations::console` starts a cluster and runs
//
//   node browser.js ETCDCTL URL READ_ONLY_URL PID READ_ONLY_PID
//
// where PID is the third member. This script kills both processes. With SCREENSHOTS set to a
// directory, it saves a picture of each state there.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { chromium } from "playwright-core";

const [binary, url, readOnlyUrl, pid, readOnlyPid] = process.argv.slice(2);
const MARKUP = "<img src=x onerror=alert(1)>";

/** @param {string} command */
const etcdctl = (command) =>
  execFileSync(binary, [`--endpoints=${url}`, "--command-timeout=30s", ...command.split(" ")], {
    encoding: "utf8",
  }).trim();

/** Writes pairs in one transaction. Each character is a byte. @param {string[][]} pairs */
async function put(...pairs) {
  const success = pairs.map(([key, value]) => ({
    request_put: { key: btoa(key), value: btoa(value) },
  }));
  const response = await fetch(`${url}/v3/kv/txn`, {
    method: "POST",
    body: JSON.stringify({ success }),
  });
  assert.ok(response.ok, await response.text());
}

/** Encodes a short protobuf field. @param {number} number @param {string[]} parts */
const field = (number, ...parts) =>
  String.fromCharCode(number * 8 + 2, parts.join("").length) + parts.join("");

/** @param {string} kind @param {string} name @param {string} rest */
const object = (kind, name, rest) =>
  `k8s\0${field(1, field(1, "v1"), field(2, kind))}${field(2, field(1, field(1, name), field(3, "default"), field(11, field(1, "app"), field(2, "shop"))), rest)}`;

/** @param {number} replicas */
const config = (replicas) =>
  `{"service":"checkout","replicas":${replicas},"id":9007199254740993,"regions":["eu","us"]}`;

async function seed() {
  await put(["/app/config", config(2)]);
  await put(
    ["/app/config", config(3)],
    ["/app/binary", "\0\x01\xfe\xff"],
    [`/app/${MARKUP}`, MARKUP],
    [
      "/registry/pods/default/web",
      object(
        "Pod",
        "web",
        field(2, field(2, field(1, "nginx"), field(2, "nginx:1.27")), field(10, "node-1")),
      ),
    ],
    [
      "/registry/secrets/default/db",
      object("Secret", "db", field(2, field(1, "password"), field(2, "hunter2"))),
    ],
  );
  for (const first of [1000, 1100, 1200]) {
    await put(...Array.from({ length: 100 }, (_, number) => [`/jobs/${first + number}`, "queued"]));
  }
  etcdctl(`put /app/leader node-1 --lease=${etcdctl("lease grant 900").split(" ")[1]}`);
}

const browser = await chromium.launch({
  executablePath: execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
  args: [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
  ],
});
const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
page.setDefaultTimeout(60_000);

/** Script errors, violations of the security policy, and requests to other hosts. @type {string[]} */
const problems = [];
page.on("pageerror", (error) => problems.push(`${error.stack}`));
/** The answers to the next questions of the page. @type {boolean[]} */
const answers = [];
page.on("dialog", (dialog) => {
  if (!answers.length) problems.push(`dialog: ${dialog.message()}`);
  return answers.shift() ? dialog.accept() : dialog.dismiss();
});
const origins = [url, readOnlyUrl];
page.on("console", (message) => {
  const isFailedRequest =
    message.text().startsWith("Failed to load resource") &&
    message.location().url.includes("/api/");
  if (message.type() === "error" && !isFailedRequest) problems.push(message.text());
});
page.on("request", (request) => {
  if (!origins.includes(new URL(request.url()).origin)) problems.push(request.url());
});

/** @param {string | RegExp} text */
const see = (text) => page.getByText(text).first().waitFor();
/** @param {string | RegExp} name */
const press = (name) => page.getByRole("button", { name, exact: true }).first().click();
/** @param {string} name */
const open = (name) => page.getByRole("link", { name, exact: true }).click();
/** @param {string} name */
const row = (name) => page.locator(".row").filter({ has: page.getByText(name, { exact: true }) });

/** @param {string} name */
async function screenshot(name) {
  if (process.env.SCREENSHOTS)
    await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png` });
}

/** Presses a button, and returns the bytes of the file that it saves. @param {string} name */
async function download(name) {
  const [saved] = await Promise.all([page.waitForEvent("download"), press(name)]);
  return readFileSync(await saved.path(), "latin1");
}

/** Does something that the page must ask about. @param {boolean} answer @param {() => Promise<unknown>} action */
async function answering(answer, action) {
  answers.push(answer);
  await Promise.all([page.waitForEvent("dialog"), action()]);
}

async function emptyAndFailingStates() {
  await page.goto(`${url}/console#/keys`);
  await see("No keys");
  await screenshot("empty");
  let disconnect = () => {};
  const disconnected = new Promise((resolve) => {
    disconnect = () => resolve(null);
  });
  await page.route("**/api/leases", (route) => disconnected.then(() => route.abort()));
  await open("Leases");
  await see("Loading…");
  await screenshot("loading");
  disconnect();
  await see("The member does not respond.");
  await screenshot("error");
  await page.unrouteAll({ behavior: "wait" });
  await see("No leases");
}

async function overview() {
  await open("Overview");
  await see("3 of 3 up");
  await see("Nothing needs attention");
  await see(/\d s old/);
  assert.equal(await page.getByRole("cell", { name: "Leader" }).count(), 1);
  await page.locator(".chart:not(.waiting) canvas").nth(4).waitFor();
  await screenshot("overview");
}

async function keys() {
  await open("Keys");
  await see("306 keys");
  await row("/jobs/").click();
  await press("Show more");
  await row("1299").waitFor();
  for (const key of ["ArrowLeft", "ArrowLeft", "ArrowUp", "ArrowRight"])
    await page.keyboard.press(key);
  await row(MARKUP).waitFor();
  for (const key of ["ArrowDown", "Enter"]) await page.keyboard.press(key);
  await page.locator("pre", { hasText: MARKUP }).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  await row("binary").click();
  await see("00 01 fe ff");
  assert.equal(await download("Download"), "\0\x01\xfe\xff");
  await row("config").click();
  await see("9007199254740993");
  await screenshot("json");
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await press("Copy");
  await page.waitForFunction(() => navigator.clipboard.readText());
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), config(3));
  await press("History");
  await page.locator("del", { hasText: '"replicas": 2' }).waitFor();
  await page.locator("ins", { hasText: '"replicas": 3' }).waitFor();
  await screenshot("history");
  await press("By size");
  await page.locator(".tree > ul > li:first-child > .row", { hasText: "/jobs/" }).waitFor();
  await press("By name");
}

async function kubernetes() {
  await page.getByRole("searchbox").fill("default/");
  await see("2 found");
  await row("/registry/pods/default/web").click();
  await see("Pod · v1");
  await see("image: nginx:1.27");
  assert.match(await download("Download YAML"), /^apiVersion: v1\nkind: Pod\n/);
  await screenshot("pod");
  await row("/registry/secrets/default/db").click();
  await see("This is a Kubernetes Secret");
  await press("History");
  await page.locator("details").getByText("This is a Kubernetes Secret").waitFor();
  assert.doesNotMatch(await page.content(), /hunter2|aHVudGVyMg/);
  await screenshot("secret");
  await press("Reveal");
  await see(`password: ${btoa("hunter2")}`);
}

async function editing() {
  await page.goto(`${url}/console/#/keys?key=/app/leader`);
  await press("Edit");
  await page.getByLabel("Value").fill("mine");
  etcdctl("put /app/leader theirs --ignore-lease");
  await press("Save");
  await page.locator("ins", { hasText: "theirs" }).waitFor();
  assert.equal(etcdctl("get /app/leader --print-value-only"), "theirs");
  await screenshot("conflict");
  await press("Keep my text and replace that change");
  await page.locator("pre.text", { hasText: "mine" }).waitFor();
  await press("New key");
  await page.getByRole("textbox", { name: "Key" }).fill("/app/grüße");
  await press("Create");
  await see("Empty value");
  assert.equal(etcdctl("get /app/grüße --keys-only"), "/app/grüße");
  await press("Delete");
  await press("Delete key");
  await see("This key does not exist");
}

async function unsavedEdits() {
  await page.goto(`${url}/console/#/keys?key=/app/config`);
  await press("Edit");
  const editor = page.getByRole("textbox", { name: "Value" });
  await editor.fill("unsaved");
  for (const leave of [
    () => press("Cancel"),
    () => press("History"),
    () => press("New key"),
    () => row("binary").click(),
    () => page.evaluate(() => history.back()),
    () => open("Leases"),
    () => page.evaluate(() => void setTimeout(() => location.reload())),
  ]) {
    await answering(false, leave);
    assert.equal(await editor.inputValue(), "unsaved");
    assert.match(await page.evaluate(() => location.hash), /^#\/keys.*config/);
  }
  await answering(true, () => open("Leases"));
  await see("All leases of the cluster.");
}

async function activity() {
  await open("Live changes");
  await see("Waiting for changes");
  await put(["/app/flag", "on"]);
  etcdctl("del /jobs/1000");
  await page.getByRole("row", { name: "Delete /jobs/1000" }).waitFor();
  await screenshot("changes");
  // The edit has kept the lease.
  await open("Leases");
  await page.getByRole("row", { name: "/app/leader 15 min" }).waitFor();
  await screenshot("leases");
  const watcher = spawn(binary, [`--endpoints=${url}`, "watch", "--prefix", "/app/"], {
    stdio: "ignore",
  });
  try {
    await open("Watchers");
    await see("/app/*");
    await screenshot("watchers");
  } finally {
    watcher.kill();
  }
  await open("Top");
  await page.getByRole("cell", { name: "/jobs/" }).first().waitFor();
  await screenshot("top");
}

async function readOnlyOnAPhone() {
  await page.setViewportSize({ width: 375, height: 740 });
  for (const [name, path, text] of [
    ["keys", "keys?key=/app/config", "checkout"],
    ["overview", "", "3 of 3 up"],
    ["top", "top", "What keeps"],
  ]) {
    await page.goto(`${readOnlyUrl}/console/#/${path}`);
    await see(text);
    await see("Read-only");
    assert.equal(await page.getByRole("button", { name: /Edit|Delete|New key/ }).count(), 0);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), name);
    await screenshot(`phone-${name}`);
  }
  await page.setViewportSize({ width: 1280, height: 800 });
}

/** @param {string} user @param {string} password */
async function signIn(user, password) {
  await page.getByLabel("User").fill(user);
  await page.getByLabel("Password").fill(password);
  await page.keyboard.press("Enter");
}

async function authentication() {
  await page.goto(`${url}/console/#/keys`);
  await press("Theme");
  await page.locator("html[data-theme=dark]").waitFor();
  for (const command of [
    "user add root:secret",
    "user grant-role root root",
    "user add ann:secret",
    "role add app",
    "role grant-permission app read /app/ --prefix",
    "user grant-role ann app",
    "auth enable",
  ]) {
    etcdctl(command);
  }
  await press("Refresh");
  await signIn("ann", "wrong");
  await see("Authentication failed");
  await screenshot("sign-in");
  await signIn("ann", "secret");
  await see(/^5 keys ·/);
  assert.equal(await page.locator(".row").count(), 1);
  assert.equal(await page.getByRole("link", { name: /Top|Users/ }).count(), 0);
  await page.goto(`${url}/console/#/keys?key=/app/config`);
  await see("checkout");
  assert.equal(await page.getByRole("button", { name: /Edit|Delete|New key/ }).count(), 0);
  await page.goto(`${url}/console/#/keys?key=/jobs/1001`);
  await see("Your roles do not allow this.");
  await press("Sign out");
  await signIn("root", "secret");
  await open("Users and roles");
  await see("/app/*");
  await screenshot("access");
  assert.deepEqual(await page.context().cookies(), []);
}

async function expiredSession() {
  await page.goto(`${url}/console/#/keys?key=/app/config`);
  await press("Edit");
  await page.getByRole("textbox", { name: "Value" }).fill("kept");
  // This ends the user's sessions.
  execFileSync(
    binary,
    [
      `--endpoints=${url}`,
      "--user=root:secret",
      "--command-timeout=30s",
      "user",
      "passwd",
      "root",
      "--interactive=false",
    ],
    { input: "secret\n" },
  );
  await see("Your unsaved edit is kept.");
  await signIn("root", "secret");
  await press("Save");
  await page.locator("pre.text", { hasText: "kept" }).waitFor();
}

async function throughEtcdctl() {
  const proxy = spawn(binary, [`--endpoints=${url}`, "--user=root:secret", "console"]);
  try {
    const printed = new URL(`${(await once(proxy.stdout, "data"))[0]}`);
    origins.push(printed.origin);
    await page.goto(`${printed.origin}/console/`);
    await see("Open the whole URL");
    await page.goto(printed.href);
    await see("3 of 3 up");
    assert.doesNotMatch(page.url(), /token/);
    await page.goto(`${printed.origin}/console/#/keys?key=/app/config`);
    await page.reload();
    await page.locator("pre.text", { hasText: "kept" }).waitFor();
    await see("Read-only");
    assert.equal(await page.getByRole("button", { name: /Edit|Sign/ }).count(), 0);
    await page.goto(`${url}/console/`);
  } finally {
    proxy.kill();
  }
}

async function lostMember() {
  process.kill(Number(pid), "SIGKILL");
  await open("Overview");
  await see(/Member .* is unreachable/);
  await see("2 of 3 up");
  await page.locator(".tile.warning", { hasText: "2 of 3 up" }).waitFor();
  await screenshot("finding");
}

async function lostQuorum() {
  process.kill(Number(readOnlyPid), "SIGKILL");
  await see("No quorum.");
  await screenshot("no-quorum");
  await open("Keys");
  await row("/app/").waitFor();
  await see("No quorum.");
  await press("Sign out");
  await page.getByLabel("Password").waitFor();
  await see("No quorum.");
}

try {
  for (const step of [
    emptyAndFailingStates,
    seed,
    keys,
    kubernetes,
    editing,
    unsavedEdits,
    activity,
    overview,
    readOnlyOnAPhone,
    authentication,
    expiredSession,
    throughEtcdctl,
    lostMember,
    lostQuorum,
  ]) {
    console.log(step.name);
    await step();
    assert.deepEqual(problems, []);
  }
} catch (error) {
  console.error(problems, await page.locator("body").innerText());
  await screenshot("failure");
  throw error;
} finally {
  await browser.close();
}
