// What services do with the client etcd3 of Node. Usage:
//
//   scenario.js HOST:PORT [--ca=FILE --cert=FILE --key=FILE] PART...
//
// Prints each part that is done, then "ok".
"use strict";

const { readFileSync } = require("fs");
const assert = require("assert");
const { Etcd3, EtcdLockFailedError } = require("etcd3");

const words = process.argv.slice(3);
const option = (name) => {
  const found = words.find((word) => word.startsWith(`--${name}=`));
  return found && found.slice(name.length + 3);
};
const ca = option("ca");
const credentials = ca && {
  rootCertificate: readFileSync(ca),
  certChain: readFileSync(option("cert")),
  privateKey: readFileSync(option("key")),
};
// Node rejects an IP address as the server name of a TLS connection.
const hosts = ca ? `https://${process.argv[2].replace("127.0.0.1", "localhost")}` : `http://${process.argv[2]}`;

const connect = (auth) => new Etcd3({ hosts, credentials, auth, dialTimeout: 20_000 });
const client = connect();

// Fails a step that should have ended by itself.
const soon = (promise, what) =>
  Promise.race([
    promise,
    new Promise((_, reject) => setTimeout(() => reject(new Error(`no ${what}`)), 20_000).unref()),
  ]);
const event = (emitter, name) => soon(new Promise((done) => emitter.once(name, (...all) => done(all))), name);

async function keys() {
  assert.strictEqual(await client.get("js/none").string(), null);
  await client.put("js/a").value("1");
  const first = (await client.get("js/a").exec()).kvs[0];
  assert.strictEqual(first.value.toString(), "1");
  assert.deepStrictEqual([first.version, first.create_revision], ["1", first.mod_revision]);
  assert.strictEqual((await client.put("js/a").value("2").getPrevious()).value.toString(), "1");
  assert.strictEqual(await client.get("js/a").revision(first.mod_revision).string(), "1");
  assert.strictEqual(await client.get("js/a").serializable(true).number(), 2);
  const bytes = Buffer.from([0, 255, 128, 10]);
  await client.put(Buffer.from("js/bytes")).value(bytes);
  assert.ok(bytes.equals(await client.get("js/bytes").buffer()));
  for (let i = 0; i < 5; i++) {
    await client.put(`js/p/${i}`).value(i);
  }
  assert.deepStrictEqual(await client.getAll().prefix("js/p/").numbers(), {
    "js/p/0": 0, "js/p/1": 1, "js/p/2": 2, "js/p/3": 3, "js/p/4": 4,
  });
  const down = await client.getAll().prefix("js/p/").sort("Key", "Descend").limit(2).keys();
  assert.deepStrictEqual(down, ["js/p/4", "js/p/3"]);
  assert.strictEqual(await client.getAll().prefix("js/p/").count(), 5);
  assert.deepStrictEqual(await client.getAll().inRange({ start: "js/p/1", end: "js/p/3" }).strings(), {
    "js/p/1": "1", "js/p/2": "2",
  });
  const old = await client.delete().key("js/a").getPrevious();
  assert.strictEqual(old[0].value.toString(), "2");
  assert.strictEqual((await client.delete().key("js/a")).deleted, "0");
  assert.strictEqual((await client.delete().prefix("js/p/")).deleted, "5");
  const space = client.namespace("js/space/");
  await space.put("x").value("y");
  assert.strictEqual(await client.get("js/space/x").string(), "y");
  assert.deepStrictEqual(await space.getAll().strings(), { x: "y" });
  await space.delete().all();
  assert.strictEqual(await client.get("js/space/x").exists(), false);
}

