// Consumers, cache limits, activity, the log, and unusual keys.

import assert from "node:assert/strict";
import { test } from "node:test";

import { complaints, shoot, withFreshPages } from "./browser.mjs";
import { Cluster } from "./cluster.mjs";
import { becomes, button, keyPage, rest, settled, shows } from "./steps.mjs";

const cluster = new Cluster(process.env.KVORUM_BIN ?? "kvorum");
let page;

withFreshPages(cluster, (opened) => {
  page = opened;
}, async () => {
  await settled(cluster);
  await rest(cluster, "POST", "/v1/keyspaces", { body: { name: "sharded", partitions: 4 } });
  await settled(cluster);
});

const redis = (...words) => cluster.redis(1, ...words);
const press = (name) => button(page, name).click();
const closed = () => page.locator("dialog").waitFor({ state: "detached" });
const textbox = (name) => page.getByRole("textbox", { name, exact: true });
const run = async (keyspace, ...command) => (await rest(cluster, "POST", `/v1/keyspaces/${keyspace}/command`, { body: { command } })).body.reply;

test("a group shows its consumers with idle times, and pages its pending entries", async () => {
  await run("default", "EVAL", "for n = 1, 60 do redis.call('XADD', KEYS[1], n .. '-0', 'f', 'v') end", "1", "orders");
  redis("xgroup", "create", "orders", "packers", "0");
  redis("xreadgroup", "group", "packers", "ann", "streams", "orders", ">");
  redis("xclaim", "orders", "packers", "bob", "0", "60-0", "idle", "11000000");
  await page.goto(cluster.ui(1, keyPage("orders")));
  await press("packers");
  const row = (table, name) => page.getByRole("table", { name: table, exact: true }).getByRole("row", { name });
  await row("Consumers", /^ann 59 \d+ s/).waitFor();
  await row("Pending entries", /^50-0 ann \d+ s 1$/).waitFor();
  await shoot(page, "consumers");
  const heights = await page.locator(".key .scroll").evaluateAll((tables) => tables.map(({ clientHeight }) => clientHeight));
  assert.ok(heights.length === 2 && heights.every((height) => height > 200), `the tables have no room: ${heights}`);
  await button(page, "Next").last().click();
  await row("Pending entries", "60-0 bob 3 h 2").waitFor();
  assert.equal(await row("Pending entries", /-0/).count(), 10);
});

test("the keys . and .. are opened, edited and deleted", async () => {
  for (const key of [".", ".."]) {
    redis("set", key, "old");
    await page.goto(cluster.ui(1, "keys"));
    await page.reload();
    await page.locator(".list a").filter({ has: page.getByText(key, { exact: true }) }).click();
    await press("Edit");
    await textbox("Value").fill("new");
    await press("Save");
    await shows(page, ".key pre", ["new"]);
    assert.equal(redis("get", key), "new");
    await press("Delete …");
    await press("Delete");
    await closed();
    assert.equal(redis("exists", key), "0");
  }
});

test("the empty key is opened, and deleted by selecting it", async () => {
  redis("set", "", "nameless");
  await page.goto(cluster.ui(1, "keys"));
  await page.locator(".list a", { hasText: "the empty key" }).click();
  await page.locator(".key pre", { hasText: '"nameless"' }).waitFor();
  await page.getByRole("checkbox", { name: "Select", exact: true }).check();
  await press("Delete 1 selected …");
  await press("Delete 1 key");
  await page.getByText("This key has no value.").waitFor();
  assert.equal(redis("exists", ""), "0");
});

test("a huge TTL is shown in years", async () => {
  redis("set", "forever", "v", "ex", "9000000000000000");
  await page.goto(cluster.ui(1, keyPage("forever")));
  await page.locator(".facts").getByText(/^in \d+ years$/).waitFor();
});

