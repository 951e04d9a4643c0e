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
import { connect, createServer } from "node:net";
import { chromium } from "playwright-core";

const [binary, url, readOnlyUrl, pid, readOnlyPid] = process.argv.slice(2);
const MARKUP = "<img src=x onerror=alert(1)>";

/** @param {string} command */
const etcdctl = (command) =>
  execFileSync(binary, [`--endpoints=${url}`, "--command-timeout=30s", ...command.split(" ")], {
    encoding: "utf8",
  }).trim();

/** Writes keys, values and optional leases at once. Each character is a byte. @param {string[][]} pairs */
async function put(...pairs) {
  const success = pairs.map(([key, value, lease]) => ({
    request_put: { key: btoa(key), value: btoa(value), lease },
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

/** Presses the first button "Copy", and returns what it has copied. */
async function copy() {
  await page.evaluate(() => navigator.clipboard.writeText(""));
  await press("Copy");
  for (const end = Date.now() + 60_000; ;) {
    const text = await page.evaluate(() => navigator.clipboard.readText());
    if (text || Date.now() > end) return text;
  }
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
  assert.equal(await copy(), config(3));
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
}

async function olderRevisions() {
  /** @param {string} word */
  const lines = (word) => Array.from({ length: 1100 }, (_, line) => `${word} ${line}`).join("\n");
  // The difference of the second is too long to show, and that of the third is empty.
  for (const word of ["first", "second", "second", "current"]) await put(["/old", lines(word)]);
  await page.goto(`${url}/console/#/keys?key=/old`);
  await press("History");
  for (const index of [1, 2]) {
    const entry = page.locator("details").nth(index);
    await entry.locator("summary").click();
    await entry.getByRole("button", { name: "Whole value" }).click();
    assert.equal(await entry.locator("pre.text").textContent(), lines("second"));
  }
  await page.locator("summary").first().click();
  await screenshot("revision");
  assert.equal(await download("Download"), lines("second"));
  assert.equal(await copy(), lines("second"));
}

async function keysOfALease() {
  const id = etcdctl("lease grant 900").split(" ")[1];
  const decimal = `${BigInt(`0x${id}`)}`;
  for (const first of [100, 200, 300]) {
    await put(...Array.from({ length: 100 }, (_, at) => [`/held/${first + at}`, "", decimal]));
  }
  await open("Leases");
  await open("and 297 more");
  await see("/held/100");
  await screenshot("lease");
  await press("Show more");
  await see("/held/399");
  assert.equal(await page.getByRole("link", { name: "/held/" }).count(), 300);
  await open("/held/399");
  await open(id);
  await see(`Lease ${id}`);
  for (const text of [decimal, id.toUpperCase()]) {
    await page.getByLabel("Lease ID").fill("nonsense");
    await see("No such lease");
    await page.getByLabel("Lease ID").fill(text);
    await see(`Lease ${id}`);
  }
}

/**
 * Presses a button whose request times out, and returns a function that delivers the request.
 * @param {string} name @param {boolean} isApplied Whether it is delivered before the timeout.
 */
async function timingOut(name, isApplied) {
  let deliver = async () => {};
  /** @param {import("playwright-core").Route} route */
  const timeOut = async (route) => {
    const request = route.request();
    const headers = { "content-type": "application/json" };
    deliver = async () => {
      const response = await fetch(request.url(), {
        method: "POST",
        headers,
        body: request.postData(),
      });
      assert.ok(response.ok);
    };
    if (isApplied) await deliver();
    await route.fulfill({ status: 503, json: { error: "etcdserver: request timed out" } });
  };
  await page.route(/api\/(put|delete)$/, timeOut, { times: 1 });
  await press(name);
  if (!isApplied) await see("The change may still take effect.");
  return () => deliver();
}

async function savesThatTimeOut() {
  const editor = page.getByRole("textbox", { name: "Value" });
  /** @param {string} hasText */
  const saved = (hasText) => page.locator("pre.text", { hasText }).waitFor();
  await open("Keys");
  await press("New key");
  await page.getByRole("textbox", { name: "Key" }).fill("/slow");
  await editor.fill("created");
  await timingOut("Create", true);
  await saved("created");
  for (const [late, final] of [
    ["late", "late"],
    ["later", "corrected"],
  ]) {
    await press("Edit");
    await editor.fill(late);
    const deliver = await timingOut("Save", false);
    await screenshot("timeout");
    await deliver();
    await editor.fill(final);
    await press("Save");
    await saved(final);
  }
  assert.match(etcdctl("get /slow -w fields"), /"Version" : 4\n/);
  await press("Edit");
  await editor.fill("mine");
  await timingOut("Save", false);
  await put(["/slow", "theirs"]);
  await press("Save");
  await page.locator("ins", { hasText: "theirs" }).waitFor();
  await answering(true, () => press("Cancel"));
  await press("Delete");
  const deliver = await timingOut("Delete key", false);
  await deliver();
  await press("Delete key");
  await see("This key does not exist");
}

async function namesAndSizes() {
  const [start, end] = ["a-long-name-".repeat(6), "-and-a-long-end".repeat(3)];
  await put([`/names/${start}1${end}`, "value"], [`/names/${start}2${end}`, "value"]);
  await page.goto(`${url}/console/#/keys?key=/names/${start}1${end}`);
  const selected = page.locator(".row[aria-current]");
  const name = selected.locator(".name");
  assert.ok(await name.evaluate((element) => element.scrollWidth <= element.clientWidth));
  const stored = await selected.locator(".bytes").textContent();
  await see(`Value size5 BStored, with key and metadata${stored}`);
  await screenshot("names");
  await press("History");
  await see(`${stored} stored`);
}

async function deletedKeys() {
  // The first page of the prefix has only deleted keys.
  etcdctl("del /held/100 /held/350");
  await page.goto(`${url}/console/#/keys?key=/held/350`);
  await row("100").waitFor();
  await row("/slow").waitFor();
  await page.getByLabel("Hide deleted").check();
  for (const order of ["By size", "By name"]) {
    await press(order);
    await row("399").waitFor();
    assert.equal(await page.locator(".row.deleted").count(), 0);
  }
  await page.getByLabel("Hide deleted").uncheck();
  await row("100").waitFor();
}

async function keysInTheAddress() {
  for (const key of ["/text/日本語", "/text/grüße?"]) {
    etcdctl(`put ${key} found:${key}`);
    await page.goto(`${url}/console/#/keys?key=${key}`);
    await see(`found:${key}`);
  }
  await put(["/text/\xff +&%", "odd bytes"]);
  await press("Refresh");
  await row("\\xff +&%").click();
  await page.reload();
  await see("odd bytes");
}

async function keptPlaces() {
  await open("Live changes");
  await see("Waiting for changes");
  await page.getByLabel("Prefix").fill("/jobs/");
  await put(["/jobs/1290", "running"]);
  await open("/jobs/1290");
  await press("Show more");
  await row("1290").scrollIntoViewIfNeeded();
  const place = () => page.locator(".tree").evaluate((tree) => tree.scrollTop);
  const before = await place();
  const size = await row("1290").locator(".bytes").textContent();
  await press("Edit");
  await page.getByRole("textbox", { name: "Value" }).fill("finished at last");
  await press("Save");
  await row("1290")
    .filter({ hasNotText: `${size}` })
    .waitFor();
  assert.ok(before > 0);
  assert.equal(await place(), before);
  await screenshot("place");
  await page.goBack();
  await page.getByRole("row", { name: "Put /jobs/1290" }).nth(1).waitFor();
  assert.equal(await page.getByLabel("Prefix").inputValue(), "/jobs/");
}

async function topLists() {
  await put(["/tenants/acme/jobs/mail/1", "x".repeat(500_000)]);
  await open("Top");
  await press("By bytes");
  await page.getByRole("cell", { name: "/tenants/acme/jobs/mail/" }).first().waitFor();
  const connections = page.locator(".card", {
    has: page.getByRole("heading", { name: "Connections" }),
  });
  await connections
    .getByText(/^127\.0\.0\.1:\d+$/)
    .first()
    .waitFor();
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
  await page.getByLabel("Password").waitFor();
  assert.doesNotMatch(page.url(), /jobs/);
  await signIn("root", "secret");
  await see("No key selected");
  // The browser's history has the key that the previous user opened before.
  await page.goBack();
  await page.waitForURL(`${url}/console/#/keys`);
  await see("No key selected");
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

/** Runs `etcdctl console` during `use`. @param {string[]} flags @param {(printed: URL) => Promise<void>} use */
async function withProxy(flags, use) {
  const proxy = spawn(binary, ["--user=root:secret", "--command-timeout=30s", "console", ...flags]);
  try {
    const printed = new URL(`${(await once(proxy.stdout, "data"))[0]}`);
    origins.push(printed.origin);
    await use(printed);
    await page.goto(`${url}/console/`);
  } finally {
    proxy.kill();
  }
}

async function throughEtcdctl() {
  await withProxy([`--endpoints=${url}`], async (printed) => {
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
  });
}

async function editingThroughEtcdctl() {
  // A link to the editing member, which the test can cut.
  let isCut = false;
  const link = createServer((socket) => {
    if (isCut) return socket.destroy();
    const member = connect(Number(new URL(url).port), "127.0.0.1");
    socket.on("error", () => member.destroy());
    member.on("error", () => socket.destroy());
    socket.pipe(member).pipe(socket);
  });
  await once(link.listen(0, "127.0.0.1").unref(), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (link.address());
  await withProxy([`--endpoints=${readOnlyUrl},127.0.0.1:${port}`, "--edit"], async (printed) => {
    await page.goto(printed.href);
    await see("Editing on");
    isCut = true;
    await page.goto(`${printed.origin}/console/#/keys?key=/app/config`);
    await press("Edit");
    await page.getByRole("textbox", { name: "Value" }).fill("after a failover");
    isCut = false;
    await press("Save");
    await page.locator("pre.text", { hasText: "after a failover" }).waitFor();
    isCut = true;
    await page.reload();
    await see("Read-only");
    isCut = false;
    await see("Editing on");
  });
}

async function lostMember() {
  process.kill(Number(pid), "SIGKILL");
  await open("Overview");
  await see(/Member .* is down/);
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
    olderRevisions,
    keysOfALease,
    savesThatTimeOut,
    namesAndSizes,
    deletedKeys,
    keysInTheAddress,
    keptPlaces,
    topLists,
    overview,
    readOnlyOnAPhone,
    authentication,
    expiredSession,
    throughEtcdctl,
    editingThroughEtcdctl,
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
