// A short run through the whole UI, which slow.sh makes in Firefox.
//
// Playwright's driver for a stock Firefox never ends a `goto` that changes only the fragment, so this uses `visit`.

import assert from "node:assert/strict";
import { test } from "node:test";

import { complaints, fits, withBrowser } from "./browser.mjs";
import { PASSWORD, SecureCluster, as } from "./secure.mjs";
import { button, keyPage, logIn, settled, shows, visit } from "./steps.mjs";

const cluster = new SecureCluster();
let page;

const redis = (...words) => cluster.redisAs("root", PASSWORD, ...words);
const press = (name) => button(page, name).click();

withBrowser(cluster, async (opened) => {
  page = opened;
  await settled(cluster, as("root"));
  redis("mset", "greeting", "old", "tmp:1", "v", "tmp:2", "v");
  redis("hset", "profile", "name", "old");
});

test("a wrong password is told, and the right one logs in", async () => {
  await page.goto(cluster.ui(1));
  assert.match(await page.evaluate(() => navigator.userAgent), /Firefox/);
  await logIn(page, "root", "typo");
  await page.getByText("You are not logged in").waitFor();
  await logIn(page, "root", PASSWORD);
  await page.locator("h1.good").waitFor();
});

test("every page loads and fits", async () => {
  for (const path of ["nodes", "", "keyspaces", "keys", keyPage("profile"), "console", "pubsub", "repair", "activity", "log", "users", "metrics"]) {
    await visit(page, path);
    for (const width of [375, 900, 1400]) {
      await page.setViewportSize({ width, height: 800 });
      await fits(page, path);
    }
  }
});

test("a conflict shows its difference, and is resolved", async () => {
  await visit(page, keyPage("greeting"));
  await press("Edit");
  await page.getByLabel("Value").fill("mine");
  redis("set", "greeting", "theirs");
  await press("Save");
  await shows(page, ".key :is(del, ins)", ["old", "theirs"]);
  await press("Keep mine, I have seen theirs");
  await press("Save");
  await shows(page, ".key pre", ["mine"]);
  assert.equal(redis("get", "greeting"), "mine");
});

test("a field is changed, and keys are deleted by prefix", async () => {
  await visit(page, `${keyPage("profile")}&prefix=tmp:`);
  await press("Change …");
  await page.getByLabel("Value").fill("new");
  await press("Save");
  await shows(page, ".elements pre", ["new"]);
  await press("Delete all matches …");
  await page.getByLabel("Type default to confirm").fill("default");
  await press("Delete 2 keys");
  await page.getByText("Deleted 2 keys.").waitFor();
  assert.equal(redis("dbsize"), "2");
});

test("a message is received, and the user logs out", async () => {
  await visit(page, "pubsub");
  await press("Subscribe");
  await page.getByText(/^Subscribed/).waitFor();
  assert.equal(redis("publish", "news", "hello"), "1");
  await page.getByRole("cell", { name: "hello" }).waitFor();
  await press("Log out");
  await page.getByLabel("Password or token").waitFor();
});

test("no page has complained", () => assert.deepEqual(complaints, []));
