// Logging in and out, and what limited users are offered.
//
// A node throttles an address after ten failed logins, so tests that fail some on purpose use different nodes.

import assert from "node:assert/strict";
import { test } from "node:test";

import { complaints, open, shoot, withFreshPages } from "./browser.mjs";
import { until } from "./cluster.mjs";
import { PASSWORD, SecureCluster, as } from "./secure.mjs";
import { CLUSTER_MS, becomes, button, keyPage, logIn, loseReply, rest, sent, settled, shows, visit } from "./steps.mjs";

const cluster = new SecureCluster();
let page;

const redis = (...words) => cluster.redisAs("root", PASSWORD, ...words);
const press = (name) => button(page, name).click();
const loginForm = (tab = page) => tab.getByLabel("Password or token").waitFor();

async function root(method, path, body) {
  const answer = await rest(cluster, method, path, { body, headers: as("root") });
  assert.equal(answer.status, 200, JSON.stringify(answer.body));
  return answer.body;
}

/** Adds a user with a role of the same name, and waits until the node knows both. */
async function addUser(name, grants, node = 1) {
  await root("PUT", `/v1/roles/${name}`, { grants });
  await root("PUT", `/v1/users/${name}`, { roles: [name], password: PASSWORD });
  await knows(node);
}

async function knows(node) {
  const digest = async (id) => (await rest(cluster, "GET", "/v1/users", { headers: as("root"), node: id })).body.digest;
  await becomes(() => digest(node), await digest(1));
}

const grant = (verbs, keyspaces = "*", prefix = "") => [{ keyspaces, prefix, verbs: verbs.split(" ") }];
const rolesOf = async (user) => (await root("GET", "/v1/users")).users.find(({ name }) => name === user).roles.toSorted();

async function enter(user, path = "", { node = 1, tab = page } = {}) {
  await tab.goto(cluster.ui(node, path));
  await logIn(tab, user, PASSWORD);
  await button(tab, "Log out").waitFor();
}

withFreshPages(cluster, (opened) => {
  page = opened;
}, async () => {
  await settled(cluster, as("root"));
  redis("set", "cart:1", "milk");
  redis("rpush", "cart:list", "bread");
});

test("a wrong password is one request, is told, and locks nobody out", async () => {
  const other = await open();
  await enter("root", "nodes", { node: 2, tab: other });
  let attempts = 0;
  page.on("request", (request) => (attempts += Number("authorization" in request.headers())));
  await page.goto(cluster.ui(2));
  for (const typo of [1, 2, 3]) {
    await Promise.all([page.waitForResponse((response) => response.status() === 401), logIn(page, "root", `typo ${typo}`)]);
    await page.getByRole("alert").getByText("You are not logged in: the credentials are invalid").waitFor();
    assert.equal(attempts, typo);
  }
  assert.equal(await page.getByLabel("User").inputValue(), "root");
  await shoot(page, "login-refused");
  await logIn(page, "root", PASSWORD);
  await button(page, "Log out").waitFor();
  assert.equal((await other.waitForResponse(/v1\/nodes/)).status(), 200);
  await other.close();
});

test("a logout ends the user's logins on all nodes, also after a reload", async () => {
  await addUser("leaver", grant("read scan"), 3);
  const other = await open();
  await enter("leaver", "keys", { node: 3, tab: other });
  await enter("leaver");
  await press("Log out");
  await loginForm();
  await loginForm(other);
  await other.getByRole("alert").getByText(/Your login has ended: .*logged out/).waitFor();
  await other.reload();
  await logIn(other, "leaver", PASSWORD);
  await other.getByRole("link", { name: "cart:" }).waitFor();
  await other.close();
});

test("a password that the browser has cached logs nobody in, and Metrics and API need none", async () => {
  await enter("root");
  for (const [name, text] of [["Metrics", "# TYPE kvorum_"], ["API", '"openapi"']]) {
    await page.locator("footer").getByRole("link", { name }).click();
    await page.locator("main pre", { hasText: text }).waitFor();
  }
  // This is what a browser does once its own prompt was answered.
  await page.route("**/v1/**", (route) => route.fallback({ headers: { ...as("root"), ...route.request().headers() } }));
  await press("Log out");
  await loginForm();
  await page.reload();
  await loginForm();
});

test("a user without a role is told so", async () => {
  await root("PUT", "/v1/users/nobody", { roles: [], password: PASSWORD });
  await page.goto(cluster.ui(1));
  await logIn(page, "nobody", PASSWORD);
  await page.getByRole("alert").getByText(/role/).waitFor();
});

