// Deleting many keys, creating collections, and editing binary and large values, each without harm to other data.

import assert from "node:assert/strict";
import { test } from "node:test";

import { complaints, shoot, withFreshPages } from "./browser.mjs";
import { Cluster, until } from "./cluster.mjs";
import { CLUSTER_MS, button, keyPage, loseReply, rest, settled, shows } from "./steps.mjs";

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

async function fill(keyspace, keys) {
  const operations = keys.map((key) => ({ op: "put", key, value: "v" }));
  await until("the keys are written", CLUSTER_MS, async () => {
    return (await rest(cluster, "POST", `/v1/keyspaces/${keyspace}/batch`, { body: { operations } })).body.results.every(({ error }) => !error);
  });
}

test("keys are deleted by pattern in every kind of keyspace, exactly those that were counted", async () => {
  for (const [keyspace, count] of [["default", 1100], ["eventual", 40], ["sharded", 40]]) {
    await fill(keyspace, [...Array.from({ length: count }, (_, n) => `tmp:${n}:x`), "tmp:keep"]);
    await page.goto(cluster.ui(1, `keys?ks=${keyspace}&match=tmp:*:x`));
    await page.getByRole("button", { name: keyspace, pressed: true }).waitFor();
    await press("Delete all matches …");
    const keys = `${count.toLocaleString("en-US").replace(",", "\u202f")} keys`;
    assert.ok(await button(page, `Delete ${keys}`).isDisabled());
    await fill(keyspace, ["tmp:late:x"]);
    await page.getByLabel(`Type ${keyspace} to confirm`).fill(keyspace);
    await shoot(page, "delete-matches");
    await press(`Delete ${keys}`);
    await page.getByText(`Deleted ${keys}.`).waitFor();
    assert.deepEqual((await run(keyspace, "KEYS", "tmp:*")).toSorted(), ["tmp:keep", "tmp:late:x"]);
    await shows(page, ".list code", ["tmp:late:x"]);
  }
});

test("selected keys are deleted, and one that is gone is not counted", async () => {
  await fill("default", ["pick1", "pick2", "pick3"]);
  await page.goto(cluster.ui(1, "keys?prefix=pick"));
  await page.getByLabel("Select all").check();
  await page.getByLabel("Select pick2").uncheck();
  await press("Delete 2 selected …");
  redis("del", "pick3");
  await press("Delete 2 keys");
  await page.getByText("Deleted 1 key. 1 key no longer existed.").waitFor();
  assert.equal(redis("keys", "pick*"), "pick2");
});

test("a deletion of many keys stops at a lost reply, and accounts for every key", async () => {
  await fill("default", Array.from({ length: 600 }, (_, n) => `half:${n}`));
  await page.goto(cluster.ui(1, "keys?prefix=half"));
  await press("Delete all matches …");
  await page.getByLabel("Type default to confirm").fill("default");
  await loseReply(page, "POST");
  await press("Delete 600 keys");
  await page.getByRole("alert").getByText("For 500 keys the outcome is unknown. 100 keys were not deleted.").waitFor();
  assert.equal((await run("default", "KEYS", "half:*")).length, 100);
});

test("a collection of each type is created, but never added to by that", async () => {
  const create = async (name, type, fields) => {
    await page.goto(cluster.ui(1, "keys?new=1"));
    await textbox("Key").fill(name);
    await page.getByLabel("Holds a").selectOption(type);
    if (type === "stream") await press("Another field");
    for (const [label, value] of Object.entries(fields)) await textbox(label).fill(value);
    await shoot(page, `new-${type}`);
    await press("Save");
  };
  for (const [type, fields, read, expected] of [
    ["hash", { Field: "f", Value: "v" }, ["hgetall"], /^f\nv$/],
    ["list", { Value: "v" }, ["lrange", "0", "-1"], /^v$/],
    ["set", { Member: "m" }, ["smembers"], /^m$/],
    ["zset", { Score: "-inf", Member: "m" }, ["zscore", "m"], /^-inf$/],
    ["stream", { Field: "a", Value: "1", "Field 2": "b", "Value 2": "2" }, ["xrange", "-", "+"], /^\d+-0\na\n1\nb\n2$/],
  ]) {
    await create(`new:${type}`, type, fields);
    await shows(page, ".key .badge", [type]);
    assert.match(redis(read[0], `new:${type}`, ...read.slice(1)), expected);
  }
  await create("new:list", "list", { Value: "again" });
  await page.getByText("a key of this name exists already").waitFor();
  assert.equal(redis("llen", "new:list"), "1");
});

test("a binary string and a large element are edited", async () => {
  const command_base64 = ["SET", "binary", "\xff\x00\\\r\n"].map((word) => btoa(word));
  await rest(cluster, "POST", "/v1/keyspaces/default/command", { body: { command_base64 } });
  await page.goto(cluster.ui(1, keyPage("binary")));
  await press("Edit");
  await textbox("Value").fill(`${await textbox("Value").inputValue()}\\xfe`);
  await press("Save");
  await page.getByText("Saved.").waitFor();
  assert.equal(atob((await run("default", "GET", "binary")).base64), "\xff\x00\\\r\n\xfe");

  const large = `${"x".repeat(99)}\n`.repeat(9000);
  await run("default", "HSET", "large", "f", large);
  await page.goto(cluster.ui(1, keyPage("large")));
  await press("Change …");
  await textbox("Value").press("Control+End");
  await page.keyboard.insertText("end");
  await press("Save");
  await closed();
  assert.ok((await run("default", "HGET", "large", "f")) === `${large}end`);
});

test("no page has complained", () => assert.deepEqual(complaints, []));