test("a keyspace's size limit and eviction policy are set, shown and removed", async () => {
  const limits = async () => {
    const { max_size = 0, eviction } = (await rest(cluster, "GET", "/v1/keyspaces")).body.keyspaces.find(({ name }) => name === "sharded");
    return [max_size, eviction];
  };
  const alter = async () => {
    await press("Show plan");
    await press("Alter");
    await closed();
  };
  await page.goto(cluster.ui(1, "keyspaces"));
  await press("Alter sharded");
  await page.getByLabel("Size limit").fill("2 parsecs");
  assert.match(await page.getByLabel("Size limit").evaluate((input) => input.validationMessage), /such as/);
  await page.getByLabel("Size limit").fill("1.5GiB");
  await page.getByLabel("Eviction policy").selectOption("allkeys-lru");
  await alter();
  await becomes(limits, [1.5 * 2 ** 30, "allkeys-lru"]);
  await page.getByRole("row", { name: /^sharded .* 1.50 GiB allkeys-lru/ }).waitFor();
  await press("Alter sharded");
  assert.equal(await page.getByLabel("Size limit").inputValue(), "1536MiB");
  await page.getByLabel("Size limit").fill("");
  await alter();
  await becomes(limits, [0, "allkeys-lru"]);
});

test("a big key is listed with its keyspace and size", async () => {
  await rest(cluster, "PUT", "/v1/keyspaces/eventual/keys/bulky", { body: { value: "x".repeat(300 << 10) } });
  await page.goto(cluster.ui(2, "activity"));
  await page.getByRole("table", { name: "Big keys" }).getByRole("row", { name: "bulky eventual 300 KiB" }).waitFor();
});

test("a slow command is found behind many short ones, by paging and by sorting", async () => {
  redis("config", "set", "slowlog-log-slower-than", "0");
  redis("eval", "for n = 1, 3000000 do end -- the slow one", "0");
  redis("-r", "40", "echo", "short");
  redis("config", "set", "slowlog-log-slower-than", "10000");
  await page.goto(cluster.ui(1, "activity?node=node-1"));
  const rows = page.getByRole("table", { name: "Slow Redis commands" }).locator("tbody tr");
  const slow = rows.filter({ hasText: "the slow one" });
  await becomes(() => rows.count(), 30);
  assert.equal(await slow.count(), 0);
  await button(page, "Next").first().click();
  await slow.waitFor();
  await press("Slowest first");
  await page.getByRole("button", { name: "Slowest first", pressed: true }).waitFor();
  await slow.waitFor();
  assert.ok(await button(page, "Previous").first().isDisabled());
});

test("the log's filters are in its address, and a node is found by its name", async () => {
  await page.goto(cluster.ui(1, "log"));
  await press("All");
  await page.getByRole("searchbox").fill("node-2");
  await page.reload();
  await page.getByRole("button", { name: "All", pressed: true }).waitFor();
  assert.equal(await page.getByRole("searchbox").inputValue(), "node-2");
  await page.locator(".lines li", { hasText: /node-1.*node 2 is alive/ }).first().waitFor();
  const lines = await page.locator(".lines li").allTextContents();
  assert.ok(lines.some((line) => /^[\d:]+node-2/.test(line)));
  assert.deepEqual(lines.filter((line) => !/node[- ]2/i.test(line)), []);
});

test("the console's history and a subscription survive a change of page", async () => {
  const visit = (name) => page.getByRole("link", { name, exact: true }).click();
  await page.goto(cluster.ui(1, "pubsub"));
  await press("Subscribe");
  await page.getByText(/^Subscribed/).waitFor();
  await visit("Console");
  await page.getByLabel("Command").fill("PUBLISH news meanwhile");
  await press("Run");
  await shows(page, "output", ["(integer) 1"]);
  await visit("Pub/Sub");
  await page.getByRole("cell", { name: "meanwhile" }).waitFor();
  await visit("Console");
  await page.getByLabel("Command").press("ArrowUp");
  assert.equal(await page.getByLabel("Command").inputValue(), "PUBLISH news meanwhile");
});

test("no page has complained", () => assert.deepEqual(complaints, []));