test("a token with a character outside Latin-1 is refused, and a real one logs in and out", async () => {
  const { token } = await root("POST", "/v1/users/root/tokens", { ttl_s: 3600 });
  await page.goto(cluster.ui(1));
  await logIn(page, "", `${token.slice(0, 20)}…`);
  await page.getByRole("alert").getByText("this is no token").waitFor();
  await logIn(page, "", ` ${token} `);
  await page.getByTitle("Logged in as root").waitFor();
  await press("Log out");
  await loginForm();
});

test("a reply that comes after a logout does not reach the next user", async () => {
  await addUser("next", grant("read", "*", "none:"));
  let release;
  const released = new Promise((resolve) => (release = resolve));
  let held = 0;
  await page.route("**/command", async (route) => {
    const response = await route.fetch();
    held += 1;
    await released;
    await route.fulfill({ response });
  });
  const run = async (line, count) => {
    await page.getByLabel("Command").fill(line);
    await press("Run");
    await becomes(() => held, count);
  };
  await enter("root", "console");
  await run("GET cart:1", 1);
  await press("Log out");
  await logIn(page, "next", PASSWORD);
  await page.getByRole("link", { name: "Console" }).click();
  await run("GET none:1", 2);
  release();
  await shows(page, "pre output", ["(nil)"]);
});

test("the list of keys follows the user's permissions", async () => {
  await addUser("narrowed", [...grant("read scan"), ...grant("read scan", "*", "cart:")]);
  redis("set", "secret", "s");
  await enter("narrowed", "keys?ks=default&view=flat");
  const secret = page.locator(".list").getByText("secret", { exact: true });
  await secret.waitFor();
  await root("DELETE", "/v1/roles/narrowed/grants?keyspaces=*");
  await secret.waitFor({ state: "detached" });
  redis("del", "secret");
});

const CHANGES = /^(Edit|Add|Change|Remove|Delete|Set TTL|New|Create|Write|Alter|Split|Drop|Drain|Rebalance|Compare now|Publish|Select)/;

test("limited users are offered only pages that work and changes that they may make", async () => {
  await addUser("reader", grant("read scan"));
  await addUser("shop", grant("read write scan", "default", "cart:"));
  await root("PUT", "/v1/users/watcher", { roles: ["metrics"], password: PASSWORD });
  await root("PUT", "/v1/users/op", { roles: ["operator"], password: PASSWORD });
  const basic = ["Overview", "Nodes", "Keyspaces"];
  for (const [user, pages, changes] of [
    ["reader", [...basic, "Keys", "Console", "Pub/Sub"], []],
    ["shop", [...basic, "Keys", "Console"], ["Edit", "New", "Set TTL"]],
    ["watcher", [...basic, "Repair"], []],
    ["op", [...basic, "Repair", "Activity", "Log"], ["Alter", "Compare now", "Drain", "New", "Rebalance", "Remove", "Split"]],
  ]) {
    const tab = await open();
    const denied = [];
    tab.on("response", (response) => response.status() === 403 && denied.push(response.url()));
    await enter(user, "", { tab });
    await shows(tab, "nav a", pages);
    const offered = new Set();
    const all = ["nodes", "", "keyspaces", "keys", keyPage("cart:1"), keyPage("cart:list"), "console", "pubsub", "repair", "activity", "log", "users", "metrics", "api"];
    for (const path of all) {
      await visit(tab, path);
      const texts = await tab.locator("main :is(button, .button, .check)").allTextContents();
      for (const text of texts) if (CHANGES.test(text)) offered.add(CHANGES.exec(text)[0]);
    }
    assert.deepEqual([...offered].toSorted(), changes, user);
    assert.deepEqual(denied, [], user);
    await tab.close();
  }
});

test("a user of one keyspace lands in it", async () => {
  await addUser("eventual", grant("read scan", "eventual"));
  await root("PUT", "/v1/keyspaces/eventual/keys/theirs", { value: "v" });
  await enter("eventual");
  await page.getByRole("link", { name: "Keys", exact: true }).click();
  await shows(page, ".list code", ["theirs"]);
  await shows(page, "[aria-label=Keyspace] button", ["eventual"]);
});

test("a user without scan opens a key by its name", async () => {
  await addUser("getter", grant("read"));
  await enter("getter", "keys");
  await page.getByRole("searchbox").fill("cart:1");
  await page.keyboard.press("Enter");
  await shows(page, ".key pre", ["milk"]);
});

test("a user without txn is not offered to change elements, but sets a TTL and deletes", async () => {
  await addUser("writer", grant("read write delete scan"));
  redis("rpush", "plain", "a");
  await enter("writer", keyPage("plain"));
  await shows(page, ".elements pre", ["a"]);
  assert.equal(await button(page, "Change …").count(), 0);
  await press("Set TTL …");
  await page.getByLabel("TTL in seconds").fill("5000");
  await press("Save");
  await page.getByText("The TTL was set.").waitFor();
  assert.ok(Number(redis("ttl", "plain")) > 4000);
  await press("Delete …");
  await press("Delete");
  await page.getByText("This key has no value.").waitFor();
});

