// Every change is conditional on what the user saw, and touches only what they edited.

import assert from "node:assert/strict";
import { test } from "node:test";

import { complaints, shoot, withFreshPages } from "./browser.mjs";
import { Cluster, until } from "./cluster.mjs";
import { CLUSTER_MS, becomes, button, keyPage, loseReply, rest, sent, settled, shows } from "./steps.mjs";

const cluster = new Cluster(process.env.KVORUM_BIN ?? "kvorum");
let page;

withFreshPages(cluster, (opened) => {
  page = opened;
}, () => settled(cluster));

const redis = (...words) => cluster.redis(1, ...words);
const press = (name) => button(page, name).click();
const field = (name) => page.locator(`dialog [name="${name}"]`);
const closed = () => page.locator("dialog").waitFor({ state: "detached" });
const save = () => sent(page, () => press("Save"));

async function edit(key, text, keyspace) {
  await page.goto(cluster.ui(1, keyPage(key, keyspace)));
  await press("Edit");
  await page.getByLabel("Value").fill(text);
}

async function change(key, name, text) {
  await page.goto(cluster.ui(1, keyPage(key)));
  await shows(page, ".key h2", [key]);
  await button(page, "Change …").first().click();
  await field(name).fill(text);
}

test("a field or score that somebody else has changed is not overwritten unseen", async () => {
  for (const [key, name, write, read] of [
    ["profile", "Value", (value) => redis("hset", "profile", "f", value), () => redis("hget", "profile", "f")],
    ["board", "Score", (value) => redis("zadd", "board", value, "m"), () => redis("zscore", "board", "m")],
  ]) {
    write("0.1");
    await change(key, name, "3");
    write("2");
    await save();
    assert.equal(read(), "2");
    await shows(page, "dialog :is(del, ins)", ["0.1", "2"]);
    await shoot(page, `conflict-${key}`);
    await press("Keep mine, I have seen theirs");
    await save();
    await closed();
    assert.equal(read(), "3");
  }
});

test("a save does not bring back a removed field or a deleted key", async () => {
  redis("hset", "removed", "f", "1");
  await change("removed", "Value", "mine");
  redis("hset", "removed", "other", "1");
  redis("hdel", "removed", "f");
  await save();
  assert.equal(redis("hexists", "removed", "f"), "0");
  await page.getByText("The element no longer exists.").waitFor();
  await press("Add mine as a new element …");
  redis("del", "removed");
  await sent(page, () => press("Add"));
  assert.equal(redis("exists", "removed"), "0");
  await press("Create the key again");
  await closed();
  assert.equal(redis("hgetall", "removed"), "f\nmine");
});

test("Escape keeps a typed element", async () => {
  redis("hset", "escaped", "f", "1");
  await change("escaped", "Value", "mine");
  await page.keyboard.press("Escape");
  await page.keyboard.press("Escape");
  await save();
  assert.equal(redis("hget", "escaped", "f"), "mine");
});

test("a new collection gets the TTL and the pairs that were typed", async () => {
  await page.goto(cluster.ui(1, "keys?ks=default&new=1&key=brief"));
  await page.getByLabel("Holds a").selectOption("hash");
  await page.locator('[name="Field"]').fill("f");
  await page.getByLabel("Holds a").selectOption("string");
  await page.getByLabel("TTL").fill("6000");
  await page.getByLabel("Holds a").selectOption("hash");
  await save();
  assert.equal(redis("hexists", "brief", "f"), "1");
  assert.ok(Number(redis("ttl", "brief")) > 5000);
});

test("a keyspace that was replaced is not dropped unseen", async () => {
  const create = async () => assert.equal((await rest(cluster, "POST", "/v1/keyspaces", { body: { name: "twice" } })).status, 200);
  await create();
  await page.goto(cluster.ui(1, "keyspaces"));
  await press("Drop twice");
  await page.getByLabel("Type twice to confirm").fill("twice");
  assert.equal((await rest(cluster, "DELETE", "/v1/keyspaces/twice")).status, 200);
  await create();
  await button(page.locator("dialog"), "Drop").click();
  await page.getByText("has been dropped or replaced").waitFor();
  assert.ok((await rest(cluster, "GET", "/v1/keyspaces")).body.keyspaces.some(({ name }) => name === "twice"));
});

