// Logging in with a client certificate, against a cluster with TLS.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { get } from "node:https";
import { test } from "node:test";

import { complaints, open, withBrowser } from "./browser.mjs";
import { until } from "./cluster.mjs";
import { SecureCluster } from "./secure.mjs";
import { CLUSTER_MS, button } from "./steps.mjs";

class TlsCluster extends SecureCluster {
  settings(id) {
    return { ...super.settings(id), "tls-ca": this.path("ca.crt"), "tls-cert": this.path(`node-${id}.crt`), "tls-key": this.path(`node-${id}.key`) };
  }

  origin(id) {
    return `https://127.0.0.1:${this.ports(id).http}`;
  }

  serves(id) {
    return until(`node ${id} serves`, CLUSTER_MS, () => new Promise((resolve, reject) => {
      get(`${this.origin(id)}/readyz`, { ca: readFileSync(this.path("ca.crt")), agent: false }, (answer) => resolve(answer.resume().statusCode === 200)).on("error", reject);
    }));
  }
}

const cluster = new TlsCluster();
const certify = (...words) => cluster.kvorum(["cert", ...words, "--dir", cluster.path("")]);
certify("init");
for (const id of [1, 2, 3]) certify("issue", "--node", `node-${id}`, "--host", "127.0.0.1");
certify("issue", "--user", "root");

withBrowser(cluster, (page) => page.close());

/** The browser does not know the CA that this test has made. */
const tab = (options) => open({ ignoreHTTPSErrors: true, ...options });

test("a certificate logs in by itself, but after a logout only on request", async () => {
  const clientCertificates = [1, 2].map((id) => ({ origin: cluster.origin(id), certPath: cluster.path("user-root.crt"), keyPath: cluster.path("user-root.key") }));
  const [page, other] = [await tab({ clientCertificates }), await tab({ clientCertificates })];
  await page.goto(`${cluster.origin(1)}/ui/`);
  await other.goto(`${cluster.origin(2)}/ui/`);
  for (const one of [page, other]) await one.getByTitle("Logged in as root").waitFor();
  await button(page, "Log out").click();
  await other.getByText("Your login has ended").waitFor();
  for (const one of [page, other]) {
    await button(one, "Use my certificate").waitFor();
    await one.reload();
    await button(one, "Use my certificate").waitFor();
  }
  await button(page, "Use my certificate").click();
  await page.getByTitle("Logged in as root").waitFor();
});

test("without a certificate, the login page says that none was sent", async () => {
  const page = await tab();
  await page.goto(`${cluster.origin(1)}/ui/`);
  await button(page, "Use my certificate").click();
  await page.getByRole("alert").getByText("the browser has sent no certificate").waitFor();
});

test("no page has complained", () => assert.deepEqual(complaints, []));
