// Every page from a phone to a wide screen, and by keyboard.

import assert from "node:assert/strict";
import { test } from "node:test";

import { complaints, fits, onEveryScreen, shoot, withFreshPages } from "./browser.mjs";
import { PASSWORD, SecureCluster, as } from "./secure.mjs";
import { becomes, button, keyPage, logIn, rest, settled, shows } from "./steps.mjs";

const cluster = new SecureCluster();
let page;

const redis = (...words) => cluster.redisAs("root", PASSWORD, ...words);

withFreshPages(cluster, (opened) => {
  page = opened;
}, async () => {
  await settled(cluster, as("root"));
  const body = { name: "sessions-of-the-shop", max_size: 2 ** 31, eviction: "allkeys-lru", database: 5 };
  assert.equal((await rest(cluster, "POST", "/v1/keyspaces", { body, headers: as("root") })).status, 200);
  redis("config", "set", "slowlog-log-slower-than", "0");
  redis("mset", "user:1", '{"name":"Ada","year":1815}', "user:2", "Grace", "a-key-with-a-name-that-is-much-longer-than-a-phone-is-wide", "v");
  redis("hset", "profile", "name", "Ada", "long".repeat(30), "x".repeat(300));
  redis("hexpire", "profile", "37000", "fields", "1", "name");
  redis("xadd", "orders", "*", "item", "milk", "count", "2");
  redis("xgroup", "create", "orders", "packers", "0");
  redis("config", "set", "slowlog-log-slower-than", "10000");
});

async function enter(tab, path = "") {
  await tab.goto(cluster.ui(1, path));
  await logIn(tab, "root", PASSWORD);
  await button(tab, "Log out").waitFor();
}

const PAGES = [
  ["overview", "", "canvas"],
  ["nodes", "nodes", ".ring"],
  ["keyspaces", "keyspaces", "[aria-label=Keyspaces]"],
  ["keys", "keys", ".list a"],
  ["string", keyPage("user:1"), ".replicas"],
  ["hash", keyPage("profile"), "[data-name=TTL]"],
  ["stream", keyPage("orders"), "[aria-label='Consumer groups']"],
  ["new-key", "keys?new=1", "textarea"],
  ["console", "console", ".console input"],
  ["pubsub", "pubsub", "textarea"],
  ["repair", "repair", ".chunks"],
  ["activity", "activity", "[aria-label='Slow Redis commands']"],
  ["log", "log", ".lines li"],
  ["users", "users?user=root", "[aria-label=Roles]"],
];

test("every page fits, without broken words or controls off the screen", async () => {
  await onEveryScreen(PAGES.map(([name, path, content]) => [name, cluster.ui(1, path), content]), { first: enter });
});

test("dialogs fit on a phone", async () => {
  await page.setViewportSize({ width: 320, height: 640 });
  await enter(page);
  for (const [name, path, opener] of [
    ["alter", "keyspaces", "Alter default"],
    ["element", keyPage("orders"), "Add …"],
    ["matches", "keys?prefix=user", "Delete all matches …"],
    ["role", "users", "New role"],
  ]) {
    await page.goto(cluster.ui(1, path));
    await button(page, opener).click();
    await page.getByRole("dialog").waitFor();
    await fits(page, name);
    await shoot(page, `dialog-${name}`);
    await page.keyboard.press("Escape");
    await page.getByRole("dialog").waitFor({ state: "detached" });
  }
});

test("another page begins at its top", async () => {
  await page.setViewportSize({ width: 1280, height: 300 });
  await enter(page, "nodes");
  await page.locator(".ring").scrollIntoViewIfNeeded();
  assert.ok((await page.evaluate(() => window.scrollY)) > 0);
  await page.getByRole("link", { name: "Overview", exact: true }).click();
  await page.locator(".cards").waitFor();
  assert.equal(await page.evaluate(() => window.scrollY), 0);
});

test("a key is found, opened and given a TTL by keyboard, and the focus returns", async () => {
  const focused = () => page.evaluate(() => document.activeElement.textContent);
  const tabTo = async (text) => {
    for (let tabs = 0; tabs < 20 && (await focused()) !== text; tabs += 1) await page.keyboard.press("Tab");
    assert.equal(await focused(), text);
  };
  await enter(page, "keys");
  await page.getByRole("searchbox").waitFor();
  await page.keyboard.press("/");
  await page.keyboard.type("user:2");
  await page.keyboard.press("Enter");
  await shows(page, ".key pre", ["Grace"]);
  await tabTo("Set TTL …");
  await page.keyboard.press("Enter");
  await page.getByRole("dialog").waitFor();
  await page.keyboard.type("5000");
  await page.keyboard.press("Enter");
  await page.getByRole("dialog").waitFor({ state: "detached" });
  assert.ok(Number(redis("ttl", "user:2")) > 4000);
  await becomes(focused, "Set TTL …");
});

test("no page has complained", () => assert.deepEqual(complaints, []));
