// Every page of the UI in a real browser, against a real cluster.
//
// KVORUM_BIN names the program.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { rmSync } from "node:fs";
import { test } from "node:test";

import { PATIENCE_MS, complaints, open, shoot, withBrowser } from "./browser.mjs";
import { Cluster, until } from "./cluster.mjs";

const BINARY = process.env.KVORUM_BIN ?? "kvorum";
const cluster = new Cluster(BINARY);
let page;

withBrowser(cluster, (opened) => {
  page = opened;
});

test("the front door leads to an overview that says all is well", async () => {
  await page.goto(`http://127.0.0.1:${cluster.ports(1).http}/`);
  await page.locator("h1.good").waitFor();
  const { verdict } = await (await fetch(`http://127.0.0.1:${cluster.ports(1).http}/v1/problems`)).json();
  await page.getByRole("heading", { name: verdict.sentence }).waitFor();
  assert.match(page.url(), /\/ui\/$/);
  await page.locator("canvas").nth(1).waitFor();
  assert.equal(await page.locator(".card").count(), 3);
  assert.equal(await page.locator("canvas").count(), 2);
});

test("a navigation, a click and a shortcut right after rendering are not lost", async () => {
  const own = await open({ colorScheme: "light" });
  // A mutation observer runs before the browser paints.
  await own.addInitScript(() => {
    const onceRendered = (selector, act) => new MutationObserver((_, observer) => {
      const element = document.querySelector(selector);
      if (!element) return;
      observer.disconnect();
      act(element);
    }).observe(document, { childList: true, subtree: true });
    onceRendered("button.theme", (button) => {
      button.click();
      location.hash = "#/keys";
      window.dispatchEvent(new HashChangeEvent("hashchange"));
    });
    onceRendered("input[type=search]", () => document.dispatchEvent(new KeyboardEvent("keydown", { key: "/" })));
  });
  await own.goto(cluster.ui(1));
  await own.getByRole("searchbox").waitFor();
  await own.getByRole("button", { name: "Light" }).waitFor();
  await own.locator("input[type=search]:focus").waitFor();
  await own.close();
});

test("returning to the tab does not repeat a poll that is in flight", async () => {
  const own = await open();
  await own.route("**/v1/keyspaces", () => {});
  await Promise.all([own.waitForRequest("**/v1/keyspaces"), own.goto(cluster.ui(1))]);
  const requested = await own.evaluate(() => {
    const paths = [];
    const { fetch } = window;
    window.fetch = (path, options) => {
      paths.push(path);
      return fetch(path, options);
    };
    document.dispatchEvent(new Event("visibilitychange", { bubbles: true }));
    // The polls that are not in flight are repeated, which shows that the event was handled.
    return new Promise((resolve) => setInterval(() => paths.includes("../v1/nodes") && resolve(paths), 10));
  });
  assert.ok(!requested.includes("../v1/keyspaces"), requested.join());
  await own.close();
});

test("a key written by redis-cli appears, and shows its copies", async () => {
  assert.equal(cluster.redis(2, "set", "user:1", '{"name":"Ada","year":1815}'), "OK");
  await page.goto(cluster.ui(1, "keys"));
  await page.getByRole("searchbox").fill("user:");
  await page.getByRole("link", { name: "user:1" }).click();
  await page.getByText('"name": "Ada"').waitFor();
  await until("all copies are the same", PATIENCE_MS, async () => (await page.locator(".replicas .dot.good").count()) === 3);
});

test("a value is edited, and never over a newer one", async () => {
  await page.getByRole("button", { name: "Edit" }).click();
  await page.getByLabel("Value").fill("mine");
  cluster.redis(3, "set", "user:1", "theirs");
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByText("Nothing was saved.").waitFor();
  assert.equal(cluster.redis(1, "get", "user:1"), "theirs");
  await page.getByRole("button", { name: "Keep mine" }).click();
  await page.getByRole("button", { name: "Save" }).click();
  await page.getByRole("button", { name: "Edit" }).waitFor();
  assert.equal(cluster.redis(1, "get", "user:1"), "mine");
});

