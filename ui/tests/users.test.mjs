// Users in a real browser, against a cluster that asks who people are.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { PATIENCE_MS, close, complaints, launch, onEveryScreen, open } from "./browser.mjs";
import { until } from "./cluster.mjs";
import { PASSWORD, SecureCluster } from "./secure.mjs";

const cluster = new SecureCluster();
let page;

const kvorum = (words) => cluster.kvorum(words);
const redis = (user, password, ...words) => cluster.redisAs(user, password, ...words);

/** How the node answers a user. */
async function status(user, method, path, body) {
  const authorization = `Basic ${btoa(`${user}:${PASSWORD}`)}`;
  const address = `http://127.0.0.1:${cluster.ports(1).http}${path}`;
  return (await fetch(address, { method, headers: { authorization }, body: JSON.stringify(body) })).status;
}

/** Opens a page of the UI as a user, or with a token as nobody in particular. */
async function logIn(own, user, secret, path = "") {
  await own.goto(cluster.ui(1, path));
  await own.getByLabel("User").fill(user);
  await own.getByLabel("Password or token").fill(secret);
  await own.getByRole("button", { name: "Log in" }).click();
}

before(async () => {
  kvorum(["role", "add", "shop", "--keyspace", "default", "--prefix", "cart:", "--allow", "read,write,scan"]);
  await cluster.start();
  await launch();
  page = await open();
  await logIn(page, "root", PASSWORD);
});

after(async () => {
  await close();
  await cluster.stop();
});

test("an administrator adds a user, by keyboard alone, who can write where its role allows", async () => {
  await page.getByRole("link", { name: "Users" }).click();
  await page.getByRole("link", { name: "Add a user" }).press("Enter");
  await page.getByLabel("Name").waitFor();
  await page.keyboard.type("bob");
  await page.keyboard.press("Tab");
  await page.keyboard.type(PASSWORD);
  const shop = page.getByRole("checkbox", { name: "shop" });
  for (let tabs = 0; tabs < 9 && !(await shop.evaluate((box) => box === document.activeElement)); tabs += 1) {
    await page.keyboard.press("Tab");
  }
  await page.keyboard.press("Space");
  await page.keyboard.press("Enter");
  await page.getByText("bob was added.").waitFor();
  await page.getByRole("row", { name: /^bob shop password, token/ }).waitFor();
  assert.equal(redis("bob", PASSWORD, "set", "cart:1", "v"), "OK");
  assert.match(redis("bob", PASSWORD, "set", "other:1", "v"), /^NOPERM/);
});

test("who may not do everything sees no users, and is refused by the node", async () => {
  const own = await open();
  await logIn(own, "bob", "wrong", "users");
  await own.getByRole("alert").waitFor();
  await logIn(own, "bob", PASSWORD, "users");
  await own.getByText("Managing users requires admin permissions").waitFor();
  assert.equal(await own.getByRole("link", { name: "Users" }).count(), 0);
  await own.close();
  assert.equal(await status("bob", "GET", "/v1/users"), 403);
  assert.equal(await status("bob", "PUT", "/v1/users/bob/roles", { roles: ["admin"] }), 403);
  assert.equal(await status("bob", "PUT", "/v1/users/eve", { roles: ["admin"] }), 403);
  assert.equal(await status("root", "GET", "/v1/users"), 200);
});

test("only the admin permission shows the commands on nodes and keyspaces", async () => {
  assert.equal(await status("root", "PUT", "/v1/users/op", { roles: ["operator"], password: PASSWORD }), 200);
  for (const [user, buttons] of [["op", 1], ["bob", 0]]) {
    const own = await open();
    await logIn(own, user, PASSWORD, "users");
    await own.getByText("Managing users requires admin permissions").waitFor();
    for (const [path, table, button] of [["nodes", "Membership", "Drain node-1"], ["keyspaces", "Keyspaces", "New keyspace"]]) {
      await own.goto(cluster.ui(1, path));
      await own.getByRole("table", { name: table }).waitFor();
      assert.equal(await own.getByRole("button", { name: button }).count(), buttons);
    }
    await own.close();
  }
});

test("an operator sees a slow command without its key and value", async () => {
  redis("root", PASSWORD, "config", "set", "slowlog-log-slower-than", "0");
  redis("root", PASSWORD, "APPEND", "secret", "secret");
  redis("root", PASSWORD, "config", "set", "slowlog-log-slower-than", "10000");
  const own = await open();
  await logIn(own, "op", PASSWORD, "activity");
  await own.getByText('APPEND ""').waitFor();
  const text = await own.locator("main").innerText();
  assert.ok(!text.includes("secret") && !text.includes(PASSWORD), text);
  await own.close();
});

test("pub/sub runs with the permissions of the logged-in user", async () => {
  const own = await open();
  assert.equal(redis("root", PASSWORD, "acl", "setuser", "sub", "on", `>${PASSWORD}`, "&cart.*", "+@pubsub"), "OK");
  await logIn(own, "sub", PASSWORD, "pubsub");
  assert.equal(await own.getByLabel("Subscribe to").inputValue(), "cart.*");
  await own.getByLabel("Subscribe to").fill("news");
  await own.getByRole("button", { name: "Subscribe" }).click();
  await own.getByRole("alert").getByText(/permission/i).waitFor();
  await own.getByRole("button", { name: "Log out" }).click();
  await own.getByLabel("Password or token").waitFor();
  await logIn(own, "root", PASSWORD, "pubsub");
  await own.getByLabel("Subscribe to").fill("news");
  await own.getByRole("button", { name: "Subscribe" }).click();
  await own.getByText(/^Subscribed/).waitFor();
  assert.equal(redis("root", PASSWORD, "publish", "news", "hello"), "1");
  await own.getByRole("cell", { name: "hello" }).waitFor();
  await own.close();
});

