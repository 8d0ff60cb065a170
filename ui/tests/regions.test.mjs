// Regions in a real browser, against a real cluster.

import assert from "node:assert/strict";
import { test } from "node:test";

import { complaints, onEveryScreen, shoot, withBrowser } from "./browser.mjs";
import { Cluster, until } from "./cluster.mjs";

const cluster = new Cluster(process.env.KVORUM_BIN ?? "kvorum");
cluster.settings = (id) => ({ region: id === 3 ? "us" : "eu", zone: `z${id}` });
let page;

const get = async (path) => (await fetch(`http://127.0.0.1:${cluster.ports(1).http}${path}`)).json();
const keyspace = async (wanted) => (await get("/v1/keyspaces")).keyspaces.find(({ name }) => name === wanted);
const button = (name) => page.getByRole("button", { name, exact: true });
const row = (table, name) => page.getByRole("table", { name: table }).getByRole("row", { name });
const settled = () => until("the cluster is settled", 120_000, async () => (await get("/v1/cluster/rebalance")).settled);

async function confirm(action) {
  await button("Show plan").click();
  await button(action).waitFor();
  await shoot(page, `regions-${action}`);
  await button(action).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

withBrowser(cluster, async (opened) => {
  page = opened;
  await settled();
});

test("nodes show their region and zone", async () => {
  await page.goto(cluster.ui(1, "nodes"));
  await row("Nodes", /^node-3 .* us /).waitFor();
  await row("Membership", /^node-1 active eu z1/).waitFor();
  await row("Membership", /^node-3 active us z3/).waitFor();
});

test("a keyspace is created with regions and a leader region", async () => {
  await page.goto(cluster.ui(1, "keyspaces"));
  await button("New keyspace").click();
  await page.getByLabel("Name").fill("orders");
  await page.getByLabel("Replication factor").fill("1");
  const regions = page.getByLabel("Replicas per region");
  for (const wrong of ["eu", "eu=two", "eu=1, eu=2", "eu=2,", " "]) {
    await regions.fill(wrong);
    assert.match(await regions.evaluate((input) => input.validationMessage), /each region once/, wrong);
  }
  await regions.fill("us=1, eu = 2");
  assert.ok(await page.getByLabel("Replication factor").isDisabled());
  await page.getByLabel("Leader region").fill("eu");
  await confirm("Create");
  await row("Keyspaces", /^orders .* eu=2, us=1 leaders in eu/).waitFor();
  assert.equal((await keyspace("orders")).replication_factor, 3);
  await onEveryScreen([
    ["regions-keyspaces", cluster.ui(1, "keyspaces"), "[aria-label=Keyspaces]"],
    ["regions-nodes", cluster.ui(1, "nodes"), "[aria-label=Membership]"],
  ]);
});

test("emptying the fields clears both", async () => {
  await settled();
  await button("Alter orders").click();
  assert.equal(await page.getByLabel("Replicas per region").inputValue(), "eu=2, us=1");
  await page.getByLabel("Replicas per region").fill("");
  await page.getByLabel("Leader region").fill("");
  await confirm("Alter");
  await page.getByRole("columnheader", { name: "Regions" }).waitFor({ state: "detached" });
  assert.equal((await keyspace("orders")).leader_region, null);
});

test("an eventual keyspace offers the local levels", async () => {
  await button("Alter eventual").click();
  const offered = await page.locator("#levels option").evaluateAll((options) => options.map(({ value }) => value));
  assert.deepEqual(offered, ["one", "quorum", "all", "local_one", "local_quorum"]);
  await page.getByLabel("Read consistency").fill("local_one");
  await page.getByLabel("Write consistency").fill("local_quorum");
  await confirm("Alter");
  await row("Keyspaces", /^eventual .* local_one local_quorum/).waitFor();
});

test("no page has complained", () => assert.deepEqual(complaints, []));