test("a key is made in an eventual keyspace, and deleted after a question", async () => {
  await page.goto(cluster.ui(1, "keys?ks=eventual"));
  await page.getByRole("link", { name: "New key" }).click();
  await page.getByLabel("Key", { exact: true }).last().fill("note/1");
  await page.getByLabel("Value").fill("<b>bold</b>");
  await page.getByRole("button", { name: "Save" }).click();
  await page.locator("pre", { hasText: "<b>bold</b>" }).waitFor();
  await page.getByRole("link", { name: "note/1" }).waitFor();
  await page.getByRole("button", { name: "Delete …" }).click();
  await page.getByRole("button", { name: "Delete", exact: true }).click();
  await page.getByText("This key has no value.").waitFor();
});

test("keys and values of any bytes are shown, and are no markup", async () => {
  const script = '<img src=x onerror="document.title=1">';
  cluster.redis(1, "set", script, script);
  const key = Buffer.from([0xff, 0x00, 0x41]);
  const path = [...key].map((byte) => `%${byte.toString(16).padStart(2, "0")}`).join("");
  const address = `http://127.0.0.1:${cluster.ports(1).http}/v1/keyspaces/default/keys/${path}`;
  await fetch(address, { method: "PUT", headers: { "Content-Type": "application/octet-stream" }, body: key });
  await page.goto(cluster.ui(1, "keys"));
  await page.getByRole("link", { name: script }).click();
  await page.locator("pre", { hasText: script }).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  await page.getByRole("link", { name: "\\xff\\x00A" }).click();
  await page.locator("pre", { hasText: "ff 00 41" }).waitFor();
});

test("the ring shows who leads and who holds what", async () => {
  await page.goto(cluster.ui(1, "nodes"));
  await until("every partition has a leader", PATIENCE_MS, async () => {
    const [all, led] = [await page.locator("rect").count(), await page.locator("rect.leads").count()];
    return all > 0 && all === led * 3;
  });
  await page.getByRole("button", { name: "eventual" }).click();
  await page.getByText("preferred replica").waitFor();
});

test("every node shows the version of its binary", async () => {
  const [version] = execFileSync(BINARY, ["--version"], { encoding: "utf8" }).match(/\d+\.\d+\.\d+/);
  const cells = page.getByRole("table", { name: "Nodes" }).locator("[data-name=Version]", { hasText: version });
  await until(`three nodes show ${version}`, PATIENCE_MS, async () => (await cells.count()) === 3);
});

test("a gateway stands beside the nodes, and shows their keys", async () => {
  const gateway = await cluster.gateway();
  const gateways = page.getByRole("table", { name: "Gateways" });
  await gateways.getByRole("row", { name: /^gateway/ }).locator(".status.good").waitFor();
  await page.goto(cluster.ui(gateway, "keys"));
  await page.getByRole("link", { name: "user:1" }).waitFor();
  await cluster.kill(gateway);
});

test("keyspaces tell how many keys they have", async () => {
  await page.goto(cluster.ui(2, "keyspaces"));
  const row = page.getByRole("row", { name: /^default/ });
  await until("the keys are counted", PATIENCE_MS, async () => /\b3\b/.test(await row.locator("td").nth(2).innerText()));
});

test("comparing copies runs to its end", async () => {
  await page.goto(cluster.ui(1, "repair"));
  await Promise.all([page.waitForResponse(/v1\/repair\?since=/), page.getByRole("button", { name: "Compare now" }).click()]);
  await page.locator(".notice.good").getByText(/in sync/).waitFor();
  assert.equal(await page.locator(".chunks li").count(), 16);
});

test("repair events name the peer", async () => {
  for (const peer of ["node-2", "node-3"]) {
    await page.locator(".events li", { hasText: `compared with ${peer}` }).first().waitFor();
  }
});

