// Administration of keyspaces and nodes in a real browser, against a real cluster.

import assert from "node:assert/strict";
import { test } from "node:test";

import { complaints, onEveryScreen, shoot, withBrowser } from "./browser.mjs";
import { Cluster, until } from "./cluster.mjs";

const MOVES_MS = 120_000;

const cluster = new Cluster(process.env.KVORUM_BIN ?? "kvorum", { "evict-after": "10s" });
let page;

const get = async (path) => (await fetch(`http://127.0.0.1:${cluster.ports(1).http}${path}`)).json();
const orders = async () => (await get("/v1/keyspaces")).keyspaces.find(({ name }) => name === "orders");
const button = (name) => page.getByRole("button", { name, exact: true });
const member = (name) => page.getByRole("table", { name: "Membership" }).getByRole("row", { name });
const settled = () => until("the cluster is settled", MOVES_MS, async () => (await get("/v1/cluster/rebalance")).settled);

async function confirm(action) {
  await button(action).waitFor();
  await shoot(page, `plan-${action}`);
  await button(action).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

withBrowser(cluster, async (opened) => {
  page = opened;
  await settled();
});

test("a keyspace is created only as its plan showed it", async () => {
  await page.goto(cluster.ui(1, "keyspaces"));
  await button("New keyspace").click();
  await page.getByLabel("Name").fill("orders");
  await page.getByLabel("Partitions").fill("3");
  await button("Show plan").click();
  await page.getByRole("alert").getByText("power of two").waitFor();
  await page.getByLabel("Partitions").fill("");
  await button("Show plan").click();
  await button("Create").waitFor();
  await page.getByLabel("Redis database").fill("7");
  await button("Create").waitFor({ state: "detached" });
  assert.equal(await orders(), undefined);
  await button("Show plan").click();
  await confirm("Create");
  await page.getByRole("row", { name: /^orders strong/ }).waitFor();
  await until("it takes a write", MOVES_MS, async () => cluster.redis(1, "-n", "7", "set", "k", "v") === "OK");
});

test("a keyspace is split and altered", async () => {
  await button("Split orders").click();
  await page.getByLabel("Partitions").fill("4");
  await button("Show plan").click();
  await page.getByText("CROSSSLOT").waitFor();
  await confirm("Split");
  await until("it is split", MOVES_MS, async () => (await orders()).partitions === 4 && cluster.redis(1, "-n", "7", "get", "k") === "v");
  await button("Alter orders").click();
  await page.getByLabel("Read consistency").fill("safe");
  await page.getByLabel("Redis database").fill("");
  await button("Show plan").click();
  await confirm("Alter");
  const { read_consistency, database } = await orders();
  assert.deepEqual([read_consistency, database], ["safe", null]);
});

test("a keyspace is dropped only after its name is typed", async () => {
  await button("Drop orders").click();
  await page.getByLabel("Type orders to confirm").fill("order");
  assert.ok(await button("Drop").isDisabled());
  await page.getByLabel("Type orders to confirm").fill("orders");
  await confirm("Drop");
  await page.getByRole("row", { name: /^orders/ }).waitFor({ state: "detached" });
  assert.equal(await orders(), undefined);
  await page.goto(cluster.ui(1, "keys?ks=orders&key=k"));
  await page.getByText("There is no keyspace orders that you may use.").waitFor();
});

test("a drain below the replication factor is refused with the reason", async () => {
  await page.goto(cluster.ui(1, "nodes"));
  await button("Drain node-3").click();
  await page.getByRole("alert").getByText("replication factor").waitFor();
  assert.equal(await button("Drain").count(), 0);
  await page.keyboard.press("Escape");
  await page.getByRole("dialog").waitFor({ state: "detached" });
});

test("a joined node shows its zone, and is drained, undrained and removed", async () => {
  await cluster.join({ zone: "west" });
  await member(/^node-4 active west/).waitFor();
  await settled();
  await page.getByText("kvorum keyspace split default").waitFor();
  await button("Drain node-4").click();
  await page.getByRole("table", { name: "Planned moves" }).waitFor();
  assert.equal((await get("/v1/cluster/rebalance")).nodes[3].state, "active");
  await confirm("Drain");
  await member(/^node-4 drained/).waitFor({ timeout: MOVES_MS });
  await button("Undrain node-4").click();
  await confirm("Undrain");
  await member(/^node-4 active/).waitFor();
  await button("Remove node-4").click();
  assert.ok(await button("Remove").isDisabled());
  await page.getByLabel("Type node-4 to confirm").fill("node-4");
  await confirm("Remove");
  await member(/^node-4/).waitFor({ state: "detached", timeout: MOVES_MS });
  await page.getByText("Every partition is in place").waitFor({ timeout: MOVES_MS });
});

test("the overview is not green while an evicted node is dead", async () => {
  const id = await cluster.join();
  await settled();
  await page.goto(cluster.ui(1));
  await page.locator("h1.good").waitFor({ timeout: MOVES_MS });
  await cluster.kill(id);
  await until("it is evicted, and its replicas are rebuilt", MOVES_MS, async () => {
    const { nodes, moves } = await get("/v1/cluster/rebalance");
    const { state, vacant } = nodes.find((node) => node.id === id);
    return state === "evicted" && vacant && moves.length === 0;
  });
  await page.locator("h1.warning", { hasText: `there is no answer from node ${id}` }).waitFor();
  await page.locator(`[data-node="${id}"] .status`).getByText("down").waitFor();
  assert.equal(await page.locator(".brand .dot.warning").count(), 1);
  await shoot(page, "evicted-dead");
});

test("moves show their progress, blocked ones first, on every screen", async () => {
  const move = { keyspace: "eventual", from: [1, 2, 3], to: [1, 2, 4], stage: "queued", bytes: 4 << 20, copied_bytes: 0, blocked: null };
  const moves = Array.from({ length: 12 }, (_, partition) => ({ ...move, partition }));
  Object.assign(moves[10], { stage: "catch_up", copied_bytes: 1 << 20 });
  moves[11].blocked = "<b>node 4</b> is unreachable";
  const json = { ...(await get("/v1/cluster/rebalance")), settled: false, moves };
  await onEveryScreen([["keyspaces", cluster.ui(1, "keyspaces"), "[aria-label=Keyspaces]"], ["moves", cluster.ui(1, "nodes"), ".moves"]], {
    first: (screen) => screen.route("**/v1/cluster/rebalance", (route) => route.fulfill({ json })),
    last: async (screen) => {
      await screen.getByText("12 moves, about 47.0 MiB to copy. 1 running, 10 queued, 1 blocked.").waitFor();
      const rows = screen.locator(".moves tbody tr");
      assert.ok((await rows.first().innerText()).includes(moves[11].blocked));
      assert.equal(await rows.nth(1).locator("progress").evaluate((bar) => bar.position), 0.25);
      await screen.getByRole("button", { name: "Show all 12" }).click();
      await rows.nth(11).waitFor();
    },
  });
});

test("no page has complained", () => assert.deepEqual(complaints, []));