async function transactions() {
  await client.put("js/t").value("x");
  const yes = await client
    .if("js/t", "Value", "==", "x")
    .and("js/t", "Version", ">", 0)
    .and("js/t", "Create", "!=", 0)
    .and("js/t", "Mod", "<", 1_000_000_000)
    .then(client.put("js/t").value("y"), client.get("js/t"))
    .else(client.delete().key("js/t"))
    .commit();
  assert.strictEqual(yes.succeeded, true);
  assert.strictEqual(yes.responses[1].response_range.kvs[0].value.toString(), "y");
  const no = await client
    .if("js/t", "Value", "==", "x")
    .then(client.put("js/t").value("z"))
    .else(client.delete().key("js/t"))
    .commit();
  assert.strictEqual(no.succeeded, false);
  assert.strictEqual(no.responses[0].response_delete_range.deleted, "1");
  await client.put("js/counter").value(0);
  const increment = () =>
    client.stm({ retries: 100 }).transact(async (tx) => {
      await tx.put("js/counter").value((await tx.get("js/counter").number()) + 1);
    });
  await Promise.all(Array.from({ length: 8 }, increment));
  assert.strictEqual(await client.get("js/counter").number(), 8);
}

async function leases() {
  const lease = client.lease(60, { autoKeepAlive: false });
  await lease.put("js/l").value("v");
  const id = await lease.grant();
  assert.strictEqual((await client.get("js/l").exec()).kvs[0].lease, id);
  assert.strictEqual((await lease.keepaliveOnce()).TTL, "60");
  const left = await client.leaseClient.leaseTimeToLive({ ID: id, keys: true });
  assert.strictEqual(left.grantedTTL, "60");
  assert.deepStrictEqual(left.keys.map(String), ["js/l"]);
  await lease.revoke();
  assert.strictEqual(await client.get("js/l").exists(), false);
  const kept = client.lease(1);
  await kept.put("js/kept").value("v");
  await new Promise((done) => setTimeout(done, 2500));
  assert.strictEqual(await client.get("js/kept").exists(), true, "kept alive");
  kept.release();
  const gone = await client.watch().key("js/kept").create();
  await event(gone, "delete");
  await gone.cancel();
  const lost = client.lease(60);
  const lostId = await lost.grant();
  const losing = event(lost, "lost");
  await client.leaseClient.leaseRevoke({ ID: lostId });
  await lost.keepaliveOnce().catch(() => {});
  await losing;
}

async function watches() {
  const seen = [];
  const watcher = await client.watch().prefix("js/w/").withPreviousKV().create();
  const done = new Promise((enough) => {
    const see = (kind) => (kv, before) => {
      seen.push([kind, kv.key.toString(), kv.value.toString(), before ? before.value.toString() : null]);
      if (seen.length === 4) {
        enough();
      }
    };
    watcher.on("put", see("put"));
    watcher.on("delete", see("delete"));
  });
  const first = await client.put("js/w/1").value("a").exec();
  await client.put("js/w/1").value("b");
  await client.put("js/w/2").value("c");
  await client.delete().key("js/w/1");
  await soon(done, "four events");
  assert.deepStrictEqual(seen, [
    ["put", "js/w/1", "a", null],
    ["put", "js/w/1", "b", "a"],
    ["put", "js/w/2", "c", null],
    ["delete", "js/w/1", "", "b"],
  ]);
  await watcher.cancel();
  const past = client.watch().prefix("js/w/").startRevision(first.header.revision).only("delete").watcher();
  const [gone] = await event(past, "delete");
  assert.strictEqual(gone.key.toString(), "js/w/1");
  await past.cancel();
  // Many on one stream.
  const watchers = await Promise.all(
    Array.from({ length: 50 }, (_, i) => client.watch().key(`js/many/${i}`).create()),
  );
  const puts = watchers.map((one) => event(one, "put"));
  for (let i = 0; i < 50; i++) {
    await client.put(`js/many/${i}`).value(i);
  }
  const got = (await Promise.all(puts)).map(([kv]) => kv.value.toString());
  assert.deepStrictEqual(got, Array.from({ length: 50 }, (_, i) => String(i)));
  await Promise.all(watchers.map((one) => one.cancel()));
  const now = (await client.get("js/w/2").exec()).header.revision;
  await client.kv.compact({ revision: now });
  await assert.rejects(client.get("js/w/1").revision(2).string(), /required revision has been compacted/);
}