test("editing keeps carriage returns and byte order marks, in values and keys", async () => {
  const address = `http://127.0.0.1:${cluster.ports(1).http}/v1/keyspaces/default/keys/${encodeURIComponent("\ufeffk\r\n\r")}`;
  await page.goto(cluster.ui(1, "keys"));
  // Each value gets "<" at its start, and a new line with ">" at its end.
  for (const [value, expected] of [
    ["a\r\nb", "<a\r\nb\r\n>"],
    ["a\rb\r", "<a\rb\r\n>"],
    ["x\u202eabc\\x41", "<x\u202eabc\\x41\n>"],
    ["\r\na\nb\r\r\nC:\\root\\\\\r\\", "<\r\na\nb\r\r\nC:\\root\\\\\r\\\n>"],
    ["\ufeffa\r\n", "\ufeff<a\r\n\r\n>"],
    ["\n\\r\0\ufeff\u0085\u2028\u00a0e\u0301😀", "<\n\\r\0\ufeff\u0085\u2028\u00a0e\u0301😀\n>"],
  ]) {
    await fetch(address, { method: "PUT", headers: { "Content-Type": "application/octet-stream" }, body: value });
    await page.reload();
    await page.getByRole("link", { name: "\\xef\\xbb\\xbfk\\x0d\\x0a\\x0d" }).click();
    await page.getByRole("button", { name: "Edit" }).click();
    for (const key of ["Control+Home", "<", "Control+End", "Enter", ">"]) await page.getByLabel("Value").press(key);
    assert.doesNotMatch(await page.getByLabel("Value").inputValue(), /[\u202e\u0085]/u);
    await shoot(page, `editor-${value.length}`);
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByRole("button", { name: "Edit" }).waitFor();
    const stored = await (await fetch(address, { headers: { Accept: "application/json" } })).json();
    assert.equal(stored.value ?? Buffer.from(stored.value_base64, "base64").toString(), expected);
  }
});

test("a pasted key with a line break is refused, not changed", async () => {
  await page.goto(cluster.ui(1, "keys?new=1"));
  const [name, value] = [page.getByRole("textbox", { name: "Key" }), page.getByLabel("Value")];
  await value.fill("a\nb");
  await value.press("Control+a");
  await value.press("Control+c");
  await name.press("Control+v");
  await page.getByText("the text has a line break").waitFor();
  assert.equal(await name.inputValue(), "");
});

test("no chart repeats an axis label, at any load", async () => {
  const charts = await open();
  // Each canvas keeps the labels drawn since it was last cleared.
  await charts.addInitScript(() => {
    const context = CanvasRenderingContext2D.prototype;
    const { clearRect, fillText } = context;
    context.clearRect = function (...area) {
      this.canvas.labels = [];
      clearRect.apply(this, area);
    };
    context.fillText = function (text, ...position) {
      this.canvas.labels.push(text);
      fillText.call(this, text, ...position);
    };
  });
  await charts.goto(cluster.ui(1));
  for (const peak of [0, 1, 2, 7, 1001, 2_500_000]) {
    const load = { reads: peak, writes: 0, failures: 0, median_us: 0, p99_us: peak };
    const samples = [4000, 2000].map((age) => ({ at_ms: Date.now() - age, nodes: { 1: load } }));
    await charts.route("**/v1/history*", (route) => route.fulfill({ json: { samples: route.request().url().endsWith("=0") ? samples : [] } }));
    await charts.reload();
    let drawn = [];
    await until(`both axes of both charts are labelled at ${peak}`, PATIENCE_MS, async () => {
      drawn = await charts.locator("canvas").evaluateAll((all) => all.map((canvas) => canvas.labels));
      const labelled = (labels) => [true, false].every((time) => labels.filter((label) => label.includes(":") === time).length > 1);
      return drawn.length === 2 && drawn.every(labelled);
    });
    for (const labels of drawn) assert.deepEqual(labels, [...new Set(labels)]);
  }
  await charts.close();
});

test("a key that is asked for all the time is hot", async () => {
  const asking = cluster.redis.bind(cluster, 1, "-r", "3000", "get", "user:1");
  await page.goto(cluster.ui(1, "activity"));
  await until("it is in the list", PATIENCE_MS, async () => {
    asking();
    return (await page.locator(".hot .name", { hasText: "default user:1" }).getByRole("link").count()) === 1;
  });
});

test("a request that had to wait is listed, however long its key is", async () => {
  // Without a majority nobody can say yes. All is well again before anybody gives up.
  const key = "a-long-key-without-a-place-to-break-it";
  cluster.pause(2);
  cluster.pause(3);
  const address = `http://127.0.0.1:${cluster.ports(1).http}/v1/keyspaces/default/keys/${key}`;
  const written = fetch(address, { method: "PUT", body: "late" });
  await new Promise((resolve) => setTimeout(resolve, 100));
  cluster.resume(2);
  cluster.resume(3);
  await written;
  await page.goto(cluster.ui(2, "activity"));
  const row = page.getByRole("table", { name: "Slow operations" }).getByRole("row").filter({ hasText: key.slice(0, 16) });
  assert.match(await row.first().innerText(), /node-1\s[^]*127\.0\.0\.1/);
});

