// The key browser in a real browser, against a real cluster: types, collections, groups and JSON.

import assert from "node:assert/strict";
import { test } from "node:test";

import { PATIENCE_MS, complaints, onEveryScreen, shoot, withBrowser } from "./browser.mjs";
import { Cluster, until } from "./cluster.mjs";
import { shows as showsOn } from "./steps.mjs";

const cluster = new Cluster(process.env.KVORUM_BIN ?? "kvorum");
let page;

withBrowser(cluster, (opened) => {
  page = opened;
});

const redis = (...words) => cluster.redis(1, ...words);
const address = (key) => cluster.ui(1, `keys?key=${encodeURIComponent(encodeURIComponent(key))}`);
const button = (name) => page.getByRole("button", { name, exact: true });
const store = (key, body) => fetch(`http://127.0.0.1:${cluster.ports(1).http}/v1/keyspaces/default/keys/${key}`, { method: "PUT", body });

const shows = (selector, expected) => showsOn(page, selector, expected);

test("keys are grouped by prefix, level by level", async () => {
  for (const key of ["app:user:10", "app:user:2", "app:conf/db", "app:conf/ui", "app:one:only", "app:", "alone", "%ff:1", "%ff:2"]) {
    assert.ok((await store(key, "v")).ok);
  }
  await page.goto(cluster.ui(1, "keys"));
  await shows(".list code", ["app:", "\\xff:1", "\\xff:2", "alone"]);
  await page.getByRole("link", { name: "app: 6 keys" }).click();
  await shows(".list code", ["app:conf/", "app:user:", "app:", "app:one:only"]);
  await page.getByRole("link", { name: "app:user: 2 keys" }).click();
  await page.getByRole("link", { name: "app:user:2" }).click();
  await shows(".list code", ["app:user:2", "app:user:10"]);
  assert.equal(await page.getByRole("searchbox").inputValue(), "app:user:");
  await page.getByRole("navigation", { name: "Prefix" }).getByRole("link", { name: "app:" }).click();
  await shows(".group code", ["app:conf/", "app:user:"]);
  await button("Flat").click();
  await shows(".list code", ["app:", "app:conf/db", "app:conf/ui", "app:one:only", "app:user:2", "app:user:10"]);
  await page.goBack();
  await shows(".list code", ["app:user:2", "app:user:10"]);
  await page.getByRole("searchbox").fill("");
  await page.getByRole("searchbox").pressSequentially("app:conf/d");
  await shows(".list code", ["app:conf/db"]);
});

test("a group says when its count is incomplete", async () => {
  assert.equal(redis("mset", ...Array.from({ length: 3200 }, (_, n) => [`many:${n}`, "v"]).flat()), "OK");
  await page.goto(cluster.ui(1, "keys?prefix=many"));
  await shows(".group span", ["at least 3\u202f000 keys"]);
  await button("Show more").click();
  await shows(".group span", ["3\u202f200 keys"]);
});

test("JSON is indented with its numbers, escapes and repeated keys as stored, and saved as it was", async () => {
  const stored = String.raw`{"id":12345678901234567890,"id":1.50,"s":"a \"{,:\u00e9\\","e":[ ],"n":[{"x":1e999}]}`;
  await store("document", stored);
  await page.goto(address("document"));
  const lines = ['"id": 12345678901234567890,', '"id": 1.50,', String.raw`"s": "a \"{,:\u00e9\\",`, '"e": [],', '"n": [', "  {", '    "x": 1e999', "  }", "]"];
  await shows("pre", [`{\n  ${lines.join("\n  ")}\n}`]);
  await button("Edit").click();
  await page.getByLabel("TTL in seconds").fill("5000");
  await button("Save").click();
  await button("Edit").waitFor();
  assert.equal(redis("get", "document"), stored);
  await store("deep", "[".repeat(100_000) + "]".repeat(100_000));
  await page.goto(address("deep"));
  await page.getByText("Only the beginning is shown.").waitFor();
});

