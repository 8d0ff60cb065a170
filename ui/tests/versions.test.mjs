// The UI in the middle of a rolling upgrade: nodes 1 and 2 are new, and node 3 runs KVORUM_OLD_BIN.

import assert from "node:assert/strict";
import { test } from "node:test";

import { complaints, open, shoot, withFreshPages } from "./browser.mjs";
import { BINARY, PASSWORD, SecureCluster, as } from "./secure.mjs";
import { CLUSTER_MS, becomes, button, keyPage, logIn, sent, settled, visit } from "./steps.mjs";

assert.ok(process.env.KVORUM_OLD_BIN, "KVORUM_OLD_BIN must name an older binary");
const cluster = new SecureCluster(process.env.KVORUM_OLD_BIN);
let page;

const redis = (...words) => cluster.redisAs("root", PASSWORD, ...words);

withFreshPages(cluster, (opened) => {
  page = opened;
}, async () => {
  await settled(cluster, as("root"));
  redis("set", "greeting", "old", "ex", "3600");
  redis("hset", "profile", "name", "old");
  for (const id of [1, 2]) {
    await cluster.kill(id);
    cluster.launch(id, BINARY);
    await cluster.serves(id);
    await settled(cluster, as("root"));
  }
});

async function enter(path) {
  await page.goto(cluster.ui(1, path));
  await logIn(page, "root", PASSWORD);
  await button(page, "Log out").waitFor();
}

test("the nodes show two versions", async () => {
  await enter("nodes");
  await becomes(async () => {
    const [first, second, third] = await page.locator("[data-name=Version]").allTextContents();
    return first !== undefined && first === second && first !== third;
  }, true);
});

test("every page loads, and the reports include the old node", async () => {
  await enter("");
  for (const path of ["nodes", "", "keyspaces", "keys", keyPage("profile"), "console", "pubsub", "repair", "activity", "log", "users"]) {
    await visit(page, path);
    assert.equal(await page.getByText("No report from").count(), 0, path);
    await shoot(page, `versions-${path.replace(/\?.*/, "-one")}`);
  }
  await page.goto(cluster.ui(1, "log?node=node-3"));
  await page.locator(".lines li").first().waitFor();
});

test("a string and a field are edited, and the expiry stays", async () => {
  const expiry = redis("pexpiretime", "greeting");
  await enter(keyPage("greeting"));
  await button(page, "Edit").click();
  await page.getByLabel("Value").fill("new");
  await sent(page, () => button(page, "Save").click());
  assert.deepEqual([redis("get", "greeting"), redis("pexpiretime", "greeting")], ["new", expiry]);
  await page.goto(cluster.ui(1, keyPage("profile")));
  await button(page, "Change …").click();
  await page.getByLabel("Value").fill("new");
  await sent(page, () => button(page, "Save").click());
  assert.equal(redis("hget", "profile", "name"), "new");
});

test("a logout ends the login on the other new node too, or says that it may not", async () => {
  const other = await open();
  await other.goto(cluster.ui(2));
  await logIn(other, "root", PASSWORD);
  await button(other, "Log out").waitFor();
  await enter("");
  await button(page, "Log out").click();
  await page.getByLabel("Password or token").waitFor({ timeout: CLUSTER_MS });
  if (!(await page.getByText("may stay logged in").isVisible())) await other.getByText("Your login has ended").waitFor();
  await page.reload();
  await page.getByLabel("Password or token").waitFor();
  await other.close();
});

test("no page has complained", () => assert.deepEqual(complaints, []));