test("a slow Redis command is listed as it was sent, with its client", async () => {
  cluster.redis(1, "config", "set", "slowlog-log-slower-than", "0");
  cluster.redis(1, "SET", "slow", "a <b>\u202e");
  cluster.redis(1, "config", "set", "slowlog-log-slower-than", "10000");
  await page.goto(cluster.ui(1, "activity"));
  const row = page.getByRole("row").filter({ hasText: String.raw`SET slow "a <b>\xe2\x80\xae"` });
  assert.match(await row.innerText(), /127\.0\.0\.1:\d+\s+default/);
});

test("the log is followed, and filtered by text", async () => {
  await page.goto(cluster.ui(1, "log"));
  await page.locator(".lines li").first().waitFor();
  await page.getByRole("searchbox").fill("node 2 is alive");
  await page.locator(".lines li", { hasText: "node 2 is alive" }).first().waitFor();
  await page.getByRole("searchbox").fill("nobody says this");
  await page.getByText("No such line").waitFor();
});

test("the log merges all nodes, names a missing one, and follows it through a restart", async () => {
  await page.getByRole("searchbox").fill("");
  const nodes = async () => [...new Set(await page.locator(".lines time + b").allInnerTexts())].sort().join();
  await until("all nodes have lines", PATIENCE_MS, async () => (await nodes()) === "node-1,node-2,node-3");
  await page.getByLabel("Shown nodes").selectOption("node-3");
  await until("only node 3 has lines", PATIENCE_MS, async () => (await nodes()) === "node-3");
  await cluster.kill(3);
  await page.getByText("No report from node-3").waitFor();
  const before = await page.locator(".lines li").count();
  cluster.launch(3);
  await cluster.serves(3);
  await until("the lines of both processes are shown once", PATIENCE_MS, async () => {
    const { lines } = await (await fetch(`http://127.0.0.1:${cluster.ports(3).http}/v1/log?level=info&limit=1000`)).json();
    return (await page.locator(".lines li").count()) === before + lines.length;
  });
});

test("the log follows pages and marks a gap", async () => {
  const own = await open();
  await own.route(/cluster\/log/, (route) => {
    const isFirst = route.request().url().includes("after=&");
    const number = isFirst ? 1 : 5000;
    const report = { gap: !isFirst, more: isFirst, newest: number, started_ms: 1, lines: [{ number, at_ms: number, level: "info", text: `line ${number}` }] };
    return route.fulfill({ json: { nodes: [{ id: 1, name: "node-1", error: null, report }] } });
  });
  await own.goto(cluster.ui(1, "log"));
  await own.getByText("line 5000").waitFor();
  assert.match((await own.locator(".lines span").allInnerTexts()).join(), /^line 1,Lines may be missing[^,]*,line 5000$/);
  await own.close();
});

test("gaps without a matching line are marked once", async () => {
  const own = await open();
  let polls = 0;
  await own.route(/cluster\/log/, (route) => {
    polls += 1;
    const report = { gap: polls > 1, more: false, newest: 5000 * polls, started_ms: 1, lines: [] };
    return route.fulfill({ json: { nodes: [{ id: 1, name: "node-1", error: null, report }] } });
  });
  await own.goto(cluster.ui(1, "log"));
  await until("two gaps are read", PATIENCE_MS, async () => polls > 3);
  assert.equal(await own.getByText("Lines may be missing").count(), 1);
  await own.close();
});

test("the overview draws a day of history", async () => {
  const day = await open();
  const samples = Array.from({ length: 1440 }, (_, at) => {
    const load = { reads: at, writes: at % 200, failures: 0, median_us: 300, p99_us: 900 };
    return { at_ms: Date.now() - (1440 - at) * 60_000, nodes: { 1: load } };
  });
  await day.route(/resolution=1m/, (route) => route.fulfill({ json: { samples: route.request().url().endsWith("=0") ? samples : [] } }));
  await day.goto(cluster.ui(1));
  for (const [name, points] of [["3 h", 180], ["24 h", 1440]]) {
    await day.getByRole("button", { name }).click();
    await until(`${name} has ${points} points`, PATIENCE_MS, async () => (await day.locator(".spark polyline").first().evaluate((line) => line.points.length)) === points);
  }
  await shoot(day, "overview-day");
  await day.close();
});