test("a long value is downloaded once, and again when it changes", async () => {
  assert.ok((await store("long", "v".repeat(20 << 20))).ok);
  const statuses = [];
  const note = (response) => response.url().includes("/keys/long?") && statuses.push(response.status());
  page.on("response", note);
  await page.goto(address("long"));
  await page.getByText("Only the beginning is shown.").waitFor();
  await until("the next poll", PATIENCE_MS, async () => statuses.length >= 2);
  page.off("response", note);
  assert.deepEqual(statuses.slice(0, 2), [200, 304]);
  redis("setrange", "long", "0", "changed");
  await until("the change", PATIENCE_MS, async () => (await page.locator("pre.value").textContent()).startsWith("changed"));
  await page.getByText("20\u202f971\u202f520 bytes").first().waitFor();
  await page.getByText("This value is too long and cannot be edited here.").waitFor();
  assert.equal(await button("Edit").count(), 0);
  redis("del", "long");
});

test("each type has a badge, its size and its elements, which are no markup", async () => {
  const markup = "<img src=x>";
  for (const [type, command, words, count, cells] of [
    ["hash", "hset", [markup, '{"n":9007199254740993}'], "1 field", [markup, '{\n  "n": 9007199254740993\n}']],
    ["list", "rpush", [markup, ""], "2 elements", ["0", markup, "1", "empty"]],
    ["set", "sadd", [markup], "1 member", [markup]],
    ["zset", "zadd", ["inf", "last", "1.5", markup], "2 members", [markup, "1.5", "last", "inf"]],
    ["stream", "xadd", ["7-1", "to", markup, "job", "[1]"], "1 entry", ["7-1", `to${markup}job[\n  1\n]`]],
  ]) {
    redis(command, `typed:${type}`, ...words);
    await page.goto(cluster.ui(1, `keys?prefix=typed:${type}`));
    await page.getByRole("link", { name: `typed:${type} ${count} ${type}` }).click();
    await shows(".elements td:not(:last-child)", cells);
    await shows(".key .badge", [type]);
    await page.locator(".key").getByText(count, { exact: true }).waitFor();
    assert.equal(await page.locator("main img").count(), 0);
    assert.equal(await button("Edit").count(), 0);
  }
  await button("Text").click();
  await shows(".elements pre", [markup, "[1]"]);
});

test("a collection is paged, follows changes and shows its TTL", async () => {
  const values = Array.from({ length: 120 }, (_, n) => `v${n}`);
  redis("rpush", "queue", ...values);
  redis("expire", "queue", "36000");
  await page.goto(address("queue"));
  await shows(".elements pre", values.slice(0, 50));
  await page.getByText(/^in (9|10) h, /).waitFor();
  await button("Next").click();
  await button("Next").click();
  await shows(".elements pre", values.slice(100));
  assert.ok(await button("Next").isDisabled());
  await button("Previous").click();
  redis("lpop", "queue");
  await shows(".elements pre", values.slice(51, 101));
  await page.getByText("119 elements").waitFor();
});

test("the editor never replaces a collection, which can be deleted", async () => {
  await page.goto(cluster.ui(1, "keys?new=1"));
  await page.getByRole("textbox", { name: "Key" }).fill("queue");
  await button("Save").click();
  await page.getByText("Nothing was saved: a key of this name exists already, and holds a list.").waitFor();
  assert.equal(redis("llen", "queue"), "119");
  await button("Cancel").click();
  await page.goto(address("queue"));
  await button("Delete …").click();
  await button("Delete").click();
  await page.getByText("This key has no value.").waitFor();
  assert.equal(redis("exists", "queue"), "0");
});

test("groups and collections fit on wide and narrow screens", async () => {
  redis("hset", "typed:hash", "long".repeat(40), "x".repeat(400), "name", "Ada");
  const opened = (type) => [`keys-${type}`, `${address(`typed:${type}`)}&prefix=typed:`, `.key:has(.badge.${type}):has(.replicas) .elements pre`];
  await onEveryScreen([["keys-groups", cluster.ui(1, "keys?prefix=app:"), ".group"], ...["hash", "zset", "stream"].map(opened)]);
});

async function submit(opener, fields, action) {
  await button(opener).last().click();
  for (const [name, value] of Object.entries(fields)) {
    if (value.includes("\\x")) await page.locator(`dialog .bytes:has([name=${name}])`).getByLabel("Escapes").check();
    await page.locator(`dialog [name=${name}]`).fill(value);
  }
  await button(action).click();
  await page.locator("dialog").waitFor({ state: "detached" });
}

