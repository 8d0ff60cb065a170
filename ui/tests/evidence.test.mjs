// Every statement has evidence: what is loading, failed, partial or stale is neither green nor empty.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";

import { complaints, shoot, withFreshPages } from "./browser.mjs";
import { Cluster, until } from "./cluster.mjs";
import { CLUSTER_MS, becomes, button, greens, keyPage, rest, settled, shows, visit } from "./steps.mjs";

const BINARY = process.env.KVORUM_BIN ?? "kvorum";
const cluster = new Cluster(BINARY);
let page;

withFreshPages(cluster, (opened) => {
  page = opened;
}, () => settled(cluster));

const press = (name) => button(page, name).click();
const healthy = () => page.locator("h1.good").waitFor({ timeout: CLUSTER_MS });
const UNAVAILABLE = { status: 503, json: { code: "OVERLOAD", detail: "the test refuses; nothing was executed", executed: "no" } };

async function restart(id) {
  cluster.launch(id);
  await cluster.serves(id);
  await settled(cluster);
}

/** Each page with the request that its content comes from. */
const READS = [
  ["", /v1\/problems/],
  ["nodes", /v1\/nodes/],
  ["keyspaces", /v1\/keyspaces$/],
  ["keys", /default\/keys\?/],
  [keyPage("k"), /keys\/k\?/],
  ["console", /v1\/keyspaces$/],
  ["repair", /v1\/repair/],
  ["activity", /cluster\/activity/],
  ["log", /cluster\/log/],
];

test("every page tells loading from failed, and shows neither as green or empty", async () => {
  cluster.redis(1, "set", "k", "v");
  for (const [path, request] of READS) {
    let fail;
    const failing = new Promise((resolve) => (fail = resolve));
    await page.goto("about:blank");
    await page.route(request, (route) => failing.then(() => route.fulfill(UNAVAILABLE)));
    await Promise.all([page.waitForRequest(request), page.goto(cluster.ui(1, path))]);
    await page.locator("main").getByText(/^Loading/).first().waitFor();
    fail();
    await page.getByRole("alert").getByText(/^Could not load .*: the test refuses\.$/).waitFor();
    assert.doesNotMatch(await page.locator("main").innerText(), /There is no|is empty|no value|No such|No hot|healthy|nodes are up/, path);
    assert.equal(await page.locator("main .good").count(), 0, path);
    await page.unroute(request);
  }
});

test("a key list whose request gets no answer says so", async () => {
  await page.route(/default\/keys\?/, (route) => route.abort());
  await page.goto(cluster.ui(1, "keys"));
  await page.getByText("Could not load the keys: the node does not answer.").waitFor();
});

test("Repair paints no chunk green when it could read nothing", async () => {
  await page.route(/v1\/repair/, (route) => route.fulfill(UNAVAILABLE));
  await page.goto(cluster.ui(1, "repair"));
  await page.getByText("the test refuses").waitFor();
  assert.equal(await page.locator(".chunks .good").count(), 0);
  assert.doesNotMatch(await page.locator("main").innerText(), /no eventual keyspace/);
});

test("Repair names the time since which it knows its events", async () => {
  // The time moves on, so the page gets one answer of the node again and again.
  const { body: json } = await rest(cluster, "GET", "/v1/repair");
  await page.route(/v1\/repair/, (route) => route.fulfill({ json }));
  await page.goto(cluster.ui(1, "repair"));
  await page.locator(".chunks").waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), /15 minutes/);
  await page.getByRole("heading", { name: `By chunk, since ${new Date(json.events_since_ms).toLocaleTimeString("en-GB")}` }).waitFor();
});

test("data whose poll hangs turns stale, and current again", async () => {
  await page.goto(cluster.ui(1));
  await healthy();
  let release;
  const released = new Promise((resolve) => (release = resolve));
  await page.route(/v1\/problems/, (route) => released.then(() => route.fallback()));
  await page.getByText("The state of the cluster is unknown").waitFor();
  assert.equal(await greens(page), 0);
  release();
  await healthy();
});

test("a search that has paused says so above its results", async () => {
  cluster.redis(1, "mset", ...Array.from({ length: 3200 }, (_, n) => [`many${n}`, "v"]).flat());
  await page.goto(cluster.ui(1, "keys?prefix=many"));
  await button(page, "Show more").waitFor();
  const [more, first] = [await button(page, "Show more").boundingBox(), await page.locator(".list a").first().boundingBox()];
  assert.ok(more.y < first.y, `the notice is at ${more.y}`);
  await page.getByText("keys may be missing anywhere in the list").waitFor();
  await press("Show more");
  await becomes(() => page.locator(".list a").count(), 3200);
  assert.equal(await page.getByText("This list is incomplete").count(), 0);
});

