// Steps that tests of several files take.

import assert from "node:assert/strict";
import { isDeepStrictEqual } from "node:util";

import { PATIENCE_MS } from "./browser.mjs";
import { until } from "./cluster.mjs";

/** How long a cluster on a loaded machine may take to elect leaders or move replicas. */
export const CLUSTER_MS = 120_000;

export const button = (within, name) => within.getByRole("button", { name, exact: true });

/** The address of a key, below `#/`. */
export const keyPage = (key, keyspace = "default") => `keys?ks=${keyspace}&key=${encodeURIComponent(encodeURIComponent(key))}`;

/** Waits until `read` returns what is expected. */
export async function becomes(read, expected, withinMs = PATIENCE_MS) {
  await until("", withinMs, async () => isDeepStrictEqual(await read(), expected)).catch(async () => assert.deepEqual(await read(), expected));
}

/** Waits until the elements with this selector have exactly these texts. */
export function shows(page, selector, expected) {
  return becomes(() => page.locator(selector).allTextContents(), expected);
}

/** Runs `act`, and waits until the node has answered the change that it sends. */
export async function sent(page, act) {
  // The TTLs of a hash's fields are read with a command, which is a POST too.
  const isChange = (request) => request.method() !== "GET" && !request.postData()?.includes(btoa("HPEXPIRETIME"));
  await Promise.all([page.waitForResponse((response) => isChange(response.request())), act()]);
}

/** Goes to another address below `#/`, and waits until all that it shows has loaded without an error. */
export async function visit(page, path) {
  await page.evaluate((hash) => new Promise((resolve) => {
    window.addEventListener("hashchange", () => requestAnimationFrame(resolve), { once: true });
    location.hash = hash;
  }), `#/${path}`);
  await shows(page, "[aria-busy=true], main [role=alert]", []);
}

/** The node executes the next request with this method, but its reply does not reach the page. */
export async function loseReply(page, method) {
  let isLost = false;
  await page.route("**/v1/**", async (route) => {
    if (isLost || route.request().method() !== method) return route.fallback();
    isLost = true;
    await route.fetch();
    return route.abort("connectionreset");
  });
}

/** How many elements are painted in the colour of health. */
export function greens(page) {
  return page.evaluate(() => {
    const probe = document.body.appendChild(document.createElement("i"));
    probe.style.color = "var(--good)";
    const green = getComputedStyle(probe).color;
    probe.remove();
    const styles = [...document.querySelectorAll("body *")].map((element) => getComputedStyle(element));
    return styles.filter((style) => style.backgroundColor === green || (style.borderBottomWidth !== "0px" && style.borderBottomColor === green)).length;
  });
}

/** Sends a request to a node's REST API, and returns the status and the body. */
export async function rest(cluster, method, path, { body, headers, node = 1 } = {}) {
  const options = { method, headers: { "Content-Type": "application/json", ...headers }, ...(body && { body: JSON.stringify(body) }) };
  const response = await fetch(`http://127.0.0.1:${cluster.ports(node).http}${path}`, options);
  return { status: response.status, body: await response.json().catch(() => undefined) };
}

export function settled(cluster, headers) {
  return until("the cluster is settled", CLUSTER_MS, async () => (await rest(cluster, "GET", "/v1/cluster/rebalance", { headers })).body.settled);
}

/** Fills in the login form, which must be open. An empty user logs in with a token. */
export async function logIn(page, user, secret) {
  await page.getByLabel("User", { exact: true }).fill(user);
  await page.getByLabel("Password or token").fill(secret);
  await button(page, "Log in").click();
}