test("pub/sub shows messages of other nodes as text, publishes, and unsubscribes", async () => {
  await page.goto(cluster.ui(1, "pubsub"));
  await page.getByLabel("Subscribe to").fill("news.*");
  await page.getByRole("button", { name: "Subscribe" }).click();
  await page.getByText(/^Subscribed/).waitFor();
  assert.equal(cluster.redis(2, "publish", "news.a", "<img src=x>\u202e\n\ndata: 1"), "1");
  await page.getByText(String.raw`<img src=x>\xe2\x80\xae\x0a\x0adata: 1`).waitFor();
  await page.getByRole("textbox", { name: "Channel" }).fill("news.b");
  await page.getByRole("textbox", { name: "Message" }).fill("long".repeat(600));
  await page.getByRole("button", { name: "Publish" }).click();
  await page.getByText("Published to 1 subscriber.").waitFor();
  await page.getByRole("cell", { name: "long …" }).waitFor();
  await shoot(page, "pubsub-messages");
  cluster.redis(3, "-r", "800", "publish", "news.c", "busy");
  await page.getByText("802 messages, of which the last 500 are shown").waitFor();
  assert.equal(await page.locator("tbody tr").count(), 500);
  assert.equal(cluster.redis(1, "client", "kill", "type", "pubsub"), "1");
  await page.getByRole("alert").getByText("the subscription has ended").waitFor();
  await page.getByRole("button", { name: "Subscribe" }).click();
  await page.getByText(/^Subscribed/).waitFor();
  await page.getByRole("button", { name: "Unsubscribe" }).click();
  await until("it has unsubscribed", PATIENCE_MS, async () => cluster.redis(2, "pubsub", "numpat") === "0");
});

test("a subscription that gets no response times out", async () => {
  const own = await open();
  await own.clock.install();
  await own.route(/v1\/subscribe/, () => {});
  await own.goto(cluster.ui(1, "pubsub"));
  await own.getByLabel("Subscribe to").fill("news");
  await Promise.all([own.waitForRequest(/v1\/subscribe/), own.getByRole("button", { name: "Subscribe" }).click()]);
  await own.clock.fastForward(36_000);
  await own.getByRole("alert").getByText("the connection was lost").waitFor();
  await own.close();
});

test("a node that is killed turns red within ten seconds, and recovers", async () => {
  await page.goto(cluster.ui(1));
  const card = page.locator('[data-node="3"]');
  await card.locator(".status.good").waitFor();
  await cluster.kill(3);
  await card.locator(".status.bad").waitFor({ timeout: 10_000 });
  await page.getByText("Node 3 does not answer").waitFor();
  await page.getByText("--node-num 3").waitFor();
  await page.getByText("257 partitions: 0 unavailable, 257 under-replicated").waitFor();
  cluster.launch(3);
  await cluster.serves(3);
  await page.locator("h1.good").waitFor({ timeout: 20_000 });
});

test("when the node behind the page is gone, the page says so and leads to others", async () => {
  const other = await open();
  await other.goto(cluster.ui(2));
  await other.locator("h1.good").waitFor();
  await cluster.kill(2);
  await other.getByText("is unreachable").waitFor();
  await other.getByRole("alert").getByRole("link", { name: "node-1" }).click();
  await other.getByText("Node 2 does not answer").waitFor();
  cluster.launch(2);
  await cluster.serves(2);
  await other.close();
});

test("the first key leads past the header to the content", async () => {
  await page.goto(cluster.ui(1));
  await page.reload();
  await page.locator("main h1").first().waitFor();
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  assert.equal(await page.evaluate(() => document.activeElement?.tagName), "MAIN");
});

test("with two disks lost, the overview counts the partitions and does not advise waiting", async () => {
  await Promise.all([2, 3].map((id) => cluster.kill(id)));
  for (const id of [2, 3]) {
    rmSync(cluster.path(`node-${id}`), { recursive: true });
    cluster.launch(id);
  }
  await page.goto(cluster.ui(1));
  await page.getByText("257 unavailable, 257 under-replicated, 257 lost their quorum").waitFor({ timeout: 60_000 });
  for (const id of [2, 3]) await page.getByText(`Node ${id} cannot finish its rebuild`).waitFor();
  assert.doesNotMatch(await page.locator(".verdict").innerText(), /wait/i);
  assert.equal(await page.locator("h1.bad").count(), 1);
  await shoot(page, "quorum-lost");
});

test("no page has complained", () => assert.deepEqual(complaints, []));
