// Follows the findings of the overview in headless Chromium. The test `operations::console::advice`
// starts a cluster with a small quota, in which the key `config` of m3 differs, and runs
//
//   node findings.js ETCDCTL URL PID
//
// where PID is the member at URL. This script freezes that process for a moment.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { dirname } from "node:path";
import { chromium } from "playwright-core";

const [binary, url, pid] = process.argv.slice(2);

/** @param {string} command */
const shell = (command) =>
  execFileSync("bash", ["-c", command], {
    encoding: "utf8",
    env: { PATH: `${dirname(binary)}:${process.env.PATH}` },
  });

/** @param {string} command */
const etcdctl = (command) => shell(`etcdctl --endpoints=${url} --command-timeout=30s ${command}`);

const browser = await chromium.launch({
  executablePath: shell("command -v chromium").trim(),
  args: ["--disable-gpu", "--disable-background-networking", "--disable-component-update"],
});
const page = await browser.newPage();
page.setDefaultTimeout(120_000);
const healthy = page.getByText("Nothing needs attention");

/** Waits for a finding, and returns its first command. @param {string} title */
function commandOf(title) {
  return page.locator(".finding", { hasText: title }).locator("pre").first().innerText();
}

async function divergence() {
  assert.match(await commandOf("Member m3 has diverged"), /endpoint diff/);
  assert.equal(await healthy.count(), 0);
  etcdctl("put config repaired");
  await healthy.waitFor();
}

/** Values of this size leave much of each page empty. */
async function fill() {
  const value = btoa("x".repeat(2100));
  for (let batch = 0; ; batch++) {
    const success = Array.from({ length: 20 }, (_, number) => ({
      request_put: { key: btoa(`/big/${batch}-${number}`), value },
    }));
    const body = JSON.stringify({ success });
    const response = await fetch(`${url}/v3/kv/txn`, { method: "POST", body });
    if ((await response.text()).includes("space exceeded")) return;
  }
}

async function liveKeys() {
  await fill();
  const du = await commandOf("full of live keys, and");
  assert.doesNotMatch(du, /compact/);
  assert.match(shell(`ETCDCTL_COMMAND_TIMEOUT=30s ${du}`), /\/big\//);
  etcdctl("del --prefix /big/");
  assert.match(await commandOf("full of history"), /compact/);
  // A member that was still compacting when it was defragmented needs another round.
  while (!(await healthy.isVisible())) {
    const [command] = await page.locator(".finding pre", { hasText: "defrag" }).allInnerTexts();
    // An election can interrupt the commands.
    if (command) shell(`${command} || true`);
    await page.waitForResponse("**/api/overview");
  }
}

async function hang() {
  process.kill(Number(pid), "SIGSTOP");
  try {
    await page.getByText("This member does not report its state").waitFor();
    assert.equal(await healthy.count(), 0);
    // The request has not timed out yet.
    assert.equal(await page.getByText("The member does not respond.").count(), 0);
  } finally {
    process.kill(Number(pid), "SIGCONT");
  }
  await healthy.waitFor();
}

try {
  await page.goto(`${url}/console/`);
  await divergence();
  await liveKeys();
  await hang();
} finally {
  await browser.close();
}