test("a token that is issued lets its user in until it is revoked", async () => {
  await page.getByRole("link", { name: "bob" }).click();
  await page.getByRole("button", { name: "Issue a token" }).click();
  await page.getByText("It is shown only now.").waitFor();
  const token = await page.locator(".command code").innerText();
  const answered = async () => {
    const headers = { authorization: `Bearer ${token}` };
    return (await fetch(`http://127.0.0.1:${cluster.ports(1).http}/v1/whoami`, { headers })).status;
  };
  assert.equal(await answered(), 200);
  const own = await open();
  await logIn(own, "", token);
  await own.locator("h1.good").waitFor();
  await own.close();
  await page.getByRole("button", { name: "Revoke it" }).click();
  await page.getByText("The token was revoked.").waitFor();
  assert.equal(await answered(), 401);
});

test("a user gets another password and other roles, and is removed after a question", async () => {
  await page.getByLabel("Password").fill("battery staple");
  await page.getByRole("button", { name: "Change password" }).click();
  await page.getByText("bob has a new password.").waitFor();
  assert.equal(redis("bob", "battery staple", "get", "cart:1"), "v");
  await page.getByRole("checkbox", { name: "shop" }).uncheck();
  await page.getByRole("checkbox", { name: "metrics" }).check();
  await page.getByRole("button", { name: "Save roles" }).click();
  await page.getByRole("row", { name: /^bob metrics/ }).waitFor();
  assert.match(redis("bob", "battery staple", "get", "cart:1"), /^NOPERM/);
  await page.getByRole("button", { name: "Remove …" }).click();
  await page.getByRole("button", { name: "Remove", exact: true }).click();
  await page.getByText("bob was removed.").waitFor();
  await until("bob is gone", PATIENCE_MS, async () => (await page.getByRole("link", { name: "bob" }).count()) === 0);
});

test("what the node refuses is told where it was asked for", async () => {
  await page.getByRole("link", { name: "root" }).click();
  await page.getByText("only another admin can remove you").waitFor();
  await page.getByRole("checkbox", { name: "admin" }).uncheck();
  await page.getByRole("button", { name: "Save roles" }).click();
  await page.getByRole("alert").getByText("only somebody else can do that").waitFor();
});

test("users fit on wide and narrow screens", async () => {
  kvorum(["user", "add", "a-service-with-a-name-that-is-as-long-as-names-may-be-in-all-ver", "--no-password", "--role", "shop", "--role", "metrics"]);
  const pages = [["users", "users", "Users"], ["users-new", "users?new=1", "New user"], ["users-one", "users?user=root", "User"]];
  await onEveryScreen(pages.map(([name, address, label]) => [name, cluster.ui(1, address), `[aria-label="${label}"]`]), {
    first: (screen) => logIn(screen, "root", PASSWORD),
  });
});

test("a role is added, changed and removed", async () => {
  const own = await open();
  await logIn(own, "root", PASSWORD, "users");
  for (const [action, verb, result] of [["Add", "read", "read"], ["Grant", "scan", "read, scan"], ["Revoke", "read", "scan"], ["Remove"]]) {
    await own.getByRole("button", { name: action === "Add" ? "New role" : `${action}: role audit` }).click();
    const dialog = own.getByRole("dialog");
    if (action === "Add") await dialog.getByLabel("Name").fill("audit");
    if (verb) await dialog.getByLabel(verb).check();
    await dialog.getByRole("button", { name: action }).click();
    if (result) await own.getByRole("row", { name: `audit all all ${result}` }).waitFor();
  }
  await own.getByText("The role audit was removed.").waitFor();
  await own.close();
});

test("the console obeys the ACL rules of its user, who can log out", async () => {
  assert.equal(redis("root", PASSWORD, "acl", "setuser", "ada", "on", `>${PASSWORD}`, "~cart:*", "+@read", "+@write", "+eval", "-strlen"), "OK");
  const own = await open();
  await logIn(own, "ada", PASSWORD, "console");
  await own.getByTitle("Logged in as ada").waitFor();
  for (const [at, [line, output]] of [
    ["SET cart:9 v", /^OK/], ["GET other", /NOPERM/], ["STRLEN cart:9", /NOPERM/],
    [`EVAL "return redis.call('GET', KEYS[1])" 1 cart:9`, /^"v"/],
    [`EVAL "return redis.call('STRLEN', KEYS[1])" 1 cart:9`, /^.error/],
  ].entries()) {
    await own.getByLabel("Command").fill(line);
    await own.getByRole("button", { name: "Run" }).click();
    await own.locator("output").nth(at).waitFor();
    assert.match(await own.locator("output").first().textContent(), output);
  }
  await own.getByRole("button", { name: "Log out" }).click();
  await own.getByLabel("Password or token").waitFor();
  await own.close();
});

test("no page has complained", () => assert.deepEqual(complaints, []));