test("a field that has changed is not removed unseen", async () => {
  redis("hset", "kept", "f", "old");
  await page.goto(cluster.ui(1, keyPage("kept")));
  await press("Remove …");
  redis("hset", "kept", "f", "new");
  await sent(page, () => press("Remove"));
  assert.equal(redis("hget", "kept", "f"), "new");
  await press("Remove anyway");
  await closed();
  assert.equal(redis("exists", "kept"), "0");
});

test("in a list that has shifted, no other element is changed or removed", async () => {
  redis("rpush", "shifting", "first", "second", "third");
  await change("shifting", "Value", "mine");
  redis("lpop", "shifting");
  await save();
  await shows(page, "dialog :is(del, ins)", ["first", "second"]);
  await press("Cancel");
  await shows(page, ".elements pre", ["second", "third"]);
  await button(page, "Remove …").first().click();
  redis("lpop", "shifting");
  await press("Remove");
  await page.getByText("Nothing was removed.").waitFor();
  assert.ok(await button(page, "Remove").isDisabled());
  assert.equal(redis("lrange", "shifting", "0", "-1"), "third");
});

test("a conflict in an eventual keyspace shows what saving would change", async () => {
  const path = "/v1/keyspaces/eventual/keys/shared";
  await rest(cluster, "PUT", path, { body: { value: "red old" } });
  await edit("shared", "red mine", "eventual");
  await rest(cluster, "PUT", path, { body: { value: "blue old" } });
  await press("Save");
  await shows(page, ".key :is(del, ins)", ["red", "blue"]);
  await press("What mine would change");
  await shows(page, ".key ins", ["red", "mine"]);
  assert.equal((await rest(cluster, "GET", path)).body.value, "blue old");
});

test("a conflict shows a change far into a value, and the TTL", async () => {
  const start = "word ".repeat(2000);
  redis("set", "essay", `${start}old`);
  await edit("essay", "mine");
  redis("set", "essay", `${start}theirs`, "ex", "37000");
  await save();
  await page.getByText("Nothing was saved.").waitFor();
  assert.match(await page.getByRole("alert").innerText(), /theirs\n[^]*It now expires in 10 h.*Before: never/);
  await shows(page, ".key :is(del, ins)", ["old", "theirs"]);
  await shoot(page, "conflict-string");
});

test("saving a string leaves its expiry exactly as it is, in both modes", async () => {
  for (const keyspace of ["default", "eventual"]) {
    const path = `/v1/keyspaces/${keyspace}/keys/session`;
    await rest(cluster, "PUT", `${path}?ttl_ms=3600000`, { body: { value: "old" } });
    const { expires_at_ms } = (await rest(cluster, "GET", path)).body;
    await edit("session", "new", keyspace);
    await save();
    const { body } = await rest(cluster, "GET", path);
    assert.deepEqual([body.value, body.expires_at_ms], ["new", expires_at_ms]);
    await press("Edit");
    await page.getByLabel("Remove the expiry").check();
    await save();
    assert.equal((await rest(cluster, "GET", path)).body.expires_at_ms, undefined);
  }
});

test("taking their value keeps the TTL that they set", async () => {
  redis("set", "taken", "old");
  await edit("taken", "mine");
  redis("set", "taken", "theirs", "ex", "3600");
  const expiry = redis("pexpiretime", "taken");
  await save();
  await press("Take theirs");
  assert.equal(await page.getByLabel("Value").inputValue(), "theirs");
  await page.getByLabel("Value").fill("theirs and mine");
  await save();
  assert.deepEqual([redis("get", "taken"), redis("pexpiretime", "taken")], ["theirs and mine", expiry]);
});