test("a backup of one keyspace does not count as the last backup", async () => {
  const backup = (name, ...flags) => execFileSync(BINARY, ["backup", "create", cluster.path(name), `--endpoint=127.0.0.1:${cluster.ports(1).grpc}`, ...flags], { stdio: "pipe" });
  backup("one", "--keyspace=eventual");
  await page.goto(cluster.ui(1));
  await page.getByText("Last backup: none recorded").waitFor();
  backup("all");
  await page.getByText(/Last backup: (just now|\d+ s ago)/).waitFor();
});

test("the plan of an alteration names what changes, and a confirmed one cannot be cancelled", async () => {
  await page.goto(cluster.ui(1, "keyspaces"));
  await press("Alter eventual");
  await page.getByLabel("Redis database").fill("9");
  await page.getByLabel("Write consistency").fill("one");
  await press("Show plan");
  await button(page, "Alter").waitFor();
  const plan = await page.getByRole("dialog").getByRole("status").innerText();
  assert.match(plan, /database.*9/i);
  assert.match(plan, /quorum.*one|one.*quorum/i);
  await page.getByLabel("Write consistency").fill("quorum");
  await press("Show plan");
  let release;
  const released = new Promise((resolve) => (release = resolve));
  await page.route(/keyspaces\/eventual$/, async (route) => {
    if (route.request().method() === "PATCH") await released;
    await route.fallback();
  });
  await Promise.all([page.waitForRequest((request) => request.method() === "PATCH" && !request.url().includes("dry_run")), press("Alter")]);
  await becomes(() => button(page, "Cancel").isDisabled(), true);
  release();
  await page.getByText("Alter eventual: accepted.").waitFor();
});

/** Runs `request` while nodes 2 and 3 hang, for ten times as long as makes an operation slow. */
async function stalled(request) {
  [2, 3].forEach((id) => cluster.pause(id));
  const answer = request();
  // Sleep, because the request is to take this long.
  await new Promise((resolve) => setTimeout(resolve, 100));
  [2, 3].forEach((id) => cluster.resume(id));
  return answer;
}

test("counting keys on the Keyspaces page is neither load nor a slow operation", async () => {
  // A safe read needs another node, whoever leads.
  assert.equal((await rest(cluster, "POST", "/v1/keyspaces", { body: { name: "counted", read_consistency: "safe" } })).status, 200);
  await settled(cluster);
  const readsAfter = async (ms) => {
    const { samples } = (await rest(cluster, "GET", `/v1/history?resolution=2s&after=${ms}`)).body;
    return samples.map(({ nodes }) => Object.values(nodes).reduce((sum, { reads }) => sum + reads, 0));
  };
  const readNow = Date.now();
  await until("the reads of other tests are over", CLUSTER_MS, async () => (await readsAfter(readNow)).slice(-2).join() === "0,0");
  const began = Date.now();
  let counts = 0;
  await page.route(/keyspaces\/counted$/, async (route) => {
    await route.fulfill({ response: await stalled(() => route.fetch()) });
    counts += 1;
  });
  await page.goto(cluster.ui(1, "keyspaces"));
  await until("the page has counted twice", CLUSTER_MS, async () => counts >= 2);
  await shows(page, "[aria-busy=true], main .bad", []);
  await visit(page, "activity");
  const reads = await readsAfter(began);
  assert.ok(reads.length >= 3, `only ${reads.length} samples`);

  // A read that is held up in the same way is listed, so a count before it would be too.
  await stalled(() => rest(cluster, "GET", "/v1/keyspaces/counted/keys/witness"));
  const slow = page.getByRole("table", { name: "Slow operations" });
  await slow.getByText("witness").first().waitFor();
  const listed = await slow.getByRole("cell", { name: "count", exact: true }).count();
  assert.deepEqual({ listed, mostReads: Math.max(...reads) }, { listed: 0, mostReads: 0 });
});

test("the overview is not green while its node is unreachable", async () => {
  await page.goto(cluster.ui(3));
  await healthy();
  assert.ok((await greens(page)) > 0);
  await cluster.kill(3);
  try {
    await page.getByText("node-3 is unreachable.").waitFor();
    assert.doesNotMatch(await page.locator("main").innerText(), /healthy|nodes are up/);
    assert.equal(await greens(page), 0);
    await shoot(page, "unreachable");
  } finally {
    await restart(3);
  }
});

/** Collects every verdict that the overview shows from now on. */
async function verdicts() {
  const said = new Set();
  await page.exposeFunction("said", (text) => said.add(text));
  await page.addInitScript(() => {
    new MutationObserver(() => window.said(document.querySelector(".verdict")?.textContent ?? "")).observe(document, { childList: true, subtree: true, characterData: true });
  });
  return said;
}

/** Adds a node's problems to `said` until `isOver` accepts them. The page polls too seldom to be sure to show what is said only for a moment. */
function askOften(node, said, isOver) {
  return until(`the problems of node ${node} are as expected`, CLUSTER_MS, async () => {
    const { problems } = (await rest(cluster, "GET", "/v1/problems", { node })).body;
    const texts = problems.map(({ sentence, advice }) => `${sentence}: ${advice}`);
    texts.forEach((text) => said.add(text));
    return isOver(texts);
  });
}