test("losing access takes the data off the screen", async () => {
  await addUser("demoted", [...grant("read scan", "default"), ...grant("read", "eventual")]);
  await enter("demoted", `${keyPage("cart:1")}&prefix=cart:`);
  await shows(page, ".key pre", ["milk"]);
  await root("DELETE", "/v1/roles/demoted/grants?keyspaces=default");
  await becomes(async () => /milk|cart:list/.test(await page.locator("main").innerText()), false);
  await root("DELETE", "/v1/users/demoted/roles/demoted");
  await page.getByRole("alert").getByText(/Your login has ended: .*role/).waitFor();
});

test("a changed password ends the login with a reason, and the draft waits for the same user", async () => {
  await addUser("author", grant("read write scan"), 3);
  await enter("author", keyPage("cart:1"), { node: 3 });
  await press("Edit");
  await page.getByLabel("Value").fill("my long draft");
  await root("PUT", "/v1/users/author/password", { password: "battery staple" });
  await loginForm();
  assert.match(await page.locator("main").innerText(), /Your login has ended.*password may have been changed/);
  await logIn(page, "author", "battery staple");
  assert.equal(await page.getByLabel("Value").inputValue(), "my long draft");
  await root("PUT", "/v1/users/author/disabled");
  await logIn(page, "root", PASSWORD);
  await shows(page, ".key pre", ["milk"]);
});

/** Ends the sessions of `user` as a logout in another tab does, and logs in again. */
async function interrupt(user, next = user) {
  assert.equal((await rest(cluster, "POST", "/v1/logout", { headers: as(user) })).status, 200);
  await loginForm();
  await logIn(page, next, PASSWORD);
  await button(page, "Log out").waitFor();
}

/** Waits until the page's fields hold exactly these texts, followed by the names of the checked boxes. */
const holds = (expected) => becomes(() => page.locator("main input").evaluateAll((inputs) => [
  ...inputs.filter(({ type, value }) => type !== "checkbox" && value).map(({ value }) => value),
  ...inputs.filter(({ checked }) => checked).map((box) => box.parentElement.textContent),
]), expected);

test("a user's form waits for the same user, without passwords and tokens", async () => {
  await root("PUT", "/v1/users/deputy", { roles: ["admin"], password: PASSWORD });
  await enter("deputy", "users?new=1");
  await page.getByLabel("Name").fill("drafted");
  await page.getByLabel("Password").fill("secret");
  await page.getByRole("checkbox", { name: "operator" }).check();
  await page.getByLabel("The whole token").fill("token");
  await interrupt("deputy");
  await holds(["drafted", "operator"]);

  await visit(page, "users?user=root");
  await page.getByRole("checkbox", { name: "metrics" }).check();
  await page.getByLabel("Password").fill("secret");
  await interrupt("deputy");
  await holds(["admin", "metrics"]);
  await interrupt("deputy", "root");
  await holds(["admin"]);
});

test("a role's dialog waits for the same user, until it is cancelled", async () => {
  await root("PUT", "/v1/users/author-of-roles", { roles: ["admin"], password: PASSWORD });
  await enter("author-of-roles", "users");
  await press("New role");
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Name").fill("drafted");
  await dialog.getByLabel("Key prefix").fill("cart:");
  await dialog.getByLabel("scan").check();
  await interrupt("author-of-roles");
  await holds(["drafted", "*", "cart:", "scan"]);
  await press("Cancel");
  await press("New role");
  await holds(["*"]);
  await interrupt("author-of-roles", "root");
  await button(page, "New role").waitFor();
  assert.equal(await dialog.count(), 0);
});

test("a keyspace's dialog waits for the same user, and still knows what they saw", async () => {
  await root("PUT", "/v1/users/planner", { roles: ["admin"], password: PASSWORD });
  await enter("planner", "keyspaces");
  await press("New keyspace");
  await page.getByLabel("Name").fill("drafted");
  await page.getByLabel("Redis database").fill("7");
  await interrupt("planner");
  await holds(["drafted", "7"]);
  await press("Show plan");
  await press("Create");

  await press("Alter drafted");
  await page.getByLabel("Size limit").fill("2GiB");
  await root("PATCH", "/v1/keyspaces/drafted", { database: 8 });
  await interrupt("planner");
  await holds(["3", "7", "lease", "2GiB"]);
  await press("Show plan");
  await press("Alter");
  await page.getByText("drafted has been altered since you opened this dialog").waitFor();
  await press("Cancel");

  await press("New keyspace");
  await holds([]);
  await page.getByLabel("Name").fill("private");
  await interrupt("planner", "root");
  await press("New keyspace");
  await page.getByLabel("Name").waitFor();
  await holds([]);
});