test("Enter in the TTL dialog keeps the TTL, and a changed TTL is not replaced unseen", async () => {
  redis("set", "lease", "v", "ex", "37000");
  await page.goto(cluster.ui(1, keyPage("lease")));
  await press("Set TTL …");
  await field("ttl").press("Enter");
  assert.notEqual(await field("ttl").evaluate((input) => input.validationMessage), "");
  await page.getByRole("dialog").getByText(/^Expires: in 10 h/).waitFor();
  assert.ok(Number(redis("ttl", "lease")) > 36_000);
  redis("expire", "lease", "73000");
  await field("ttl").fill("5000");
  await save();
  await page.getByRole("dialog").getByText(/^Expires: in 20 h/).waitFor();
  assert.ok(Number(redis("ttl", "lease")) > 72_000);
  await save();
  await closed();
  assert.ok(Number(redis("ttl", "lease")) <= 5000);
});

test("changing a hash field keeps its TTL, which is shown", async () => {
  redis("hset", "otp", "code", "1");
  redis("hexpire", "otp", "37000", "fields", "1", "code");
  const expiry = () => redis("hpexpiretime", "otp", "fields", "1", "code");
  const before = expiry();
  await change("otp", "Value", "2");
  await save();
  assert.deepEqual([redis("hget", "otp", "code"), expiry()], ["2", before]);
  await shows(page, "td[data-name=TTL]", ["10 h"]);
});

test("the keyspace follows the user into the console, also by way of other pages", async () => {
  redis("set", "twin", "default");
  await rest(cluster, "PUT", "/v1/keyspaces/eventual/keys/twin", { body: { value: "eventual" } });
  await page.goto(cluster.ui(1, "keys"));
  await press("eventual");
  await page.getByRole("link", { name: "Overview", exact: true }).click();
  await page.reload();
  await page.getByRole("link", { name: "Console" }).click();
  await page.getByLabel("Command").fill("DEL twin");
  await sent(page, () => press("Run"));
  assert.equal(redis("get", "twin"), "default");
  assert.equal((await rest(cluster, "GET", "/v1/keyspaces/eventual/keys/twin")).status, 404);
});

test("Enter in the name of a field or member adds no newline", async () => {
  for (const [create, words, name, read] of [["hset", ["a", "1"], "Field", "hexists"], ["sadd", ["a"], "Member", "sismember"]]) {
    redis(create, `enter:${create}`, ...words);
    await page.goto(cluster.ui(1, keyPage(`enter:${create}`)));
    await shows(page, ".key h2", [`enter:${create}`]);
    await press("Add …");
    await field(name).fill("name");
    await field(name).press("Enter");
    await becomes(() => redis(read, `enter:${create}`, "name"), "1");
    await closed();
  }
});

test("JSON keeps its backslashes in the editor of an element", async () => {
  const json = String.raw`{"path":"C:\\new","byte":"\\x41"}`;
  redis("hset", "json", "f", "old");
  await change("json", "Value", json);
  await save();
  assert.equal(redis("hget", "json", "f"), json);
  await closed();
  await press("Change …");
  assert.equal(await field("Value").inputValue(), json);
});

test("a draft stays when a worker pops the last element of its list", async () => {
  redis("rpush", "jobs", "job");
  await change("jobs", "Value", "my long draft");
  redis("lpop", "jobs");
  await page.getByText("This key has no value.").waitFor();
  assert.equal(await field("Value").inputValue(), "my long draft");
  await save();
  await page.getByText("The element no longer exists.").waitFor();
  assert.equal(redis("exists", "jobs"), "0");
});

