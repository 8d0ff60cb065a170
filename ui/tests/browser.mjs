// The browser of the tests of the UI, and what is asked of every page.

import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before } from "node:test";

import { chromium } from "playwright-core";

export const PATIENCE_MS = 10_000;

/** What pages have complained about. */
export const complaints = [];

let browser;

export async function launch() {
  browser = await chromium.launch({
    executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
    args: ["--no-sandbox"],
  });
}

export async function close() {
  await browser?.close();
}

/** Runs a cluster and a browser around the tests of a file, and hands `ready` a page first. */
export function withBrowser(cluster, ready) {
  before(async () => {
    await cluster.start();
    await launch();
    await ready(await open());
  });
  after(async () => {
    await close();
    await cluster.stop();
  });
}

export async function open(options = {}) {
  const opened = await browser.newPage({ viewport: { width: 1280, height: 800 }, ...options });
  opened.setDefaultTimeout(PATIENCE_MS);
  opened.on("pageerror", (error) => complaints.push(error.message));
  opened.on("console", (message) => {
    // What a page asked for and did not get is told by the page; everything else is a fault of it.
    const expected = message.text().startsWith("Failed to load resource");
    if (message.type() === "error" && !expected) complaints.push(message.text());
  });
  return opened;
}

/** Saves a screenshot in the directory KVORUM_SHOTS, if that is set. */
export async function shoot(page, name) {
  const directory = process.env.KVORUM_SHOTS;
  if (directory) await page.screenshot({ path: join(directory, `${name}.png`), fullPage: true });
}

/**
 * Opens pages wide and narrow, light and dark, and saves screenshots. A page is a name, an address and a selector
 * of the content that loads last: a change of the fragment is no page load, so there is no load event to wait for.
 */
export async function onEveryScreen(pages, { first = async () => {}, last = async () => {} } = {}) {
  for (const width of [1280, 390]) {
    for (const colorScheme of ["light", "dark"]) {
      const screen = await open({ viewport: { width, height: 800 }, colorScheme });
      await first(screen);
      for (const [name, address, content] of pages) {
        await screen.goto(address);
        await screen.locator(`main ${content}:visible`).first().waitFor();
        const beyond = await screen.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
        assert.ok(beyond <= 0, `${name} is ${beyond} pixels too wide at ${width}`);
        await shoot(screen, `${name}-${width}-${colorScheme}`);
      }
      await last(screen);
      await screen.close();
    }
  }
}