test("saving roles does not give back one that was revoked meanwhile", async () => {
  await root("PUT", "/v1/users/carol", { roles: ["admin"] });
  await enter("root", "users?user=carol");
  await page.getByRole("checkbox", { name: "metrics" }).check();
  await root("DELETE", "/v1/users/carol/roles/admin");
  await sent(page, () => press("Save roles"));
  assert.deepEqual(await rolesOf("carol"), ["metrics"]);
  await becomes(() => page.getByRole("checkbox", { name: "admin" }).isChecked(), false);
});

test("the role dialog questions a pattern as prefix, a space and an unknown keyspace", async () => {
  await enter("root", "users");
  await press("New role");
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Name").fill("doubtful");
  await dialog.getByLabel("read").check();
  for (const [keyspaces, prefix, doubt] of [["*", "cart:*", "A prefix is no pattern"], ["*", " cart:", "with a space"], ["defualt", "", "No keyspace matches"]]) {
    await dialog.getByLabel("Keyspaces").fill(keyspaces);
    await dialog.getByLabel("Key prefix").fill(prefix);
    await becomes(() => button(dialog, "Add").isDisabled(), true);
    await dialog.getByText(doubt).waitFor();
  }
  await shoot(page, "role-doubt");
  await dialog.getByLabel("I mean it as typed").check();
  await button(dialog, "Add").click();
  await page.getByRole("row", { name: "doubtful defualt all read" }).waitFor();
});

test("only a whole token is reported as revoked", async () => {
  await root("PUT", "/v1/users/service", { roles: ["metrics"] });
  const { token } = await root("POST", "/v1/users/service/tokens", { ttl_s: 3600 });
  const status = async () => (await rest(cluster, "GET", "/v1/whoami", { headers: { authorization: `Bearer ${token}` } })).status;
  await enter("root", "users");
  const input = page.locator(".revoke input");
  for (const wrong of ["service", token.slice(0, 30), token.slice(0, -5)]) {
    await input.fill(wrong);
    await sent(page, () => press("Revoke"));
    await page.locator(".revoke [role=alert]").or(page.getByText("The token was revoked.")).waitFor();
    assert.equal(await page.getByText("The token was revoked.").count(), 0, wrong);
    assert.equal(await status(), 200);
  }
  await input.fill(token);
  await press("Revoke");
  await page.getByText("The token was revoked.").waitFor();
  assert.equal(await status(), 401);
});

test("the notice of a change is in view, wherever the page is scrolled to", async () => {
  await root("PUT", "/v1/roles/zzz", { grants: grant("read") });
  await page.setViewportSize({ width: 1280, height: 300 });
  await enter("root", "users");
  await page.getByRole("button", { name: "Remove: role zzz" }).click();
  await press("Remove");
  const { y, height } = await page.getByText("The role zzz was removed.").boundingBox();
  assert.ok(y >= 0 && y + height <= 300, `the notice is at ${y}`);
});

test("a user form whose reply is lost leaves the outcome unknown", async () => {
  await enter("root", "users?new=1");
  await page.getByLabel("Name").fill("unsure");
  await loseReply(page, "PUT");
  await press("Add");
  assert.match(await page.getByRole("alert").innerText(), /the outcome is unknown/);
  assert.deepEqual(await rolesOf("unsure"), []);
});

test("a user is disabled and enabled", async () => {
  await addUser("paused", grant("read"));
  await enter("root", "users?user=paused");
  await press("Disable …");
  await press("Disable");
  await page.getByRole("row", { name: "paused paused disabled" }).waitFor();
  await press("Enable");
  await page.getByText("paused was enabled.").waitFor();
  assert.equal(cluster.redisAs("paused", PASSWORD, "get", "cart:1"), "milk");
});

test("a user and a role named with dots are managed", async () => {
  await enter("root", "users");
  await press("New role");
  await page.getByRole("dialog").getByLabel("Name").fill("..");
  await page.getByRole("dialog").getByLabel("read").check();
  await press("Add");
  await page.getByRole("link", { name: "Add a user" }).click();
  await page.getByLabel("Name").fill(".");
  await press("Add");
  await page.getByRole("link", { name: ".", exact: true }).click();
  await page.getByRole("checkbox", { name: "..", exact: true }).check();
  await sent(page, () => press("Save roles"));
  assert.deepEqual(await rolesOf("."), [".."]);
});

test("a logout that reaches no quorum ends this tab's login, and says what may remain", async () => {
  await enter("root");
  await Promise.all([2, 3].map((id) => cluster.kill(id)));
  await press("Log out");
  await until("the logout has failed", CLUSTER_MS, () => page.getByText("other tabs and nodes may stay logged in").isVisible());
  await page.reload();
  await loginForm();
});

test("no page has complained", () => assert.deepEqual(complaints, []));