test("a draft stays when another key or page is opened, until it is cancelled", async () => {
  redis("mset", "first", "1", "second", "2");
  await edit("first", "my long draft");
  await page.locator(".list").getByRole("link", { name: "second" }).click();
  await shows(page, ".key pre", ["2"]);
  await page.locator(".list").getByRole("link", { name: "first" }).click();
  assert.equal(await page.getByLabel("Value").inputValue(), "my long draft");
  await page.getByRole("link", { name: "Nodes" }).click();
  await page.getByRole("link", { name: "Keys", exact: true }).click();
  await page.getByRole("link", { name: "first in default" }).click();
  await press("Cancel");
  await press("Edit");
  assert.equal(await page.getByLabel("Value").inputValue(), "1");
});

test("a key that has changed since the question is deleted only on request", async () => {
  redis("set", "counter", "1");
  await page.goto(cluster.ui(1, keyPage("counter")));
  await press("Delete …");
  redis("incr", "counter");
  await shows(page, ".key pre", ["2"]);
  await sent(page, () => press("Delete"));
  assert.equal(redis("get", "counter"), "2");
  await button(page, "Delete anyway").waitFor();
  redis("incr", "counter");
  await press("Delete anyway");
  await closed();
  assert.equal(redis("exists", "counter"), "0");
});

test("a lost reply leaves the outcome unknown, and a retry blames nobody", async () => {
  redis("set", "lost", "old");
  await edit("lost", "mine");
  await loseReply(page, "PUT");
  await press("Save");
  assert.match(await page.getByRole("alert").innerText(), /may have been made; the outcome is unknown/);
  assert.equal(redis("get", "lost"), "mine");
  await press("Save");
  await page.getByText("The key already holds your value").waitFor();
});

test("an existing name and an expiry are not blamed on another client", async () => {
  redis("set", "taken-name", "old");
  await page.goto(cluster.ui(1, "keys?new=1"));
  await page.getByRole("textbox", { name: "Key", exact: true }).fill("taken-name");
  await save();
  assert.match(await page.getByRole("alert").innerText(), /a key of this name exists already/);
  assert.equal(redis("get", "taken-name"), "old");
  await press("Cancel");

  // The key must outlive the opening of its editor, however slow the machine is.
  let seconds = 1;
  await until("the editor is open on a key that has not expired", CLUSTER_MS, async () => {
    redis("set", "brief", "old", "ex", String((seconds *= 2)));
    await page.goto(cluster.ui(1, keyPage("brief")));
    await page.reload();
    await button(page, "Edit").click({ timeout: seconds * 1000 });
    return true;
  });
  await page.getByLabel("Value").fill("mine");
  await becomes(() => redis("exists", "brief"), "0", CLUSTER_MS);
  await save();
  assert.match(await page.getByRole("alert").innerText(), /The key has expired/);
});

test("a save during which the leader is killed tells the truth, and keeps the draft", async () => {
  redis("set", "failover", "old");
  const { leader } = (await rest(cluster, "GET", "/v1/layout?keyspace=default")).body.partitions[0];
  const node = (leader % 3) + 1;
  await page.goto(cluster.ui(node, keyPage("failover")));
  await press("Edit");
  await page.getByLabel("Value").fill("mine");
  // A leader that hangs cannot answer before it is killed.
  cluster.pause(leader);
  await Promise.all([page.waitForRequest((request) => request.method() === "PUT"), press("Save")]);
  await cluster.kill(leader);
  const done = page.getByText(/^Saved\.$|already holds your value/);
  await done.or(page.locator("form [role=alert]")).waitFor();
  const end = Date.now() + CLUSTER_MS;
  while (!(await done.isVisible())) {
    assert.match(await page.locator("form [role=alert]").innerText(), /nothing was executed|the outcome is unknown/);
    assert.equal(await page.getByLabel("Value").inputValue(), "mine");
    assert.ok(Date.now() < end, "the save never succeeds");
    await sent(page, () => press("Save"));
    await done.or(page.locator("form [role=alert]")).waitFor();
  }
  assert.equal(cluster.redis(node, "get", "failover"), "mine");
});

test("no page has complained", () => assert.deepEqual(complaints, []));