test("keys are found by pattern and type, and a TTL is set and removed", async () => {
  await page.goto(cluster.ui(1, "keys"));
  await page.getByRole("searchbox").fill("*ped:*set");
  await shows(".list code", ["typed:set", "typed:zset"]);
  await page.getByRole("combobox", { name: "Type" }).selectOption("zset");
  await shows(".list code", ["typed:zset"]);
  await page.locator(".list a").click();
  await button("Highest first").click();
  await shows("td[data-name=Score]", ["inf", "1.5"]);
  await submit("Set TTL …", { ttl: "37000" }, "Save");
  await shows(".list .muted", ["TTL 10 h", "2 members"]);
  await submit("Set TTL …", {}, "Remove the TTL");
  assert.equal(redis("ttl", "typed:zset"), "-1");
});

test("elements are added, changed and removed", async () => {
  for (const [create, words, added, changed] of [
    ["hset", ["a", "1"], { Field: "b\\xff", Value: "2" }, { Value: "77" }],
    ["rpush", ["a"], { Value: "a" }, { Value: "77" }],
    ["zadd", ["1", "a"], { Score: "2", Member: "b" }, { Score: "77" }],
    ["sadd", ["a"], { Member: "b" }],
    ["xadd", ["*", "a", "1"], { Field: "b", Value: "2" }],
  ]) {
    redis(create, create, ...words);
    await page.goto(address(create));
    await shows(".key h2", [create]);
    await submit("Add …", added, "Add");
    await button("Remove …").nth(1).waitFor();
    if (create === "hset") assert.match(redis("--no-raw", "hkeys", create), /"b\\xff"/);
    if (changed) {
      await submit("Change …", changed, "Save");
      await page.getByRole("cell", { name: "77", exact: true }).waitFor();
    }
    await submit("Remove …", {}, "Remove");
    await button("Remove …").nth(1).waitFor({ state: "detached" });
  }
});

test("fields and members are searched beyond the first page, and a match is removed", async () => {
  const names = [...Array.from({ length: 700 }, (_, n) => `m${n}`), "a\\b"];
  for (const [create, words, count, rest] of [
    ["hset", names.flatMap((name) => [name, "7"]), "hlen", ["7"]],
    ["zadd", names.flatMap((name) => ["7", name]), "zcard", ["7"]],
    ["sadd", names, "scard", []],
  ]) {
    const key = `searched:${create}`;
    redis(create, key, ...words);
    await page.goto(address(key));
    await shows(".key h2", [key]);
    for (const [typed, found] of [["*699", "m699"], ["a\\", "a\\b"]]) {
      await page.getByRole("textbox", { name: "Search" }).fill(typed);
      await shows(".elements td:not(:last-child)", [found, ...rest]);
    }
    await submit("Remove …", {}, "Remove");
    await page.getByText("No matches on this page.", { exact: true }).waitFor();
    assert.equal(redis(count, key), "700");
  }
});

test("a stream is newest first, with its groups and escaped control characters", async () => {
  redis("xadd", "events", "1-0", "f", "old");
  redis("xadd", "events", "2-0", "f", "a\u202eb\x07");
  redis("xgroup", "create", "events", "pending", "0");
  await page.goto(address("events"));
  await shows(".elements pre", [String.raw`a\xe2\x80\xaeb\x07`, "old"]);
  await shows("[aria-label='Consumer groups'] td", ["pending", "0", "0", "2", "0-0"]);
});

test("the console keeps bytes and digits, and tells the outcome of errors", async () => {
  await page.goto(cluster.ui(1, "console"));
  for (const [line, output] of [
    [String.raw`SET 'a b' "\xff<b>"`, "OK"],
    ['GET "a b"', String.raw`"\xff<b>"`],
    ["INCRBY big 9007199254740993", "(integer) 9007199254740993"],
    ["LPUSH big a", /WRONGTYPE.*nothing was executed/],
    ["BLPOP q 0", /would block.*nothing was executed/],
    [`EVAL "redis.call('DEL', KEYS[1]) return {err='ERR late'}" 1 big`, /late; .*the outcome is unknown/],
    ['GET "a', "quotes must"],
  ]) {
    await page.getByLabel("Command").fill(line);
    await button("Run").click();
    await page.locator("output").first().filter({ hasText: output }).waitFor();
  }
  await shoot(page, "console");
});

test("the overview says that there is no backup and no encryption", async () => {
  await page.goto(cluster.ui(1));
  await page.getByText("Last backup: none recorded · Encryption at rest on this node: off").waitFor();
});

test("no page has complained", () => assert.deepEqual(complaints, []));