async function locks() {
  const lock = client.lock("js/lock").ttl(20);
  await lock.acquire();
  await assert.rejects(client.lock("js/lock").ttl(20).acquire(), EtcdLockFailedError);
  await lock.release();
  const value = await client.lock("js/lock").ttl(20).do(async () => "mine");
  assert.strictEqual(value, "mine");
}

async function elections() {
  const election = client.election("js/election", 20);
  const observer = await election.observe();
  const first = election.campaign("one");
  await event(first, "elected");
  assert.strictEqual(await election.leader(), "one");
  await first.proclaim("uno");
  assert.strictEqual(await election.leader(), "uno");
  const second = election.campaign("two");
  const turn = event(second, "elected");
  await first.resign();
  await turn;
  assert.strictEqual(await election.leader(), "two");
  while (observer.leader() !== "two") {
    await event(observer, "change");
  }
  await second.resign();
  await observer.cancel();
}

async function maintenance() {
  const status = await client.maintenance.status();
  assert.ok(status.version.startsWith("3."));
  assert.strictEqual((await client.cluster.memberList({})).members.length, 1);
  assert.deepStrictEqual((await client.maintenance.alarm({ action: "Get" })).alarms, []);
  await client.maintenance.defragment();
  assert.ok((await client.maintenance.hash()).hash > 0);
  const snapshot = await client.maintenance.snapshot();
  let size = 0;
  snapshot.on("data", (chunk) => (size += chunk.blob.length));
  await event(snapshot, "end");
  assert.ok(size > 16_000, `a snapshot of ${size} bytes`);
}

async function auth() {
  const root = client.user("root");
  await root.create("rootpw");
  await client.role("root").create();
  await root.addRole("root");
  const role = client.role("js");
  await role.create();
  await role.grant({ permission: "Readwrite", range: client.range({ prefix: "js/own/" }) });
  await role.grant({ permission: "Read", key: "js/shared" });
  const user = client.user("eve");
  await user.create("evepw");
  await user.addRole(role);
  await client.auth.authEnable();
  const admin = connect({ username: "root", password: "rootpw" });
  const eve = connect({ username: "eve", password: "evepw" });
  // With certificates of clients the name in it is the user, here one that is nobody's.
  const nobody = ca ? /permission denied/ : /user name is empty/;
  await assert.rejects(client.get("js/own/a").string(), nobody);
  await assert.rejects(connect({ username: "eve", password: "no" }).get("js/own/a").string(), /authentication failed/);
  await eve.put("js/own/a").value("1");
  assert.strictEqual(await eve.get("js/own/a").string(), "1");
  await admin.put("js/shared").value("s");
  assert.strictEqual(await eve.get("js/shared").string(), "s");
  await assert.rejects(eve.put("js/shared").value("t").exec(), /permission denied/);
  await assert.rejects(eve.get("js/other").string(), /permission denied/);
  await assert.rejects(eve.getUsers(), /permission denied/);
  const watcher = await eve.watch().prefix("js/own/").create();
  const put = event(watcher, "put");
  await admin.put("js/own/b").value("2");
  assert.strictEqual((await put)[0].value.toString(), "2");
  await watcher.cancel();
  const lease = eve.lease(30);
  await lease.put("js/own/leased").value("l");
  await lease.revoke();
  assert.deepStrictEqual((await admin.getUsers()).map((one) => one.name).sort(), ["eve", "root"]);
  assert.strictEqual((await admin.role("js").permissions()).length, 2);
  await admin.user("eve").removeRole("js");
  await assert.rejects(eve.get("js/own/a").string(), /permission denied/);
  await admin.auth.authDisable();
  assert.strictEqual(await client.get("js/own/a").string(), "1");
  for (const name of ["eve", "root"]) {
    await client.user(name).delete();
  }
  await client.role("js").delete();
  await client.role("root").delete();
  eve.close();
  admin.close();
}

const parts = { keys, transactions, leases, watches, locks, elections, maintenance, auth };

async function main() {
  for (const name of words.filter((word) => !word.startsWith("--"))) {
    await parts[name]();
    console.log(name);
  }
  client.close();
  console.log("ok");
}

main().then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