test("a killed node is not taken for a blocked port", async () => {
  const said = await verdicts();
  await page.goto(cluster.ui(1));
  await healthy();
  await cluster.kill(3);
  try {
    await askOften(1, said, (texts) => texts.some((text) => text.includes("node 3 does not answer")));
    await page.getByText("Node 3 does not answer").first().waitFor({ timeout: CLUSTER_MS });
    assert.deepEqual([...said].filter((text) => text.includes("peer ports") && !text.includes("may have just stopped")), []);
  } finally {
    await restart(3);
  }
});

test("a restarted node calls no healthy node silent", async () => {
  const said = await verdicts();
  await cluster.kill(3);
  cluster.launch(3);
  const opened = () => page.goto(cluster.ui(3)).then(() => page.locator(".verdict").waitFor()).then(() => true);
  await Promise.all([askOften(3, said, (texts) => texts.length === 0), until("node 3 serves its page", CLUSTER_MS, opened)]);
  await healthy();
  await settled(cluster);
  assert.doesNotMatch([...said].join("\n"), /node [12] (does not answer|has never connected|is not connected|answers, but)/i);
});

test("Repair is not in sync while a peer is down and behind", async () => {
  await cluster.kill(3);
  try {
    await until("a write misses node 3", CLUSTER_MS, async () => (await rest(cluster, "PUT", "/v1/keyspaces/eventual/keys/missed", { body: { value: "v" } })).status === 200);
    await until("node 1 misses node 3", CLUSTER_MS, async () => (await rest(cluster, "GET", "/v1/repair")).body.peers.some(({ node, up }) => node === 3 && !up));
    await page.goto(cluster.ui(1, "repair"));
    await Promise.all([page.waitForResponse(/v1\/repair\?since=[1-9]/), press("Compare now")]);
    await page.locator("main [role=status]").filter({ hasText: /in sync|node.3/i }).waitFor({ timeout: CLUSTER_MS });
    assert.doesNotMatch(await page.locator("main [role=status]").first().innerText(), /are in sync/);
    assert.equal(await page.locator(".chunks .good, .notice.good").count(), 0);
    await shoot(page, "repair-incomplete");
  } finally {
    await restart(3);
  }
});

test("Repair says that its node has restarted since the comparison began", async () => {
  await page.goto(cluster.ui(3, "repair"));
  await Promise.all([page.waitForResponse(/v1\/repair\?since=[1-9]/), press("Compare now")]);
  await cluster.kill(3);
  await restart(3);
  await page.locator("main [role=status]").getByText(/restarted/).waitFor();
});

test("one unavailable keyspace leaves the counts of the others", async () => {
  assert.equal((await rest(cluster, "POST", "/v1/keyspaces", { body: { name: "single", replication_factor: 1 } })).status, 200);
  await settled(cluster);
  const [holder] = (await rest(cluster, "GET", "/v1/layout?keyspace=single")).body.partitions[0].replicas;
  await cluster.kill(holder);
  try {
    const node = (holder % 3) + 1;
    await until("default has a leader", CLUSTER_MS, async () => (await rest(cluster, "GET", "/v1/keyspaces/default", { node })).status === 200);
    await page.goto(cluster.ui(node, "keyspaces"));
    const keys = (name) => page.getByRole("row", { name: new RegExp(`^${name}`) }).locator("[data-name=Keys]");
    await keys("default").getByText(/^\d/).waitFor();
    await keys("single").getByText(/^unknown/).waitFor();
    await shoot(page, "count-unavailable");
  } finally {
    await restart(holder);
  }
});

test("a drain warns of no metadata versions, and a dead drained node is not healthy", async () => {
  const id = await cluster.join();
  await settled(cluster);
  await page.goto(cluster.ui(1, "nodes"));
  await page.getByText("Every partition is in place").waitFor();
  assert.equal((await rest(cluster, "POST", `/v1/cluster/nodes/${id}/drain`)).status, 200);
  const said = new Set();
  await until("it is drained", CLUSTER_MS, async () => {
    // The page polls too seldom to be sure to show what is said only for a moment.
    const { nodes, moves, waiting_for } = (await rest(cluster, "GET", "/v1/cluster/rebalance")).body;
    for (const text of [...waiting_for, ...(await page.locator(".sentence").allTextContents())]) said.add(text);
    return moves.length === 0 && nodes.find((node) => node.id === id).vacant;
  });
  assert.doesNotMatch([...said].join("\n"), /version/i);
  await page.goto(cluster.ui(1));
  await cluster.kill(id);
  await page.locator(`[data-node="${id}"] .status`).getByText("down").waitFor({ timeout: CLUSTER_MS });
  await page.locator("h1.warning").waitFor();
  assert.match(await page.locator("h1").innerText(), /node.4/);
  await shoot(page, "drained-dead");
});

test("no page has complained", () => assert.deepEqual(complaints, []));
